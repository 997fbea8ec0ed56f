"""The Go example in three pods, by the commands of `examples/README.md`."""

import pytest

from tests.packaging.manifests.documented import GREETER
from tests.system.kubernetes.application import Application, wait_until
from tests.system.kubernetes.installs import Install

pytestmark = pytest.mark.release

GET = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1], timeout=60).read().decode(), end='')"


def test_pods_share_the_setting_and_who_is_online():
    with Application("greeter") as application:

        def get(host, target):
            return application.run("exec", "notebook", "--", "python", "-c", GET, f"http://{host}:8000{target}")

        application.shell("\n".join(GREETER[3:-1]))
        addresses = [pod["status"]["podIP"] for pod in Install(application, "greeter").running_pods()]
        assert [get(address, f"/hello?user=user+{number}") for number, address in enumerate(addresses)] == [
            f"Ahoy, user {number}!\n" for number in range(3)
        ]
        for host in (*addresses, "greeter"):
            wait_until(lambda: get(host, "/online") == "user 0\nuser 1\nuser 2\n")  # noqa: B023
