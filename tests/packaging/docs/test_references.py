"""The written tables of the manual match a real node and the Python client."""

import inspect
import re

import requests

import gossip.client
from gossip.client import Client, GossipcarError
from gossip.frontends.memcached.commands import COMMANDS as MEMCACHED_COMMANDS
from tests.packaging.docs.markdown import DOCS
from tests.support.cluster import cluster
from tests.unit.cli.redis_import.facts import about, server
from tests.unit.frontends.http.api import Api

CLIENT, REPORTS = DOCS / "reference/python.md", DOCS / "reference/http.md"


def tables(page, heading):
    """Returns the tables between a heading and the next one, as rows of cells without the header."""
    section = page.read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    blocks = re.findall(r"(?:^\|.*\n)+", section, re.MULTILINE)
    return [[[cell.strip() for cell in row.split("|")[1:-1]] for row in block.splitlines()[2:]] for block in blocks]


def names(*cells):
    return re.findall(r"`([^`]+)`", " ".join(cells))


def first_column(table):
    return names(*(row[0] for row in table))


def test_each_status_is_explained() -> None:
    explained = re.findall(r"\d+", " ".join(row[0] for row in tables(DOCS / "reference/http.md", "Status codes")[0]))
    assert {*Api().get_json("/openapi.json")["components"]["responses"]} <= {*explained}


def test_fields_of_stats_and_peers(tmp_path) -> None:
    (tmp_path / "flags.json").write_text('{"flags/a": true}')
    with cluster([[f"--seed-file={tmp_path}/flags.json", "--managed-prefixes=flags/"]] * 2) as (node, _):
        stats, report = node.stats(), requests.get(f"{node.url}/peers", timeout=10).json()
    stats.setdefault("seedUnverified", "")  # a node has it only until it has verified its keys
    assert sorted(first_column(tables(REPORTS, "Statistics")[0])) == sorted(stats)
    schemas = Api().get_json("/openapi.json")["components"]["schemas"]  # the page leaves these fields to OpenAPI
    for schema, fields in (("Peers", report), ("Peer", report["peers"][0])):
        described = [name for name, field in schemas[schema]["properties"].items() if field.get("description")]
        assert sorted(described) == sorted(fields)


def call_of(name, function):
    """Returns a method's name and parameters as the page shows them: without `self` and types."""
    _, *parameters = inspect.signature(function).parameters.values()
    untyped = [parameter.replace(annotation=parameter.empty) for parameter in parameters]
    return f"{name}{inspect.Signature(untyped)}"


def result_of(method):
    annotation = inspect.formatannotation(inspect.signature(method).return_annotation)
    return re.sub(r"\w+\.", "", annotation).replace("AsyncIterator", "Iterator").split(" | ")


def test_client_signatures() -> None:
    methods = {name: method for name, method in vars(Client).items() if not name.startswith("_")}
    documented = {call.strip("`"): names(result) for call, result in tables(CLIENT, "Methods")[0]}
    assert documented == {call_of(name, method): result_of(method) for name, method in methods.items()}
    assert f"`{call_of('Client', Client.__init__)}`" in CLIENT.read_text()


def test_client_results_and_errors() -> None:
    types = {name: getattr(gossip.client, name) for name in gossip.client.__all__}
    documented = {name.strip("`"): tuple(names(fields)) for name, fields in tables(CLIENT, "Results")[0]}
    assert documented == {name: kind._fields for name, kind in types.items() if issubclass(kind, tuple)}
    errors = {name for name, kind in types.items() if issubclass(kind, GossipcarError)}
    assert {*first_column(tables(CLIENT, "Errors, timeouts and retries")[0])} == errors


def test_memcached_commands() -> None:
    (table,) = tables(DOCS / "reference/memcached.md", "memcached commands")
    assert sorted(first_column(table)) == sorted(name.decode() for name in MEMCACHED_COMMANDS)


def test_check_of_a_redis_advises_the_memory_of_the_sizing_page() -> None:
    rows = tables(DOCS / "operate/sizing.md", "Requests and limits")[0]
    requests_by_size, limits_by_size = (row[-3:] for row in rows)  # it advises no small map
    columns = zip((64, 128, 256), requests_by_size, limits_by_size, strict=True)
    for mebibytes, request, limit in columns:
        (finding,) = about("size", server(sessions=2000 * mebibytes), MAX_STORE_BYTES="1Mi")
        assert re.search(f"={mebibytes}Mi.* request to {request} .*limit to {limit}$", finding)
