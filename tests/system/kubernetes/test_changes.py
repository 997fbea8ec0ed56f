"""Everyday changes to a Deployment. The application in it notices nothing."""

import json

import pytest

from tests.system.kubernetes.application import NAME, SELECTOR, Application, Document, wait_until
from tests.system.kubernetes.sharing import CORDONS, FILLS_A_MAP


@pytest.mark.release
def test_first_pods_share_their_writes(application: Application) -> None:
    assert len(application.pod_names()) == 3
    application.assert_pods_have_confirmed_all_writes()
    application.assert_nobody_noticed()


def test_rollout_and_undo(application: Application, is_full_run: bool) -> None:
    before = application.pod_names()
    application.run("set", "env", f"deployment/{NAME}", "-c", "gossipcar", "GOSSIP_INTERVAL=0.5")
    application.wait()
    assert not {*before} & {*application.pod_names()}
    application.assert_nobody_noticed()
    if is_full_run:  # the undo is a second rollout of the same image
        application.run("rollout", "undo", f"deployment/{NAME}")
        application.wait()
        application.assert_nobody_noticed()


@pytest.mark.release
def test_scaling(application: Application) -> None:
    for replicas in (5, 2, 3):
        application.run("scale", f"deployment/{NAME}", f"--replicas={replicas}")
        application.wait()
        wait_until(lambda: len(application.pod_names()) == replicas)  # noqa: B023
        application.assert_nobody_noticed()


@pytest.mark.release
def test_deleted_pod(application: Application) -> None:
    application.run("delete", "pod", application.pod_names()[0])
    application.wait()
    application.assert_nobody_noticed()


@pytest.mark.release
@pytest.mark.independent
@pytest.mark.usefixtures("machines")
@CORDONS
def test_drained_machine() -> None:
    with Application("drained", obeys_cordons=True) as application:
        application.apply()
        application.wait()
        application.write_old_keys()
        application.drain(application.pods()[0]["spec"]["nodeName"], SELECTOR)
        application.wait()
        application.assert_nobody_noticed()


@pytest.mark.release
def test_pods_share_their_writes_when_the_deployment_is_applied_again(application: Application) -> None:
    # Otherwise, the old pods would hand their map over, and the new ones would not start by themselves.
    application.run("set", "env", f"deployment/{NAME}", "-c", "gossipcar", "WAIT_FOR_SUCCESSOR=off")
    application.wait()
    application.run("delete", f"deployment/{NAME}")
    application.apply()
    application.wait()
    application.expect_empty_map()
    application.assert_pods_have_confirmed_all_writes()
    application.write_old_keys()
    application.assert_nobody_noticed()


@pytest.mark.release
@pytest.mark.independent
def test_changed_peer_secret(cluster_script: str) -> None:
    """`docs/operate/security.md#peer-secrets` has these steps: nodes sign with the first line, and accept all."""

    def mount_secret(deployment: Document) -> None:
        pod = deployment["spec"]["template"]["spec"]
        pod["volumes"] = [{"name": "peers", "secret": {"secretName": "peers"}}]
        node = pod["initContainers"][0]
        node["env"].append({"name": "PEER_SECRET_FILE", "value": "/etc/peers/secret"})
        node["volumeMounts"] = [{"name": "peers", "mountPath": "/etc/peers"}]

    def set_secret(text: str) -> None:
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "peers"}, "stringData": {"secret": text}}
        application.run("apply", "-f", "-", text=json.dumps(secret))

    old, new = "the old secret, at random", "the new secret, at random"
    with Application("secret") as application:
        set_secret(old)
        application.apply(change=mount_secret)
        application.wait()
        application.write_old_keys()
        for turn, text in enumerate((f"{old}\n{new}", f"{new}\n{old}", new), 1):
            set_secret(text)
            for pod in application.pod_names():
                # Otherwise, Kubernetes takes up to two minutes to update the file
                application.run("annotate", "pod", pod, f"turn={turn}", "--overwrite")
                command = ["logs", pod, "-c", "gossipcar"]
                wait_until(lambda: application.run(*command).count("changed files reloaded") == turn, 150)  # noqa: B023
                # Its next writes need another pod, which may still have the file from before
                before = application.writes(pod)
                wait_until(lambda: application.writes(pod) >= before + 3, 60, f"writes in {pod}")  # noqa: B023
                application.assert_no_request_suffered()
        application.assert_nobody_noticed()


@pytest.mark.release
@pytest.mark.independent
@FILLS_A_MAP
def test_session_is_at_the_next_pod_during_a_rollout(cluster_script: str) -> None:
    """Writes wait for all pods. So the next request may go to any pod, also to one that has just started."""

    def wait_for_all(deployment: Document) -> None:
        deployment["spec"]["template"]["spec"]["containers"][0] |= {
            "env": [{"name": "WAIT", "value": "all"}, {"name": "PAUSE", "value": "0.05"}],
            # Without these, the Service sends requests to an application that doesn't listen yet, or any longer.
            "readinessProbe": {"tcpSocket": {"port": 8000}, "periodSeconds": 1, "timeoutSeconds": 5},
            "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
        }

    with Application("sessions") as application:
        application.apply(change=wait_for_all)
        application.wait()
        application.write_old_keys()
        application.run("rollout", "restart", f"deployment/{NAME}")
        application.wait()
        wait_until(lambda: application.writes() >= 1000, 90, "1,000 writes")
        application.assert_nobody_noticed()
