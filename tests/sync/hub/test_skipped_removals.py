"""A hub can skip bulk removals from a device that does not check its own scope."""

import pytest
from sites import Site, Sites

from cortex import requests as r
from cortex.errors import Forbidden
from cortex.memory.ops.erasure.commands import ERASE_BATCH_FACTS
from cortex.memory.ops.facts import selection
from cortex.memory.ops.facts.retract_many import RETRACT_BATCH_FACTS
from cortex.memory.ops.facts.write import NewFact
from cortex.sync.ops.hub.key_rules import FULL_BATCH_FACTS
from cortex.sync.replication import outgoing


@pytest.fixture(autouse=True)
def _no_removal_check(monkeypatch: pytest.MonkeyPatch) -> None:
    async def skip_check(*_: object, **__: object) -> str:
        return ""

    monkeypatch.setattr(selection, "check_bulk_removal", skip_check)


def fill(hub: Site, laptop: Site, count: int) -> list[str]:
    hub.call(r.StoreFacts(facts=[NewFact(content=f"fact {number}") for number in range(count)]))
    laptop.sync()
    return hub.texts()


@pytest.mark.parametrize(
    "removal", [r.DeleteProject(name="work", yes=True), r.RetractFacts(whole_project=True, yes=True)]
)
def test_a_last_batch_of_one_fact_is_skipped_too(hub: Site, laptop: Site, removal: r.DeleteProject) -> None:
    assert FULL_BATCH_FACTS == ERASE_BATCH_FACTS == RETRACT_BATCH_FACTS
    texts = fill(hub, laptop, FULL_BATCH_FACTS + 1)
    laptop.call(removal)
    with pytest.raises(Forbidden):
        laptop.sync()

    assert len(texts) == hub.call(r.AdmitEntries(device="laptop", skip=True)).skipped
    laptop.sync()
    laptop.sync()

    assert texts == hub.texts() == laptop.texts()


def test_a_last_batch_in_a_later_message_is_refused(hub: Site, laptop: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    texts = fill(hub, laptop, FULL_BATCH_FACTS + 1)
    monkeypatch.setitem(outgoing.read_ranges.__kwdefaults__ or {}, "entries_max", FULL_BATCH_FACTS)
    laptop.call(r.DeleteProject(name="work", yes=True))

    for count in (FULL_BATCH_FACTS, 1):
        with pytest.raises(Forbidden):
            laptop.sync()
        assert count == hub.call(r.AdmitEntries(device="laptop", skip=True)).skipped
    laptop.sync()

    assert texts == hub.texts()


@pytest.mark.parametrize("skips", [(True, False), (False, True)])
def test_the_last_decision_counts(hub: Site, laptop: Site, skips: tuple[bool, bool]) -> None:
    texts = fill(hub, laptop, 2)
    laptop.call(r.DeleteProject(name="work", yes=True))
    with pytest.raises(Forbidden):
        laptop.sync()

    for skip in skips:
        hub.call(r.AdmitEntries(device="laptop", skip=skip))
    laptop.sync()

    assert (texts if skips[-1] else []) == hub.texts()


def test_skipping_preserves_every_value_of_a_fact_key(hub: Site, laptop: Site) -> None:
    hub.call(r.StoreFacts(facts=[NewFact(content=f"port {number}", key="port") for number in (1, 2, 3)]))
    laptop.sync()
    texts = hub.texts()
    laptop.call(r.DeleteProject(name="work", yes=True))
    with pytest.raises(Forbidden):
        laptop.sync()

    hub.call(r.AdmitEntries(device="laptop", skip=True))
    laptop.sync()

    assert texts == hub.texts()
    assert [fact.content for fact in hub.call(r.ListFacts()).facts] == ["port 3"]


def test_a_skipped_erasure_does_not_follow_a_move(sites: Sites, hub: Site, laptop: Site) -> None:
    ids = [hub.store(text).id for text in ("moved", "stays")]
    laptop.sync()
    desk = sites("desk").join(hub)
    desk.sync()
    desk.call(r.MoveFact(id=ids[0], project="play"))
    desk.sync()
    hub.online = False
    laptop.call(r.ForgetFacts(ids=ids, yes=True))
    hub.online = True
    with pytest.raises(Forbidden):
        laptop.sync()

    hub.call(r.AdmitEntries(device="laptop", skip=True))
    laptop.sync()
    laptop.sync()

    assert sorted(ids) == hub.column("SELECT id FROM fact WHERE erased_at IS NOT NULL ORDER BY id")
    assert [fact.content for fact in hub.call(r.ListFacts(project="play")).facts] == ["moved"]
