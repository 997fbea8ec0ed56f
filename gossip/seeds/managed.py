"""Has each of MANAGED_PREFIXES follow SEED_FILE, unless the file is unusable, and reports the outcome."""

import logging
import os
import shlex
import threading
from collections import defaultdict
from collections.abc import Callable, Collection
from contextlib import suppress

from gossip.clock import MonotonicSeconds, format_time
from gossip.context import Context
from gossip.seeds.guard import Effect, Form, explain_refusal, outermost
from gossip.seeds.key_names import KeyNames, name_keys
from gossip.seeds.mounted import Content, MountedFile
from gossip.seeds.prefix import ManagedPrefix
from gossip.seeds.receipts import Digests, Receipt
from gossip.store.errors import StoreDraining
from gossip.store.store import Store

DIGEST_STATISTIC = "seedDigest"
"""The statistic in which a node tells its peers the digest of its file."""

UNVERIFIED_STATISTIC = "seedUnverified"
"""Set until `verify` has run, and while keys differ that may have changed while no pod managed them."""

PREVAIL_SECONDS = 300
"""Another file that stays applied for longer is a problem. A mount's lag and most rollouts are shorter."""

log = logging.getLogger("gossipcar.node")


class ManagedKeys:
    """A node's managed prefixes, if it has any. Safe to use from any thread."""

    def __init__(self, context: Context, store: Store, file: MountedFile) -> None:
        """Call this while the store is empty."""
        self._settings = settings = context.settings
        prefixes = [prefix.encode() for prefix in settings.managed_prefixes] if settings.seed_file else []
        self._prefixes = [ManagedPrefix(store, prefix, settings.my_pod_name) for prefix in outermost(prefixes)]
        self._store = store
        self._file = file
        self._now = context.now
        self._ignored_input = context.ignored_input
        self._lock = threading.Lock()
        if self._prefixes:
            file.reread()
        self._noted = file.content
        """The latest content whose problems were noted. Those of the first one were noted at the node's start."""
        self._waiting: tuple[str, MonotonicSeconds] = "", 0.0
        """The digest of this node's file while another one is applied, and since when that is so."""
        self._unverified: set[bytes] | None = None
        """The keys that were changed by hand while no pod followed the file; None until `verify`."""
        self._is_refused = False
        """Whether the guard has refused the file at the latest `follow`."""
        self.warning = ""
        """A sentence that says why keys don't follow a file that can be read; or empty."""
        self.unverified_warning = ""
        """A sentence that names the keys of `_unverified`; or empty."""

    @property
    def is_on(self) -> bool:
        """Whether the node manages a prefix."""
        return bool(self._prefixes)

    @property
    def peer_stats(self) -> dict[str, str]:
        """The statistics that peers ask for."""
        if not self.is_on:
            return {}
        is_verified = self._unverified is not None and not self._unverified
        return {DIGEST_STATISTIC: self._file.content.digest, **({} if is_verified else {UNVERIFIED_STATISTIC: "yes"})}

    @property
    def client_stats(self) -> dict[str, str]:
        """The statistics by which `import` leaves the managed keys alone, or says how to restore them."""
        prefixes = ",".join(each.prefix.decode() for each in self._prefixes)
        return {"managedPrefixes": prefixes, "seedImport": self._import_command()} if self.is_on else {}

    def _import_command(self) -> str:
        """Returns the command that gives the managed keys, and no others, the file's values, beside this node."""
        settings = self._settings
        options = [("--seed-prefix", settings.seed_prefix)] if settings.seed_prefix else []
        options += [(option, each.prefix.decode()) for each in self._prefixes for option in ("--only", "--prune")]
        words = ["gossipcar", "import", os.path.abspath(settings.seed_file)]
        for option, prefix in options:
            # `/stats` escapes `=`, so it joins only a prefix that would look like an option.
            words += [f"{option}={prefix}"] if prefix.startswith("-") else [option, prefix]
        return shlex.join(words)

    def prefixes_without_seeds(self) -> tuple[bytes, ...]:
        """Returns the prefixes under which a starting node must add no seed: those to which a file was applied.

        If the node's file is refused, these are all, because the file would then keep the keys that it has added.
        """
        if not self.is_on:
            return ()
        with self._lock:
            is_refused = bool(self._explain_guard(self._compare(), gone=self._rivals()))
            return tuple(each.prefix for each in self._prefixes if is_refused or each.receipt)

    def rivals(self) -> set[Digests]:
        """Returns, for each prefix that waits, the files that must be gone for this node's file to win."""
        with self._lock:
            return self._rivals()

    def _rivals(self) -> set[Digests]:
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
            # `gone` is empty between two searches, and a refusal must not come and go with them.
            judged = self._rivals() if self._is_refused else gone
            warning = "" if self._file.error else self._explain_guard(content, judged)
            self._is_refused = bool(warning)
            if not (self._file.error or warning):
                with suppress(StoreDraining):
                    for each in self._prefixes:
                        each.follow(gone)
                warning = self._explain_full_map() or self._check_wait(content)
                self._note_problems(content)
            if warning and warning != self.warning:
                log.warning("managed keys don't follow SEED_FILE", extra={"problem": warning})
            self.warning = warning
            self._update_unverified()

    def verify(self, was_unmanaged: Callable[[], bool]) -> None:
        """Finds the keys that were changed while no pod followed the file. Only the first call does so. Blocks.

        After a rollback to pods without MANAGED_PREFIXES, the receipt outlasts an import of the old file. The node
        only warns, because that looks like a `put` after which the only pod with managed keys has restarted.
        """
        if self._unverified is None:
            with self._lock:
                by_hand = self._by_hand()
            self._unverified = by_hand if by_hand and was_unmanaged() else set()

    def _by_hand(self) -> set[bytes]:
        return {key for each in self._prefixes for key in each.by_hand}

    def _update_unverified(self) -> None:
        if not self._unverified:
            return
        self._unverified = self._unverified & self._by_hand()
        had_warned, self.unverified_warning = bool(self.unverified_warning), self._explain_unverified(self._unverified)
        if self.unverified_warning and not had_warned:
            log.warning("managed keys differ from SEED_FILE", extra={"problem": self.unverified_warning})

    def _explain_unverified(self, keys: set[bytes]) -> str:
        if not keys:
            return ""
        return (
            f"SEED_FILE differs from the map for {name_keys(keys)}, and no other pod managed these keys at this pod's "
            f"start, as after a rollback; to restore the file's values, run `{self._import_command()}` in this "
            "sidecar; to keep the map's values, put them into the file"
        )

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

    def _explain_guard(self, content: Content, gone: Collection[Digests]) -> str:
        """Returns why the guard refuses what `follow` would do now; empty if it doesn't.

        A file that waits for its rivals deletes nothing. So a mount that lags behind a replacement gives no warning.
        """
        deleted = {each: each.keys_to_delete(gone) for each in self._prefixes}
        if not any(deleted.values()):
            return ""
        effects = [Effect(each.prefix, keys, each.keeps_key()) for each, keys in deleted.items()]
        form = Form(content.seeds, self._settings.seed_prefix, content.is_folder)
        problem = explain_refusal(effects, form)
        return problem and f"SEED_FILE is not applied, because {problem}"

    def _explain_full_map(self) -> str:
        if not (refused := [key for each in self._prefixes for key in each.refused]):
            return ""
        return (
            f"the map is too full for SEED_FILE's values of {name_keys(refused)}; they are written once there is room: "
            "see docs/operate/sizing.md#make-room"
        )

    def _check_wait(self, content: Content) -> str:
        """Times this node's wait for its file to win. Returns a warning if that takes too long; else empty."""
        receipts = ((each.prefix, each.receipt) for each in self._prefixes)
        others = [(prefix, receipt) for prefix, receipt in receipts if receipt and receipt.digest != content.digest]
        waiting = content.digest if others else ""
        if waiting != self._waiting[0]:
            self._waiting = waiting, self._now()
        if not others or self._now() - self._waiting[1] <= PREVAIL_SECONDS:
            return ""
        prefix, receipt = others[0]
        return (
            f"for over five minutes, the keys under {prefix.decode()} have followed {self._describe_file(receipt)}; "
            "finish the rollout, or give all workloads that manage this prefix the same file"
        )

    def describe(self, names: KeyNames) -> str:
        """Returns which file is applied since when, and which keys were changed by hand; empty if none is applied."""
        prefixes_by_file: dict[str, list[str]] = defaultdict(list)
        with self._lock:
            by_hand = self._by_hand()
            for each in self._prefixes:
                if receipt := each.receipt:
                    prefixes_by_file[self._describe_file(receipt)].append(each.prefix.decode())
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
