"""A life whose events a *script* gives. Its seed only varies the timing, the addresses and the nodes' own choices."""

import random
from functools import partial

from gossip.parsing.address import Address
from gossip.sync.round.initiator import EXCHANGE_SECONDS
from tests.simulation.lives.checks import Violation
from tests.simulation.lives.life import START_SECONDS, Life
from tests.simulation.lives.redis_client import send_write

DEFAULT_SETTINGS = {"BOOTSTRAP_POLICY": "strict", "WAIT_FOR_SUCCESSOR": "on", "TOMBSTONE_TTL": "600"}
DNS_SECONDS = 1
SETTLE_SECONDS = 5
"""After this time without a fault, the pods know each other, and have synced."""
REQUEST_SECONDS = 0.01
"""After this time without a fault, each pod has a client's write."""


class ScriptedLife(Life):
    """Begins without pods, and has no users, strangers or random deaths. `a`, `b` and `c` are the machines."""

    def __init__(self, script, seed):
        super().__init__(seed, random.Random(seed), DEFAULT_SETTINGS | script.options)
        self._script = script
        self.a, self.b, self.c = self.network.machines
        self._install(0, DNS_SECONDS)
        self.application.has_users, self.deployment.stranger_chance = False, 0

    def _live(self):
        self._script.events(self)
        self.recover()
        self._script.check_excuses(self.excuses)

    def wait(self, seconds):
        self.timeline.run(seconds)

    def wait_until(self, is_done, goal):
        """Returns the first true value of `is_done`, at that instant."""
        if not (result := self.timeline.run_until(is_done, START_SECONDS)):
            raise Violation("no recovery", f"the script waits in vain until {goal}")
        return result

    def expect(self, is_true, fact):
        if not is_true:
            raise Violation("unmet expectation", fact)

    # Pods

    def start_pod(self, machine):
        """Scales up. Returns the new pod, at the start of its sidecar."""
        deployment = self.deployment
        deployment.placements.append(machine)
        self.scale(deployment.replicas + 1)
        self.wait_until(lambda: not deployment.placements, "a pod is created")
        pod = deployment.pods[-1]
        self.wait_until(lambda: pod.sidecar, f"{pod.name} starts")
        return pod

    def add_pods(self, *machines):
        """Starts one pod after another. Returns them once they are ready, and have settled."""
        pods = []
        for machine in machines:
            pods.append(self.start_pod(machine))
            self.wait_until(lambda: pods[-1].is_ready, f"{pods[-1].name} is ready")
        self.wait(SETTLE_SECONDS)
        return pods

    def remove(self, pod):
        """Scales down, and chooses the pod that goes."""
        self.scale(self.deployment.replicas - 1)
        self.deployment.delete(pod)

    def freeze(self, pod):
        self._note(pod.sidecar, "is paused")
        pod.sidecar.pause()

    def thaw(self, pod):
        self._note(pod.sidecar, "runs again")
        pod.sidecar.resume()

    def begin_sync(self, pod, peer):
        """Has a pod begin a sync now, beside its own rounds."""
        sidecar, address = pod.sidecar, Address(peer.host, self._settings.default_peer_port)
        self._note(sidecar, f"begins a sync with {peer.name}")
        sidecar.new_thread("sync", partial(sidecar.node.sync.initiator.sync, address, EXCHANGE_SECONDS)).start()

    # Clients

    def call(self, pod, text, act, *arguments):
        """Calls a method of the application in a pod, and lets no time pass. Returns its result."""
        results = []
        self._note(pod.sidecar, text)
        self.timeline.call_later(0, lambda: results.append(act(pod.sidecar, *arguments)), pod.sidecar)
        self.wait(0)
        return results[0]

    def request(self, pod, text, act, *arguments):
        """Like `call`, but also waits for the pushes."""
        result = self.call(pod, text, act, *arguments)
        self.wait(REQUEST_SECONDS)
        return result

    def write(self, pod, kind="token", ttl=0):
        """Returns the new key."""
        return self.request(pod, f"writes a {kind}", partial(self.application.create, kind=kind, ttl=ttl))

    def renew(self, pod, keys, ttl):
        self.request(pod, f"renews {len(keys)} keys for {ttl} s", self.application.renew, keys, ttl)

    def delete(self, pod, key):
        self.request(pod, f"deletes {key.decode()}", self.application.delete, key)

    def send(self, pod, wait, command):
        """Sends a Redis command with this REDIS_WAIT, and waits for its reply. Returns False if that is an error."""
        sidecar, replies = pod.sidecar, []
        self._note(sidecar, f"gets {command}, with {wait}")
        sidecar.new_thread(
            "client", lambda: replies.append(send_write(sidecar, wait, *command.encode().split()))
        ).start()
        return self.wait_until(lambda: replies, "the client has its reply")[0]

    def flip(self, switch, one, other):
        """Sets a switch at two pods, and waits for the replies, which must be OK."""
        self._note(one.sidecar, f"and {other.sidecar} flip {switch.key.decode()}, with {switch.wait}")
        replies = self.switches.flip(switch, one.sidecar, other.sidecar)
        self.wait_until(lambda: len(replies) == 3, "the user has all replies")
        self.expect(all(replies), "each SET gets OK")

    def change_member(self, pod, key, name, is_set=True):
        """Sets or removes a member of a collection, and waits for the reply, which must be OK."""
        self._note(pod.sidecar, f"{'sets' if is_set else 'removes'} {name} in {key}")
        replies = self.members.change(pod.sidecar, key.encode(), name.encode(), is_set)
        self.expect(self.wait_until(lambda: replies, "the client has its reply")[0], "the command gets OK")

    def leave_tombstone(self, pod):
        """Writes and deletes a key. The end of its tombstone raises the pod's GC watermark."""
        self.delete(pod, self.write(pod))
