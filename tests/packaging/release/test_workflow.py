"""The GitHub workflow is valid and safe, and only runs the scripts of `.ci`."""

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


@pytest.mark.release
def test_workflow_is_valid_and_safe() -> None:
    lint("check-jsonschema", "--builtin-schema", "vendor.github-workflows", str(PATH))
    lint("zizmor", "--offline", "--no-progress", str(PATH))


@pytest.mark.parametrize("script", SCRIPTS + CLUSTERS, ids=lambda script: script.name)
def test_script_passes_shellcheck_and_is_executable(script: Path) -> None:
    lint("shellcheck", str(script))
    assert os.access(script, os.X_OK)


@pytest.mark.parametrize("command", [step["run"] for step in STEPS if "run" in step and step != STEPS[0]])
def test_step_runs_a_script_of_the_project(command: str) -> None:
    """Only the first step doesn't: it installs git for the checkout."""
    lint("shellcheck", "--shell=bash", "-", text=command)
    (script,) = re.findall(r"\.ci/\w+", command)
    assert ROOT / script in SCRIPTS


def test_each_stage_but_kubernetes_has_a_job() -> None:
    refusal = subprocess.run([ROOT / ".ci/run", "all"], capture_output=True, text=True, check=False)
    stages = JOBS["tests"]["strategy"]["matrix"]["stage"]
    assert (refusal.returncode, refusal.stderr) == (2, f"no stage 'all'; choose from: {' '.join(stages)} kubernetes\n")


def test_release_needs_a_tag_and_all_other_jobs_with_pinned_packages() -> None:
    assert JOBS["release"]["if"] == "startsWith(github.ref, 'refs/tags/v')"
    assert JOBS["release"]["needs"] == [job for job in JOBS if job not in ("release", "newest")]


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
