"""Runs the check, and prints its report in the form of the doctor's."""

import os

from gossip.cli import WrongUsage, write_line
from gossip.cli.progress import progress
from gossip.cli.redis_import.check.survey import survey
from gossip.cli.redis_import.check.verdict import judge
from gossip.cli.redis_import.server import Server
from gossip.config.settings import SettingError, load_settings


def run_check(server: Server) -> int:
    """Prints the findings and the verdict for the settings in the environment, and returns the exit status.

    That is DONE if the workload fits, NEGATIVE if it doesn't, and FAILED if that is unknown. Raises SourceError.
    """
    try:
        settings = load_settings({}, os.environ)
    except SettingError as error:
        raise WrongUsage(str(error)) from None
    with progress("checked") as report:
        facts = survey(server, settings, report)
    verdict = judge(facts, settings)
    for line in (*verdict.findings, verdict.summary):
        write_line(str(line))
    return verdict.status
