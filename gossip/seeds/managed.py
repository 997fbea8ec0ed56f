"""Has each of MANAGED_PREFIXES follow SEED_FILE, unless the file is unusable, and reports the outcome."""

import logging
import threading
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress

from gossip.config.settings import Settings
from gossip.observability.ignored_input import IgnoredInput
from gossip.seeds.key_names import KeyNames, format_time, name_keys
from gossip.seeds.lost_prefix import explain_lost_prefix
from gossip.seeds.mounted import Content, MountedFile
from gossip.seeds.prefix import ManagedPrefix
from gossip.seeds.receipts import Digests, Receipt
from gossip.store.errors import StoreDraining
from gossip.store.store import Store

DIGEST_STATISTIC = "seedDigest"
"""The statistic in which a node tells its peers the digest of its file."""

log = logging.getLogger("gossipcar.node")


class ManagedKeys:
    """A node's managed prefixes, if it has any. Safe to use from any thread."""

    def __init__(self, store: Store, settings: Settings, file: MountedFile, ignored_input: IgnoredInput) -> None:
        """Call this while the store is empty."""
        prefixes = [prefix.encode() for prefix in settings.managed_prefixes] if settings.seed_file else []
        outermost = [prefix for prefix in prefixes if sum(map(prefix.startswith, prefixes)) == 1]
        self._prefixes = [ManagedPrefix(store, prefix, settings.my_pod_name) for prefix in outermost]
        self._store = store
        self._file = file
        self._lock = threading.Lock()
        self.warning = ""
        """A sentence that says why keys don't follow a file that can be read; or empty."""
        if self._prefixes:
            file.reread()
        self._ignored_input = ignored_input
        self._noted = file.content
        """The latest content whose problems were noted. Those of the first one were noted at the node's start."""

    @property
    def is_on(self) -> bool:
        """Whether the node manages a prefix."""
        return bool(self._prefixes)

    @property
    def stats(self) -> dict[str, str]:
        """The statistics that peers ask for."""
        return {DIGEST_STATISTIC: self._file.content.digest} if self.is_on else {}

    def applied_prefixes(self) -> tuple[bytes, ...]:
        """Returns the prefixes to which a file was applied. The seeds of another file don't belong there."""
        return tuple(each.prefix for each in self._prefixes if each.receipt)

    def rivals(self) -> set[Digests]:
        """Returns, for each prefix that waits, the files that must be gone for this node's file to win."""
        with self._lock:
            return {rivals for each in self._prefixes if (rivals := each.rivals())}

    def compare(self) -> None:
        """Notes the changes of the file and the map, and writes nothing."""
        with self._lock:
            self._compare()

    def follow(self, gone: Collection[Digests] = ()) -> None:
        """Makes the keys follow the file. `gone` has those of the `rivals` that are gone."""
        if not self.is_on:
            return
        with self._lock:
            content = self._compare()
            warning = "" if self._file.error else self._explain_mistake(content)
            if not (self._file.error or warning):
                with suppress(StoreDraining):
                    for each in self._prefixes:
                        each.follow(gone)
                warning = self._explain_refusals()
                self._note_problems(content)
            if warning and warning != self.warning:
                log.warning("managed keys don't follow SEED_FILE", extra={"problem": warning})
            self.warning = warning

    def _compare(self) -> Content:
        self._file.reread()
        content = self._file.content
        for each in self._prefixes:
            each.compare(content)
        return content

    def _note_problems(self, content: Content) -> None:
        if content is not self._noted:
            self._noted = content
            self._ignored_input.forget("SEED_FILE")
            self._ignored_input.note("SEED_FILE", content.problems)

    def _explain_mistake(self, content: Content) -> str:
        if all(each.receipt and each.receipt.digest == content.digest for each in self._prefixes):
            return ""
        problem = explain_lost_prefix(content.seeds, [each.prefix for each in self._prefixes], self._store.get)
        return problem and f"SEED_FILE is not applied, because {problem}"

    def _explain_refusals(self) -> str:
        if not (refused := [key for each in self._prefixes for key in each.refused]):
            return ""
        return (
            f"the map is too full for SEED_FILE's values of {name_keys(refused)}; they are written once there is room: "
            "see docs/operate/sizing.md#make-room"
        )

    def describe(self, names: KeyNames) -> str:
        """Returns which file is applied since when, and which keys were changed by hand; empty if none is applied."""
        prefixes_by_file: dict[str, list[str]] = defaultdict(list)
        by_hand: set[bytes] = set()
        with self._lock:
            for each in self._prefixes:
                if receipt := each.receipt:
                    prefixes_by_file[self._describe_file(receipt)].append(each.prefix.decode())
                    if receipt.digest == self._file.content.digest:
                        by_hand |= each.differing - each.refused
        parts = [
            f"the keys under {' and '.join(prefixes)} follow {file}" for file, prefixes in prefixes_by_file.items()
        ]
        if by_hand:
            parts.append(f"changed by hand: {names.with_writers(by_hand)}")
        return "; ".join(parts)

    def _describe_file(self, receipt: Receipt) -> str:
        whose = "this pod's SEED_FILE" if receipt.digest == self._file.content.digest else "another SEED_FILE"
        applied_at = format_time(receipt.applied_at)
        return f"{whose}, version {receipt.digest[:8]}, which {receipt.pod!a} applied at {applied_at}"
