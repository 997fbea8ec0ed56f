"""Recognizes the files in which other tools keep flags, and says how to convert each into a seed file."""

import re
from collections.abc import Mapping
from typing import Any

_FIRST_LINE = re.compile(rb"^[ \t]*([^#\s].*)", re.MULTILINE)
"""Finds the first line that is neither blank nor a comment."""

_YAML_LINE = re.compile(rb"---|- |[\w\"'][^\s={]*:(\s|$)")
_ASSIGNMENT_OR_SECTION = re.compile(rb"(export\s+)?[\w./-]+\s*=|\[[A-Za-z_][\w.-]*\]\s*$")
_EXPORT = re.compile(rb"^[ \t]*export[ \t]", re.MULTILINE)

_FROM_ENV = "kubectl create configmap NAME --from-env-file=FILE"
_FROM_ENV_WITH_EXPORT = (
    "sed -E 's/^[[:blank:]]*export[[:blank:]]+//' FILE | kubectl create configmap NAME --from-env-file=/dev/stdin"
)
"""kubectl refuses a line that begins with `export`."""

_FROM_FLAGD = (
    "it looks like a file of flagd; to keep each flag's default variant, without its targeting, convert it with `jq "
    """'.flags | map_values(select(.state == "ENABLED") | .variants[.defaultVariant] | (objects |= tojson))' FILE`"""
)

_GROUP_NAMES = ("flags", "features")

_JQ_NAME = re.compile("[A-Za-z_][A-Za-z0-9_]{0,39}")


def explain_text(text: bytes) -> str:
    """Returns what a text that is no JSON seems to be, and how to convert it; empty if that is unknown."""
    line = found[1] if (found := _FIRST_LINE.search(text)) else b""
    if _YAML_LINE.match(line):
        return "it looks like YAML; convert it with `yq -o json FILE`"
    if not _ASSIGNMENT_OR_SECTION.match(line):
        return ""
    command = _FROM_ENV_WITH_EXPORT if _EXPORT.search(text) else _FROM_ENV
    return (
        "it looks like a .env, TOML or properties file; for lines such as a=off, mount the ConfigMap from "
        f"`{command}` as a folder, with SEED_PREFIX"
    )


def explain_object(name: str, members: Mapping[str, Any], file: Mapping[str, Any]) -> str:
    """Returns the cause and a conversion for a file in which `name` has an object that is no entry."""
    flags = file.get("flags")
    if isinstance(flags, dict) and any(isinstance(flag, dict) and "variants" in flag for flag in flags.values()):
        return _FROM_FLAGD
    problem = f'{name[:100]!r} is an object without "value"'
    if name in _GROUP_NAMES:
        return f"{problem}; to take its members as the keys, convert the file with `jq .{name} FILE`"
    member = next(filter(_JQ_NAME.fullmatch, members), "NAME")
    command = f"jq 'map_values(objects |= .{member})' FILE"
    return f"{problem}; to take one member of each object, convert the file with `{command}`"
