"""The GitHub workflow is valid and safe, and only runs the scripts of `.ci` and `make check`."""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.nodes import ROOT

PATH = ROOT / ".github" / "workflows" / "ci.yml"
WORKFLOW: dict[str, Any] = yaml.safe_load(PATH.read_text())
JOBS = WORKFLOW["jobs"]
STEPS = [step for job in JOBS.values() for step in job["steps"]]
SCRIPTS = [path for path in sorted((ROOT / ".ci").iterdir()) if path.read_bytes().startswith(b"#!/usr/bin/env bash")]
CLUSTERS = [ROOT / "tests/system/kubernetes" / name for name in ("kind.sh", "machines.sh")]


def lint(*command: str, text: str = "") -> None:
    """Run a linter of this environment, which must find nothing."""
    program = Path(sys.executable).with_name(command[0])
    result = subprocess.run([program, *command[1:]], cwd=ROOT, input=text, capture_output=True, text=True, timeout=60)
    assert result.returncode == 0, result.stdout + result.stderr


def test_workflow_is_valid_and_safe() -> None:
    lint("check-jsonschema", "--builtin-schema", "vendor.github-workflows", str(PATH))
    lint("zizmor", "--offline", "--no-progress", str(PATH))


@pytest.mark.parametrize("script", SCRIPTS + CLUSTERS, ids=lambda script: script.name)
def test_script_passes_shellcheck_and_is_executable(script: Path) -> None:
    lint("shellcheck", str(script))
    assert os.access(script, os.X_OK)


@pytest.mark.parametrize("step", [step for step in STEPS if "run" in step], ids=lambda s: s.get("name", s["run"]))
def test_step_runs_a_script_of_the_project(step: dict[str, Any]) -> None:
    lint("shellcheck", "--shell=bash", "-", text=step["run"])
    if step.get("name", step["run"]) not in ("Install git", "Install micromamba", "make check"):
        (script,) = re.findall(r"\.ci/\w+", step["run"])
        assert ROOT / script in SCRIPTS


def test_each_stage_has_a_job() -> None:
    refusal = subprocess.run([ROOT / ".ci/run", "all"], capture_output=True, text=True, check=False)
    stages = JOBS["tests"]["strategy"]["matrix"]["stage"]
    assert (refusal.returncode, refusal.stderr) == (2, f"no stage 'all'; choose from: {' '.join(stages)} kubernetes\n")
    assert JOBS["kubernetes"]["steps"][-1]["run"].endswith("=tests/system/kubernetes/kind.sh .ci/run kubernetes")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for mounts of its own")
@pytest.mark.parametrize(
    ("command", "advice"),
    [
        (".ci/run", ".ci/run cpu waiting lint simulation alone laptop quick"),
        (".ci/run --release kubernetes", ".ci/run --release cpu waiting"),
        (".ci/run lint", None),
        ("TEST_CLUSTER=tests/system/kubernetes/kind.sh .ci/run", None),
    ],
)
def test_run_says_at_its_start_what_to_do_with_cgroup_v2(command: str, advice: str | None, tmp_path: Path) -> None:
    script = f"mount -t tmpfs tmpfs /sys/fs/cgroup && touch /sys/fs/cgroup/cgroup.controllers && {command}"
    environ = {"PATH": os.environ["PATH"], "TMPDIR": str(tmp_path / "absent")}  # so that an install ends at once
    run = subprocess.run(["unshare", "-m", "sh", "-c", script], cwd=ROOT, env=environ, capture_output=True, text=True)
    if advice:
        assert (run.returncode, run.stdout) == (2, "")
        assert advice in run.stderr
        assert "TEST_CLUSTER=tests/system/kubernetes/kind.sh .ci/run" in run.stderr
    else:
        assert run.stdout == "== install\n"


def test_release_needs_a_tag_and_all_jobs_but_the_unpinned_and_the_untried() -> None:
    assert JOBS["release"]["if"] == "startsWith(github.ref, 'refs/tags/v')"
    assert JOBS["release"]["needs"] == [job for job in JOBS if job not in ("release", "newest", "kubernetes", "macos")]


def test_only_a_scheduled_job_takes_the_newest_packages() -> None:
    unpinned = [name for name, job in JOBS.items() if "--newest" in str(job)]
    assert unpinned == ["newest"]
    assert JOBS["newest"]["if"] == "github.event_name == 'schedule'"


def test_only_the_release_may_write_and_no_job_uses_secrets() -> None:
    assert WORKFLOW["permissions"] == {}
    writers = [name for name, job in JOBS.items() if "write" in job["permissions"].values()]
    assert writers == ["release"]
    assert "secrets." not in PATH.read_text()


def test_actions_are_githubs_own_and_pinned_by_commit() -> None:
    actions = [step["uses"] for step in STEPS if "uses" in step]
    assert actions
    assert [action for action in actions if not re.fullmatch(r"actions/[\w-]+@[0-9a-f]{40}", action)] == []
