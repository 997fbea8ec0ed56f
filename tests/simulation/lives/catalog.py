"""The scripts and the planted faults of a kind of life, by name."""

from collections.abc import Callable
from typing import NamedTuple

from tests.simulation.lives.checks import Violation


class Script(NamedTuple):
    name: str
    events: Callable
    """Gets the life."""
    excuses: frozenset
    """The life must need exactly these."""
    options: dict

    def check_excuses(self, excuses):
        if unexpected := excuses - self.excuses:
            raise Violation("unexpected excuse", ", ".join(sorted(each.name for each in unexpected)))
        if unused := self.excuses - excuses:
            raise Violation("missed limit", ", ".join(sorted(each.name for each in unused)))


class Scripts(dict):
    def add(self, *excuses, **options):
        """Returns a decorator for a function with the events."""

        def decorate(events):
            self[events.__name__] = Script(events.__name__, events, frozenset(excuses), options)
            return events

        return decorate


class Fault(NamedTuple):
    plant: Callable
    """Gets a function like `setattr`."""
    scripts: tuple
    """The names of the scripts that find the fault, with any seed."""
    check: str
    """The check that fails."""


class Faults(dict):
    def add(self, *scripts, check):
        """Returns a decorator for a function that plants the fault."""

        def decorate(plant):
            self[plant.__name__] = Fault(plant, tuple(events.__name__ for events in scripts), check)
            return plant

        return decorate

    def with_scripts(self):
        """Returns the name of each fault, with that of each script that finds it."""
        return [(name, script) for name, fault in self.items() for script in fault.scripts]
