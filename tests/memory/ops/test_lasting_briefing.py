"""Briefings after weeks of use: fading, folding, budget shares and later facts."""

from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from test_recall import check, contents, fact, recall

from cortex.base import token_count
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.recall import briefings
from cortex.memory.recall.arranging import Arrangement
from memory_harness import START, Memory
from sampling import examples

STATUS = "Currently working on the invoice export"


def store_many(memory: Memory, count: int, kind: str, document: str | None = None) -> None:
    facts = []
    for number in range(count):
        place = {"key": f"{document}#{number}", "source": f"{document}#{number}"} if document else {}
        words = " ".join(f"{kind[:3]}{number}{letter}" for letter in "abcd")
        facts.append(NewFact(content=f"{document or 'About'} {words}", type=kind, **place))
    memory.call(StoreFacts(facts=facts))


def count_tokens(briefing, group) -> Counter:
    used = Counter()
    for recalled, line in zip(briefing.facts, briefing.text.splitlines()[1:], strict=False):
        used[group(recalled)] += token_count.count(line)
    return used


def test_each_type_is_limited_to_its_budget_share(memory: Memory) -> None:
    for kind, count in (("knowledge", 2), ("error", 60), ("preference", 60)):
        store_many(memory, count, kind)

    briefing = recall(memory)

    used = count_tokens(briefing, lambda one: one.type)
    assert all(500 < used[kind] <= 600 for kind in ("error", "preference"))
    assert sum(one.type == "knowledge" for one in briefing.facts) == 2
    assert len(briefing.facts) + briefing.omitted == 122
    assert briefing.text.splitlines()[-1].startswith(f"{briefing.omitted} more facts not shown: ask cortex_recall")
    check(briefing)


def test_single_type_can_use_the_whole_budget(memory: Memory) -> None:
    store_many(memory, 2, "error")
    store_many(memory, 300, "decision")

    briefing = recall(memory)

    assert briefing.tokens > 1_400
    assert len(briefing.facts) + briefing.omitted == 302


def test_documents_leave_room_for_each_other_and_for_single_facts(memory: Memory) -> None:
    memory.store("Invoices go out on the 3rd", type="decision")
    store_many(memory, 30, "decision", "small.md")
    store_many(memory, 200, "decision", "large.md")

    briefing = recall(memory)

    used = count_tokens(briefing, lambda one: (one.key or "").partition("#")[0])
    assert briefing.facts[0].content == "Invoices go out on the 3rd"
    assert all(200 < used[name] <= 300 for name in ("small.md", "large.md"))


def test_a_pinned_fact_comes_first_and_never_fades(memory: Memory) -> None:
    memory.call(PinFact(id=memory.store(STATUS).id))
    memory.clock.advance(days=30)
    store_many(memory, 60, "preference")

    assert STATUS == recall(memory).facts[0].content == recall(memory, query="zeppelin").facts[0].content


def test_status_fades_and_is_still_found(memory: Memory) -> None:
    memory.store(STATUS)

    assert contents(recall(memory)) == []
    assert contents(recall(memory, query="invoice export")) == [STATUS]
    memory.clock.advance(days=2, seconds=1)
    assert contents(recall(memory, query="invoice export")) == []
    assert [hit.fact.content for hit in memory.call(SearchFacts(query="invoice export")).hits] == [STATUS]
    assert [one.content for one in memory.call(ListFacts()).facts] == [STATUS]


def test_a_task_without_a_key_fades_after_two_weeks(memory: Memory) -> None:
    memory.store("Renew the certificate", type="task")
    memory.store("Migrate the queue", type="task", key="queue")

    memory.clock.advance(days=13)
    assert len(recall(memory).facts) == 2
    memory.clock.advance(days=1, seconds=1)
    assert contents(recall(memory)) == ["Migrate the queue"]
    assert len(recall(memory, as_of=START).facts) == 2


def test_an_old_task_answers_a_question_about_it(memory: Memory) -> None:
    memory.store("Renew the certificate", type="task")
    memory.store("Migrate the queue", type="task", valid_until="2099-01-01T00:00:00Z")

    memory.clock.advance(days=20)

    assert contents(recall(memory)) == ["Migrate the queue"]
    assert contents(recall(memory, query="renew the certificate")) == ["Renew the certificate"]


def test_age_and_order_go_by_the_date_of_the_fact(memory: Memory) -> None:
    memory.store("The office has two floors")
    memory.store("Printers use letter paper", valid_from="2026-01-31T09:00:00Z")

    assert recall(memory).text.endswith(' 30d] "Printers use letter paper"')


@pytest.mark.parametrize("query", [None, "parser tokens"])
def test_episodes_follow_facts(memory: Memory, query: str | None) -> None:
    memory.store("The parser lives in a package of its own, next to the lexer")
    memory.store("Parser tokens", type="episode")

    assert [one.type for one in recall(memory, query=query).facts] == ["knowledge", "episode"]


def test_a_private_file_does_not_change_where_episodes_rank(memory: Memory) -> None:
    memory.store("The session cookie lasts twelve hours")
    memory.store("Session in Codex\nCommits: 1a2b3c4 Quote semicolons", type="episode", key="session 1")
    memory.store("Refactored the parser", type="episode")
    for text in ("Parser errors go to Sentry", "Big files slow the parser down"):
        memory.store(text, private=True)

    assert recall(memory, query="what did we do in the last session?").facts[0].type == "episode"
    assert [one.type for one in recall(memory, query="parser").facts] == ["knowledge", "knowledge", "episode"]


@settings(max_examples=examples(60, 3_000))
@given(
    st.lists(st.integers(1, 120), min_size=2, max_size=8),
    st.sets(st.tuples(st.integers(0, 7), st.integers(0, 7)), max_size=6),
    st.integers(64, 600),
    st.sampled_from([None, 0, 900]),
)
def test_no_budget_lets_a_guess_displace_the_best_match(sizes, pairs, budget, unread) -> None:
    facts = [fact(f"w{n} " * size, id=f"{n:08x}", key=None) for n, size in enumerate(sizes)]
    later = {}
    for older, newer in sorted(pairs, reverse=True):
        if older < newer < len(facts):
            later[facts[older].id] = [facts[newer].id]

    briefing = briefings.build_briefing(
        facts, max_tokens=budget, now=START, links=Arrangement(facts=facts, later=later), unread=unread
    )

    shown = [one.id for one in briefing.facts]
    assert briefing.tokens <= budget
    unlinked = briefings.build_briefing(facts, max_tokens=budget, now=START)
    if unread is None and facts[0].id in [one.id for one in unlinked.facts]:
        assert shown[0] == facts[0].id
    for place, fact_id in enumerate(shown):
        is_later = any(fact_id in later.get(other, ()) for other in shown)
        assert is_later == ("later, possibly related" in briefing.text.splitlines()[place + 1])


def test_the_count_is_exact_with_pins_and_later_facts_that_rank_low(memory: Memory) -> None:
    memory.call(PinFact(id=memory.store("The office has two floors").id))
    memory.call(PinFact(id=memory.store("The staging server listens on port 8443").id))
    memory.clock.advance(days=1)
    memory.store("The staging server now listens on port 9443")
    memory.clock.advance(days=1)
    store_many(memory, 150, "knowledge")

    briefing = recall(memory, max_tokens=400)

    assert "The staging server now listens on port 9443" in contents(briefing)
    assert len(briefing.facts) + briefing.omitted == 153


def test_a_large_budget_counts_the_facts_that_it_did_not_read(memory: Memory) -> None:
    for kind in ("error", "decision", "preference", "knowledge"):
        store_many(memory, 205, kind)

    briefing = recall(memory, max_tokens=50_000)

    assert len(briefing.facts) == 800
    assert briefing.omitted == 20


@pytest.mark.parametrize(
    ("task", "is_shown"),
    [("The nightly backup moved to Thursday", True), ("Move the nightly backup to Thursday", False)],
)
def test_old_task_reporting_a_change_follows_the_older_fact(memory: Memory, task, is_shown) -> None:
    older = "The nightly backup runs on Tuesday"
    memory.store(older)
    memory.clock.advance(days=1)
    memory.store(task, type="task")
    memory.clock.advance(days=20)

    assert contents(recall(memory)) == [older, *[task] * is_shown]
