"""The generated tables of the manual are up to date."""

from docs.generate import generate


def test_generated_tables_are_up_to_date() -> None:
    outdated = [page.name for page, text in generate().items() if page.read_text("utf-8") != text]
    assert outdated == [], "run `python -m docs.generate`"
