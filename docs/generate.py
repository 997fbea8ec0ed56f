"""Writes the manual's reference tables from the code: `python -m docs.generate`.

In a page, the line `<!-- generated: NAME -->` marks the table that follows it. A test fails if a table is outdated.
It also copies the alerts into the Helm chart.
"""

import re
import socket
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from urllib.request import urlopen

from docs.limits import LIMITS
from gossip.config.settings import POD_DEFAULTS, SETTINGS, TOPICS, load_settings
from gossip.config.shared_settings import SHARED_SETTINGS
from gossip.frontends.http.openapi import document
from gossip.frontends.http.routes import CLIENT_ROUTES
from gossip.frontends.memcached.arguments import Command
from gossip.frontends.memcached.commands import COMMANDS as MEMCACHED_COMMANDS
from gossip.frontends.redis.command_table import COMMANDS, RUNS_SCRIPT
from gossip.frontends.redis.commands.unsupported import DEBUGGING_ALTERNATIVES, NEWER_THAN_REDIS_7, UNSUPPORTED
from gossip.keyspace.effect import ATOMIC, INCREMENT
from gossip.keyspace.keyspace import MAX_SHORT_WRITES, has_ttl, is_present
from gossip.keyspace.needed_acks import AWAITED_KINDS
from gossip.node import open_node
from gossip.observability.near_limit import Limit
from gossip.store.entries.entry import Condition
from gossip.store.keys.sessions import SESSION_KEYS
from gossip.store.write_kind import WriteKind

DOCS = Path(__file__).parent
DEPLOY = DOCS.with_name("deploy")

Table = list[Sequence[str]]
"""Rows of cells. The first row is the header."""

_MARKED_TABLE = re.compile(r"^(<!-- generated: (.+) -->\n)(?:\|.*\n)*", re.MULTILINE)
_SETTING = re.compile(rf"(?<![`\w])({'|'.join(setting.name for setting in SETTINGS)})(?![`\w])")

_OPTIONS = {b"SET": "NX XX GET KEEPTTL", b"GETEX": "PERSIST EXAT PXAT", b"EXPIRE": "NX XX GT LT"}
"""The options that may make a Redis command atomic."""
_OPTIONS[b"PEXPIRE"] = _OPTIONS[b"EXPIRE"]
_COMPARISONS = "with `IFEQ` or `IFNE`, always"


def settings() -> Iterator[tuple[str, Table]]:
    """Yields a table for each topic of `--help`."""
    by_topic: dict[str, Table] = defaultdict(lambda: [("variable", "default", "allowed", "meaning")])
    topic = ""
    for setting in SETTINGS:
        topic = TOPICS.get(setting.field, topic)
        default = f"`{setting.default}`" if setting.default else ""
        default += " outside a pod" if setting.field in POD_DEFAULTS else ""
        allowed = re.sub(r"https://[\w.:]+|::|\*", r"`\g<0>`", setting.type.summary)
        by_topic[f"settings for {topic}"].append((setting.name, default, allowed, setting.description))
    yield from by_topic.items()


def routes() -> Table:
    """Returns the routes of the client port, without the statuses that all of them share."""
    table: Table = [("route", "purpose", "parameters", "success", "errors")]
    paths = document((route.method, route.path, route.parameters) for route in CLIENT_ROUTES)["paths"]
    for path, operations in paths.items():
        for method, operation in operations.items():
            names = [each["name"] for each in operation["parameters"] if each["in"] == "query"][:-1]
            statuses = sorted({*operation["responses"]} - {"401", "403", "421", "503"})
            successes, errors = (", ".join(s for s in statuses if (s < "400") == is_ok) for is_ok in (True, False))
            route = f"`{method.upper()} {path.replace('{key}', '<key>')}`"
            table.append((route, operation["summary"], _as_code(names), successes, errors))
    return table


def metrics() -> Table:
    """Returns the metrics that a node serves, once it has a sample of each."""
    ports = dict.fromkeys(("CLIENT_PORT", "PEER_PORT", "REDIS_PORT", "MEMCACHED_PORT"), "0")
    node = open_node(load_settings({}, {**ports, "CLIENT_HOST": "127.0.0.1", "PEER_HOST": "127.0.0.1"}), {})
    node.start()
    try:
        node.context.metrics.refused_commands.add("redis", "lpush")
        node.context.faults.report("sample", "", is_expected=True)
        for port, request in (("clients", b"GET /stats HTTP/1.0"), ("redis", b"PING"), ("memcached", b"version")):
            with socket.create_connection(("127.0.0.1", node.ports.servers[port][0].port), 30) as connection:
                connection.sendall(request + b"\r\n\r\n"[: 4 if port == "clients" else 2])
                connection.shutdown(socket.SHUT_WR)
                connection.makefile("rb").read()
        with urlopen(f"http://127.0.0.1:{node.ports.servers['peers'][0].port}/metrics", timeout=30) as response:
            text = response.read().decode()
    finally:
        node.stop()
    table: Table = [("metric", "type", "meaning")]
    for name, meaning, kind in re.findall(r"^# HELP (\w+) (.*)\n# TYPE \w+ (\w+)$", text, re.MULTILINE):
        sample = re.search(rf"^{name}\{{(.*)\}} ", text, re.MULTILINE)
        labels = f"{{{', '.join(re.findall(r'([a-z]+)=', sample[1]))}}}" if sample else ""
        table.append((f"`{name}{labels}`", kind, meaning))
    return table


def redis_commands() -> Table:
    """Returns the commands by their group, and by when they are atomic across pods."""
    groups: dict[tuple[str, str], list[str]] = defaultdict(list)
    for name, spec in COMMANDS.items():
        module = getattr(spec.run, "func", spec.run).__module__.rpartition(".")[2] if spec.is_on_database else ""
        group = {"many_keys": "keys", "expiry": "TTL and time", "": "others"}.get(module, module.replace("_", " "))
        groups[group, _when_atomic(name)].append(name.decode())
    order = [*dict.fromkeys(group for group, _ in groups)]
    rows = sorted(groups.items(), key=lambda row: order.index(row[0][0]))
    return [
        ("group", "commands", "atomic across pods"),
        *((kind, _as_code(names), when) for (kind, when), names in rows),
    ]


def _when_atomic(name: bytes) -> str:
    spec = COMMANDS[name]
    args = [b"key"] if name == b"GETEX" else [b"key", b"1"]
    effect = spec.effect(args)
    if name == b"DELEX":
        return f"if writes wait; {_COMPARISONS}"
    if effect is ATOMIC or spec.label in RUNS_SCRIPT:
        return "always"
    if_writes_wait = "if writes wait, unless the command only extends a TTL" if spec.new_expiry else "if writes wait"
    if effect >= INCREMENT:
        return if_writes_wait
    if name == b"MSET":  # the executor decides this, by the number of keys
        return f"with 2 to {MAX_SHORT_WRITES} keys, if writes wait"
    options = [word for word in _OPTIONS.get(name, "").split() if spec.effect([*args, word.encode()]) >= INCREMENT]
    when = f"with {_as_code(options)}, {if_writes_wait}" if options else "no"
    return f"{when}; {_COMPARISONS}" if name == b"SET" else when


def awaited_writes() -> Table:
    """Returns whether the reply to each kind of write waits for acks, by the client's protocol and wait setting."""
    table: Table = [("the write is", *(writer.value for writer in AWAITED_KINDS))]
    for kind in WriteKind:
        table.append((kind.value, *("waits" if kind in kinds else "at once" for kinds in AWAITED_KINDS.values())))
    return table


def refusals() -> Table:
    """Returns the commands that the local replica may refuse, by what refuses them."""
    names: dict[Condition, list[str]] = defaultdict(list)
    for name, spec in COMMANDS.items():
        if spec.refused_if and (condition := spec.refused_if([b"key", b"1", b"NX"])):
            names[condition].append(name.decode() + ("" if spec.refused_if([b"key", b"1"]) else " NX"))
    add_mode = Command(b"ms", options={b"M": b"E"})
    adds = {name: spec.only_creates for name, spec in MEMCACHED_COMMANDS.items() if spec.only_creates(add_mode)}
    memcached = [name.decode() + ("" if creates(Command(name)) else " ME") for name, creates in adds.items()]
    return [
        ("refused by", "Redis", "memcached, without `noreply`", "HTTP"),
        ("a value", _as_code(names[is_present]), _as_code(memcached), "`If-None-Match: *`"),
        ("a TTL", _as_code(names[has_ttl]), "", ""),
    ]


def refused_commands() -> Table:
    """Returns the unsupported commands by their error."""
    groups: dict[tuple[str, str], list[str]] = defaultdict(list)
    for name, message in UNSUPPORTED.items():
        error = "`ERR unknown command`" if name in NEWER_THAN_REDIS_7 else "`UNSUPPORTED`"
        groups[error, message.removeprefix("Gossipcar has ")].append(name.decode())
    return [("commands", "error", "reason"), *((_as_code(names), *refusal) for refusal, names in groups.items())]


def debugging_commands() -> Table:
    """Returns what to use in place of each of Redis' debugging commands."""
    return [("command", "instead"), *((f"`{name.decode()}`", text) for name, text in DEBUGGING_ALTERNATIVES.items())]


def tables() -> dict[str, Table]:
    """Returns each table by its name."""
    near = [(f"`{limit.label}`", limit.subject, limit.remedy) for limit in Limit]
    return {
        **dict(settings()),
        **{f"limits of {topic}": [("what", "limit", "beyond it"), *rows] for topic, rows in LIMITS.items()},
        "limits that warn": [("`limit`", "what is near its limit", "what to do"), *near],
        "shared settings": [("setting", "if two nodes differ"), *SHARED_SETTINGS.items()],
        "session keys": [("sessions of", "the key"), *((row.frameworks, row.rule) for row in SESSION_KEYS)],
        "awaited writes": awaited_writes(),
        "refusals": refusals(),
        "routes": routes(),
        "metrics": metrics(),
        "Redis commands": redis_commands(),
        "refused Redis commands": refused_commands(),
        "debugging Redis commands": debugging_commands(),
    }


def alerts_of_the_chart() -> str:
    """Returns the chart's copy of the alerts. Helm reads no file outside a chart, and `cp -R` would break a symlink."""
    notice = "# Don't edit this copy of deploy/alerts.yaml, which `python -m docs.generate` writes.\n\n"
    return notice + (DEPLOY / "alerts.yaml").read_text("utf-8")


def generate() -> dict[Path, str]:
    """Returns the up-to-date text of each file. Raises KeyError unless each table is on exactly one page."""
    unused = tables()
    pages = {
        page: _MARKED_TABLE.sub(lambda mark: mark[1] + _to_markdown(unused.pop(mark[2])), page.read_text("utf-8"))
        for page in DOCS.rglob("*.md")
    }
    if unused:
        raise KeyError(f"no page has the tables {[*unused]}")
    return pages | {DEPLOY / "helm" / "alerts.yaml": alerts_of_the_chart()}


def _as_code(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _to_markdown(table: Table) -> str:
    header, *rows = table
    lines = [f"| {' | '.join(row)} |\n".replace("|  |", "| |") for row in (header, ["---"] * len(header), *rows)]
    return _SETTING.sub(r"`\1`", "".join(lines))


if __name__ == "__main__":
    for path, content in generate().items():
        path.write_text(content, "utf-8")
