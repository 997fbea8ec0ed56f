"""Replaces the node's sources by compiled modules, for the Dockerfile: python compile_node.py /app/gossip

To keep the image small, the modules lack what the node never reads: docstrings, the annotations of functions and
global variables, and asserts, which only narrow types. Tracebacks keep their files and line numbers. The status page's
scripts lose their comments.
The Python client is left alone, because applications import it. So is `leash.py`, which is started by its path.
"""

import ast
import marshal
import re
import sys
from importlib.util import MAGIC_NUMBER
from pathlib import Path

_HEADER = MAGIC_NUMBER + bytes(12)
"""The zeros stand for flags, and for the source's time and size, which Python ignores without a source (PEP 552)."""

_COMMENT_LINES = re.compile(rb"^ *(//[^\n]*|/\*\*((?!\*/).)*\*/)\n", re.MULTILINE | re.DOTALL)
"""Matches a comment of JavaScript that has whole lines to itself."""


def remove_annotations(module: ast.Module) -> None:
    """Removes the annotations of functions and global variables. Those in a class define a dataclass's fields."""
    for node in ast.walk(module):
        if isinstance(node, ast.arg):
            node.annotation = None
        elif isinstance(node, ast.FunctionDef):
            node.returns = None
    for index, statement in enumerate(module.body):
        if isinstance(statement, ast.AnnAssign) and statement.value:
            module.body[index] = ast.copy_location(ast.Assign([statement.target], statement.value), statement)


def remove_columns(module: ast.Module) -> None:
    """Marks all columns as unknown. The compiler then stores one location for all instructions of a line."""
    for node in ast.walk(module):
        if isinstance(node, ast.expr | ast.stmt):
            node.col_offset = node.end_col_offset = -1


def main(package: Path) -> None:
    for script in (package / "page").glob("*.js"):
        script.write_bytes(_COMMENT_LINES.sub(b"", script.read_bytes()))
    for source in sorted(package.rglob("*.py")):
        if not (source.is_relative_to(package / "client") or source == package / "cli" / "leash.py"):
            module = ast.parse(source.read_bytes(), source)
            remove_annotations(module)
            remove_columns(module)
            source.with_suffix(".pyc").write_bytes(_HEADER + marshal.dumps(compile(module, source, "exec", optimize=2)))
            source.unlink()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
