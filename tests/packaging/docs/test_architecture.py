"""The architecture page names modules, classes and functions that exist."""

import ast
import re

import pytest

from tests.support.nodes import ROOT

PAGE = (ROOT / "docs" / "internals/architecture.md").read_text()
MODULES = sorted({name for name in re.findall(r"`([a-z_/]+\.py)`", PAGE) if not name.startswith("tests/")})
NAMES = sorted(set(re.findall(r"`(\w+\.\w+|[A-Z]\w+[a-z]|[a-z]+_[a-z_]+)`", PAGE)))


def defined_names() -> set[str]:
    """All classes and functions of the package; methods also as `Class.method`."""
    found = set()
    for path in (ROOT / "gossip").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.ClassDef):
                found |= {f"{node.name}.{item.name}" for item in node.body if isinstance(item, ast.FunctionDef)}
            if isinstance(node, (ast.ClassDef, ast.FunctionDef)):
                found.add(node.name)
    return found


@pytest.mark.parametrize("module", MODULES)
def test_module_exists(module: str) -> None:
    assert (ROOT / "gossip" / module).exists()


def test_classes_and_functions_exist() -> None:
    names = {name for name in NAMES if not name.endswith(".py")}
    assert len(names) > 15
    assert names - defined_names() == {"ThreadingHTTPServer"}
