"""Listing facts: filters, and pagination over a snapshot taken at the first page."""

import base64
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cortex.base import limits
from cortex.errors import Conflict, CortexError, Invalid
from cortex.memory.ops.facts.audit import AuditFacts
from cortex.memory.ops.facts.read import FactPage, ListFacts
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFact, StoreFacts
from memory_harness import Clock, Memory
from sampling import examples


def contents(page: FactPage) -> list[str]:
    return [fact.content for fact in page.facts]


def fill(memory: Memory, count: int, **fields: Any) -> list[str]:
    done = memory.call(StoreFacts(facts=[NewFact(content=f"fact {number}", **fields) for number in range(count)]))
    return [fact.id for fact in done.facts]


def rest(memory: Memory, cursor: str | None, **request: Any) -> list[str]:
    """What the pages from `cursor` on show."""
    found: list[str] = []
    while cursor is not None:
        page = memory.call(ListFacts(cursor=cursor, **request))
        found += contents(page)
        cursor = page.next
    return found


def test_the_last_changed_comes_first(memory: Memory) -> None:
    first, *_ = fill(memory, 3)
    memory.call(ReviseFact(id=first, content="fact 0, revised"))

    assert contents(memory.call(ListFacts())) == ["fact 0, revised", "fact 2", "fact 1"]


def test_filters_narrow_and_combine(memory: Memory) -> None:
    memory.store("a", type="decision", tags=["x", "y"], key="k", thread="t")
    memory.store("b", type="decision", tags=["x"])
    memory.store("c", type="error", tags=["y", "x", "z"], thread="t")
    memory.store("d", type="knowledge", project="other", tags=["x"])

    def list_contents(**narrow: Any) -> list[str]:
        return sorted(contents(memory.call(ListFacts(**narrow))))

    assert list_contents(types=["decision"]) == ["a", "b"]
    assert list_contents(types=["decision", "error"]) == ["a", "b", "c"]
    assert list_contents(tags=["x", "y"]) == ["a", "c"]
    assert list_contents(tags=["x", "y", "z"]) == ["c"]
    assert list_contents(tags=["x", "nowhere"]) == []
    assert ["a"] == list_contents(key="k") == list_contents(types=["decision"], tags=["y"], thread="t")
    assert list_contents(thread="t") == ["a", "c"]
    assert list_contents(all_projects=True) == ["a", "b", "c", "d"]
    assert list_contents(project="other", tags=["x"]) == ["d"]
    assert list_contents(project="never heard of") == []


@pytest.mark.parametrize("tag", ["a", '"a"', "a,b", "a%", "_", "[", "A", "ä"])
def test_tag_filter_matches_literally(memory: Memory, tag: str) -> None:
    memory.store("yes", tags=[tag])
    memory.store("no", tags=[f"{tag}x", "ab"])

    assert contents(memory.call(ListFacts(tags=[tag]))) == ["yes"]


def test_every_shows_the_past_and_the_future_too(memory: Memory) -> None:
    memory.store("past", valid_from="2020-01-01T00:00:00Z", valid_until="2021-01-01T00:00:00Z")
    memory.store("superseded", key="k")
    memory.store("present", key="k")
    memory.store("future", valid_from="2030-01-01T00:00:00Z")
    gone = memory.store("retracted")
    memory.call(RetractFact(id=gone.id))

    assert contents(memory.call(ListFacts())) == ["present"]
    assert contents(memory.call(ListFacts(every=True))) == ["future", "present", "superseded", "past"]


def test_pages_add_up_to_the_full_list(memory: Memory) -> None:
    fill(memory, 23)

    for limit in (1, 5, 22, 23, 24):
        page = memory.call(ListFacts(limit=limit))
        assert [f"fact {n}" for n in reversed(range(23))] == [*contents(page), *rest(memory, page.next, limit=limit)]


def test_the_last_page_has_no_cursor(memory: Memory) -> None:
    fill(memory, 4)

    assert memory.call(ListFacts(limit=4)).next is None
    assert memory.call(ListFacts(limit=3)).next is not None


@pytest.mark.parametrize("step_seconds", [0, 1, -30])
@pytest.mark.parametrize("every", [False, True])
def test_pages_are_stable_under_changes(memory: Memory, step_seconds: int, every: bool) -> None:
    # Without a step of the clock, what changes between pages bears the instant of the first page.
    ids = fill(memory, 20)
    keyed = [memory.store(f"keyed {n}", key=f"k{n}").id for n in range(4)]
    whole = contents(memory.call(ListFacts(every=every)))
    first = memory.call(ListFacts(limit=3, every=every))

    memory.clock.advance(seconds=step_seconds)
    fill(memory, 5, type="error")
    memory.call(ReviseFact(id=ids[2], content="revised meanwhile"))
    memory.call(RetractFact(id=ids[5]))
    memory.call(ReviseFact(id=ids[7], clear=["tags"], content="revised too"))
    memory.store("supersedes meanwhile", key="k0")
    memory.call(ReviseFact(id=keyed[1], key="k9"))
    second = memory.call(ListFacts(limit=3, cursor=first.next, every=every))
    memory.call(RetractFact(id=ids[9]))
    third = rest(memory, second.next, limit=3, every=every)

    assert whole == [*contents(first), *contents(second), *third]


def test_pages_are_consistent_when_a_slow_writer_commits_late(memory: Memory) -> None:
    ids = fill(memory, 6)
    memory.clock.advance(seconds=10)
    first = memory.call(ListFacts(limit=2))

    with memory.reopen() as other:
        other.clock.advance(seconds=-5)
        other.call(RetractFact(id=ids[0]))
        other.call(ReviseFact(id=ids[1], content="changed"))

    assert rest(memory, first.next, limit=2) == ["fact 3", "fact 2", "fact 1", "fact 0"]


def test_fact_forgotten_between_pages_is_omitted(memory: Memory) -> None:
    ids = fill(memory, 6)
    first = memory.call(ListFacts(limit=2))
    memory.call(ForgetFact(id=ids[1]))

    assert rest(memory, first.next, limit=2) == ["fact 3", "fact 2", "fact 0"]


def test_pages_of_a_past_view_are_stable(memory: Memory) -> None:
    ids = fill(memory, 6)
    monday = memory.clock()
    memory.clock.advance(days=1)
    memory.call(RetractFact(id=ids[0]))

    first = memory.call(ListFacts(limit=2, known_at=monday))
    memory.clock.advance(days=1)
    memory.call(RetractFact(id=ids[1]))

    assert rest(memory, first.next, limit=2) == ["fact 3", "fact 2", "fact 1", "fact 0"]


def test_pages_of_a_future_view_are_stable(memory: Memory) -> None:
    ids = fill(memory, 6)
    first = memory.call(ListFacts(limit=2, known_at="2030-01-01T00:00:00Z"))
    memory.clock.advance(days=1)
    memory.call(RetractFact(id=ids[0]))
    fill(memory, 1, type="error")

    assert rest(memory, first.next, limit=2) == ["fact 3", "fact 2", "fact 1", "fact 0"]


@settings(max_examples=examples(6, 25))
@given(st.lists(st.tuples(st.sampled_from(["store", "revise", "retract", "slot"]), st.integers(0, 11)), max_size=12))
def test_pages_are_stable_under_random_changes(
    tmp_path_factory: pytest.TempPathFactory, changes: list[tuple[str, int]]
) -> None:
    folder = tmp_path_factory.mktemp("pages")
    with Memory(folder / "memory.db", folder / "home", Clock()) as memory:
        ids = fill(memory, 12, key="slot", valid_from="2026-01-01T00:00:00Z") + fill(memory, 12)
        whole = contents(memory.call(ListFacts()))
        page = memory.call(ListFacts(limit=2))
        shown = contents(page)
        for kind, number in changes:
            change(memory, kind, ids[12 + number])
            if page.next is not None:
                page = memory.call(ListFacts(limit=2, cursor=page.next))
                shown += contents(page)

        assert whole == [*shown, *rest(memory, page.next, limit=2)]


def change(memory: Memory, kind: str, fact_id: str) -> None:
    requests: dict[str, Any] = {
        "revise": ReviseFact(id=fact_id, content=f"revised {fact_id}"),
        "retract": RetractFact(id=fact_id),
        "slot": ReviseFact(id=fact_id, key="slot"),
        "store": StoreFacts(facts=[NewFact(content="another", key="slot"), NewFact(content="one more")]),
    }
    with suppress(Conflict):  # it was retracted before
        memory.call(requests[kind])


def encode_cursor(text: str) -> str:
    return base64.urlsafe_b64encode(text.encode()).decode()


@pytest.mark.parametrize(
    "cursor",
    [
        "",
        "x",
        "!!!!",
        "é",
        "AAAA",
        encode_cursor("[]"),
        encode_cursor("{}"),
        encode_cursor("null"),
        encode_cursor('["1","2","3",4,5]'),
        encode_cursor(f'[{1 << 70},"2026-01-01T00:00:00.000000Z",null,1,1]'),
        encode_cursor('[-1,"2026-01-01T00:00:00.000000Z",null,1,1]'),
        encode_cursor('[1,"2026-01-01T00:00:00.000000Z",null,1,1e400]'),
        encode_cursor("[" * 300),
        "A" * limits.CURSOR_CHARS_MAX,
    ],
)
def test_invalid_cursor_is_refused(memory: Memory, cursor: str) -> None:
    fill(memory, 2)

    with pytest.raises(Invalid, match="cursor"):
        memory.call(ListFacts(cursor=cursor))


def test_page_size_is_validated(memory: Memory) -> None:
    fill(memory, 2)

    assert len(memory.call(ListFacts(limit=limits.PAGE_MAX)).facts) == 2
    for limit in (0, -1, limits.PAGE_MAX + 1):
        with pytest.raises(CortexError):
            memory.call(ListFacts(limit=limit))


def test_project_and_all_projects_are_mutually_exclusive(memory: Memory) -> None:
    with pytest.raises(Invalid, match="all_projects"):
        memory.call(ListFacts(project="work", all_projects=True))


def test_agent_filter_matches_any_machine_unless_one_is_specified(memory: Memory) -> None:
    for actor in ("codex", "Codex@laptop", "codex@laptop2", "codex-mcp"):
        last = memory.call(StoreFact(content=f"by {actor}"), actor=actor)
    memory.call(StoreFact(content="newer", replaces=[last.id]), actor="ana")

    def list_authors(agent: str) -> list[str]:
        return [fact.actor for fact in memory.call(ListFacts(agent=agent, every=True)).facts]

    assert list_authors("CODEX") == ["codex@laptop2", "Codex@laptop", "codex"]
    assert list_authors("codex@laptop") == ["Codex@laptop"]
    assert list_authors("codex-mcp") == ["codex-mcp"]
    assert list_authors("ana") == ["ana"]
    assert list_authors("cod%") == []


def test_agent_filter_matches_a_person_but_no_machine(memory: Memory) -> None:
    for actor in ("codex@ben@3f9a1c2e", "codex@benjamin@77aa1c2e", "codex@ben", "cursor@Ben@3f9a1c2e"):
        memory.call(StoreFact(content=f"by {actor}"), actor=actor)

    authors = [fact.actor for fact in memory.call(ListFacts(agent="ben")).facts]

    assert authors == ["cursor@Ben@3f9a1c2e", "codex@ben@3f9a1c2e"]


def test_stale_filter_agrees_with_audit(memory: Memory) -> None:
    old = [memory.store(f"The {name} service runs in Dublin").id for name in ("mail", "tax", "pay")]
    memory.call(ReviseFact(id=memory.store("Invoices leave on Mondays").id, content="Invoices leave on Fridays"))
    memory.store("Builds need Docker", key="README.md#build", source="README.md#build")
    memory.store("ok")
    memory.clock.advance(days=180)
    memory.store("Refunds take three days")

    first = memory.call(ListFacts(stale=True, limit=2))
    second = memory.call(ListFacts(stale=True, limit=2, cursor=first.next))

    assert sorted(fact.id for fact in first.facts + second.facts) == sorted(old)
    assert second.next is None
    assert set(old) == {one.facts[0].id for one in memory.call(AuditFacts(kinds=["stale"])).findings}
    with pytest.raises(Invalid, match="another list"):
        memory.call(ListFacts(cursor=first.next))
