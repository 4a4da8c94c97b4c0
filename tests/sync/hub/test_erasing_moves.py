"""A move can erase its source, and a removal reaches the moved copy."""

import pytest
from tests.client.connected import DIARY, SHOP, laptop

import cortex
from cortex import settings
from cortex.errors import Forbidden
from cortex.requests import (
    ForgetFact,
    ListDismissals,
    MoveFact,
    RenameProject,
    RetractFact,
    ReviseFact,
    UnretractFact,
)

__all__ = ["laptop"]

TEXT = "Bo earns ninety thousand euros a year"


def list_holders(site):
    return site.column("SELECT p.name FROM revision JOIN project AS p ON p.id = project_id")


@pytest.mark.parametrize("is_later", [False, True])
def test_a_client_erases_the_source(laptop, is_later):
    fact_id = laptop.ask(SHOP, "store", "A draft")["id"]
    laptop.ask(SHOP, "revise", fact_id, TEXT)
    if is_later:
        moved = laptop.ask(SHOP, "revise", fact_id, "--project", "acme/hr")
        assert "can still read" in moved["notes"][-1]
        fact_id = moved["id"]
    laptop.ask(SHOP, "revise", fact_id, "--project", "acme/hr", "--erase-source")

    assert list_holders(laptop.acme) == ["acme/hr"]
    assert laptop.acme.texts() == [TEXT]


@pytest.mark.parametrize("option", [(), ("--private",)])
def test_a_restore_keeps_the_copy_and_the_erasure(laptop, tmp_path, option):
    laptop.ask(SHOP, "project", "delete", SHOP, "--yes")  # a restore would warn of its hidden fact
    fact_id = laptop.ask(DIARY, "store", TEXT, *option)["id"]
    laptop.ask(DIARY, "backup", tmp_path / "backup.db")
    laptop.ask(DIARY, "revise", fact_id, "--project", "hr", "--erase-source")
    laptop.ask(DIARY, "restore", tmp_path / "backup.db")

    assert laptop.ask(DIARY, "list", "--retracted")["facts"] == []
    assert [fact["project"] for fact in laptop.ask(DIARY, "list", "--all-projects")["facts"]] == ["hr"]


def test_a_device_erases_every_version_and_forgets_nothing(sites):
    hub = sites("hub").serve()
    first = hub.store("An early draft about the salary", source="payroll")
    hub.call(RetractFact(id=first.id))
    second = hub.call(UnretractFact(id=first.id))
    hub.call(ReviseFact(id=second.id, content=TEXT))
    device = sites("device").join(hub)
    device.sync()
    device.call(MoveFact(id=second.id, project="hr", erase_source=True))
    device.sync()

    for site in (hub, device):
        assert list_holders(site) == ["hr"]
        assert site.texts() == [TEXT]
        assert site.column("SELECT fact_id FROM forgotten_part") == []
        assert site.call(ListDismissals()).dismissals == []


def test_the_copy_survives_a_merge_of_both_projects(sites):
    hub = sites("hub").serve()
    device = sites("device").join(hub, scopes=["admin"])
    fact = device.store(TEXT)
    device.sync()
    hub.online = False
    device.call(MoveFact(id=fact.id, project="hr", erase_source=True))
    device.call(RenameProject(old="work", new="hr", join=True))
    hub.online = True
    device.sync()
    assert hub.texts() == [TEXT]


def test_an_inaccessible_source_refuses_the_move(sites):
    server = sites("server").serve()
    moved = server.call(MoveFact(id=server.store(TEXT).id, project="hr"))
    assert server.call(ListDismissals()).dismissals == []
    with cortex.open(server.url, key=server.make_key(projects=["hr*"])) as memory, pytest.raises(Forbidden):
        memory.move_fact(moved.id, "hr2", erase_source=True)
    assert sorted(list_holders(server)) == ["hr", "work"]


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("erase_source", [False, True])
@pytest.mark.parametrize("removal", [RetractFact, ForgetFact])
def test_an_unsynced_removal_reaches_the_copy(sites, removal, erase_source, order):
    hub = sites("hub").serve()
    fact = hub.store(TEXT)
    ana = sites("ana").join(hub)
    bo = sites("bo").join(hub)
    ana.sync()
    bo.sync()
    hub.online = False
    moved = ana.call(MoveFact(id=fact.id, project="hr", erase_source=erase_source))
    ana.call(MoveFact(id=moved.id, project="payroll"))
    bo.call(removal(id=fact.id))
    hub.online = True
    for device in [ana, bo][::order] * 2:
        device.sync()

    assert [site.texts() for site in (hub, ana, bo)] == [[]] * 3


def test_forgetting_the_copy_erases_what_was_uploaded_as_its_source(laptop):
    laptop.ask(DIARY, "store", TEXT)
    laptop.ask(
        DIARY, "connect", laptop.acme.url, "--key", laptop.acme.make_key(name="ana"), "--projects=ana/*", "--yes"
    )
    (fact,) = laptop.ask(DIARY, "list")["facts"]
    moved = laptop.ask(DIARY, "revise", fact["id"], "--project", "ana/hr", "--erase-source")
    laptop.ask(DIARY, "forget", moved["id"], "--yes")

    assert TEXT.encode() not in settings.load().db.read_bytes()
