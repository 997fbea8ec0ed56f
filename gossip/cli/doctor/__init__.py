"""`gossipcar doctor`: diagnoses a node's settings, host, DNS and peers.

It imports the node's modules, but starts no node.
"""

from functools import partial
from typing import NamedTuple, override

OK, WARNING, WRONG = "ok", "warning", "wrong"


class Finding(NamedTuple):
    """The result of one of the doctor's checks: the severity (OK, WARNING or WRONG), the subject, and the diagnosis."""

    level: str
    subject: str
    text: str

    @override
    def __str__(self) -> str:
        """Returns one line of the doctor's report, with unprintable characters replaced, as it may quote a peer."""
        line = f"{self.level:<7}  {self.subject}: {self.text}".replace("\n", " ")
        return "".join(c if c.isprintable() else "?" for c in line)


ok, warning, wrong = partial(Finding, OK), partial(Finding, WARNING), partial(Finding, WRONG)
"""Constructors for a result of the doctor's checks, one per severity, called as `ok(subject, text)`."""
