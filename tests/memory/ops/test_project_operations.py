"""Listing and renaming projects."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from cortex.base import limits
from cortex.errors import Conflict, CortexError, Invalid, NotFound
from cortex.memory.ops.facts.projects import ListProjects, RenameProject
from cortex.memory.ops.facts.read import ListFacts, ShowFact
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from cortex.memory.ops.search.search import SearchFacts
from cortex.ops.context import Context
from cortex.trust.ops.ledger.ledger import ReadLedgerHistory, VerifyLedger
from embedders import MemoryFactory
from memory_harness import Memory


def test_projects_are_listed_by_name_with_current_fact_counts(memory: Memory) -> None:
    memory.store("one", project="b")
    memory.store("two", project="a")
    memory.call(RetractFact(id=memory.store("three", project="a").id))

    listed = memory.call(ListProjects())

    assert [(project.name, project.facts) for project in listed.projects] == [("a", 1), ("b", 1)]
    assert listed.current == "work"


def test_a_renamed_project_takes_its_facts_along(memory: Memory) -> None:
    fact = memory.store("an invoice", project="old", key="k")
    memory.clock.advance(days=1)

    renamed = memory.call(RenameProject(old="old", new="new"))

    assert renamed.name == "new"
    assert renamed.facts == 1
    assert memory.call(ShowFact(id=fact.id)).project == "new"
    assert [hit.fact.id for hit in memory.call(SearchFacts(query="invoice", project="new")).hits] == [fact.id]
    assert memory.call(ListFacts(project="old")).facts == []
    assert memory.store("an invoice", project="new", key="k").duplicate
    assert memory.call(VerifyLedger()).ok
    assert [entry.project for entry in memory.call(ReadLedgerHistory(fact=fact.id)).entries] == ["old"]


def test_revision_during_a_rename_uses_the_new_name(
    memory: Memory, memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    fact = memory.store("one", project="old")
    other = memory_factory()

    def renaming_meanwhile(_: Context) -> bytes:
        with ThreadPoolExecutor() as pool:
            pool.submit(other.call, RenameProject(old="old", new="new")).result()
        return bytes(32)

    monkeypatch.setattr(Context, "new_salt", renaming_meanwhile)

    assert memory.call(ReviseFact(id=fact.id, content="two")).project == "new"
    assert memory.call(VerifyLedger()).ok


def test_a_name_that_became_free_can_be_used_again(memory: Memory) -> None:
    first = memory.store("first", project="a")
    memory.call(RenameProject(old="a", new="b"))
    second = memory.store("second", project="a")
    memory.call(RenameProject(old="a", new="c"))

    assert tuple(memory.call(ShowFact(id=fact.id)).project for fact in (first, second)) == ("b", "c")
    assert memory.call(VerifyLedger()).ok


def test_a_project_that_has_only_forgotten_facts_can_be_renamed(memory: Memory) -> None:
    memory.call(ForgetFact(id=memory.store("x", project="a").id))

    assert memory.call(RenameProject(old="a", new="b")).facts == 0
    assert memory.call(VerifyLedger()).ok


def test_renaming_refuses_what_would_lose_or_mix_projects(memory: Memory) -> None:
    memory.store("one", project="a")
    memory.store("two", project="b")
    memory.store("of the person", project="user")

    for old, new, error in (
        ("a", "b", Conflict),
        ("a", "a", Conflict),
        ("nowhere", "c", NotFound),
        ("user", "c", Invalid),
        ("a", "user", Invalid),
        ("a", "-x", Invalid),
        ("a", "", CortexError),
        ("a", " ", CortexError),
        ("a", "x" * (limits.NAME_CHARS_MAX + 1), CortexError),
        ("a", "x\ny", Invalid),
    ):
        with pytest.raises(error):
            memory.call(RenameProject(old=old, new=new))

    assert [project.name for project in memory.call(ListProjects()).projects] == ["a", "b", "user"]


def test_unicode_equivalent_names_are_one_project(memory: Memory) -> None:
    memory.store("one", project="caf\u00e9")
    again = memory.store("one", project="cafe\u0301")

    assert again.duplicate
    assert len(memory.call(ListProjects()).projects) == 1
