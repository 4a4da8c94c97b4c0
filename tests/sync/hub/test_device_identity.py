"""A device keeps its log when its host name changes, and a copy on another machine does not."""

from contextlib import closing

import pytest
from sites import Site, Sites

from cortex.base.system import machine
from cortex.db.connect import connect
from cortex.ledger import chain
from cortex.sync.ops.hub import hub_status


def sync_again(sites: Sites, text: str) -> str:
    """Open the laptop's database, store and sync. Return the origin of its log."""
    laptop = sites("laptop")
    laptop.store(text)
    assert laptop.sync().ok
    laptop.close()
    with closing(connect(laptop.db, busy_timeout_ms=10_000)) as db:
        return chain.find_active_log(db).origin


def test_a_new_host_name_keeps_the_log(sites: Sites, laptop: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    laptop.close()
    monkeypatch.setattr(hub_status, "read_machine_id", lambda: "one")
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(hub_status, "identify_database", hub_status.identify_by_host_name)
        origin = sync_again(sites, "before the upgrade")
    assert origin == sync_again(sites, "after the upgrade")

    monkeypatch.setattr(machine, "get_machine_name", lambda: "dhcp-17")
    assert origin == sync_again(sites, "on another network")

    monkeypatch.setattr(hub_status, "read_machine_id", lambda: "two")
    assert origin != sync_again(sites, "on a cloned disk")
