# The second command of the README: installs what the tests need in .venv and runs all of them.
.PHONY: test check audit soak format methods lists environment model browser redis etcd clients

PYTHON ?= $(shell for p in python3 python3.13 python3.12 python3.11; do \
	$$p -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && { echo $$p; break; }; done)
BIN := .venv/bin
MADE := src/cortex/methods.py src/cortex/requests.py src/cortex/mcp/reading_tools.py
# Tests start hundreds of processes, and each would compile all of Cortex anew.
export PYTHONDONTWRITEBYTECODE =
# For the etcd that the target below unpacks.
export PATH := $(PATH):$(CURDIR)/$(BIN)
# One more than there are cores, since tests wait as well; more than four are in each other's way.
WORKERS = $(shell $(BIN)/python -c 'import os; print(min(4, (os.cpu_count() or 1) + 1))')

test: environment model browser redis etcd clients
	$(BIN)/python -m pytest -m "not soak" -n $(WORKERS) --dist loadgroup

# Lint, types, the import contract, unused and missing dependencies, spelling, tidiness.
check: environment
	$(BIN)/ruff check src tests scripts
	$(BIN)/ruff format --check src tests scripts
	$(BIN)/mypy
	$(BIN)/lint-imports
	$(BIN)/deptry src
	$(BIN)/bandit -q -r src -c pyproject.toml
	$(BIN)/codespell src tests docs scripts README.md CHANGELOG.md ARCHITECTURE.md
	$(BIN)/python scripts/generate_methods.py --check
	$(BIN)/python scripts/generate_lists.py --check
	$(BIN)/python -m pytest -q -p no:randomly tests/test_tidy.py

# Known holes in what Cortex depends on. Asks PyPI, so that it needs a network.
audit: environment
	$(BIN)/pip-audit --skip-editable

# What takes minutes: 1,000 rounds of kill -9, ten minutes and a million requests of load, and the like;
# and all random tests with their full number of examples.
soak: environment etcd
	CORTEX_TESTS=full $(BIN)/python -m pytest -m "soak or hypothesis" --timeout 7200

format: environment
	$(BIN)/ruff check --fix src tests scripts
	$(BIN)/ruff format src tests scripts

methods: environment
	$(BIN)/python scripts/generate_methods.py
	$(BIN)/ruff check --quiet --select I --fix $(MADE)
	$(BIN)/ruff format $(MADE)

lists: environment
	$(BIN)/python scripts/generate_lists.py

# Tests that need a model say so and are skipped where it cannot be had.
model: environment
	@for model in english reranker multilingual; do \
		$(BIN)/cortex model pull $$model || echo "going on without the model $$model" >&2; done

# Tests of the dashboard use a Chromium that is there, and are skipped where none can be had.
browser:
	@command -v chromium >/dev/null || command -v google-chrome >/dev/null || { apt-get update && apt-get install -y chromium; } \
		>/dev/null 2>&1 || echo "going on without a browser: install chromium to test the dashboard in one" >&2

# Tests of answers that several processes share start Redis servers of their own, and are skipped where none can be had.
redis:
	@command -v redis-server >/dev/null || { apt-get update && apt-get install -y redis-server; } \
		>/dev/null 2>&1 || echo "going on without Redis: install redis-server to test with it" >&2

# Tests of the cluster start etcd themselves, and are skipped where none can be had. Debian's package is only unpacked:
# installing it would start a service.
etcd: environment
	@command -v etcd >/dev/null || $(MAKE) --silent $(BIN)/etcd >/dev/null 2>&1 || \
		echo "going on without etcd: install it to test the cluster" >&2

$(BIN)/etcd:
	rm -rf .venv/etcd && mkdir .venv/etcd
	cd .venv/etcd && { apt-get download etcd-server || { apt-get update && apt-get download etcd-server; }; } && dpkg -x *.deb .
	mv .venv/etcd/usr/bin/etcd $@ && rm -rf .venv/etcd

# The programs in which agents work, and the MCP Inspector. Tests that start them are skipped where npm cannot be had.
CLIENTS := @anthropic-ai/claude-code@2.1.349 @openai/codex@0.177.3 @google/gemini-cli@0.72.0 \
	@modelcontextprotocol/inspector@2.12.0

clients: environment
	@$(MAKE) --silent .venv/clients/ready || \
		echo "going on without agents' programs: install Node.js 20 and npm to test with them" >&2

.venv/clients/ready: Makefile
	command -v npm >/dev/null || { apt-get update && apt-get install -y nodejs npm; } >/dev/null 2>&1
	node -e 'process.exit(Number(parseInt(process.versions.node) < 20))'
	npm install --prefix .venv/clients --no-audit --no-fund --loglevel=error $(CLIENTS)
	touch $@

environment: .venv/ready

.venv/ready: pyproject.toml
	@test -n "$(PYTHON)" || { echo "Python 3.11 or newer is needed" >&2; exit 1; }
	$(PYTHON) -m venv .venv || { apt-get update && apt-get install -y python3-venv && $(PYTHON) -m venv .venv; }
	$(BIN)/python -m pip install --quiet --upgrade "pip>=25.1"
	$(BIN)/python -m pip install --quiet --editable . --group test --group check
	touch .venv/ready

# $(call conda_create,FOLDER,PACKAGES), tried twice.
conda_create = for try in 1 2; do rm -rf $(1) && \
	micromamba create --quiet --yes --prefix "$(CURDIR)/$(1)" --channel conda-forge $(2) && exit; done; exit 1

# What the tests of deployment need, a file for each subject.
include $(wildcard make/*.mk)
