"""A hub and its devices."""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from sites import Site, Sites

from cortex.sync.ops.hub import hub as hub_operations
from cortex.sync.rounds import device, loop, peer


@pytest.fixture
def sites(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Sites]:
    """A function that opens a site by name. Timeouts are raised so that a slow machine does not hit them."""
    for name in ("PULL_SECONDS", "CONFIRM_SECONDS", "FLUSH_SECONDS"):
        monkeypatch.setattr(loop, name, 120)
    for name in ("CONNECT_SECONDS", "SILENCE_SECONDS"):
        monkeypatch.setattr(peer, name, 120)
    monkeypatch.setattr(device, "VOTE_SECONDS", 120)
    monkeypatch.setattr(hub_operations, "PROBE_SECONDS", 120)
    with ExitStack() as stack:
        yield lambda name, **options: stack.enter_context(closing(Site(tmp_path / name, **options)))


@pytest.fixture
def hub(sites: Sites) -> Site:
    return sites("hub").serve()


@pytest.fixture
def laptop(sites: Sites, hub: Site) -> Site:
    return sites("laptop").join(hub)
