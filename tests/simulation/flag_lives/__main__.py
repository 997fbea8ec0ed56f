"""`python -m tests.simulation.flag_lives SEED` prints a life's history. `FIRST-LAST` prints the lives that fail."""

import sys
from functools import partial

from tests.simulation.flag_lives.checks import Excuse
from tests.simulation.flag_lives.planted import FAULTS
from tests.simulation.flag_lives.random_life import RandomFlagLife
from tests.simulation.flag_lives.scripts import SCRIPTS, ScriptedFlagLife
from tests.simulation.lives import command

PACKAGE = "tests.simulation.flag_lives"


def main():
    parser = command.parser_for(PACKAGE, __doc__, SCRIPTS, FAULTS)
    parser.add_argument("--generated", action="store_true", help="give each version a ConfigMap of its own")
    options = parser.parse_args()
    script, fault, generated = options.script, options.fault, options.generated
    if script and generated:
        parser.error("a script chooses its ConfigMaps, so leave out --generated")
    new_life = partial(ScriptedFlagLife, SCRIPTS[script]) if script else partial(RandomFlagLife, is_generated=generated)
    replay = partial(command.replay_command, PACKAGE, script=script, fault=fault, generated=generated)
    return command.run(options, new_life, fault and FAULTS[fault].plant, replay, Excuse)


if __name__ == "__main__":
    sys.exit(main())
