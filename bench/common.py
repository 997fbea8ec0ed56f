"""Table rows and loads that the benchmarks share."""

import threading
import time

from tests.support.load import Client


def verdict(met: bool) -> str:
    return "met" if met else "MISSED"


def print_header() -> None:
    """Print the head of a table whose rows `print_row` prints."""
    print("| what | figure | target | |\n| --- | ---: | ---: | --- |")


def print_row(what: str, figure: float, unit: str, at_most: float | None = None, digits: int = 1) -> None:
    """Print a figure, with its target if there is one."""
    target = "|" if at_most is None else f"<= {at_most:g} {unit} | {verdict(figure <= at_most)}"
    print(f"| {what} | {figure:,.{digits}f} {unit} | {target} |", flush=True)


class PacedWrites:
    """Writes at a steady rate until the end of the `with` block. The key `now` has the time of its last write."""

    def __init__(self, client: Client, per_second: float) -> None:
        self.count = 0
        self._client = client
        self._per_second = per_second
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> "PacedWrites":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        start = time.perf_counter()
        while not self._stop.is_set():
            due = int((time.perf_counter() - start) * self._per_second)
            for number in range(self.count, due):
                self._client.put(f"key{number % 5000}", "v" * 100)
            self.count = max(self.count, due)
            self._client.put("now", f"{time.perf_counter():.6f}")
            time.sleep(0.002)


def percentile_99(figures: list[float]) -> float:
    return sorted(figures)[int(len(figures) * 0.99)]
