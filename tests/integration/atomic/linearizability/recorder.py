"""Runs a plan against Redis ports, with a thread and a connection for each client, and records the history."""

import math
import threading
import time
import uuid
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

from tests.integration.atomic.linearizability.history import History, Operation, Outcome
from tests.integration.atomic.linearizability.model import KEYS, SCRIPTS, Command, Transaction, keys_of
from tests.integration.atomic.linearizability.workloads import Plan, Request, Tour
from tests.support.resp import Client, connected

_OUTCOME_OF_ERROR = {
    "-LOADING": Outcome.REFUSED,
    "-TRYAGAIN": Outcome.REFUSED,
    "-EXECABORT": Outcome.REFUSED,
    "-NOREPLICAS": Outcome.UNKNOWN,
}
"""The errors that one Redis server would not send. Each other error is a reply that the model must give, too."""


def record(plan: Plan, ports: Callable[[], Sequence[int]], connect: Callable = connected, prefix: str = "") -> History:
    """Returns the history of a plan on fresh keys, or on the keys with `prefix`. The clients take the ports in turn.

    `ports` is called again for the final reads, because a rollout may have replaced a node by then. `connect` gets a
    port, and returns a context manager with a client.
    """
    recorder, clients = _Recorder(connect, prefix or _fresh(plan.key_prefix)), len(plan.requests_by_client)
    start, first_ports = threading.Barrier(clients), ports()
    with ThreadPoolExecutor(clients) as pool:
        runs = [
            pool.submit(recorder.run_client, client, first_ports[client % len(first_ports)], requests, start.wait)
            for client, requests in enumerate(plan.requests_by_client)
        ]
    history = [operation for run in runs for operation in run.result()]
    for client, port in enumerate(ports(), clients):
        history += recorder.run_client(client, port, [Request(0.0, plan.final_reads)], lambda: None)
    return history


def record_tour(tour: Tour, ports: Sequence[int]) -> History:
    """Returns the history of a tour on fresh keys. The user's connection to each port counts as a client."""
    recorder = _Recorder(connected, _fresh(tour.key_prefix))
    operations: list[Operation] = []
    with ExitStack() as stack:
        connections = [stack.enter_context(connected(port)) for port in ports]
        for node, command in tour.steps:
            recorder.exchange(connections[node], node, ports[node], [command], operations)
    return operations


def _fresh(prefix: str) -> str:
    return f"{prefix}{uuid.uuid4().hex}:"


class _Recorder:
    """The key prefix and the clock that the clients of one history share."""

    def __init__(self, connect: Callable, prefix: str) -> None:
        self._connect = connect
        self._prefix = prefix
        self._began = time.perf_counter()

    def _milliseconds(self) -> float:
        return (time.perf_counter() - self._began) * 1000

    def run_client(self, client: int, port: int, requests: list[Request], await_start: Callable) -> list[Operation]:
        """Returns the operations of one client. The client ends early if it loses its connection."""
        operations: list[Operation] = []
        with suppress(ConnectionError), ExitStack() as stack:
            try:
                connection = stack.enter_context(self._connect(port))
            finally:
                await_start()
            for think_seconds, commands in requests:
                time.sleep(think_seconds)
                self.exchange(connection, client, port, commands, operations)
        return operations

    def exchange(
        self, connection: Client, client: int, port: int, commands: list[Command], operations: list[Operation]
    ) -> None:
        """Sends commands together, and appends them to `operations`, also if it raises ConnectionError."""
        encoded, first, start = [*map(self._encode, commands)], len(operations), self._milliseconds()
        operations += [
            Operation(client, start, float("inf"), command, "no reply", Outcome.UNKNOWN, position, port)
            for position, command in enumerate(commands, first)
        ]
        connection.send([arguments for parts in encoded for arguments in parts])
        for position, parts in enumerate(encoded, first):
            reply = [_normalize(connection.read()) for _ in parts][-1]
            operations[position] = _answered(operations[position], reply, self._milliseconds())

    def _encode(self, command: Command) -> list[list[str | int]]:
        """Returns the Redis commands for a command of the model."""
        if isinstance(command, Transaction):
            return [["MULTI"], *(self._encode(queued)[0] for queued in command.commands), ["EXEC"]]
        arguments = [self._prefix + argument if argument in KEYS else argument for argument in command]
        if command[0] == "EVAL":
            return [["EVAL", SCRIPTS[command[1]].lua, len(keys_of(command)), *arguments[2:]]]
        return [arguments]


def _normalize(reply: object) -> object:
    """Returns a reply in the model's form. Raises ConnectionError for the empty line at the end of the stream."""
    if reply == "":
        raise ConnectionError("the server has closed the connection")
    if isinstance(reply, list):
        return tuple(map(_normalize, reply))
    if isinstance(reply, str):
        return reply.split()[0]
    return reply.decode() if isinstance(reply, bytes) else reply


def _answered(operation: Operation, reply: object, end: float) -> Operation:
    """Returns the operation with its reply and outcome. Sorts hashes and sets, and rounds a TTL to a power of two."""
    name = operation.command[0]
    outcome = _OUTCOME_OF_ERROR.get(reply, Outcome.ANSWERED)
    if isinstance(operation.command, Transaction) and isinstance(reply, tuple) and {*reply} == {"-LOADING"}:
        outcome = Outcome.REFUSED
    elif name == "TTL" and isinstance(reply, int) and reply > 0:
        reply = 2 ** round(math.log2(reply))
    elif name == "HGETALL" and isinstance(reply, tuple):
        reply = tuple(sorted(zip(reply[::2], reply[1::2], strict=True)))
    elif name == "SMEMBERS" and isinstance(reply, tuple):
        reply = tuple(sorted(reply))
    return operation._replace(end=end, reply=reply, outcome=outcome)
