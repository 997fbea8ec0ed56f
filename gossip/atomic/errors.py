"""The ways in which an atomic command can fail. Each exception's text is the message for the client."""

from gossip.store.errors import WriteRefused


class AtomicFailed(WriteRefused):
    """An atomic command has not succeeded. Clients should treat it as lost, and may retry."""


class KeysBusy(AtomicFailed):
    """The keys could not be reserved in time, because other commands held them. Nothing was written."""

    def __init__(self) -> None:
        super().__init__("other commands have kept the key busy for too long; nothing was written, so try again")


class OutOfTime(AtomicFailed):
    """The time to reserve the keys has run out, although no participant has voted busy. Nothing was written.

    Usually the command has run for so long that it has lost its lease, and would have to run again.
    """

    def __init__(self) -> None:
        super().__init__(
            "the command took too long to get or to keep its keys; nothing was written, so try again, or do less at "
            "once"
        )


class KeysChanging(AtomicFailed):
    """Other writes have made the command use other undeclared keys in each of its runs. Nothing was written."""

    def __init__(self) -> None:
        super().__init__("other writes kept changing which keys the command uses; nothing was written, so try again")


class NoMajority(AtomicFailed):
    """The wait setting is `majority`, and too few nodes have reserved the keys. Nothing was written."""

    def __init__(self) -> None:
        super().__init__("this pod can't reach a majority of the pods; nothing was written, so try again later")


class NoConsent(AtomicFailed):
    """A node has not consented to a fold. Nothing was written, and no client sees this error."""


class EntriesRefused(AtomicFailed):
    """This node can't store a peer's newer entry for one of the keys, so the command would read an outdated value."""

    def __init__(self) -> None:
        super().__init__(
            "this pod can't store the key's latest value; nothing was written; compare the pods' clocks and "
            "MAX_STORE_BYTES"
        )


class Unconfirmed(AtomicFailed):
    """The command's writes were sent after its reservation had ended, or no required majority has acked them.

    Unlike other refused writes, they may last. Each key is decided by itself, so a part of them may.
    """

    def __init__(self) -> None:
        super().__init__(
            "too few pods have acked the write in time; all of it, a part or nothing may last, so read its keys again"
        )


class TooManyKeys(AtomicFailed):
    """The command uses more keys than one reservation can hold. Nothing was written."""
