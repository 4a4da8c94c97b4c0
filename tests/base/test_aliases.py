"""Old import paths keep working."""

import importlib
import subprocess
import sys
from pathlib import Path

import pytest

from cortex import requests
from cortex.base import aliases, metrics
from cortex.dispatch.catalog import OPERATIONS
from suites import needs_package

# A line is a module of an earlier version, followed by the request and response classes that it offered.
OLD_PATHS = [line.split() for line in Path(__file__).with_name("old_import_paths.txt").read_text().splitlines()]


def test_requests_and_responses_keep_their_old_paths():
    for module, *names in OLD_PATHS:
        for name in names:
            old_class = getattr(importlib.import_module(module), name)
            assert old_class is getattr(requests, name, old_class), f"{module}.{name}"
            assert isinstance(old_class, type), f"{module}.{name}"


@needs_package("surrealdb")  # the mirror's modules import it
def test_every_alias_leads_to_a_current_module():
    for old, targets in aliases.ALIASES.items():
        importlib.import_module(f"cortex.{old}")
        for target in targets.split():
            assert importlib.import_module(f"cortex.{target}").__name__ == f"cortex.{target}"


def test_no_alias_hides_a_current_module():
    package = Path(requests.__file__).parent
    paths = {old: package / old.replace(".", "/") for old in aliases.ALIASES}

    existing = {
        old for old, path in paths.items() if path.with_suffix(".py").exists() or (path / "__init__.py").exists()
    }

    assert existing == aliases.REMAINING_MODULES


def test_a_moved_package_is_loaded_once():
    program = (
        "import cortex.trust.keys.keyring as old, cortex.votes.keys.keyring as new\n"
        "from cortex import limits; from cortex.base import limits as moved\n"
        "assert old is new and limits is moved and old.__name__ == 'cortex.votes.keys.keyring'"
    )

    subprocess.run([sys.executable, "-W", "error", "-c", program], check=True)


@pytest.mark.parametrize(
    "statement", ["from cortex.ops.facts import Nothing", "import cortex.trust.nothing", "import cortex.nothing"]
)
def test_an_unknown_name_is_an_import_error(statement):
    with pytest.raises(ImportError, match=r"(?i)nothing"):
        exec(statement)


def test_cortex_requests_has_every_request():
    for operation in OPERATIONS:
        assert getattr(requests, operation.request.__name__) is operation.request


def test_telemetry_is_the_public_name_of_the_metrics():
    telemetry = importlib.import_module("cortex.telemetry")

    assert telemetry.VERIFICATION_RUNS.of("votes", "valid") is metrics.VERIFICATION_RUNS.labels("votes", "valid")
