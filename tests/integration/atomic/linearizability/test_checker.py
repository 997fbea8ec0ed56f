"""The checker's verdicts on literal histories."""

from tests.integration.atomic.linearizability.checker import check, check_strictly
from tests.integration.atomic.linearizability.history import Operation, Outcome
from tests.integration.atomic.linearizability.model import OK, Transaction


def history(*rows):
    """Returns a history from rows of (client, start, end, command, reply), and an outcome if it is not ANSWERED."""
    operations = []
    for client, start, end, command, *result in rows:
        parsed = tuple(command.split()) if isinstance(command, str) else command
        position = sum(operation.client == client for operation in operations)
        operations.append(Operation(client, start, end, parsed, *result, position=position))
    return operations


def passes(*rows):
    return check(history(*rows)) is None


def test_overlapping_writes_take_effect_in_either_order():
    assert passes((0, 0, 5, "INCR a", 2), (1, 1, 4, "INCR a", 1))
    assert passes((0, 0, 5, "INCR a", 1), (1, 1, 4, "INCR a", 2))


def test_answered_write_precedes_later_writes():
    assert not passes((0, 0, 1, "INCR a", 2), (1, 2, 3, "INCR a", 1))


def test_two_winners_are_rejected():
    assert not passes((0, 0, 5, "INCR a", 1), (1, 0, 5, "INCR a", 1))
    assert not passes((0, 0, 5, "SET a 1 NX", OK), (1, 0, 5, "SET a 2 NX", OK))
    assert not passes((0, 0, 1, "SET a 1", OK), (0, 2, 5, "DEL a", 1), (1, 2, 5, "DEL a", 1))


def test_read_after_an_answered_write_must_see_it():
    assert not passes((0, 0, 1, "SET a 1", OK), (1, 2, 3, "GET a", None))


def test_write_of_another_key_does_not_excuse_a_read():
    assert not passes((0, 0, 9, "SET b 1", OK), (1, 0, 9, "SET a 1", OK), (1, 0, 9, "GET a", None))


def test_racing_reads_may_disagree_on_the_order():
    rows = (0, 0, 9, "SET a 1", OK), (1, 1, 2, "GET a", "1"), (2, 3, 4, "GET a", None)
    assert passes(*rows)
    assert check_strictly(history(*rows))


def test_racing_mget_sees_a_write_of_its_keys_whole():
    transfer = (0, 0, 9, "EVAL transfer a b", (-1, 1))
    replies = (None, None), ("-1", None), ("-1", "1")
    assert [passes(transfer, (1, 1, 2, "MGET a b", reply)) for reply in replies] == [True, False, True]


def test_racing_mget_may_see_writes_of_single_keys_in_another_order_but_a_script_may_not():
    rows = (0, 0, 9, "SET a 1", OK), (1, 1, 2, "SET a 2 NX", None), (1, 3, 4, "SET b 3", OK)
    assert passes(*rows, (2, 5, 6, "MGET a b", (None, "3")))
    assert not passes(*rows, (2, 5, 6, "EVAL snapshot a b", (None, "3")))


def test_racing_read_must_return_a_possible_value():
    writes = (0, 0, 1, "SET a 1", OK), (0, 2, 3, "SET a 2", OK), (0, 4, 9, "SET a 3", OK)
    verdicts = {value: passes(*writes, (1, 5, 6, "GET a", value)) for value in (None, "1", "2", "3", "4")}
    assert verdicts == {None: False, "1": False, "2": True, "3": True, "4": False}


def test_racing_read_cannot_see_a_write_that_is_sent_after_it():
    assert not passes((0, 0, 9, "SET a 1", OK), (1, 1, 2, "GET a", "2"), (2, 3, 4, "SET a 2", OK))


def test_racing_read_may_miss_an_unanswered_write_that_another_command_has_seen():
    assert passes((0, 0, 9, "SET a 1", OK), (1, 1, 2, "SET a 2 NX", None), (2, 3, 4, "GET a", None))


def test_read_that_exec_vouches_for_is_not_racing():
    transaction = Transaction((("SET", "b", "2"),), watched=("a",))
    rows = (0, 0, 9, "SET a 1", OK), (1, 1, 2, "SET a 2 NX", None), (2, 3, 4, "WATCH a", OK)
    assert passes(*rows, (2, 5, 6, "GET a", "1"), (2, 7, 8, transaction, (OK,)))
    assert not passes(*rows, (2, 5, 6, "GET a", None), (2, 7, 8, transaction, (OK,)))


def test_pipeline_takes_effect_in_its_order():
    assert passes((0, 0, 5, "INCR a", 1), (0, 0, 5, "INCR a", 2))
    assert not passes((0, 0, 5, "INCR a", 2), (0, 0, 5, "INCR a", 1))


def test_unknown_outcome_takes_effect_once_or_never():
    lost = (0, 0, 1, "INCR a", "-NOREPLICAS", Outcome.UNKNOWN)
    verdicts = {reply: passes(lost, (1, 2, 3, "INCR a", 1), (1, 4, 5, "INCR a", reply)) for reply in (2, 3, 4)}
    assert verdicts == {2: True, 3: True, 4: False}


def test_refused_write_has_no_effect():
    refused = (0, 0, 1, "SET a 1", "-LOADING", Outcome.REFUSED)
    assert passes(refused, (1, 2, 3, "GET a", None))
    assert not passes(refused, (1, 2, 3, "GET a", "1"))


def test_exec_aborts_exactly_if_a_watched_key_was_written():
    watch, write = (0, 0, 1, "WATCH a", OK), (1, 2, 3, "SET a 1", OK)
    transaction = Transaction((("SET", "a", "2"),), watched=("a",))
    assert passes(watch, write, (0, 4, 5, transaction, None))
    assert passes(watch, (0, 4, 5, transaction, (OK,)))
    assert not passes(watch, write, (0, 4, 5, transaction, (OK,)))
    assert not passes(watch, (0, 4, 5, transaction, None))


def test_racing_watch_may_abort_its_exec_but_only_for_a_write_that_was_unanswered():
    transaction = Transaction((("SET", "a", "3"),), watched=("a",))
    rows = (1, 1, 2, "SET a 2 NX", None), (2, 4, 5, "WATCH a", OK), (2, 6, 7, transaction, None)
    assert passes((0, 0, 9, "SET a 1", OK), *rows)
    assert not passes((0, 0, 3, "SET a 1", OK), *rows)
    assert not passes((0, 0, 3, "SET a 1", OK), (3, 0, 9, "SET b 1", OK), *rows)
    assert not passes((0, 0, 3, "SET a 1", OK), (3, 0, 9, "SET a 4 NX", None), *rows)


def test_racing_watches_do_not_excuse_two_winners():
    transaction = Transaction((("SET", "a", "2"),), watched=("a",))
    rows = [row for client in (1, 2) for row in ((client, 1, 2, "WATCH a", OK), (client, 3, 4, transaction, (OK,)))]
    assert not passes((0, 0, 9, "SET a 1", OK), *rows)


def test_violation_shows_the_history_and_where_the_search_ends():
    assert str(check(history((0, 0, 1, "INCR a", 1), (1, 2, 3, "INCR a", 1)))).splitlines() == [
        "no order explains the replies, even without the racing reads",
        "  #0     0.00 to    1.00 ms  client 0 :0  INCR a -> 1",
        "  #1     2.00 to    3.00 ms  client 1 :0  INCR a -> 1",
        "  longest order: #0",
        "  then #1 would get 2, not 1",
    ]
