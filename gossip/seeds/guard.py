"""The guard against a wrong seed file, for managed keys and for `import --prune`.

The rule: a file is refused if it would delete all of the map's keys under one of the prefixes. The exceptions:

- A file that says `{}` may delete all keys.
- A file that keeps a key under another prefix may drop a prefix's only key, unless it has that key without the prefix.

Invariant: apart from these, only the file's `Effect` decides. Its `Form` merely supplies the likely cause.
"""

import re
import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple, Protocol

from gossip.observability.ignored_input import shown
from gossip.parsing.text import decode_text
from gossip.seeds.key_names import name_keys
from gossip.store.keys.flags import FLAG_PREFIX

_EMPTY_FOLDER = "the folder has no file that could be a key; check the path, and that the ConfigMap exists"

_ON_PURPOSE = "to replace them on purpose, keep one of them in the file for one change; to empty a prefix, run `{}`"
_IF_UNUSED = "if the map has no such keys, name only the other prefixes with --prune"
_TO_DELETE_ALL = "a file that says {} deletes them all"

_DOCUMENT = re.compile(rb".+\.(json|ya?ml|env|properties|toml)", re.IGNORECASE)
_ASSIGNED_NAME = re.compile(rb"""(?<![\w./-])([\w./-]+)["']?[ \t]*[=:]""")
_SEPARATOR = re.compile(rb"[/:]")


class _Valued(Protocol):
    @property
    def value(self) -> bytes | None: ...


class Form(NamedTuple):
    """How a seed file is written."""

    seeds: Mapping[bytes, _Valued]
    seed_prefix: str
    is_folder: bool

    @property
    def names(self) -> list[bytes]:
        """The keys as the file has them, without SEED_PREFIX."""
        return [key.removeprefix(self.seed_prefix.encode()) for key in self.seeds]

    def has_name(self, name: bytes) -> bool:
        """Returns whether `names` includes a name."""
        return self.seed_prefix.encode() + name in self.seeds

    @property
    def is_empty_object(self) -> bool:
        """Whether the file says `{}`. Kubernetes and Docker mount an empty folder for a source that is missing."""
        return not (self.seeds or self.is_folder)


class Effect(NamedTuple):
    """What a file would do to the map's keys under one prefix."""

    prefix: bytes
    deleted: Collection[bytes]
    """The keys that the file would delete, if it keeps none."""
    keeps_key: bool
    """Whether the file has a key that the map has under the prefix."""


def outermost(prefixes: Iterable[bytes]) -> list[bytes]:
    """Returns the prefixes that are judged: those that begin with no other one."""
    distinct = dict.fromkeys(prefixes)
    return [prefix for prefix in distinct if sum(map(prefix.startswith, distinct)) == 1]


def refused_effects(effects: Sequence[Effect], form: Form | None) -> list[Effect]:
    """Returns the effects for which a file is refused; none if it may be applied. `form` is None for an export."""
    if form and form.is_empty_object:
        return []
    emptying = [effect for effect in effects if effect.deleted and not effect.keeps_key]
    keeps_key = any(effect.keeps_key for effect in effects)
    return [effect for effect in emptying if not (keeps_key and _drops_only_key(effect, form))]


def _drops_only_key(effect: Effect, form: Form | None) -> bool:
    if len(effect.deleted) != 1:
        return False
    (key,) = effect.deleted
    return not (form and form.has_name(key.removeprefix(effect.prefix)))


def explain_refusal(effects: Sequence[Effect], form: Form | None) -> str:
    """Returns why a file is refused; empty if it may be applied. `form` is None for an export."""
    if not (refused := refused_effects(effects, form)):
        return ""
    prefixes, deleted = [effect.prefix for effect in refused], {key for effect in refused for key in effect.deleted}
    problem = f"it would delete the keys under {_join(prefixes)}, and keep none ({name_keys(deleted)})"
    cause = form and _likely_cause(form, prefixes, deleted)
    commands = (shlex.join(["gossipcar", "delete", "--prefix", prefix.decode()]) for prefix in prefixes)
    on_purpose = _ON_PURPOSE.format("` and `".join(commands))
    # In a folder, `{}` would be a key. And beside a prefix that keeps a key, it would delete too much.
    suits_empty_object = not (form and form.is_folder) and not any(effect.keeps_key for effect in effects)
    return "; ".join(filter(None, (problem, cause, on_purpose, _TO_DELETE_ALL if suits_empty_object else "")))


def explain_refusal_without_map(prefixes: Sequence[bytes], form: Form) -> str:
    """Returns why `import --check` refuses a file; empty if the verdict is left to the map.

    A prefix without keys in the file may be unused. So the file is refused only if it also has keys outside all
    prefixes, or no key at all.
    """
    unused = [prefix for prefix in outermost(prefixes) if not _has_key_under([prefix], form)]
    is_within = bool(form.seeds) and all(key.startswith(tuple(prefixes)) for key in form.seeds)
    if not unused or is_within or form.is_empty_object:
        return ""
    problem = f"it has no key under {_join(unused)}, so a map with several such keys refuses it"
    cause = _likely_cause(form, unused, deleted=())
    return "; ".join(filter(None, (problem, cause, _IF_UNUSED if _has_key_under(prefixes, form) else "")))


def explain_form(form: Form) -> str:
    """Returns the mistake of a file that is evident without a map; empty if there is none."""
    if form.is_folder and not form.seeds:
        return _EMPTY_FOLDER
    if form.seed_prefix and any(name.startswith(form.seed_prefix.encode()) for name in form.names):
        return f"its keys have {form.seed_prefix} already; remove that from the file, or leave the seed prefix out"
    return ""


def _likely_cause(form: Form, prefixes: Sequence[bytes], deleted: Collection[bytes]) -> str:
    return explain_form(form) or _explain_missing_prefix(form, prefixes, deleted) or _explain_whole_file(form, deleted)


def _explain_missing_prefix(form: Form, prefixes: Sequence[bytes], deleted: Collection[bytes]) -> str:
    names = form.names
    meant = [(prefix, name) for prefix in prefixes for name in names if prefix + name in deleted]
    if not _has_key_under(prefixes, form):
        likeliest = FLAG_PREFIX if FLAG_PREFIX in prefixes else prefixes[0]
        meant += [(likeliest, name) for name in names if not _SEPARATOR.search(name)]
    if not meant:
        return ""
    prefix, name = (text.decode(errors="replace") for text in meant[0])
    if form.seed_prefix:
        return f"give {shown(prefix)} as the seed prefix, in place of {shown(form.seed_prefix)}"
    return (
        f"its keys lack {prefix}; write {shown(prefix + name)} in place of {shown(name)}, or set SEED_PREFIX={prefix} "
        f"(for import, --seed-prefix {prefix})"
    )


def _explain_whole_file(form: Form, deleted: Collection[bytes]) -> str:
    if not form.is_folder:
        return ""
    starts = b"", form.seed_prefix.encode()
    for name, seed in zip(form.names, form.seeds.values(), strict=True):
        assigned = (start + each for each in _assigned_names(seed.value or b"") for start in starts)
        if _DOCUMENT.fullmatch(name) or any(key in deleted for key in assigned):
            return (
                f"{shown(name.decode())} seems to be a whole file of keys; name that file in place of its folder if it "
                "is JSON, or create the ConfigMap with --from-env-file in place of --from-file"
            )
    return ""


def _assigned_names(text: bytes) -> list[bytes]:
    """Returns the names in a text such as `a=1` or `{"a": 1}`."""
    with suppress(UnicodeDecodeError):
        return _ASSIGNED_NAME.findall(decode_text(text).encode())
    return []


def _has_key_under(prefixes: Sequence[bytes], form: Form) -> bool:
    return any(key.startswith(tuple(prefixes)) for key in form.seeds)


def _join(prefixes: Sequence[bytes]) -> str:
    return " and ".join(prefix.decode(errors="replace") for prefix in prefixes)
