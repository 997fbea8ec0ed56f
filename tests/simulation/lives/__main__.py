"""`python -m tests.simulation.lives SEED` prints a life's history. `FIRST-LAST` prints the lives that fail a check."""

import sys
from functools import partial

from tests.simulation.lives import command
from tests.simulation.lives.excuses import Excuse
from tests.simulation.lives.planted import FAULTS
from tests.simulation.lives.random_life import RandomLife
from tests.simulation.lives.scripted_life import ScriptedLife
from tests.simulation.lives.scripts import SCRIPTS

PACKAGE = "tests.simulation.lives"


def main():
    options = command.parser_for(PACKAGE, __doc__, SCRIPTS, FAULTS).parse_args()
    new_life = partial(ScriptedLife, SCRIPTS[options.script]) if options.script else RandomLife
    replay = partial(command.replay_command, PACKAGE, script=options.script, fault=options.fault)
    return command.run(options, new_life, options.fault and FAULTS[options.fault].plant, replay, Excuse)


if __name__ == "__main__":
    sys.exit(main())
