"""The scope that each mutating operation requires, on every interface."""

import re
from collections.abc import Callable
from typing import Any

import pytest
from sites import Site, Sites

from cortex.dispatch.catalog import BY_NAME, OPERATIONS
from cortex.dispatch.invoke import is_permitted
from cortex.errors import Forbidden
from cortex.memory.ops.facts import selection
from cortex.ops.operation import Request
from cortex.ops.permissions import SCOPES, Permissions
from cortex.requests import DeleteProject, ForgetFacts, ForgetTagged, RenameProject, RetractFacts, SetHub
from memory_harness import Memory
from web import Web

# Removes or rewrites many facts. Each entry makes a confirmed request from the ids of a project's facts.
BULK: dict[str, Callable[[list[str]], Request[Any]]] = {
    "project.delete": lambda ids: DeleteProject(name="work", yes=True),
    "project.rename": lambda ids: RenameProject(old="work", new="other", join=True),
    "fact.forget_many": lambda ids: ForgetFacts(ids=ids, yes=True),
    "fact.forget_tagged": lambda ids: ForgetTagged(tags=["t"], yes=True),
    "fact.retract_many": lambda ids: RetractFacts(whole_project=True, yes=True),
}
# A write key may do these: each adds something, keeps what it replaces, or removes one thing that the caller names.
WRITE = """
    user.add user.store user.retract user.revise user.delete user.erase user.erase_messages user.learn_reply
    message.learn fact.move fact.unretract
    fact.store fact.store_batch fact.revise fact.retract fact.forget memory.relate transfer.import fact.pin fact.unpin
    transfer.end_documents episode.record pattern.draw cluster.settle vote.cast vote.cast_batch event.submit
    vote_ledger.checkpoint vote_ledger.prove ledger.checkpoint ledger.prove hub.sync code.index vfs.write
    vfs.create_file vfs.update_file vfs.edit vfs.move vfs.copy vfs.delete vfs.restore vfs.snapshot vfs.drop
    workspace.fork session.use session.start session.extend session.update session.merge session.resolve
    session.abandon session.clean flush.run flush.resolve command.run lock.take lock.release review.decide review.propose
    team.link team.update transfer.update_followed
"""
ADMIN = """
    node.init node.reindex memory.embed edge.invalidate key.create key.revoke
    key.update vote.resolve agent.add agent.trust
    agent.revoke agent.key agent.rotate admin.lock admin.unlock admin.rotate policy.set policy.confirm_clock
    vote_ledger.init vote_ledger.resubmit vote_ledger.export ledger.export cluster.init cluster.token cluster.join
    hub.admit node.repair_clock people.remove people.allow people.add people.set
    cluster.leave cluster.rejoin hub.set hub.unset workspace.create workspace.delete workspace.import vfs.forget
    vfs.watch command.set command.unset code.stop private.enable private.share review.undo
    message.forget message.expire project.set project.include
    project.subscribe project.unsubscribe
"""
NEEDED = dict.fromkeys(WRITE.split(), "write") | dict.fromkeys([*ADMIN.split(), *BULK], "admin")


def test_every_change_is_classified() -> None:
    changes = [operation for operation in OPERATIONS if operation.effect == "write"]

    assert {operation.name: operation.scope for operation in changes} == NEEDED
    # An undo removes nothing. It needs `admin` because only a person decides. test_sync_users.py has messages.
    # A device can neither subscribe nor change a copy.
    others = ("review.undo", "message.forget", "message.expire", "project.subscribe", "project.unsubscribe")
    assert {one.name for one in changes if one.order == "gossip" and one.scope == "admin"} == {*BULK, *others}


def test_shared_scope_check_follows_the_table() -> None:
    for name, needed in NEEDED.items():
        allowed = [scope for scope in SCOPES if is_permitted(Permissions(scope=scope), BY_NAME[name])]
        assert list(SCOPES[SCOPES.index(needed) :]) == allowed, name


def test_every_route_refuses_a_key_of_the_next_lower_scope(memory: Memory) -> None:
    web = Web(memory)
    lower = {"write": web.key(name="r").secret, "admin": web.key(name="w", scopes=["write"]).secret}

    for name, needed in NEEDED.items():
        for route in BY_NAME[name].http:
            method, path = route.split()
            reply = web.ask(method, re.sub(r"{\w+}", "abcd", path), key=lower[needed])
            assert reply.status_code == 403, route
            assert f"needs the scope {needed!r}" in reply.text, route


def fill(hub: Site, laptop: Site) -> list[str]:
    ids = [hub.store(f"fact {number}", tags=["t"]).id for number in range(3)]
    laptop.sync()
    return ids


@pytest.mark.parametrize("name", BULK)
def test_a_device_with_a_write_key_refuses_and_keeps_syncing(hub: Site, laptop: Site, name: str) -> None:
    ids = fill(hub, laptop)

    with pytest.raises(Forbidden, match="hub"):
        laptop.call(BULK[name](ids))

    laptop.store("later")
    laptop.sync()
    assert ["fact 0", "fact 1", "fact 2", "later"] == hub.texts() == laptop.texts()


@pytest.mark.parametrize("name", [name for name in BULK if name != "project.rename"])
def test_the_hub_refuses_a_device_that_does_not_check(
    hub: Site, laptop: Site, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def skip_check(*_: object, **__: object) -> str:
        return ""

    monkeypatch.setattr(selection, "check_bulk_removal", skip_check)
    laptop.call(BULK[name](fill(hub, laptop)))

    with pytest.raises(Forbidden, match="at once needs 'admin'"):
        laptop.sync()
    assert len(hub.texts()) == 3

    laptop.call(SetHub(url=hub.url, key=hub.make_key(scopes=["admin"])))
    laptop.sync()
    assert hub.texts() == []


def test_a_preview_names_the_hub(sites: Sites, hub: Site, laptop: Site) -> None:
    fill(hub, laptop)
    admin = sites("admin").join(hub, scopes=["admin"])
    admin.sync()

    assert "hub, so it will be refused" in laptop.call(DeleteProject(name="work")).note
    assert "applies to the hub and" in admin.call(DeleteProject(name="work")).note
    assert "applies to the hub and" in admin.call(RetractFacts(whole_project=True)).note


def test_removals_from_before_a_device_had_a_hub_are_accepted(sites: Sites, hub: Site) -> None:
    laptop = sites("laptop")
    ids = [laptop.store(f"fact {number}").id for number in range(5)]
    laptop.call(ForgetFacts(ids=ids[:2], yes=True))
    laptop.call(RetractFacts(ids=ids[2:4], yes=True))

    laptop.join(hub).sync()

    assert hub.texts() == ["fact 4"]
