"""better-auth's sessions and the keys that revoke them outlast a growing cache, so a revoked session stays revoked."""

import pytest
import requests

from tests.support import caches
from tests.support.ports import free_ports
from tests.support.programs import program, server_process

USER = {"email": "ann@example.com", "password": "a long password"}


class Device(requests.Session):
    """A browser with its cookies."""

    def __init__(self, port):
        super().__init__()
        self.headers["Origin"] = f"http://127.0.0.1:{port}"
        self._url = f"http://127.0.0.1:{port}/api/auth"

    def call(self, path, body=None):
        response = self.request("GET" if body is None else "POST", f"{self._url}/{path}", json=body, timeout=60)
        assert response.status_code == 200, response.text
        return response.json()

    def is_signed_in(self):
        # A copy of the cookies, because better-auth clears the cookie of a session that it rejects.
        return requests.get(f"{self._url}/get-session", cookies=self.cookies.copy(), timeout=60).json() is not None


@pytest.mark.parametrize("is_cache_first", [False, True], ids=["cache last", "cache first"])
@pytest.mark.parametrize("prefix", ["", "better-auth:"], ids=["no prefix", "default prefix"])
@pytest.mark.ordinary_cases("no prefix-cache last", "default prefix-cache first")
def test_revoked_session_stays_revoked(application, packages, prefix, is_cache_first):
    (port,) = free_ports(1)
    variables = f"PORT={port}", f"REDIS_PORT={application.nodes[0].redis_port}", f"KEY_PREFIX={prefix}"
    command = ["env", *variables, program("node"), str(packages / "better_auth.js")]
    with server_process(command, port), Device(port) as phone, Device(port) as laptop:
        application.cache(caches.pages, 1.1 * is_cache_first)
        user = phone.call("sign-up/email", {"name": "Ann", **USER})["user"]["id"]
        application.cache(caches.pages, 1.5)
        assert phone.is_signed_in()

        laptop.call("sign-in/email", USER)
        assert len(laptop.call("list-sessions")) == 2
        assert laptop.call("revoke-sessions", {}) == {"status": True}
        assert (phone.is_signed_in(), laptop.is_signed_in()) == (False, False)

        application.cache(caches.pages, 1.5)
        assert (phone.is_signed_in(), laptop.is_signed_in()) == (False, False)
        assert application.left([f"{prefix}revoked-sessions-before-{user}"]) == 1
