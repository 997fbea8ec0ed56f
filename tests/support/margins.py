"""Checks a measurement against its limit, and shows the margin between them."""


def assert_below(measured: float, limit: float, unit: str) -> None:
    """Fails unless `measured` is below `limit`. Prints both, so that `pytest -rP` shows the margins of passed tests."""
    report = f"{measured / limit:.0%} of the limit: {round(measured, 2):,} of {round(limit, 2):,} {unit}"
    print(report)
    assert measured < limit, report
