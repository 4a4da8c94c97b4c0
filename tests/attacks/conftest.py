"""Ledger fixtures for the tampering tests."""

from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path

import pytest
from attack_kit import build
from nacl.bindings import crypto_sign_open

from cortex.bench.attacks import fixture, matrix
from cortex.bench.attacks.fixture import BuiltLedger
from cortex.trust.votes import events

# Several times as many as the large vote ledger has.
CACHED_SIGNATURES_MAX = 8_192
check_signature_once = lru_cache(CACHED_SIGNATURES_MAX)(crypto_sign_open)


@pytest.fixture(autouse=True)
def _cached_signatures() -> Iterator[None]:
    """Ask libsodium only once about each valid signature, because an attack leaves most entries unchanged.

    The cache key is the signature, the message and the public key, so a change to any of them is checked again.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(events, "crypto_sign_open", check_signature_once)
        yield


@pytest.fixture(scope="session")
def facts_ledger(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A facts ledger that is built once. Each test attacks a copy."""
    return build(tmp_path_factory.mktemp("built"))


@pytest.fixture(scope="session")
def votes_ledger(tmp_path_factory: pytest.TempPathFactory) -> BuiltLedger:
    """A vote ledger that is built once. Each test attacks a copy."""
    return fixture.build(tmp_path_factory.mktemp("voted"))


@pytest.fixture(scope="session")
def large_votes_ledger(tmp_path_factory: pytest.TempPathFactory) -> BuiltLedger:
    """A vote ledger that is large enough to have a complete batch of votes and stored tree nodes."""
    return fixture.build(tmp_path_factory.mktemp("crowded"), crowd_facts=matrix.CROWD_FACTS)
