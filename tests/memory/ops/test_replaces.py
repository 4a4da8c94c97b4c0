"""A fact that replaces others ends them, and the chain can be read and undone."""

from pathlib import Path
from typing import Any

import pytest

from cortex import requests as ask
from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.cli.output import renderers
from cortex.cli.terminal import Screen
from cortex.errors import Conflict, Invalid, NotFound, TooLarge
from cortex.mcp.arguments import decode_arguments
from cortex.mcp.output import text
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts import write
from cortex.ops.permissions import Permissions
from embedders import MemoryFactory
from memory_harness import START, Memory

MYSQL = "We use MySQL"
POSTGRES = "We moved to PostgreSQL"
SQLITE = "Everything runs on SQLite"
LAST_YEAR = "2025-03-02T09:00:00.000000Z"


def list_contents(memory: Memory, **fields: Any) -> list[str]:
    return sorted(fact.content for fact in memory.call(ask.ListFacts(**fields)).facts)


def chain(memory: Memory, fact_id: str) -> tuple[list[str], list[str]]:
    shown = memory.call(ask.ShowFact(id=fact_id))
    history = memory.call(ask.ReadHistory(id=fact_id))
    assert shown.replaced == history.replaced
    assert shown.replaced_by == history.replaced_by
    return [one.content for one in shown.replaced], [one.content for one in shown.replaced_by]


def store_chain(memory: Memory) -> list[StoredFact]:
    facts = [memory.store(MYSQL)]
    for content in (POSTGRES, SQLITE):
        memory.clock.advance(days=1)
        facts.append(memory.store(content, replaces=[shorten_id(facts[-1].id)]))
    return facts


def test_the_old_fact_ends_where_the_new_one_begins(memory: Memory) -> None:
    first, second, third = store_chain(memory)

    assert [(old.id, old.valid_until) for old in third.replaced] == [(second.id, third.valid_from)]
    assert list_contents(memory) == [SQLITE]
    assert list_contents(memory, as_of=START) == [MYSQL]
    assert chain(memory, first.id) == ([], [POSTGRES, SQLITE])
    assert chain(memory, second.id) == ([MYSQL], [SQLITE])
    assert chain(memory, third.id) == ([POSTGRES, MYSQL], [])
    assert memory.call(ask.VerifyLedger()).ok


def test_output_shows_the_replacement_chain_and_how_to_undo(memory: Memory) -> None:
    first, second, third = store_chain(memory)
    now = times.parse(memory.clock())
    history = memory.call(ask.ReadHistory(id=second.id))
    screen = Screen(width=None, color=False, now=now)

    assert renderers.render_result(third, screen)[2:] == [
        f"  replaces {shorten_id(second.id)}  {POSTGRES}",
        f"  to undo: `cortex revise {shorten_id(second.id)} --clear valid_until`",
    ]
    assert renderers.render_result(history, screen)[-4:] == [
        "replaced by:",
        f"  {shorten_id(third.id)}  from 2026-03-04  {SQLITE}",
        "replaces:",
        f"  {shorten_id(first.id)}  from 2026-03-02 to 2026-03-03  {MYSQL}",
    ]
    assert f'Replaces [{shorten_id(second.id)}] "{POSTGRES}". To undo' in text.render(third, now)
    assert f'Replaced by:\n- [{shorten_id(third.id)} 2026-03-04 to now] "{SQLITE}"' in text.render(history, now)


def test_a_model_may_give_one_id_as_text(memory: Memory) -> None:
    old = memory.store(MYSQL)

    memory.call(decode_arguments(write.store, {"content": POSTGRES, "replaces": shorten_id(old.id)}, "cortex_store"))

    assert list_contents(memory) == [POSTGRES]


def test_author_and_verdict_survive_replacement_and_undo(memory: Memory) -> None:
    old = memory.call(ask.StoreFact(content=MYSQL, meta={"page": 1}), actor="ann")
    memory.call(ask.ResolveFact(id=old.id, truth="true"))
    memory.clock.advance(days=1)
    new = memory.call(ask.StoreFact(content=POSTGRES, replaces=[old.id]), actor="bob")

    [then] = memory.call(ask.ListFacts(as_of=START, verdicts=["verified"])).facts
    assert then.actor == "ann"
    assert then.verdict == "verified"
    assert memory.call(ask.ShowFact(id=old.id)).resolution is not None
    assert [one.actor for one in memory.call(ask.ReadHistory(id=old.id)).revisions] == ["ann", "bob"]

    back = memory.call(decode_arguments(write.revise, {"id": old.id, "clear": ["valid_until"]}, "cortex_revise"))
    assert back.actor == "ann"
    assert back.verdict == "verified"
    assert back.meta == {"page": 1}
    assert list_contents(memory) == [POSTGRES, MYSQL]
    assert chain(memory, new.id) == ([], [])
    assert memory.call(ask.ReviseFact(id=old.id, content="We use MariaDB")).verdict == "none"


def test_extending_validity_beyond_the_voted_period_drops_the_verdict(memory: Memory) -> None:
    old = memory.store(MYSQL, valid_until="2027-01-01T00:00:00Z")
    memory.call(ask.ResolveFact(id=old.id, truth="true"))
    memory.store(POSTGRES, replaces=[old.id])

    assert memory.call(ask.ReviseFact(id=old.id, clear=["valid_until"])).verdict == "none"


def test_two_existing_facts_are_linked_without_revising_the_newer(memory: Memory) -> None:
    old = memory.store(MYSQL)
    memory.clock.advance(days=1)
    new = memory.store(POSTGRES)
    memory.clock.advance(days=1)

    linked = memory.call(ask.ReviseFact(id=new.id, replaces=[old.id]))
    memory.call(ask.ReviseFact(id=old.id, meta={"page": 2}))

    assert linked.revision == 1
    assert linked.replaced[0].valid_until == new.valid_from
    assert chain(memory, new.id) == ([MYSQL], [])
    with pytest.raises(Conflict, match="has itself been replaced"):
        memory.call(ask.ReviseFact(id=old.id, replaces=[new.id]))


def test_duplicate_text_still_replaces_and_a_repeat_is_a_no_op(memory: Memory) -> None:
    old = memory.store(MYSQL)
    known = memory.store(POSTGRES)

    first, again = (memory.store(POSTGRES, replaces=[old.id, shorten_id(old.id)]) for _ in range(2))

    assert again.id == known.id
    assert first.duplicate is True
    assert again.replaced == first.replaced
    assert list_contents(memory) == [POSTGRES]
    assert memory.call(ask.ShowFact(id=old.id)).revision == 2


def test_nothing_is_stored_or_ended_if_one_id_is_wrong(memory: Memory) -> None:
    first, _, good = store_chain(memory)
    retracted = memory.store("Retracted").id
    forgotten = memory.store("Forgotten").id
    memory.call(ask.RetractFact(id=retracted))
    memory.call(ask.ForgetFact(id=forgotten))
    elsewhere = memory.store("Elsewhere", project="other").id
    cases = [
        (first.id, Conflict, "already replaced"),
        (retracted, Conflict, "retracted"),
        (forgotten, NotFound, "forgotten"),
        ("0123456789", NotFound, "no such fact"),
        (elsewhere, Invalid, "in the project 'other'"),
    ]

    for name, error, message in cases:
        with pytest.raises(error, match=message):
            memory.store("We use files", replaces=[good.id, name])
    with pytest.raises(Invalid, match="itself"):
        memory.store(SQLITE, replaces=[good.id])
    request = ask.StoreFact(content="We use files", replaces=[elsewhere])
    with pytest.raises(NotFound, match="no such fact"):
        memory.call(request, grant=Permissions(reach=ProjectAccess(("work",))))

    assert list_contents(memory) == [SQLITE]
    assert memory.call(ask.VerifyLedger()).ok


def test_successor_in_an_inaccessible_project_is_hidden(memory: Memory) -> None:
    old = memory.store(MYSQL)
    memory.store(POSTGRES, project="user", replaces=[old.id])

    shown = memory.call(ask.ShowFact(id=old.id), grant=Permissions(reach=ProjectAccess(("work",))))

    assert shown.replaced_by == []
    assert chain(memory, old.id) == ([], [POSTGRES])


def test_one_of_two_concurrent_replacements_fails(memory: Memory) -> None:
    old = memory.store(MYSQL)

    results = memory.call_concurrently(
        [ask.StoreFact(content=content, replaces=[old.id]) for content in (POSTGRES, SQLITE)]
    )

    assert set(map(type, results)) == {StoredFact, Conflict}
    assert len(list_contents(memory)) == 1


@pytest.mark.parametrize(
    ("since", "now"),
    [("2026-01-01T00:00:00Z", [POSTGRES]), ("2024-01-01T00:00:00Z", [POSTGRES]), ("2027-01-01T00:00:00Z", [MYSQL])],
)
def test_a_dated_replacement(memory: Memory, since: str, now: list[str]) -> None:
    old = memory.store(MYSQL, valid_from=LAST_YEAR)

    memory.store(POSTGRES, valid_from=since, replaces=[old.id])

    assert now == list_contents(memory)
    assert MYSQL in list_contents(memory, as_of=LAST_YEAR)
    assert list_contents(memory, as_of="2028-01-01T00:00:00Z") == [POSTGRES]


def test_replacement_neither_revives_older_nor_hides_newer_key_values(memory: Memory) -> None:
    memory.store("No database", key="db", valid_from="2020-01-01T00:00:00Z")
    old = memory.store(MYSQL, key="db", valid_from=LAST_YEAR)
    with pytest.raises(Invalid, match="begins later"):
        memory.store(POSTGRES, key="db", valid_from="2024-01-01T00:00:00Z", replaces=[old.id])

    tied = memory.store(POSTGRES, key="db", valid_from=LAST_YEAR, replaces=[old.id])
    assert list_contents(memory) == [POSTGRES]

    memory.store(SQLITE, replaces=[tied.id])
    assert list_contents(memory) == [SQLITE]


def test_retracting_or_forgetting_the_new_fact_leaves_the_old_one_ended(memory: Memory) -> None:
    first, second, third = store_chain(memory)

    retracted = memory.call(ask.RetractFact(id=third.id))
    assert f"cortex revise {shorten_id(second.id)} --clear valid_until" in retracted.notes[0]
    assert list_contents(memory) == []

    memory.store("We use files", replaces=[second.id])
    assert chain(memory, first.id) == ([], [POSTGRES, "We use files"])
    memory.call(ask.ForgetFact(id=second.id))
    assert chain(memory, first.id) == ([], [])
    assert list_contents(memory) == ["We use files"]


@pytest.mark.parametrize("others", [1, 30])
def test_a_batch_replaces_in_its_transaction(memory: Memory, others: int) -> None:
    old = memory.store(MYSQL)
    facts = [
        *(ask.NewFact(content=f"Note {n}") for n in range(others)),
        ask.NewFact(content=POSTGRES, replaces=[old.id]),
    ]
    with pytest.raises(Conflict, match=rf"facts\[{others + 1}\]"):
        memory.call(ask.StoreFacts(facts=[*facts, ask.NewFact(content=SQLITE, replaces=[old.id])]))
    assert list_contents(memory) == [MYSQL]

    batch = memory.call(ask.StoreFacts(facts=facts))

    assert [one.id for one in batch.facts[-1].replaced] == [old.id]
    assert MYSQL not in list_contents(memory)


def test_one_request_cannot_end_facts_in_bulk(memory: Memory) -> None:
    facts = [ask.NewFact(content=f"Note {n}", replaces=["abcd"]) for n in range(21)]

    with pytest.raises(TooLarge, match="replaces 21 facts"):
        memory.call(ask.StoreFacts(facts=facts))


@pytest.mark.parametrize("form", ["jsonl", "csv", "markdown"])
def test_an_export_keeps_the_chain_and_the_pin(memory_factory: MemoryFactory, tmp_path: Path, form: str) -> None:
    memory = memory_factory()
    other = memory_factory("other.db")
    memory.call(ask.PinFact(id=store_chain(memory)[-1].id))
    path = str(tmp_path / f"out.{form}")
    memory.call(ask.ExportFacts(output=path, format=form))

    for target, project in ((other, "work"), (memory, "copy")):
        first, again = (target.call(ask.ImportFiles(paths=[path], project=project)) for _ in range(2))
        [newest] = target.call(ask.ListFacts(project=project, pinned=True)).facts
        replaced = target.call(ask.ShowFact(id=newest.id)).replaced

        assert first.stored == 3
        assert again.stored == 0
        assert again.revised == 0
        assert [(old.content, old.project) for old in replaced] == [(POSTGRES, project), (MYSQL, project)]
        assert list(newest.meta) == ["imported"]
        assert target.call(ask.VerifyLedger()).ok
    assert memory.call(ask.ImportFiles(paths=[path])).revised == 0


def test_an_import_of_another_file_keeps_the_chain_and_the_pin(memory_factory: MemoryFactory) -> None:
    memory = memory_factory()
    other = memory_factory("other.db")
    memory.call(ask.PinFact(id=store_chain(memory)[-1].id))

    other.call(ask.ImportFiles(paths=[str(memory.path)]))

    [newest] = other.call(ask.ListFacts(pinned=True)).facts
    assert chain(other, newest.id) == ([POSTGRES, MYSQL], [])


def test_a_replaced_section_stays_ended_when_its_file_is_imported_again(memory: Memory, tmp_path: Path) -> None:
    memory.clock.set(times.now())  # an end from before the file's migration would count as an import's
    (tmp_path / "notes.md").write_text(f"# Database\n\n{MYSQL} for all of the services.\n")
    request = ask.ImportFiles(paths=[str(tmp_path / "notes.md")])
    memory.call(request)
    [section] = memory.call(ask.ListFacts()).facts
    memory.call(ask.PinFact(id=section.id))
    memory.store(POSTGRES, replaces=[section.id])
    memory.clock.advance(days=1)

    memory.call(request)

    assert list_contents(memory) == [POSTGRES]
