from tests.packaging.manifests.documented import BLOCK_SETUP, GREETER, paste_block
from tests.packaging.manifests.manifest import parse
from tests.support.nodes import ROOT


def test_manifest_has_the_installs_block_with_a_small_map():
    deployment, *objects, _ = parse((ROOT / "examples/greeter.yaml").read_text())
    pod = {
        name: deployment["spec"]["template"]["spec"][name] for name in ("containers", "terminationGracePeriodSeconds")
    }
    bare = deployment | {
        "spec": deployment["spec"] | {"template": {"metadata": {"labels": {"app": "greeter"}}, "spec": pod}}
    }
    expected = paste_block(bare, "greeter")
    (sidecar,) = expected[0]["spec"]["template"]["spec"]["initContainers"]
    sidecar["env"][1] = {"name": "MAX_STORE_BYTES", "value": "4Mi"}  # instead of the Redis port
    sidecar |= {"image": "gossipcar:latest", "imagePullPolicy": "IfNotPresent"}
    sidecar["resources"] = {"requests": {"cpu": "50m", "memory": "56Mi"}, "limits": {"memory": "152Mi"}}
    assert [deployment, *objects] == expected
    assert BLOCK_SETUP[1] in GREETER
