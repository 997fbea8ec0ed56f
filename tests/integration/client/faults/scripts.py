"""The scripts of the cells that are more than one call. Each gets a `Scene`, and returns what its caller has seen."""

import asyncio
import threading
from contextlib import suppress

from tests.integration.client.faults.clients import Awaited, callback_for, event_loop, outcome
from tests.integration.client.faults.situations import FLOOD, FLOOD_MESSAGES
from tests.support.nodes import wait_until

MANY = {f"many/{number:04}": b"x" for number in range(2100)}
"""More keys than one request deletes or lists."""


def delete_many(scene):
    keys = scene.write(dict([*MANY.items()][:400]))  # three requests or more
    with scene.fault():
        return scene.client.delete(*keys, wait=2, wait_timeout=0.1)


def notice_hung_peer(scene):
    """Waits until the node reports the hung peer. Returns the last numbers of heard and unheard peers."""
    counts = []

    def has_noticed():
        report = scene.client.peers()
        counts.append((len(report["peers"]), len(report["notHeard"])))
        return counts[-1] == (1, 1)

    with scene.fault(), suppress(AssertionError):
        wait_until(has_noticed, pause=0.1)
    return counts[-1]


def compute(scene, function=lambda: "3"):
    return scene.client.get_or_compute(scene.new, function, ttl=600, patience=600)


def compute_as_the_node_dies(scene):
    def function():
        wait_until(lambda: scene.other.get(f"claim/{scene.new}") is not None)
        scene.begin_fault()
        return "3"

    return scene.client.get_or_compute(scene.new, function, ttl=600, patience=8)


def cancel_computation(scene):
    async def cancel():
        task = asyncio.current_task()

        async def function():
            task.cancel()
            await asyncio.sleep(600)

        try:
            await scene.client.target.get_or_compute(scene.new, function, ttl=600, patience=600)
        except asyncio.CancelledError:
            return "cancelled"

    return asyncio.run_coroutine_threadsafe(cancel(), event_loop()).result()


def keep(scene):
    with scene.client.keep(scene.new, "3", ttl=600):
        return scene.client.get(scene.new)


def keep_through_fault(scene):
    """Returns the other pod's value once the key has been restored after the fault, and renewed."""
    seen = set()

    def is_renewed():
        if entry := scene.other.entry(scene.new):
            seen.add(entry)
        return len({entry.etag for entry in seen}) < len(seen)

    with scene.client.keep(scene.new, "3", ttl=2):
        with scene.fault():
            scene.other.delete(scene.new)
        wait_until(is_renewed, pause=0.2)
        return seen.pop().value


def follow(scene):
    with scene.client.follow(scene.prefix) as copy:
        return scene.short(copy.items())


def follow_through_fault(scene, is_cut_off=False):
    with scene.client.follow(scene.prefix) as copy:
        with scene.fault():
            scene.other.delete(scene.a)
            scene.other.put(scene.new, "3")
            if is_cut_off:
                wait_until(lambda: copy.stale and scene.short(copy.items()) == {"a": b"1", "b": b"2"})
            else:
                wait_until(lambda: scene.new in copy)
        wait_until(lambda: scene.new in copy and scene.a not in copy and not copy.stale)
        return scene.short(copy.items())


def follow_slowly(scene):
    """Returns the keys of the flood that a copy and its callback still have, although all are deleted."""
    has_ended, reported, last = threading.Event(), {}, f"{FLOOD}/{scene.new}"

    def report(key, value):
        if value:
            has_ended.wait(180)
        reported[key] = value

    with scene.client.follow(FLOOD, callback_for(scene.client, report)) as copy:
        scene.end_fault()
        has_ended.set()
        scene.client.put(last, "", ttl=60)
        wait_until(lambda: last in reported)
        return [key for key, value in [*copy.items(), *reported.copy().items()] if value]


def watch(scene):
    with scene.client.watch(scene.new) as events, scene.fault():
        scene.other.put(scene.new, "3")
        return next(events).entry.value


def watch_after_restart(scene):
    with scene.client.watch(scene.new) as events:
        scene.end_fault()
        first = next(events).kind
        scene.other.put(scene.new, "3")
        return first, next(events).entry.value


def watch_slowly(scene):
    """Returns the flood's keys that a watcher believes in at the end. After a `reset`, it would find none."""
    keys = set()
    with scene.client.watch(scene.new, prefix=FLOOD) as events:
        scene.end_fault()
        scene.client.put(scene.new, "3")
        for event in events:
            if event.kind == "reset":
                keys.clear()
                scene.client.put(scene.new, "3")
            elif event.key == scene.new:
                break
            elif event.entry and event.entry.value:
                keys.add(event.key)
            else:
                keys.discard(event.key)
    return [*keys]


def poll(stream):
    """Returns a stream's next item, from reads that each time out after 50 ms."""
    items = []

    def has_item():
        with suppress(TimeoutError):
            items.append(next(Awaited(stream.target, 0.05)))
        return items

    wait_until(has_item)
    return items[0]


def watch_with_timeouts(scene):
    with scene.client.watch(scene.new) as events:
        with scene.fault():
            first = outcome(next, Awaited(events.target, 0.05))
        scene.client.put(scene.new, "3")
        return first, poll(events).entry.value


def subscribe(scene):
    with scene.client.subscribe(scene.prefix) as messages, scene.fault():
        scene.client.publish(scene.prefix, "hello")
        return next(messages).data


def subscribe_with_timeouts(scene):
    with scene.client.subscribe(scene.prefix) as messages:
        with scene.fault():
            first = outcome(next, Awaited(messages.target, 0.05))
        for text in "123":
            scene.client.publish(scene.prefix, text)
        return first, [poll(messages).data for _ in range(3)]


def subscribe_through_gap(scene):
    """Returns the first message after the fault and the flood, which `on_gap` publishes."""
    client = getattr(scene.client, "target", scene.client)

    def on_gap():
        return client.publish(scene.prefix, "after the gap")

    with scene.client.subscribe(scene.prefix, FLOOD, on_gap=on_gap) as messages:
        scene.end_fault()
        for _ in range(FLOOD_MESSAGES):
            if (message := next(messages)).channel != FLOOD:
                return message.data
    return "no gap"


def open_and_close(stream):
    with stream:
        pass
