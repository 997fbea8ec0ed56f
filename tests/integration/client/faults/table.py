"""The table: for each method of the clients and each situation, what the caller gets, and what the map holds then.

A row has a call, and its result and changes in a healthy cluster. `Row.cell` derives the usual cell of each situation
from these, and the row names the cells that differ.
"""

import copy
import json
import re
from collections.abc import Callable
from functools import partial
from typing import NamedTuple
from unittest.mock import ANY

from tests.integration.client.faults import scripts
from tests.integration.client.faults.clients import Awaited, outcome
from tests.integration.client.faults.scripts import MANY
from tests.integration.client.faults.situations import FLOOD, INITIAL

SHORT_SECONDS = 0.2
"""The time after which a call to a hung node times out, or is cancelled."""


class Cell(NamedTuple):
    gets: object
    changes: dict = {}
    """The changes to `INITIAL` in all pods, with None for a deleted key."""
    script: Callable | None = None
    """By default, the situation's script for the row's call."""
    is_certain: bool = True
    """False if the map may also be unchanged."""


def during_fault(call, scene):
    with scene.fault():
        return outcome(call, scene)


def during_and_after_fault(call, scene):
    scene.client.get(scene.a)  # leaves a connection in the pool
    return [during_fault(call, scene), outcome(call, scene)]


def waiting_for_both_peers(call, scene):
    scene.wait = {"wait": 2, "wait_timeout": 0.1}  # `all` would give the hung peer up after some seconds
    return during_fault(call, scene)


def beside_unread_messages(call, scene):
    with scene.client.subscribe(FLOOD):
        return during_fault(call, scene)


def cancelled(call, scene):
    impatient = copy.copy(scene)
    impatient.client = Awaited(scene.client.target, SHORT_SECONDS)
    result = during_fault(call, impatient)
    assert scene.client.get(scene.b) == b"2", "the next call must get its own response"
    return result


def among_many_keys(call, scene):
    scene.write(MANY)
    return call(scene)


class Row:
    def __init__(self, call, returns, changes=None, **cells):
        self.call, self.returns, self.changes, self.cells = call, returns, changes or {}, cells

    def cell(self, situation):
        if situation == "shared_node":  # the other processes must make no difference
            return self.cell("hung_peer")
        returns, changes = self.returns, self.changes
        usual = {
            "restart": Cell(["NotReachable", returns], changes, during_and_after_fault),
            "retry_for": Cell(returns, changes, during_fault),
            "hung_peer": Cell(returns, changes, waiting_for_both_peers),
            "full_map": Cell(returns, changes, during_fault),
            "timeout": Cell("NotReachable", changes, during_fault, is_certain=False),
            "cancel": Cell("TimeoutError", changes, cancelled, is_certain=False),
            "large_input": Cell(returns, changes, among_many_keys if situation in self.cells else during_fault),
            "slow_reader": Cell(returns, changes, beside_unread_messages),
        }[situation]
        cell = self.cells.get(situation)
        if cell and cell.script:
            return cell
        return (cell or usual)._replace(script=partial(usual.script, self.call))


class AnyEtag:
    def __eq__(self, other):
        return isinstance(other, str) and bool(re.fullmatch(r'"\d+-[0-9a-f]+"', other))


def records(scene, names):
    return "\n".join(json.dumps({"key": scene.prefix + name, "value": "3"}) for name in names).encode()


def unacked(result, changes):
    return Cell(("NotConfirmed", result), changes)


ETAG = AnyEtag()
CREATED, DELETED = {"new": b"3"}, {"a": None}
FULL = Cell(("RequestRefused", 507))
KEPT = Cell(b"3", {}, scripts.keep_through_fault)
FOLLOWED = Cell({"b": b"2", "new": b"3"}, DELETED | CREATED, scripts.follow_through_fault)
WATCHED = Cell(b"3", CREATED, scripts.watch)

ROWS = {
    "get": Row(lambda s: s.client.get(s.a), b"1"),
    "get_many": Row(
        lambda s: s.short(s.client.get_many([s.a, s.b, s.new]).items()),
        INITIAL,
        large_input=Cell(MANY, MANY, lambda s: s.short(s.client.get_many(s.write(MANY)).items())),
    ),
    "entry": Row(lambda s: s.client.entry(s.a).value, b"1"),
    "put": Row(
        lambda s: s.client.put(s.new, "3", **s.wait),
        (True, ETAG, None),
        CREATED,
        hung_peer=unacked((None, ETAG, ANY), CREATED),
        full_map=FULL,
        large_input=Cell(("RequestRefused", 413), {}, lambda s: s.client.put(s.new, bytes(8 * 2**20 + 1))),
    ),
    "put_many": Row(
        lambda s: s.client.put_many({s.a: "3", s.new: "3"}, **s.wait),
        (1, 1, None),
        {"a": b"3", "new": b"3"},
        retry_for=Cell((ANY, ANY, None), {"a": b"3", "new": b"3"}),  # a node without the map counts both as created
        hung_peer=unacked((1, 1, ANY), {"a": b"3", "new": b"3"}),
        full_map=FULL,
        large_input=Cell(("RequestRefused", 413), {}, lambda s: s.client.put_many({s.prefix + k: "" for k in MANY})),
    ),
    "delete": Row(
        lambda s: s.client.delete(s.a, s.new),
        True,
        DELETED,
        hung_peer=Cell(("NotConfirmed", True), {}, scripts.delete_many),
        large_input=Cell(True, {}, lambda s: s.client.delete(*s.write(MANY))),
    ),
    "delete_prefix": Row(
        lambda s: s.client.delete_prefix(s.a),
        1,
        DELETED,
        large_input=Cell(2100, {}, partial(among_many_keys, lambda s: s.client.delete_prefix(s.prefix + "many/"))),
    ),
    "take": Row(lambda s: s.client.take(s.a, **s.wait), b"1", DELETED, hung_peer=unacked(b"1", DELETED)),
    "add": Row(
        lambda s: s.client.add(s.a, 2, **s.wait), 3, {"a": b"3"}, hung_peer=unacked(3, {"a": b"3"}), full_map=FULL
    ),
    "renew": Row(lambda s: s.client.renew(s.a, 600, **s.wait), ETAG, hung_peer=unacked(ETAG, {})),
    "limit": Row(lambda s: s.client.limit(s.a, max=5, per=60)[:2], (True, 4), full_map=FULL),
    "publish": Row(lambda s: s.client.publish(s.prefix, "hello"), None),
    "keys": Row(
        lambda s: [key.removeprefix(s.prefix) for key in s.client.keys(s.prefix)],
        ["a", "b"],
        large_input=Cell(["a", "b", *MANY], MANY),
    ),
    "entries": Row(
        lambda s: s.short((key, entry.value) for key, entry in s.client.entries(s.prefix)),
        INITIAL,
        large_input=Cell(INITIAL | MANY, MANY),
    ),
    "export_records": Row(
        lambda s: len(b"".join(s.client.export_records(s.prefix)).splitlines()), 2, large_input=Cell(2102, MANY)
    ),
    "import_records": Row(
        lambda s: s.client.import_records(records(s, ["new"]), **s.wait),
        (1, 0, True),
        CREATED,
        hung_peer=Cell((1, 0, False), CREATED),
        full_map=FULL,
        large_input=Cell(("RequestRefused", 413), {}, lambda s: s.client.import_records(records(s, MANY))),
    ),
    "stats": Row(
        lambda s: s.client.stats()["notReadyBecause"],
        "",
        retry_for=Cell(True, {}, partial(during_fault, lambda s: "entries" in s.client.stats())),
    ),
    "peers": Row(
        lambda s: len(s.client.peers()["peers"]),
        2,
        retry_for=Cell(True, {}, partial(during_fault, lambda s: "peers" in s.client.peers())),
        hung_peer=Cell((1, 1), {}, scripts.notice_hung_peer),
    ),
    "usage": Row(lambda s: s.client.usage()["maxValueBytes"], 8388608, full_map=Cell(1048576)),
    "close": Row(lambda s: (s.client.close(), s.client.get(s.a)), (None, b"1")),
    "get_or_compute": Row(
        scripts.compute,
        b"3",
        CREATED,
        restart=Cell(b"3", {}, scripts.compute_as_the_node_dies),
        full_map=Cell(b"3"),
        timeout=Cell("NotReachable"),
        cancel=Cell("cancelled", {}, scripts.cancel_computation),
        large_input=Cell(9_000_000, {}, lambda s: len(scripts.compute(s, lambda: bytes(9_000_000)))),
    ),
    "keep": Row(
        scripts.keep,
        b"3",
        restart=KEPT,
        hung_peer=KEPT,
        full_map=FULL,
        timeout=Cell("NotReachable", CREATED, is_certain=False),
        cancel=Cell("TimeoutError", CREATED, is_certain=False),
    ),
    "follow": Row(
        scripts.follow,
        INITIAL,
        restart=FOLLOWED._replace(script=partial(scripts.follow_through_fault, is_cut_off=True)),
        hung_peer=FOLLOWED,
        full_map=FOLLOWED,
        large_input=Cell(INITIAL | MANY, MANY),
        slow_reader=Cell([], {}, scripts.follow_slowly),
    ),
    "watch": Row(
        lambda s: scripts.open_and_close(s.client.watch(s.a)),
        None,
        restart=Cell(("reset", b"3"), CREATED, scripts.watch_after_restart),
        hung_peer=WATCHED,
        full_map=WATCHED,
        cancel=Cell(("TimeoutError", b"3"), CREATED, scripts.watch_with_timeouts),
        large_input=Cell(("RequestRefused", 414), {}, lambda s: scripts.open_and_close(s.client.watch(*MANY))),
        slow_reader=Cell([], CREATED, scripts.watch_slowly),
    ),
    "subscribe": Row(
        lambda s: scripts.open_and_close(s.client.subscribe(s.prefix)),
        None,
        restart=Cell(b"after the gap", {}, scripts.subscribe_through_gap),
        hung_peer=Cell(b"hello", {}, scripts.subscribe),
        full_map=Cell(b"hello", {}, scripts.subscribe),
        cancel=Cell(("TimeoutError", [b"1", b"2", b"3"]), {}, scripts.subscribe_with_timeouts),
        large_input=Cell(("RequestRefused", 414), {}, lambda s: scripts.open_and_close(s.client.subscribe(*MANY))),
        slow_reader=Cell(b"after the gap", {}, scripts.subscribe_through_gap),
    ),
}
