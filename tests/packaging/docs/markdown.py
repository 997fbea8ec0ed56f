"""The project's Markdown pages: their links, anchors, and console examples."""

import re
from collections import Counter
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from markdown_it import MarkdownIt
from markdown_it.token import Token

from tests.support.nodes import ROOT

DOCS = ROOT / "docs"
README = ROOT / "README.md"
TUTORIAL = DOCS / "start/tutorial.md"
RUNBOOK = DOCS / "runbook.md"
EXAMPLES = ROOT / "examples/README.md"
PAGES = [*sorted(ROOT.glob("*.md")), EXAMPLES, *sorted(DOCS.rglob("*.md"))]

_PARSER = MarkdownIt("commonmark").enable("table")
_CONSOLE = re.compile(r"```console\n(.*?)```", re.DOTALL)


def _inline_tokens(text: str) -> Iterator[tuple[Token, Token]]:
    """Yield each token with text, after the token that opens its block."""
    yield from ((before, token) for before, token in pairwise(_PARSER.parse(text)) if token.type == "inline")


def links(text: str) -> list[str]:
    """Return the targets of a page's links and images."""
    children = [child for _, token in _inline_tokens(text) for child in token.children or []]
    targets = [child.attrs.get("href") or child.attrs.get("src") for child in children]
    return [str(target) for target in targets if target]


def anchors(text: str) -> set[str]:
    """Return the anchors of a page's headings, as GitHub names them."""
    return {*_headings(text)}


@cache
def _headings(text: str) -> dict[str, tuple[int, int]]:
    """Return the level and the line index of each heading, by its anchor."""
    found = {}
    count: Counter[str] = Counter()
    for before, token in _inline_tokens(text):
        if before.type == "heading_open" and before.map:
            heading = "".join(child.content for child in token.children or [])
            name = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
            found[f"{name}-{count[name]}" if count[name] else name] = len(before.markup), before.map[0]
            count[name] += 1
    return found


class Example(NamedTuple):
    """A command and its output, in which `...` stands for any text on one line."""

    command: str
    output: str
    is_for_kubernetes: bool = False
    """Whether its block uses `kubectl` or `helm`."""

    @property
    def program(self) -> str:
        return self.command.split()[0]

    @property
    def runs_nodes(self) -> bool:
        """Whether it runs until it is stopped, in a terminal of its own: a node or a demo."""
        return re.match(r"python3 gossipcar\.py( -| demo|$)", self.command) is not None

    @property
    def is_read(self) -> bool:
        """Whether it can be repeated until a write has been replicated."""
        return not re.search(r"redis-cli | -X | (put|add|delete|import|take|limit|publish) ", self.command)

    @property
    def is_watcher(self) -> bool:
        """Whether it keeps running and prints the effects of the commands after it."""
        return self.command.startswith(("curl -N ", "python3 gossipcar.py watch ", "python3 gossipcar.py subscribe "))

    def matches(self, printed: str) -> bool:
        """Compare the output, without the last newline: a page cannot show whether a value ends with one."""
        pattern = "[^\n]*".join(map(re.escape, self.output.removesuffix("\n").split("...")))
        return re.fullmatch(pattern, printed.replace("\r\n", "\n").removesuffix("\n")) is not None


def examples(page: Path = README) -> list[Example]:
    """Return the console examples of a page, in order."""
    return _examples_in(page.read_text())


def _examples_in(text: str) -> list[Example]:
    found = []
    for block in _CONSOLE.findall(text):
        for example in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            command, _, output = example.partition("\n")
            found.append(Example(command, output, bool(re.search(r"\b(kubectl|helm) ", block))))
    return found


def text_of(name: str) -> str:
    """Return a page of the manual, such as `use/flags`, or a section with its subsections: `use/flags#with-helm`."""
    page, _, anchor = name.partition("#")
    text = (DOCS / f"{page}.md").read_text()
    if not anchor:
        return text
    level, start = _headings(text)[anchor]
    end = next((line for depth, line in _headings(text).values() if line > start and depth <= level), None)
    return "".join(text.splitlines(keepends=True)[start:end])


def examples_of(*names: str) -> list[Example]:
    """Return the console examples of several pages or sections of the manual, in order."""
    return [example for name in names for example in _examples_in(text_of(name))]
