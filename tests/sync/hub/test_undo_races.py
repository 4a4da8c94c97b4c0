"""An undone retraction keeps its id on every node, whatever it races with."""

import pytest
from sites import Site

from cortex import requests as r

TEXT = "We deploy on Tuesdays"


@pytest.fixture
def fact_id(hub: Site, laptop: Site) -> str:
    fact = hub.store(TEXT)
    laptop.sync()
    return fact.id


def retract_and_undo(site: Site, fact_id: str) -> None:
    site.call(r.RetractFact(id=fact_id))
    site.call(r.UnretractFact(id=fact_id))


def assert_converged(hub: Site, laptop: Site, fact_id: str, *, conflicts: int) -> None:
    laptop.sync()
    for site in (hub, laptop):
        assert [fact.id for fact in site.call(r.ListFacts()).facts] == [fact_id]
        assert len(site.call(r.ListConflicts()).conflicts) == conflicts
        assert site.call(r.VerifyLedger()).ok


def test_undoing_another_nodes_retraction_is_no_conflict(hub: Site, laptop: Site, fact_id: str) -> None:
    hub.call(r.RetractFact(id=fact_id))
    laptop.sync()

    laptop.call(r.UnretractFact(id=fact_id))

    assert_converged(hub, laptop, fact_id, conflicts=0)


def test_two_undos_give_one_fact(hub: Site, laptop: Site, fact_id: str) -> None:
    retract_and_undo(hub, fact_id)
    retract_and_undo(laptop, fact_id)

    assert_converged(hub, laptop, fact_id, conflicts=0)


def test_retraction_that_missed_an_undo_is_a_conflict(hub: Site, laptop: Site, fact_id: str) -> None:
    retract_and_undo(hub, fact_id)
    laptop.call(r.RetractFact(id=fact_id))
    assert_converged(hub, laptop, fact_id, conflicts=1)
    assert hub.call(r.ListConflicts()).conflicts[0].other.actor == "laptop"

    hub.call(r.SettleConflict(id=fact_id, keep="other"))
    laptop.sync()

    assert laptop.texts() == []
    assert laptop.call(r.ListConflicts()).conflicts == []


def test_undo_that_raced_with_a_move_can_be_retracted(hub: Site, laptop: Site, fact_id: str) -> None:
    hub.call(r.MoveFact(id=fact_id, project="other"))
    retract_and_undo(laptop, fact_id)
    laptop.sync()
    assert hub.texts() == [TEXT, TEXT]

    laptop.call(r.RetractFact(id=fact_id))

    assert laptop.texts() == [TEXT]
