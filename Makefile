# `make test` writes only to this checkout, the user's caches and a temporary folder. CONTRIBUTING.md describes each target.
.PHONY: test test-all durations test-lowest coverage check audit soak format methods lists lock
.PHONY: programs environment test-environment model large-models browser redis etcd clients peers

# The tests need onnxruntime, which has no wheel for a later Python.
PYTHON_VERSION := $(shell cat .python-version)
IS_SUPPORTED := -c 'import sys; sys.exit(not sys.version.startswith("$(PYTHON_VERSION)."))' 2>/dev/null
NEEDS_PYTHON := the tests need Python $(PYTHON_VERSION)
PYTHON ?= $(shell for p in python$(PYTHON_VERSION) python3; do $$p $(IS_SUPPORTED) && { echo $$p; break; }; done)
BIN := .venv/bin
MADE := src/cortex/methods.py src/cortex/requests.py src/cortex/results.pyi src/cortex/mcp/reading_tools.py
TYPE_CHECKS := mypy-linux mypy-win32 mypy-darwin
CHECKS := check-style $(TYPE_CHECKS) check-imports check-security check-generated
.PHONY: $(CHECKS)
# Find the programs that the targets below unpack.
export PATH := $(PATH):$(CURDIR)/$(BIN)
JOBS = $(shell $(BIN)/python -c 'import os; print(min(4, (os.cpu_count() or 1) + 1))')
PYTEST := $(BIN)/python -m pytest -q
# The make of macOS lacks this option.
OUTPUT_SYNC := $(if $(filter output-sync,$(.FEATURES)),--output-sync)
LOCKED := --constraint constraints.txt
INSTALL := $(BIN)/python -m pip install --quiet $(LOCKED)
LINTED := src tests scripts setup.py

# The quick tests. TESTS takes any arguments of pytest.
test: test-environment model
	$(PYTEST) $(TESTS)

test-all:
	.ci/run --all

# Move tests between the quick and the slow tier, by the time that they took in the last runs.
durations: test-environment
	$(BIN)/python -m tests.tiers.durations

# The quick tests with the lowest version of each direct dependency that pyproject.toml allows.
test-lowest: $(BIN)/uv model
	$(BIN)/uv venv --quiet --clear --python $(BIN)/python .venv/lowest
	$(BIN)/uv pip install --quiet --python .venv/lowest --resolution lowest-direct --only-binary :all: \
		--no-binary cortex-memory-ledger --requirements pyproject.toml --group test --editable .
	.venv/lowest/bin/python -m pytest -q $(TESTS)

# The models and programs that the slow tests need. The files in make/ add theirs.
programs: model large-models browser redis etcd clients

# All tests but the soak, with line coverage. TESTS selects tests, and APPEND=1 adds to the last run.
coverage: programs
	$(BIN)/python scripts/checks/line_coverage.py $(if $(APPEND),--append) $(PYTEST) -m "not soak" $(TESTS)

# Lint, spelling, types, the import contract, unused and missing dependencies, generated files.
check: environment
	@$(MAKE) --no-print-directory --jobs $(JOBS) $(OUTPUT_SYNC) $(CHECKS)

check-style: environment
	$(BIN)/ruff check $(LINTED)
	$(BIN)/ruff format --check $(LINTED)
	$(BIN)/codespell src tests docs scripts README.md CHANGELOG.md ARCHITECTURE.md CONTRIBUTING.md SECURITY.md

check-imports: environment
	$(BIN)/lint-imports
	$(BIN)/deptry src

check-security: environment
	$(BIN)/bandit -q -r src -c pyproject.toml

check-generated: environment
	$(BIN)/python scripts/generate/lock_dependencies.py --check
	$(BIN)/python scripts/generate/generate_methods.py --check
	$(BIN)/python scripts/generate/generate_lists.py --check
	$(BIN)/python scripts/generate/generate_commands.py --check
	$(BIN)/python scripts/generate/generate_reference.py --check
	$(BIN)/python scripts/generate/generate_python_reference.py --check

# Each platform needs its own cache, or it would invalidate the others'.
$(TYPE_CHECKS): mypy-%: environment
	$(BIN)/mypy --platform $* --cache-dir .mypy_cache/$*

# Check the dependencies for known vulnerabilities. This queries PyPI, so it needs network access.
audit: environment
	$(BIN)/pip-audit --skip-editable

# Every test at its full size, including those that take minutes, such as 1,000 rounds of kill -9.
soak: programs peers
	CORTEX_TESTS=full NODE_PATH=$(CURDIR)/.venv/typescript/node_modules \
		$(PYTEST) -m "soak or not soak" --timeout 7200 $(TESTS)

format: environment
	$(BIN)/ruff check --fix $(LINTED)
	$(BIN)/ruff format $(LINTED)

methods: environment
	$(BIN)/python scripts/generate/generate_methods.py
	$(BIN)/ruff check --quiet --select I --fix $(MADE)
	$(BIN)/ruff format $(MADE)

lists: environment
	$(BIN)/python scripts/generate/generate_lists.py
	$(BIN)/python scripts/generate/generate_commands.py
	$(BIN)/python scripts/generate/generate_reference.py
	$(BIN)/python scripts/generate/generate_python_reference.py
	$(BIN)/python scripts/generate/generate_plugins.py

# Pin the dependencies in constraints.txt. LOCK_OPTIONS=--upgrade moves every pin to its newest version.
lock: $(BIN)/uv
	$(BIN)/python scripts/generate/lock_dependencies.py $(LOCK_OPTIONS)

model: test-environment
	@$(call pull_model,english,91 MB)

large-models: environment
	@$(call pull_model,reranker,92 MB)
	@$(call pull_model,multilingual,480 MB)

# The vector databases that the benchmarks compare Cortex with. They are too large for the lock file.
peers: environment
	$(INSTALL) "chromadb>=1.5,<2" "lancedb>=0.40,<1"

# Chromium is the only program that is installed for the whole system: it has too many dependencies to unpack.
browser:
	@command -v chromium-headless-shell || command -v chromium || command -v google-chrome || { [ "$$(id -u)" = 0 ] && \
		echo "Installing Chromium for the whole system with apt-get" && apt-get -qq update && \
		apt-get -qq install -y --no-install-recommends chromium-headless-shell fonts-liberation >/dev/null; } || \
		echo "warning: Chromium is missing: install it to test the dashboard" >&2

redis: environment
	@$(call unpack_program,redis-server,redis-server,Redis)

etcd: environment
	@$(call unpack_program,etcd,etcd-server,the cluster)

# Real MCP clients, the MCP Inspector, and axe-core for the dashboard's accessibility.
# Cline's standalone program spares the hundreds of packages of its wrapper.
CLIENTS = @anthropic-ai/claude-code@2.1.349 @openai/codex@0.177.3 @google/gemini-cli@0.72.0 \
	opencode-ai@1.19.5 @github/copilot@1.0.102 @ampcode/cli@0.0.1790142911-g7618fb \
	@cline/cli-$(shell node -p 'process.platform + "-" + process.arch')@3.0.76 @modelcontextprotocol/inspector@2.12.0 \
	axe-core@4.14.1
# Their dependencies are those of this day. Otherwise a release that is only half published fails the installation.
CLIENTS_DATE := 2026-12-27

clients: environment
	@$(MAKE) --silent .venv/clients/ready || \
		echo "warning: the MCP clients are missing: install Node.js 26 and npm to test with them" >&2

.venv/clients/ready: Makefile
	node -e 'process.exit(Number(parseInt(process.versions.node) < 26))'
	echo "Installing $(CLIENTS) into $(@D) with npm"
	npm install --prefix .venv/clients --no-audit --no-fund --loglevel=error --before $(CLIENTS_DATE) $(CLIENTS)
	touch $@

test-environment: .venv/test-ready

environment: .venv/ready

.venv/test-ready: pyproject.toml constraints.txt | .venv/created
	$(BIN)/python scripts/generate/lock_dependencies.py --check
	$(INSTALL) --editable . --group test
	touch $@

.venv/ready: pyproject.toml constraints.txt
	@$(MAKE) --no-print-directory test-environment
	$(INSTALL) --group test-system --group check
	touch $@

# `make lock` needs uv even while the lock is outdated and the other packages cannot be installed.
$(BIN)/uv: | .venv/created
	$(INSTALL) uv

.venv/created:
	@test ! -x $(BIN)/pip || $(BIN)/python $(IS_SUPPORTED) || \
		{ echo "$(NEEDS_PYTHON), but .venv has another version: delete .venv, or use a new clone" >&2; exit 1; }
	@test -x $(BIN)/pip || $(or $(PYTHON),false) $(IS_SUPPORTED) || \
		{ echo "$(NEEDS_PYTHON): run \`uv python install $(PYTHON_VERSION)\`, or pass its path as PYTHON=" >&2; exit 1; }
	@test -x $(BIN)/pip || $(PYTHON) -m venv .venv || \
		{ echo "cannot create .venv: on Debian and Ubuntu, install python$(PYTHON_VERSION)-venv" >&2; exit 1; }
	$(INSTALL) "pip>=25.1"
	touch $@

# $(call pull_model,NAME,SIZE)
pull_model = echo "Checking the $(1) model in the user's cache ($(2) to download, once)"; \
	$(BIN)/cortex model pull $(1) >/dev/null || echo "warning: the $(1) model is missing, so its tests cannot run" >&2

# $(call unpack_program,PROGRAM,DEBIAN_PACKAGE,SUBJECT)
unpack_program = command -v $(1) >/dev/null || scripts/unpack/unpack_debian.sh $(1) $(2) .venv || \
	echo "warning: $(1) is missing: install it to test $(3)" >&2

# $(call conda_create,FOLDER,PACKAGES), tried twice.
conda_create = echo "Installing $(2) into $(1) with micromamba" >&2; for try in 1 2; do rm -rf $(1) && \
	micromamba create --quiet --yes --prefix "$(CURDIR)/$(1)" --channel conda-forge $(2) && exit; done; exit 1

# The prerequisites of the deployment tests, one file per subject.
include $(wildcard make/*.mk)
