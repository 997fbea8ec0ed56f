"""An error names the caller's own class and argument. With a real node, because the client rewords its sentences."""

import pickle
from decimal import Decimal

import pytest

from gossip.client import AsyncClient, Client, RequestRefused
from tests.integration.client.faults.clients import KINDS, connect, stop_event_loop
from tests.support.commands import run_command
from tests.support.mentions import Mentions

METHODS = [name for name in dir(Client) if not name.startswith("_")]
RECORD = b'{"key": "k", "value": "v"}'


@pytest.fixture(scope="module", params=KINDS)
def kind(request):
    yield request.param
    stop_event_loop()


@pytest.fixture
def caller(kind, node, client):
    with connect(kind, node) as caller:
        yield caller


def error_of(call, *arguments):
    """Returns the error of a call, or of entering its result, which is when `AsyncClient` starts a stream."""
    with pytest.raises(Exception) as raised, call(*arguments):
        pass
    return f"{raised.typename}: {raised.value}"


@pytest.mark.parametrize("name", METHODS)
@pytest.mark.parametrize(("create", "class_name"), [(Client, "Client"), (AsyncClient, "AsyncClient")])
def test_unknown_argument_names_the_class(create, class_name, name, node):
    with pytest.raises(TypeError) as raised:
        next(getattr(create(node.url), name)(bogus=1))
    assert str(raised.value) == f"{class_name}.{name}() got an unexpected keyword argument 'bogus'"


def test_missing_argument_names_the_class(kind, caller):
    assert error_of(caller.put, "k") == f"TypeError: {kind}.put() missing 1 required positional argument: 'value'"


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda c: c.add("k", 1.5), "n must be a whole number of up to 18 digits, for example n=5; it is '1.500000'"),
        (lambda c: c.add("k", None), "n must be a whole number of up to 18 digits, for example n=5; it is 'None'"),
        (lambda c: c.add("k", "add"), "n must be a whole number of up to 18 digits, for example n=5; it is 'add'"),
        (lambda c: c.renew("k", 0),
         "ttl must be a positive number of seconds, up to 1000000000, for example ttl=30; it is '0'"),
        (lambda c: c.renew("k", None),
         "ttl must be a positive number of seconds, up to 1000000000, for example ttl=30; it is 'None'"),
        (lambda c: c.put("k", "v", wait="all", wait_timeout=31),
         "wait_timeout must be a number of seconds, up to 30, for example wait_timeout=1; it is '31'"),
        (lambda c: c.import_records(RECORD, first_line=-1),
         "first_line must be the number of the body's first line, for example first_line=1; it is '-1'"),
    ],
)  # fmt: skip
def test_refusal_names_the_argument(caller, call, message):
    assert error_of(call, caller) == f"RequestRefused: {message}"


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda c: c.put("k", "v", if_match=True), "if_match must be text, not bool"),
        (lambda c: c.put("k", "v", content_type=b"a/b"), "content_type must be text, not bytes"),
        (lambda c: c.watch(since=5), "since must be text, not int"),
        (lambda c: c.put("k", "v", wait=1, wait_timeout="1"), "wait_timeout must be a number of seconds, not text"),
        (lambda _: Client(timeout="5"), "timeout must be a number of seconds, not text"),
    ],
)
def test_wrong_type_names_the_argument(caller, call, message):
    assert error_of(call, caller) == f"TypeError: {message}"


def test_refused_subscription_has_a_sentence_instead_of_json(caller):
    assert error_of(caller.subscribe).startswith("RequestRefused: name channels or patterns")


def test_logged_warning_names_the_argument(client, caplog, monkeypatch):
    monkeypatch.setattr("gossip.client.node_warnings._logged", set())
    assert client.delete_prefix("k", wait_timeout=1) == 0
    assert caplog.messages == ["Gossipcar warns: the parameter 'wait_timeout' is ignored without wait"]


def test_wait_timeout_without_wait_advises_wait(client, caplog, monkeypatch):
    monkeypatch.setattr("gossip.client.node_warnings._logged", set())
    client.put("a", "1", wait="all", wait_timeout=2)
    assert caplog.messages == []
    client.put("a", "1", wait_timeout=2)
    assert caplog.messages == [Mentions("Gossipcar warns: ", "'wait_timeout' is ignored")]


def test_other_types_that_work_are_accepted(caller):
    assert caller.add("count", "2", "600") == 2
    assert caller.add("count", 0) == 2
    assert caller.put_many({"a": "1"}, ttl="600").created == 1
    assert caller.renew("a", Decimal(600), wait="all", wait_timeout=30)
    assert caller.get_many(key for key in ["a"]) == {"a": b"1"}
    assert caller.import_records(bytearray(RECORD)).imported == 1


def test_async_method_can_be_pickled():
    assert pickle.loads(pickle.dumps(AsyncClient.get)) is AsyncClient.get


def test_refusal_keeps_the_sentence_of_the_node(caller):
    with pytest.raises(RequestRefused) as raised:
        caller.put("k", "v", wait=1, wait_timeout=31)
    assert raised.value.sentence == Mentions("timeout must be", "for example timeout=1")
    assert "wait_timeout" not in raised.value.sentence


def test_commands_name_no_python_argument(node, tmp_path):
    (tmp_path / "seeds").write_text('{"k": "v"}')
    for command in (["put", "k", "v"], ["import", str(tmp_path / "seeds")]):
        status, _, errors = run_command(node.url, *command, "--wait=all", "--timeout=31")
        assert (status, ": timeout must be a number of seconds, up to 30" in errors) == (4, True), errors


@pytest.mark.parametrize("sentence", ["timeout must be short", None])
def test_refusal_that_an_application_creates_keeps_its_message(sentence):
    assert RequestRefused(503, sentence).args == (sentence,)
