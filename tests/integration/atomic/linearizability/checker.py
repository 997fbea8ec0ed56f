"""Checks histories for linearizability: Wing and Gong's search, with Lowe's memoization of (operations, state).

A history is *linearizable* if its operations have an order that keeps `Operation.precedes`, and in which the model
gives the recorded replies. All keys are absent at the start.

A *racing read* is a plain read that overlaps a write of one of its keys. A node answers it from the local replica, so
two racing reads can disagree on the order of writes. A read between a WATCH of its keys and a successful EXEC is never
racing, because EXEC vouches for it.

A racing read's value is *possible* if the key has it at some point in a linearization of the other operations: not
before a change that was answered before the read, and not through a change that was sent after the read. Each key of
an MGET counts by itself, unless each write names all of its keys: the MGET must then see each write whole.

WATCH reads the local replica, too. A *racing WATCH* overlaps a write of one of its keys, and its EXEC aborts: the write
may have reached the node after the WATCH, although clients of other nodes had seen it before.
"""

from collections.abc import Iterator
from typing import NamedTuple

from tests.integration.atomic.linearizability.history import History, Operation, Outcome
from tests.integration.atomic.linearizability.model import State, Transaction, apply, is_plain_read, keys_of, may_write


class Violation(NamedTuple):
    """Why a history fails the check. `order` is the longest order that the search found."""

    summary: str
    history: History
    order: list[Operation]
    stuck: list[tuple[Operation, object]]
    """The operations that could follow `order`, each with the model's different reply."""

    def __str__(self) -> str:
        by_start = sorted(self.history, key=lambda operation: (operation.start, operation.position))
        number = {(operation.client, operation.position): index for index, operation in enumerate(by_start)}
        lines = [self.summary, *(f"  #{index:<3}{operation}" for index, operation in enumerate(by_start))]
        lines.append("  longest order: " + " ".join(f"#{number[done.client, done.position]}" for done in self.order))
        lines += [
            f"  then #{number[operation.client, operation.position]} would get {expected!r}, not {operation.reply!r}"
            for operation, expected in self.stuck
        ]
        return "\n".join(lines)


def check_strictly(history: History) -> Violation | None:
    """Returns None if the history is linearizable with all its reads."""
    return _search(_effective(history), history, "no order explains all replies")


def check(history: History) -> Violation | None:
    """Returns None if the history is linearizable without racing reads and WATCHes, and those reads are possible."""
    if not check_strictly(history):
        return None
    racing = racing_reads(history)
    exempt = racing + _racing_watches(history)  # without its WATCH, an EXEC aborts in the model
    others = [operation for operation in _effective(history) if operation not in exempt]
    if violation := _search(others, history, "no order explains the replies, even without the racing reads"):
        return violation
    for read in racing:
        for part in _parts(read, others):
            if violation := _search(others, history, f"a racing read got an impossible value: {part}", part):
                return violation
    return None


def check_without_plain_reads(history: History) -> Violation | None:
    """Returns None if the history is linearizable without its plain reads, which a node that lags may answer."""
    others = [operation for operation in _effective(history) if not is_plain_read(operation.command)]
    return _search(others, history, "no order explains the replies, even without the plain reads")


def racing_reads(history: History) -> list[Operation]:
    """Returns the history's racing reads."""
    operations = _effective(history)
    writes = [operation for operation in operations if may_write(operation.command)]
    return [
        read
        for read in operations
        if is_plain_read(read.command)
        and any(read.overlaps(write) and keys_of(read.command) & keys_of(write.command) for write in writes)
        and not any(_vouches_for(operation, read) for operation in operations)
    ]


def _racing_watches(history: History) -> list[Operation]:
    """Returns the history's racing WATCHes. A write that is answered with nil or 0 excuses none."""
    writes = [operation for operation in _effective(history) if may_write(operation.command) and operation.reply]
    return [
        watch
        for watch in _effective(history)
        if watch.command[0] == "WATCH"
        and _is_aborted(watch, history)
        and any(watch.overlaps(write) and keys_of(write.command) & {*watch.command[1:]} for write in writes)
    ]


def _is_aborted(watch: Operation, history: History) -> bool:
    """Returns whether the client's next EXEC after a WATCH is answered with nil."""
    later = [other for other in history if other.client == watch.client and other.position > watch.position]
    transactions = (other for other in later if isinstance(other.command, Transaction))
    first = min(transactions, key=lambda transaction: transaction.position, default=None)
    return first is not None and first.outcome is Outcome.ANSWERED and first.reply is None


def _vouches_for(operation: Operation, read: Operation) -> bool:
    """Returns whether `operation` is a successful EXEC that directly follows the read, and watches all its keys."""
    return (
        isinstance(operation.command, Transaction)
        and (operation.client, operation.position) == (read.client, read.position + 1)
        and operation.outcome is Outcome.ANSWERED
        and operation.reply is not None
        and keys_of(read.command) <= {*operation.command.watched}
    )


def _effective(history: History) -> list[Operation]:
    """Returns the operations that have a reply to check, or may have changed a key."""
    return [
        operation
        for operation in history
        if operation.outcome is Outcome.ANSWERED
        or (operation.outcome is Outcome.UNKNOWN and may_write(operation.command))
    ]


def _parts(read: Operation, others: list[Operation]) -> Iterator[Operation]:
    writes = (other.command for other in others if may_write(other.command))
    if read.command[0] != "MGET" or all(keys_of(read.command) <= keys_of(write) for write in writes):
        yield read
        return
    for key, value in zip(read.command[1:], read.reply, strict=True):
        yield read._replace(command=("MGET", key), reply=(value,))


def _search(
    operations: list[Operation], history: History, summary: str, read: Operation | None = None
) -> Violation | None:
    """Returns None if `operations` have a linearization, in which the value of the racing `read` is possible, if given.

    Sets of operations are bit masks of their indexes.
    """
    predecessors = [sum(1 << i for i, other in enumerate(operations) if other.precedes(own)) for own in operations]
    required = sum(1 << i for i, operation in enumerate(operations) if operation.outcome is Outcome.ANSWERED)
    pending: list[tuple[int, State, bool, list[Operation]]] = [(0, State(), not read or _fits(read, State()), [])]
    seen: set[tuple[int, State, bool]] = set()
    longest = Violation(summary, history, [], [])
    while pending:
        done, state, was_possible, order = pending.pop()
        if done & required == required and was_possible:
            return None
        stuck = []
        for index, operation in enumerate(operations):
            if done >> index & 1 or predecessors[index] & ~done:
                continue
            after, reply = apply(state, operation.client, operation.command)
            if operation.outcome is Outcome.ANSWERED and reply != operation.reply:
                stuck.append((operation, reply))
                continue
            is_possible = not read or _is_possible(read, was_possible, operation, state, after)
            if (step := (done | 1 << index, after, is_possible)) not in seen:
                seen.add(step)
                pending.append((*step, [*order, operation]))
        if len(order) >= len(longest.order):
            longest = Violation(summary, history, order, stuck)
    return longest


def _is_possible(read: Operation, was_possible: bool, operation: Operation, before: State, after: State) -> bool:
    """Returns whether the value of a racing read is possible in an order that ends with `operation`."""
    changed = {key for key, _ in before.entries ^ after.entries}
    if changed.isdisjoint(read.command[1:]) or read.precedes(operation):
        return was_possible
    return _fits(read, after) or (was_possible and not operation.precedes(read))


def _fits(read: Operation, state: State) -> bool:
    return apply(state, read.client, read.command)[1] == read.reply
