"""Decides which seed file the keys under a managed prefix follow, if pods have different files. No I/O, and no state.

The map has a *receipt* for the prefix: an internal entry that names the applied file and its *ancestors*, the files
that led to it. A node whose file is another one applies that file when it wins:

| the node's file | wins |
| --- | --- |
| is newer, and either is no ancestor or has changed while the pod ran | at once |
| is newer, but is an ancestor that the pod has started with | when its rivals are gone |
| is older | likewise, but no sooner than `MOUNT_LAG_SECONDS` after the applied file was mounted |

A file's *rivals* are the applied file, and the ancestors that came after the file. They are *gone* if no running pod
has had one of them for `GONE_SECONDS`, as after a failed release. A pod that hangs may have one for `HUNG_SECONDS`.

A kubelet dates a file when it writes the mount, so those dates order the versions of one ConfigMap. But it also does so
at a pod's start. If each version has its own ConfigMap, the file of an old ReplicaSet's new pod is therefore the
newest, and only the ancestors show that it is outdated.

Invariants:

- A rollback to an ancestor cuts the list there, so a release that is tried again is no ancestor, and wins at once.
- `written_at` never goes back, so a rollback to an older file makes no other file newer.
- A running map may have a receipt of 0.14, which lacks `ancestors`.
"""

import json
from contextlib import suppress
from typing import NamedTuple

from gossip.clock import MICROS, UnixMicros
from gossip.seeds.mounted import MOUNT_LAG_SECONDS, Content

GONE_SECONDS = 15
"""A crashed sidecar is usually back sooner."""

HUNG_SECONDS = 90
"""A sidecar that pauses, or that hangs until its liveness probe restarts it, is usually back sooner."""

MAX_ANCESTORS = 16

type Digests = frozenset[str]


class Receipt(NamedTuple):
    """Which file was applied. Its entry has these fields as a JSON object."""

    digest: str
    written_at: UnixMicros
    """When the file reached `pod`, or when the replaced file reached its pod, if that was later."""
    applied_at: UnixMicros
    pod: str
    ancestors: tuple[str, ...] = ()
    """Their digests, the latest first."""

    def is_outdated_by(self, content: Content) -> bool:
        """Returns whether another file wins at once."""
        return content.written_at > self.written_at and (content.is_change or content.digest not in self.ancestors)

    def may_yet_replace(self, content: Content, now: UnixMicros) -> bool:
        """Returns whether the applied file may still be on its way to a mount that has another file."""
        # `abs`, because a wrong clock may have dated the applied file far ahead.
        return content.written_at <= self.written_at and abs(now - self.written_at) < MOUNT_LAG_SECONDS * MICROS

    def rivals_of(self, content: Content) -> Digests:
        """Returns the files that must be gone for another file to win."""
        later = self.ancestors[: self.ancestors.index(content.digest)] if content.digest in self.ancestors else ()
        return frozenset((self.digest, *later))

    def replaced_by(self, content: Content, now: UnixMicros, pod: str) -> Receipt:
        """Returns the receipt for another file, which `pod` applies now."""
        lineage = (self.digest, *self.ancestors)
        ancestors = lineage[lineage.index(content.digest) + 1 :] if content.digest in lineage else lineage
        written_at = max(content.written_at, min(self.written_at, now))
        return Receipt(content.digest, written_at, now, pod, ancestors[:MAX_ANCESTORS])

    def encode(self) -> bytes:
        """Returns the value of the receipt's entry."""
        return json.dumps(self._asdict()).encode()


def decode_receipt(value: bytes) -> Receipt | None:
    """Returns the receipt in an entry's value; None if this release can't read it."""
    with suppress(LookupError, TypeError, ValueError):
        fields = json.loads(value)
        written_at, applied_at = int(fields["written_at"]), int(fields["applied_at"])
        ancestors = tuple(map(str, fields.get("ancestors", ())))
        return Receipt(str(fields["digest"]), written_at, applied_at, str(fields["pod"]), ancestors)
    return None
