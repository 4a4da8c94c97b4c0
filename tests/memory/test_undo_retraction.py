"""Undoing a retraction keeps the fact's id, author, votes and pin, and the ledger keeps the gap."""

from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from msgspec import structs

from cortex import requests as ask
from cortex import verify
from cortex.errors import Conflict, Forbidden, NotFound
from memory_harness import Memory

TEXT = "Never deploy on Fridays"


def retract_and_undo(memory: Memory, fact_id: str, actor: str = "ben") -> str:
    """Return a time at which the fact was retracted."""
    memory.clock.advance(hours=1)
    memory.call(ask.RetractFact(id=fact_id))
    between = memory.clock.advance(hours=1)
    memory.clock.advance(hours=1)
    assert memory.call(ask.UnretractFact(id=fact_id), actor=actor).id == fact_id
    return between


def search(memory: Memory, **options: str) -> list[str]:
    return [hit.fact.id for hit in memory.call(ask.SearchFacts(query="deploy", **options)).hits]


def test_fact_returns_as_it_was(memory: Memory) -> None:
    fact = memory.call(ask.StoreFact(content=TEXT), actor="ann")
    memory.call(ask.PinFact(id=fact.id))
    memory.call(ask.CastVote(id=fact.id, vote=1), actor="cy")
    memory.call(ask.ResolveFact(id=fact.id, truth="true"))
    before = memory.call(ask.ListFacts()).facts[0]

    for _ in range(10):
        retract_and_undo(memory, fact.id)

    (after,) = memory.call(ask.ListFacts()).facts
    assert after == structs.replace(before, revision=11, recorded_at=after.recorded_at)
    assert memory.call(ask.VerifyLedger()).ok
    assert memory.call(ask.VerifyVotes()).ok
    with pytest.raises(Conflict, match="not retracted"):
        memory.call(ask.UnretractFact(id=fact.id))


def test_later_votes_name_the_original_author(memory: Memory) -> None:
    fact = memory.call(ask.StoreFact(content=TEXT), actor="ann")
    retract_and_undo(memory, fact.id)

    memory.call(ask.CastVote(id=fact.id, vote=1), actor="ben")

    with closing(memory.sql()) as tx:
        assert tx.execute("SELECT author FROM vote_ledger WHERE kind = 'vote'").get == "ann"


def test_known_at_shows_the_gap_and_the_previous_value(memory: Memory) -> None:
    old = memory.store("We deploy on Mondays", key="day")
    memory.clock.advance(days=1)
    new = memory.store("We deploy on Tuesdays", key="day")
    assert search(memory) == [new.id]

    between = retract_and_undo(memory, new.id)

    assert search(memory) == [new.id]
    assert search(memory, known_at=new.recorded_at) == [new.id]
    assert search(memory, known_at=between) == [old.id]
    assert search(memory, as_of=between) == [new.id]


def test_outsiders_can_verify_an_undo(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store(TEXT)
    retract_and_undo(memory, fact.id)
    memory.call(ask.ExportLedger(path=str(tmp_path / "ledger.zip")))
    memory.call(ask.ProveFact(id=fact.id, text=True, output=str(tmp_path / "proof.json")))

    report = verify.verify_path(tmp_path / "ledger.zip", fact=fact.id)

    assert report.exit_code == 0
    assert "restored by ben" in str(report)
    assert "the text matches it" in str(verify.verify_path(tmp_path / "proof.json"))
    entries = memory.call(ask.ReadLedgerHistory(fact=fact.id)).entries
    assert [entry.kind for entry in entries] == ["fact", "retract", "restore"]


@pytest.mark.parametrize(
    "forgery",
    [
        "UPDATE revision SET (retired_at, retired_log, retired_idx) = (NULL, NULL, NULL) WHERE number = 2",
        "UPDATE revision SET (retired_at, retired_log, retired_idx) = (NULL, NULL, NULL) WHERE number = 1",
        (
            "UPDATE revision SET (retired_at, retired_idx) = (SELECT recorded_at, idx FROM revision WHERE number = 2)"
            " WHERE number = 1"
        ),
        "UPDATE revision SET content = 'Always deploy on Fridays' WHERE number = 2",
        "DELETE FROM revision WHERE number = 2",
    ],
)
def test_forgeries_around_an_undo_are_found(memory: Memory, forgery: str) -> None:
    fact = memory.store(TEXT)
    retract_and_undo(memory, fact.id)
    memory.call(ask.RetractFact(id=fact.id))
    assert memory.call(ask.VerifyLedger()).ok

    with closing(memory.sql()) as tx:
        tx.execute(forgery)

    codes = {finding.code for finding in memory.call(ask.VerifyLedger()).findings}
    assert codes & {"FACT_CHANGED", "FACT_MISSING"}


def test_untrusted_agent_cannot_undo_the_retraction_of_another(memory: Memory) -> None:
    memory.call(ask.AddAgent(name="stranger", trust="untrusted"))
    fact = memory.store(TEXT)
    memory.call(ask.ResolveFact(id=fact.id, truth="true"))
    memory.call(ask.RetractFact(id=fact.id))

    with pytest.raises(Forbidden, match="not trusted"):
        memory.call(ask.UnretractFact(id=fact.id), actor="stranger")

    assert memory.call(ask.Recall()).facts == []


def test_untrusted_agent_can_undo_its_own_retraction_but_does_not_vouch(memory: Memory) -> None:
    memory.call(ask.AddAgent(name="stranger", trust="untrusted"))
    fact = memory.store(TEXT)
    retract_and_undo(memory, fact.id)
    memory.call(ask.RetractFact(id=fact.id), actor="stranger")

    memory.call(ask.UnretractFact(id=fact.id), actor="stranger")

    assert [fact.vouched for fact in memory.call(ask.Recall()).facts] == [False]


def test_forgotten_fact_does_not_return(memory: Memory) -> None:
    fact = memory.store(TEXT)
    retract_and_undo(memory, fact.id)
    memory.call(ask.RetractFact(id=fact.id))

    assert memory.call(ask.ForgetFact(id=fact.id)).revisions == 2
    with pytest.raises(NotFound):
        memory.call(ask.UnretractFact(id=fact.id))
    assert memory.call(ask.VerifyLedger()).ok


@pytest.mark.parametrize("is_own_retraction", [False, True])
def test_import_repeats_an_undo_but_keeps_a_local_retraction(
    memory: Memory, memory_factory: Callable[..., Memory], tmp_path: Path, is_own_retraction: bool
) -> None:
    other = memory_factory("other.db")
    memory.store("Lunch is at noon")
    fact = memory.store(TEXT)

    def transfer(name: str) -> None:
        memory.call(ask.ExportFacts(output=str(tmp_path / name), history=True))
        other.call(ask.ImportFiles(paths=[str(tmp_path / name)]))

    transfer("first.jsonl")
    (copy_id,) = search(other)
    memory.clock.advance(hours=1)
    if is_own_retraction:
        other.call(ask.RetractFact(id=copy_id))
    memory.call(ask.RetractFact(id=fact.id))
    transfer("second.jsonl")
    assert search(other) == []
    memory.clock.advance(hours=1)

    memory.call(ask.UnretractFact(id=fact.id))
    transfer("third.jsonl")

    assert search(other) == [copy_id] * (not is_own_retraction)
    assert other.call(ask.VerifyLedger()).ok


def test_fact_that_becomes_private_keeps_the_gap(memory: Memory) -> None:
    memory.call(ask.EnablePrivate(share_user=True))
    fact = memory.store(TEXT, project="user")
    between = retract_and_undo(memory, fact.id)

    memory.call(ask.EnablePrivate())

    with closing(memory.sql()) as tx:
        assert tx.execute("SELECT count(*) FROM revision").get == 0
    assert search(memory) == [fact.id]
    assert search(memory, known_at=between) == []
