"""Ledger fixtures for the tampering tests."""

from pathlib import Path

import pytest
from attack_kit import build

from cortex.bench.attacks import fixture, matrix
from cortex.bench.attacks.fixture import BuiltLedger


@pytest.fixture(scope="session")
def facts_ledger(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A facts ledger that is built once. Each test attacks a copy."""
    return build(tmp_path_factory.mktemp("built"))


@pytest.fixture(scope="session")
def votes_ledger(tmp_path_factory: pytest.TempPathFactory) -> BuiltLedger:
    """A votes ledger that is built once. Each test attacks a copy."""
    return fixture.build(tmp_path_factory.mktemp("voted"))


@pytest.fixture(scope="session")
def large_votes_ledger(tmp_path_factory: pytest.TempPathFactory) -> BuiltLedger:
    """A votes ledger that is large enough to have a complete batch of votes and stored tree nodes."""
    return fixture.build(tmp_path_factory.mktemp("crowded"), crowd_facts=matrix.CROWD_FACTS)
