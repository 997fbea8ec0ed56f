"""The recipe "Shared configuration" with 3,000 keys, for the test of an ordinary day."""

import itertools
from contextlib import ExitStack

from gossip.client import Client
from tests.packaging.docs.recipes import CALLS, Application
from tests.support.nodes import wait_until

CONFIG_ACCESS = "const all = () => Object.fromEntries(config), one = (key) => config.get(key);\n" + CALLS["js"]


class SharedConfiguration(ExitStack):
    """A Node program in each pod of a deployment, and an operator who writes through the second pod."""

    def __init__(self, sidecars, packages):
        super().__init__()
        self._sidecars, self._packages, self._programs = sidecars, packages, {}
        self._expected = {f"config/{number}": "first" for number in range(3000)}
        self._keys = itertools.cycle([*self._expected])
        with self._operator() as operator:
            for _ in range(3):
                operator.put_many(dict.fromkeys(itertools.islice(self._keys, 1000), "first"))

    def _operator(self):
        return Client(self._sidecars.nodes[1].url, 60)

    def start(self, number, node):
        program = Application("js", node, "Shared configuration", CONFIG_ACCESS, self._packages)
        self._programs[number] = self.enter_context(program)

    def change(self, hour):
        """Deletes one key, and sets some others to `hour`."""
        deleted, *written = itertools.islice(self._keys, 7)
        values = dict.fromkeys(["config/hour", *written], hour)
        with self._operator() as operator:
            operator.delete(deleted)
            operator.put_many(values)
        self._expected.pop(deleted, None)
        self._expected |= values

    def change_until_seen(self, number, hour):
        """Keeps writing until a pod has a new copy, so that the writes overlap the reading of its values."""

        def is_seen():
            for _ in range(20):
                self.change(hour)
            return self._programs[number].call("one", "config/hour") == hour

        wait_until(is_seen, 120, "a new copy of the configuration")

    def check(self):
        programs = self._programs.values()
        wait_until(lambda: all(program.call("all") == self._expected for program in programs), what="the configuration")
