"""The clients whose values repeat, and their check: the last answered `SET` of a key wins.

A *switch* is a key that a user sets to `on`, to `off`, and to `on` again, each time with `SET .. EX`, and only after
the previous reply. A pod that lags gets the last `SET` while it still has the same bytes from the first.

`survival.py` follows the write from its reply on.
"""

from functools import partial
from itertools import count
from typing import NamedTuple

from gossip.clock import MICROS
from gossip.sync.push.wait_setting import ALL, WaitSetting
from tests.simulation.lives.application import SAME_INSTANT_SECONDS
from tests.simulation.lives.excuses import Excuse
from tests.simulation.lives.redis_client import send_write

TTL_SECONDS = 3600


class Switch(NamedTuple):
    key: bytes
    is_named_like_session: bool
    wait: WaitSetting
    """The REDIS_WAIT of its user."""


class Switches:
    """Sets switches, and tells `survival` what their users were answered."""

    def __init__(self, survival, excuse):
        """`excuse` gets each `Excuse` that is used."""
        self._survival, self._excuse = survival, excuse
        self._numbers = count(1)

    def new(self, wait, is_named_like_session):
        name = b"session:switch" if is_named_like_session else b"switch"
        return Switch(b"%b-%d" % (name, next(self._numbers)), is_named_like_session, wait)

    def flip(self, switch, one, other):
        """Sets a switch to `on` at one sidecar, to `off` at the other, and to `on` at the first. Returns at once.

        Returns a list that gets an item for each reply: whether it was OK. The user gives up if a sidecar ends.
        """
        steps, replies = [(one, b"on"), (other, b"off"), (one, b"on")], []

        def begin_step():
            if steps:
                sidecar, position = steps.pop(0)
                sidecar.new_thread("switch", partial(run_step, sidecar, position)).start()

        def run_step(sidecar, position):
            replies.append(self._set(sidecar, switch, position))
            begin_step()

        begin_step()
        return replies

    def _set(self, sidecar, switch, position):
        sidecar.sleep(SAME_INSTANT_SECONDS)
        key, value = switch.key, b"%b %b" % (switch.key, position)
        old = sidecar.store.get(key)
        may_be_renewal = switch.wait is ALL and switch.is_named_like_session and old and old.value == value
        expiry = sidecar.store.clock.wall() + TTL_SECONDS * MICROS
        send = partial(send_write, sidecar, switch.wait, b"SET", key, value, b"EX", b"%d" % TTL_SECONDS)
        if may_be_renewal and not self._survival.is_latest(key, value):
            self._excuse(Excuse.RENEWAL_OF_REPLACED_SESSION)
            self._survival.forget(key)
            return send()
        return self._survival.write_and_wait(sidecar, key, value, expiry, send)
