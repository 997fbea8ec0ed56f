"""The pictures in the docs are those that `bench/pictures.py` draws."""

from xml.etree import ElementTree

import pytest

from bench.pictures import PICTURES
from tests.packaging.docs.markdown import DOCS


@pytest.mark.parametrize("name", PICTURES)
def test_picture_is_up_to_date(name: str) -> None:
    picture = (DOCS / "pictures" / f"{name}.svg").read_text()
    assert picture == str(PICTURES[name]()), "run `python -m bench pictures`"
    assert ElementTree.fromstring(picture).tag == "{http://www.w3.org/2000/svg}svg"


def test_every_picture_is_on_a_page() -> None:
    pages = "".join(page.read_text() for page in DOCS.rglob("*.md"))
    assert {path.name for path in (DOCS / "pictures").iterdir()} == {f"{name}.svg" for name in PICTURES}
    assert [name for name in PICTURES if f"(../pictures/{name}.svg)" not in pages] == []
