"""`tests/integration/http/test_openapi.py` checks the content of the document against a running node."""

from gossip.frontends.http.openapi import document
from gossip.frontends.http.routes import CLIENT_ROUTES


def test_every_endpoint_for_clients_has_an_entry_in_the_document() -> None:
    described = {
        (method.upper(), path.replace("{key}", ""))
        for path, operations in document()["paths"].items()
        for method in operations
        if method != "head"
    }
    assert described == {(route.method, route.path) for route in CLIENT_ROUTES}
