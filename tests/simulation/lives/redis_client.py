"""A client of a sidecar's Redis port. Its commands take the product's path, from the command table to the acks."""

import math
from functools import partial
from types import SimpleNamespace

from gossip.frontends.redis.command_table import COMMANDS
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.dispatch import CommandRunner
from gossip.keyspace.ack_waits import AckWaits
from gossip.keyspace.effect import NONE
from gossip.keyspace.executor import Client, NotBootstrapped
from gossip.keyspace.pending import Pending
from gossip.keyspace.write_record import WAIT_SECONDS
from gossip.store.errors import WriteRefused
from gossip.sync.read_gate import READ_WAIT_SECONDS

_PORT = SimpleNamespace(memory=SimpleNamespace(total=0, tight_bytes=math.inf))


def send_write(sidecar, wait, name, *arguments):
    """Sends a command with this REDIS_WAIT, and blocks until its reply. Returns False if the reply is an error."""
    layer = sidecar.node.keyspace
    record = layer.new_write_record(wait)
    executor = layer.executor.for_client(Client(record, lambda *_: None, partial(_await_reads, sidecar)))
    session = SimpleNamespace(database=Database(executor.replica_for(NONE), sidecar.node.context.metrics))
    try:
        outcome = CommandRunner(_PORT, session, executor, account=None).run(COMMANDS[name], arguments)
        is_acked = not isinstance(outcome, Pending) or _await_job(sidecar, outcome)
    except WriteRefused:
        return False
    if record.needs_acks:
        is_acked = _await_acks(sidecar, record)
    return is_acked or not executor.fails_without_acks


def _await_reads(sidecar, reads):
    """Waits in virtual time, before the read gate would block the only real thread."""
    deadline = sidecar.timeline.now + READ_WAIT_SECONDS
    while reason := reads.delay_reason():
        if sidecar.timeline.now >= deadline:
            raise NotBootstrapped(reason)
        sidecar.sleep(0.1)


def _await_job(sidecar, pending):
    done = sidecar.new_event()
    pending.job.on_done = done.set
    pending.start()
    done.wait()
    pending.result()
    return pending.acks.is_enough


def _await_acks(sidecar, record):
    waits, done = AckWaits(record, WAIT_SECONDS), sidecar.new_event()
    waits.add()
    waits.send(done.set)
    done.wait(WAIT_SECONDS)
    acks, _ = waits.finish_oldest()
    return acks.is_enough
