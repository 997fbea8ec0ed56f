"""The guard against a wrong seed file, for managed keys and for `import --prune`.

The rule: a file is refused if it would delete all of the map's keys under the prefixes. All prefixes count together.
The only exception is a file that says `{}`.

Invariant: apart from `{}`, only the file's effect decides. Its `Form` merely supplies the likely cause in the message.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple, Protocol

from gossip.observability.ignored_input import shown
from gossip.parsing.text import decode_text
from gossip.seeds.key_names import name_keys
from gossip.store.keys.flags import FLAG_PREFIX

_EMPTY_FOLDER = "the folder has no file that could be a key; check the path, and that the ConfigMap exists"

_TO_REPLACE_ALL = "to replace them on purpose, keep one of them in the file for one change, or delete them first"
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

    @property
    def is_empty_object(self) -> bool:
        """Whether the file says `{}`. Kubernetes and Docker mount an empty folder for a source that is missing."""
        return not (self.seeds or self.is_folder)


def explain_refusal(prefixes: Sequence[bytes], deleted: Collection[bytes], keeps_key: bool, form: Form | None) -> str:
    """Returns why a file is refused; empty if it may be applied. `form` is None for an export.

    `deleted` are the map's keys that the file would delete. `keeps_key` says whether the file has a key that the map
    has under one of the prefixes.
    """
    if keeps_key or not deleted or (form and form.is_empty_object):
        return ""
    effect = f"it would delete the keys under {_join(prefixes)}, and keep none ({name_keys(deleted)})"
    cause = form and _likely_cause(form, prefixes, deleted)
    to_delete_all = "" if form and form.is_folder else _TO_DELETE_ALL  # in a folder, such a file would be a key
    return "; ".join(filter(None, (effect, cause, _TO_REPLACE_ALL, to_delete_all)))


def explain_refusal_by_any_map(prefixes: Sequence[bytes], form: Form) -> str:
    """Returns why each map that has keys under the prefixes refuses the file; empty if that depends on the map."""
    if not prefixes or form.is_empty_object or _has_key_under(prefixes, form):
        return ""
    effect = f"it has no key under {_join(prefixes)}, so a map that has such keys refuses it"
    return "; ".join(filter(None, (effect, _likely_cause(form, prefixes, deleted=()))))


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
