"""Draws the pictures in the docs, as SVG files in `docs/pictures/`.

Each picture has a background of its own, and uses other colours in dark mode.
"""

from pathlib import Path

from bench.common import argument_parser

DOCS = Path(__file__).resolve().parent.parent / "docs"

STYLE = """
text { font: 14px system-ui, sans-serif; fill: #1f2328 }
.small { font-size: 12px } .strong { font-weight: 600 } .middle { text-anchor: middle } .end { text-anchor: end }
.page { fill: #ffffff } .box { fill: #f0f3f6; stroke: #8b949e } .line { stroke: #57606a; stroke-width: 1.5; fill: none }
.a { fill: #0969da } .b { fill: #9a6700 } .c { fill: #656d76 } .bad { fill: #cf222e }
.on { fill: #ffffff }
@media (prefers-color-scheme: dark) {
text { fill: #e6edf3 } .page { fill: #0d1117 } .box { fill: #161b22; stroke: #6e7681 } .line { stroke: #9198a1 }
.a { fill: #4493f8 } .b { fill: #d29922 } .c { fill: #7d8590 } .bad { fill: #f85149 }
.on { fill: #0d1117 }
}"""
"""The CSS of all pictures. The classes `a`, `b` and `c` colour data, and `on` colours text on top of those colours."""


class Picture:
    """An SVG picture. Coordinates are pixels from the top left corner, and `kind` names CSS classes of `STYLE`."""

    def __init__(self, width: int, height: int, title: str) -> None:
        self._parts = [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" height="{height}" '
            f'role="img"><title>{title}</title><style>{STYLE}</style>',
            '<marker id="tip" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="8" markerHeight="8" orient="auto">'
            '<path d="M0 0L8 4L0 8z" class="c"/></marker>',
        ]
        self.box(0, 0, width, height, "page")

    def text(self, x: float, y: float, text: str, kind: str = "") -> None:
        """Draws text whose baseline is at `y`."""
        self._parts.append(f'<text x="{x:g}" y="{y:g}" class="{kind}">{text}</text>')

    def box(self, x: float, y: float, width: float, height: float, kind: str = "box") -> None:
        """Draws a rounded rectangle whose top left corner is at (x, y)."""
        self._parts.append(f'<rect x="{x:g}" y="{y:g}" width="{width:g}" height="{height:g}" rx="4" class="{kind}"/>')

    def line(self, *points: tuple[float, float], kind: str = "line", arrow: bool = False) -> None:
        """Draws a line through the points, optionally with an arrowhead at the last point."""
        path = " ".join(f"{x:g},{y:g}" for x, y in points)
        tip = ' marker-end="url(#tip)"' if arrow else ""
        self._parts.append(f'<polyline points="{path}" class="{kind}"{tip}/>')

    def __str__(self) -> str:
        return "\n".join([*self._parts, "</svg>\n"])


def pod() -> Picture:
    """Returns the diagram of a pod's two ports, and of the callers that may use each port."""
    picture = Picture(760, 225, "A pod with its two ports, and who may enter")
    picture.box(20, 40, 400, 170)
    picture.text(20, 28, "pod", "strong")
    for x, name in ((40, "your application"), (275, "Gossipcar")):
        picture.box(x, 95, 125, 60, "page")
        picture.box(x, 95, 125, 60)
        picture.text(x + 62, 130, name, "middle")
    picture.line((165, 125), (273, 125), arrow=True)
    picture.text(219, 115, "port 80", "middle small strong")
    picture.text(219, 145, "only in this pod", "middle small")
    picture.text(410, 62, "port 46747", "end small strong")
    guests = (
        (70, "other nodes, with the secret", "read and write the map", ""),
        (125, "Prometheus, kubelet", "metrics and health, no keys", ""),
        (180, "everybody else", "no entry, once you lock it down", "bad"),
    )
    for y, who, what, kind in guests:
        picture.line((495, y), (430 if kind else 402, y if kind else 125 + (y - 125) / 4), arrow=not kind)
        if kind:
            picture.text(424, y + 5, "✕", f"end strong {kind}")
        picture.text(505, y, who, "strong small")
        picture.text(505, y + 17, what, f"small {kind}")
    return picture


def update() -> Picture:
    """Returns the timeline of a rolling update of two pods."""
    picture = Picture(760, 250, "A rolling update: a new pod copies the map before an old one stops")
    pods = (
        ("old pod 1", ((110, 290, "has the map", "a"), (290, 375, "handoff", "b"))),
        ("old pod 2", ((110, 520, "has the map", "a"), (520, 605, "handoff", "b"))),
        ("new pod 1", ((190, 290, "bootstrap", "b"), (290, 740, "has the map", "a"))),
        ("new pod 2", ((420, 520, "bootstrap", "b"), (520, 740, "has the map", "a"))),
    )
    for row, (name, periods) in enumerate(pods):
        y = 30 + 45 * row
        picture.text(20, y + 20, name, "small")
        for start, end, what, kind in periods:
            picture.box(start, y, end - start - 2, 30, kind)
            picture.text((start + end) / 2, y + 20, what, "middle small on")
    picture.text(740, 230, "time →", "end small")
    return picture


def partition() -> Picture:
    """Returns two timelines of a delete during a network partition: with the tombstone kept, and after its GC."""
    picture = Picture(760, 312, "A key that is deleted during a network partition")
    cases = (
        (40, "Shorter than a day: the key stays deleted", 520, "deleted", "c"),
        (190, "Longer than a day: the key returns", 620, "has it again", "a"),
    )
    for top, title, end, outcome, kind in cases:
        picture.text(20, top - 12, title, "strong")
        picture.box(200, top, end - 200, 110)
        picture.text((200 + end) / 2, top + 59, "network partition", "middle small")
        remembers = end if kind == "c" else 530
        first = [(100, 280, "has the key", "a"), (280, remembers, "deleted: has a tombstone", "c")]
        if kind == "a":
            first.append((remembers, end, "GC", "b"))
        after = [(end, 745, outcome, kind)] if kind == "c" else []
        for y, name, periods in (
            (top + 8, "one side", [*first, (end, 745, outcome, kind)]),
            (top + 72, "other side", [(100, end if kind == "c" else 745, "has the key", "a"), *after]),
        ):
            picture.text(20, y + 20, name, "small")
            for start, stop, what, colour in periods:
                picture.box(start, y, stop - start - 2, 30, colour)
                picture.text((start + stop) / 2, y + 20, what, "middle small on")
    return picture


PICTURES = {
    "pod": pod,
    "update": update,
    "partition": partition,
}
"""The function that draws each picture, by the picture's file name without `.svg`."""


def main(arguments: list[str]) -> None:
    parser = argument_parser("pictures", __doc__)
    parser.add_argument("--folder", type=Path, default=DOCS / "pictures", help="default docs/pictures")
    folder = parser.parse_args(arguments).folder
    for name, draw in PICTURES.items():
        (folder / f"{name}.svg").write_text(str(draw()))
