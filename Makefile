# `make check` checks the working tree. It needs Python 3.14 or newer, and installs the rest into .venv.
PYTHON ?= python3

.PHONY: check
check: .venv/check-tools
	.venv/bin/ruff check .
	.venv/bin/ruff format --check .
	.venv/bin/mypy
	.venv/bin/python -m pytest -q tests/lint/test_structure.py tests/lint/test_generated.py
	.venv/bin/python -m pytest -q

# The versions are those of CI, because another ruff or mypy finds other things.
.venv/check-tools: requirements.txt .ci/constraints.txt | .venv/bin/python
	.venv/bin/python -m pip install -q -c .ci/constraints.txt -r requirements.txt mypy ruff
	touch $@

# A failed attempt must leave no interpreter, or the next one would go on without pip.
.venv/bin/python:
	@$(PYTHON) -c 'import sys; sys.version_info >= (3, 14) or sys.exit("$(PYTHON) is older than 3.14; name a newer one: make check PYTHON=python3.14")'
	$(PYTHON) -m venv .venv || { rm -f .venv/bin/python; exit 1; }
