"""The clients in each pod. They use four kinds of keys:

- `lasting` keys found a map, and never change.
- A `token` is written once, and deleted once. Some have a TTL that outlasts the life.
- A `session` has a TTL, from its write or from a second command. Clients renew the oldest, and the others expire.
- A `setting` is overwritten.

Users *roam*: they go to any pod, and don't know which keys it has, or whether it is ready. They also overwrite and
delete sessions, delete settings, and go on renewing and changing the session that was deleted last, at the pods that
still have it. They renew at the Redis port.

A *crowd* has more sessions than the quotas of a small map, for tombstones and for renewals.
"""

from functools import partial
from itertools import count

from gossip.clock import MICROS
from gossip.keyspace.effect import DELETE
from gossip.store.entries.attributes import encode_attributes
from gossip.sync.push.wait_setting import ALL

FOUNDING_KEYS = 30
RENEWED_SESSIONS = 2
CROWD_SESSIONS = 80
CROWD_SECONDS = 200
"""The TTL of a crowd's sessions."""
STEP_SECONDS = 3
"""Mean time between two requests of a pod's users."""
YEAR_SECONDS = 365 * 86400
MAX_TOKENS = 200
"""Each delete that is undone leaves a token for good, and those would fill a small map."""
RACE_SECONDS = 1
"""Guarantees: a write may win over the delete of its session if it follows within this time."""
SAME_INSTANT_SECONDS = 0.001
"""Of two writes at the same instant, either may win. No user gets from one pod to another so fast."""


class Application:
    """Writes to the sidecars, without waiting for acks, and tells the checks."""

    def __init__(self, rng, checks, survival, deletes, note, tombstone_ttl):
        self.has_users = True
        """Without users, the clients only found a map, and do what a script says."""
        self.uses_tokens = True
        self.is_busy = False
        """Whether each pod writes between any two syncs."""
        self.idle_pod = None
        """The pod that no user reaches."""
        self._rng, self._checks, self._survival, self._deletes, self._note = rng, checks, survival, deletes, note
        self._session_seconds = tombstone_ttl * rng.choice([0.7, 1, 5])
        self._sets_ttl_later = rng.random() < 0.3
        self._numbers = count(1)
        self._sessions, self._tokens, self._stolen = [], [], []
        self._written_at = self._overwritten_at = self._logged_out_at = 0

    def run(self, sidecar):
        while not sidecar.pod.is_ready:
            sidecar.sleep(0.5)
            if self.has_users and sidecar.pod.restarts > 1 and self._rng.random() < 0.2:
                self._delete_any_key(sidecar)  # the application outlasts a crash of its sidecar
        checks = self._checks
        if not checks.maps_of(sidecar) and sidecar.bootstrap.reads.is_open and not sidecar.store.draining:
            checks.on_founded({self.create(sidecar, "lasting") for _ in range(FOUNDING_KEYS)})
            self._note(sidecar, f"is ready without a map, so its clients write map {len(checks.maps)}")
        else:
            self._note(sidecar, f"is ready with map {' and '.join(map(str, sorted(checks.maps_of(sidecar))))}")
        if not self.has_users:
            return
        sidecar.new_thread("settings", partial(self._overwrite_settings, sidecar)).start()
        while not sidecar.pod.is_terminating:
            if sidecar.pod is not self.idle_pod:
                self._roam(sidecar)
            sidecar.sleep(self._rng.uniform(0, 2 * STEP_SECONDS))

    def delete_many_keys(self, sidecar):
        if sidecar.pod.is_ready and sidecar.bootstrap.reads.is_open:
            self._note(sidecar, "writes and deletes 70 keys")
            for _ in range(70):
                self.delete(sidecar, self.create(sidecar, "token"))

    def log_crowd_in(self, sidecar, ttl):
        """Returns the keys of new sessions. These get their TTL by a second command, so their tombstones last."""
        keys = [self.create(sidecar, "session") for _ in range(CROWD_SESSIONS)]
        self.renew(sidecar, keys, ttl)
        return keys

    def renew(self, sidecar, keys, ttl):
        for key in keys:
            self._survival.renew(sidecar, key, partial(_renew_at_redis_port, sidecar, key, ttl))

    def change_session(self, sidecar, key, ttl):
        self._put(sidecar, key, encode_attributes(_expiry(sidecar, ttl)))

    def change_stolen_session(self, sidecar, ttl):
        """A request with the old cookie changes the session that was deleted last, if its pod still has it."""
        (key,) = self._stolen
        if sidecar.store.get(key) and sidecar.timeline.age > self._logged_out_at + RACE_SECONDS:
            sidecar.store.write(key, self._rng.randbytes(40), encode_attributes(_expiry(sidecar, ttl)))

    def _overwrite_settings(self, sidecar):
        while not sidecar.pod.is_terminating:
            key, now = b"setting-%d" % self._rng.randrange(3), sidecar.timeline.age
            is_due = (self.is_busy or self._rng.random() < 0.02) and sidecar.pod is not self.idle_pod
            if is_due and now > self._overwritten_at + SAME_INSTANT_SECONDS:
                self._overwritten_at = now
                self._put(sidecar, key)
            sidecar.sleep(self._rng.uniform(0.4, 0.6))

    def _roam(self, sidecar):
        if self.uses_tokens:
            if len(self._tokens) > 6:
                self._delete_any_key(sidecar)
            if len(self._checks.values_of(sidecar)) < MAX_TOKENS:
                self._tokens.append(self.create(sidecar, "token", self._rng.choice([0, YEAR_SECONDS])))
        if not sidecar.bootstrap.reads.is_open:
            return  # a renewal would wait, and fail
        self._sessions = [key for key in self._sessions if self._survival.is_live(key)]
        self.renew(sidecar, self._sessions[:RENEWED_SESSIONS] + self._stolen, self._session_seconds)
        if self._stolen and self._rng.random() < 0.5:
            self.change_stolen_session(sidecar, self._session_seconds)
        if len(self._sessions) < 2 * RENEWED_SESSIONS:
            self._log_in(sidecar)
        elif self._rng.random() < 0.05:
            self.change_session(sidecar, self._rng.choice(self._sessions), self._session_seconds)

    def _delete_any_key(self, sidecar):
        if sidecar.pod.is_terminating or sidecar.pod is self.idle_pod:
            return
        if sidecar.timeline.age < self._written_at + SAME_INSTANT_SECONDS:
            return
        if self._rng.random() < 0.05:
            self.delete(sidecar, self._rng.choice([b"setting-%d" % self._rng.randrange(3), *self._sessions]))
        if self._tokens:
            self.delete(sidecar, self._tokens.pop(self._rng.randrange(len(self._tokens))))

    def _log_in(self, sidecar):
        key = self.create(sidecar, "session", 0 if self._sets_ttl_later else self._session_seconds)
        self._sessions.append(key)
        self.renew(sidecar, [key], self._session_seconds)

    def create(self, sidecar, kind, ttl=0):
        key = f"{kind}:{next(self._numbers)}".encode()  # with a colon, a session is named like a framework's
        self._put(sidecar, key, encode_attributes(_expiry(sidecar, ttl)) if ttl else b"")
        return key

    def _put(self, sidecar, key, attributes=b""):
        self._written_at = sidecar.timeline.age
        self._deletes.on_write(key)
        self._survival.write(sidecar, key, partial(sidecar.store.write, key, self._rng.randbytes(40), attributes))

    def delete(self, sidecar, key):
        if key.startswith(b"token"):
            self._checks.on_delete(sidecar, key)
        elif key.startswith(b"session"):
            self._stolen, self._logged_out_at = [key], sidecar.timeline.age
        self._survival.forget(key)
        run = sidecar.node.keyspace.executor.run
        self._deletes.delete(sidecar, key, partial(run, lambda keyspace: keyspace.delete([key]), [key], DELETE))


def _renew_at_redis_port(sidecar, key, ttl):
    """Renews half of the sessions as Flask does: by writing the same bytes, if the manual says that it is no write."""
    layer, expiry = sidecar.node.keyspace, _expiry(sidecar, ttl)
    keyspace = layer.replica.recording(layer.new_write_record(ALL))
    entry = keyspace.get(key) if int(key.split(b":")[1]) % 2 and sidecar.bootstrap.reads.is_open else None
    left = (entry.expires_at - keyspace.now()) / MICROS if entry else 0
    if 60 <= left < ttl:
        keyspace.overwrite_or_extend(key, entry.value, encode_attributes(expiry))
    else:
        keyspace.set_expiry(key, expiry)


def _expiry(sidecar, seconds):
    return sidecar.store.clock.wall() + round(seconds * MICROS)
