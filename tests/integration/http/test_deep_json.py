"""Deeply nested JSON gets an answer from a node whose threads have the smallest stack."""

import requests

from tests.support.nodes import RunningNode

DEPTHS = (21, 100, 200, 400, 800, 1600, 15_000)


def test_deep_json_fails_no_request_with_an_internal_error():
    with RunningNode("--thread-stack-bytes=128Ki") as node, requests.Session() as session:

        def post(path, body):
            return session.post(node.url + path, body, timeout=30)

        for depth in DEPTHS:
            deep = "[" * depth + "]" * depth
            assert post("/map", f'{{"a": {{"value": {deep}}}}}').status_code == 422
            assert post("/import", f'{{"key": "a", "value": {deep}}}').status_code == 422
            assert post("/ofrep/v1/evaluate/flags", deep).status_code == 400
            node.put("flags/deep", deep.encode())
            assert [flag["value"] for flag in post("/ofrep/v1/evaluate/flags", "{}").json()["flags"]] == [deep]
