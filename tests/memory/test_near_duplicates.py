"""Near duplicates and contradictions are flagged but never merged, and only among visible facts."""

import random
from datetime import UTC, datetime
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cortex.base import limits
from cortex.base.ids import shorten_id
from cortex.cli.output import renderers
from cortex.cli.terminal import Screen
from cortex.db.connect import Tx
from cortex.mcp.output import text
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts import commands
from cortex.memory.ops.facts.graph import ListEntities
from cortex.memory.ops.facts.read import FactView, ShowFact
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFacts
from cortex.memory.search import near_duplicates
from memory_harness import Clock, Memory
from sampling import examples

BACKUP = "The nightly backup of the staging database goes to the cold bucket in Frankfurt at two"
NOW = datetime(2026, 3, 2, 9, tzinfo=UTC)


def show(memory: Memory, fact_id: str, **request: Any) -> FactView:
    return memory.call(ShowFact(id=fact_id, **request))


def similar(memory: Memory, fact_id: str, **request: Any) -> list[str]:
    return show(memory, fact_id, **request).similar_to


def contradicts(memory: Memory, fact_id: str, **request: Any) -> list[str]:
    return show(memory, fact_id, **request).contradicts


def rows(memory: Memory) -> set[tuple[int, int]]:
    with memory.sql() as connection:
        return {(row[0], row[1]) for row in connection.execute("SELECT mark, revision_id FROM marked")}


def write(memory: Memory, run: Any) -> Any:
    return memory._runner.run(memory.app.context.database.write(run))


# Words and marks


@pytest.mark.parametrize(
    ("content", "words"),
    [
        ("The Build runs, the build RUNS", {"build", "runs"}),
        ("Do not deploy; don't deploy, don’t!", {"deploy"}),
        ("To be or not to be", {"to", "be", "or", "not"}),
        ("It's Ann's port 8080", {"ann", "port", "8080"}),
        ("设置文件 config", {"设置", "置文", "文件", "件", "config"}),
        ("🚀 — !", set()),
    ],
)
def test_words_are_extracted_for_comparison(content: str, words: set[str]) -> None:
    assert words == near_duplicates.extract_words(content)


def test_minhash_marks_are_deterministic() -> None:
    known = (701661016416, 883641890620, 833600142978, 442846749661)

    assert known == near_duplicates.compute_text_minhashes("Invoices are sent on the third working day")


def test_neither_case_nor_order_nor_stop_words_change_the_marks() -> None:
    assert near_duplicates.compute_text_minhashes(
        "Invoices are sent on the 3rd of the month"
    ) == near_duplicates.compute_text_minhashes("the MONTH, 3rd: invoices sent")


@given(st.text(max_size=300))
def test_marks_are_few_and_fit_a_sqlite_integer_with_the_project_id(content: str) -> None:
    marks = near_duplicates.compute_text_minhashes(content)

    assert len(marks) <= 5
    assert all(0 <= mark < 1 << 40 for mark in marks)
    assert bool(marks) == bool(near_duplicates.extract_words(content))


def test_similar_texts_usually_share_a_mark() -> None:
    source = random.Random(7)
    vocabulary = [f"word{number}" for number in range(20_000)]
    found = tried = 0
    for _ in range(2_000):
        union = source.sample(vocabulary, source.choice([5, 10, 15, 30, 80]))
        differing = union[: len(union) // 5]
        sides = [source.random() < 0.5 for _ in differing]
        one = [word for word, left in zip(differing, sides, strict=True) if left] + union[len(differing) :]
        other = [word for word, left in zip(differing, sides, strict=True) if not left] + union[len(differing) :]
        tried += 1
        found += bool(
            set(near_duplicates.compute_text_minhashes(" ".join(one)))
            & set(near_duplicates.compute_text_minhashes(" ".join(other)))
        )

    assert found / tried > 0.98


def test_unrelated_texts_rarely_share_a_mark() -> None:
    source = random.Random(7)
    vocabulary = [f"word{number}" for number in range(20_000)]
    texts = [" ".join(source.sample(vocabulary, 10)) for _ in range(1_000)]

    marks = [mark for text in texts for mark in near_duplicates.compute_text_minhashes(text)]

    assert len(marks) - len(set(marks)) < 20


# Near duplicates


def test_a_near_duplicate_is_stored_and_flagged_on_both_sides(memory: Memory) -> None:
    first = memory.store(BACKUP)

    second = memory.store(f"{BACKUP} daily")

    assert not second.duplicate
    assert [first.id] == second.similar_to == similar(memory, second.id)
    assert similar(memory, first.id) == [second.id]
    assert first.similar_to == []


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("Deploy on Fridays", "Do not deploy on Fridays"),
        ("Deploy on Fridays", "Never deploy on Fridays"),
        (BACKUP, BACKUP.replace("two", "three")),
        ("每天晚上备份测试数据库到法兰克福的存储桶", "每天晚上备份测试数据库到法兰克福的存储桶里"),
        ("A port", "a PORT!"),
    ],
)
def test_similar_wording_with_another_meaning_is_flagged_not_merged(memory: Memory, one: str, other: str) -> None:
    first = memory.store(one)

    second = memory.store(other)

    assert second.duplicate is False
    assert second.similar_to == [first.id]


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("Deploy on Fridays", "Deploy on Mondays"),
        (BACKUP, "The nightly backup goes to the cold bucket"),
        ("🚀", "🚀 🚀"),
        ("short", "short text"),
    ],
)
def test_low_word_overlap_is_not_flagged(memory: Memory, one: str, other: str) -> None:
    memory.store(one)

    assert memory.store(other).similar_to == []


def test_similar_facts_are_ranked_and_limited(memory: Memory) -> None:
    farther = memory.store(f"{BACKUP} every single")
    same = []
    for number in range(near_duplicates.SIMILAR_MAX - 1):
        memory.clock.advance(seconds=1)
        same.append(memory.store(BACKUP, key=f"k{number}").id)
    nearer = memory.store(f"{BACKUP} daily")
    asked = memory.store(BACKUP, key="asked")

    assert [*reversed(same), nearer.id] == similar(memory, asked.id)
    assert farther.id not in similar(memory, asked.id)


def test_a_stored_duplicate_is_not_similar_to_itself(memory: Memory) -> None:
    memory.store(BACKUP)

    again = memory.store(BACKUP)

    assert again.duplicate is True
    assert again.similar_to == []


def test_near_duplicates_are_found_across_types_within_a_project(memory: Memory) -> None:
    decision = memory.store(BACKUP, type="decision")
    memory.store(BACKUP, project="elsewhere")

    assert memory.store(f"{BACKUP} daily", type="episode").similar_to == [decision.id]


def test_copies_in_other_projects_do_not_hide_near_duplicates(memory: Memory) -> None:
    first = memory.store(BACKUP)
    for start in range(0, 3 * limits.LIKENESS_BUCKET, 48):
        memory.call(
            StoreFacts(facts=[NewFact(content=BACKUP, project="noise", key=f"k{start + n}") for n in range(48)])
        )

    assert memory.store(f"{BACKUP} daily").similar_to == [first.id]


def test_only_current_facts_are_similar(memory: Memory) -> None:
    retracted, forgotten, revised = (memory.store(BACKUP, key=key) for key in "abc")
    memory.store(BACKUP, valid_from="2020-01-01T00:00:00Z", valid_until="2021-01-01T00:00:00Z")
    memory.store(BACKUP, key="slot")
    memory.clock.advance(hours=1)
    memory.store("Nothing is backed up", key="slot")
    memory.call(RetractFact(id=retracted.id))
    memory.call(ForgetFact(id=forgotten.id))
    memory.call(ReviseFact(id=revised.id, content="Something else"))

    assert memory.store(f"{BACKUP} daily").similar_to == []


def test_past_view_excludes_similar_facts_recorded_later(memory: Memory) -> None:
    first = memory.store(BACKUP)
    before = memory.clock()
    memory.clock.advance(hours=1)
    second = memory.store(f"{BACKUP} daily")

    assert similar(memory, first.id, known_at=before) == []
    assert similar(memory, first.id) == [second.id]


def test_small_batch_reports_its_own_near_duplicates_but_bulk_does_not(memory: Memory) -> None:
    both = memory.call(StoreFacts(facts=[NewFact(content=BACKUP), NewFact(content=f"{BACKUP} daily")])).facts
    bulk = [NewFact(content=f"{BACKUP} {number}") for number in range(commands.STORED_COMPARED_MAX + 1)]

    many = memory.call(StoreFacts(facts=bulk)).facts

    assert [fact.similar_to for fact in both] == [[both[1].id], [both[0].id]]
    assert all(fact.similar_to == [] for fact in many)
    memory.call(ListEntities())  # waits for what follows the commit
    assert similar(memory, many[0].id)


def test_long_texts_are_compared_by_their_beginning(memory: Memory) -> None:
    beginning = " ".join(f"word{number}" for number in range(limits.LIKENESS_CHARS // 6))
    first = memory.store(f"{beginning} {'x' * 900_000}")

    assert memory.store(f"{beginning} {'y' * 10_000}").similar_to == [first.id]


CHANGES = st.lists(
    st.tuples(st.sampled_from(["store", "revise", "retract", "forget"]), st.integers(0, 5), st.integers(0, 5)),
    max_size=14,
)
CONTENTS = [BACKUP, f"{BACKUP} daily", "Deploy on Fridays", "do not deploy on fridays", "🚀", "设置文件"]


@settings(max_examples=examples(6, 25))
@given(CHANGES)
def test_rebuilt_marks_equal_incremental_marks(
    tmp_path_factory: pytest.TempPathFactory, changes: list[tuple[str, int, int]]
) -> None:
    folder = tmp_path_factory.mktemp("likeness")
    with Memory(folder / "memory.db", folder / "home", Clock()) as memory:
        kept: list[StoredFact] = []
        for number, (change, which, content) in enumerate(changes):
            if change == "store" or not kept:
                # Under a key of its own, since the same fact twice would be one.
                kept.append(memory.store(CONTENTS[content], key=str(number), project=f"p{which % 2}"))
            elif change == "revise":
                memory.call(ReviseFact(id=kept[which % len(kept)].id, content=CONTENTS[content]))
            else:
                fact = kept.pop(which % len(kept))
                memory.call((RetractFact if change == "retract" else ForgetFact)(id=fact.id))
        incremental = rows(memory)

        write(memory, near_duplicates.rebuild)

        assert incremental == rows(memory)


def test_removed_facts_leave_no_marks(memory: Memory) -> None:
    fact = memory.store(BACKUP)
    assert rows(memory)

    memory.call(ForgetFact(id=fact.id))

    assert set() == rows(memory)


def test_adding_marks_is_idempotent(memory: Memory) -> None:
    memory.store(BACKUP)
    before = rows(memory)

    def add_again(tx: Tx) -> None:
        near_duplicates.add(tx, next(iter(before))[1], 1, near_duplicates.compute_text_minhashes(BACKUP))

    write(memory, add_again)

    assert rows(memory) == before


# Contradictions


def test_other_value_of_a_key_contradicts_until_retracted(memory: Memory) -> None:
    third = memory.store("Invoices are sent on the 3rd", key="invoice-day")
    memory.clock.advance(days=1)

    fourth = memory.store("Invoices are sent on the 4th", key="invoice-day")

    assert [third.id] == fourth.contradicts == contradicts(memory, fourth.id)
    assert contradicts(memory, third.id) == [fourth.id]
    memory.call(RetractFact(id=third.id))
    assert contradicts(memory, fourth.id) == []


def test_values_for_disjoint_periods_do_not_contradict(memory: Memory) -> None:
    memory.store("Ann leads", key="lead", valid_from="2024-01-01T00:00:00Z", valid_until="2025-01-01T00:00:00Z")

    later = memory.store("Bo leads", key="lead", valid_from="2025-01-01T00:00:00Z", valid_until="2026-01-01T00:00:00Z")
    after = memory.store("Cy leads", key="lead", valid_from="2026-01-01T00:00:00Z")
    between = memory.store(
        "Di leads", key="lead", valid_from="2025-12-01T00:00:00Z", valid_until="2026-01-02T00:00:00Z"
    )

    assert [fact.contradicts for fact in (later, after, between)] == [[], [], [after.id, later.id]]


def test_same_content_other_key_or_other_project_does_not_contradict(memory: Memory) -> None:
    memory.store("tabs", key="indent", valid_from="2026-01-01T00:00:00Z")
    memory.store("spaces", key="other")
    memory.store("spaces", key="indent", project="elsewhere")
    memory.store("spaces")

    assert memory.store("tabs", key="indent", type="decision").contradicts == []


def test_contradictions_respect_known_at(memory: Memory) -> None:
    first = memory.store("tabs", key="indent")
    before = memory.clock()
    memory.clock.advance(hours=1)
    second = memory.store("spaces", key="indent")
    both = memory.clock()
    memory.clock.advance(hours=1)
    memory.call(RetractFact(id=second.id))

    found = [contradicts(memory, first.id, known_at=at) for at in (before, both, None)]

    assert [[], [second.id], []] == found


def test_contradictions_are_limited_to_the_latest(memory: Memory) -> None:
    stored = [
        memory.store(f"value {number}", key="slot", type=str(memory.clock.advance(seconds=1))) for number in range(9)
    ]

    assert [fact.id for fact in reversed(stored[:-1])][: limits.CONTRADICTS_MAX] == stored[-1].contradicts


# What people and models are told


def test_terminal_output_shows_similar_and_contradicting_facts(memory: Memory) -> None:
    first = memory.store(BACKUP, key="backup")
    memory.clock.advance(hours=1)
    stored = memory.store(f"{BACKUP} daily", key="backup")
    other = memory.store(f"{BACKUP} daily.")
    screen = Screen(width=None, color=False, now=NOW)

    told = renderers.render_result(stored, screen)
    shown = renderers.render_result(show(memory, other.id), screen)

    assert [f"  replaces {shorten_id(first.id)}  {BACKUP}"] == told[2:]
    assert f"similar to  {shorten_id(stored.id)}" in shown


def test_model_output_quotes_similar_and_replaced_facts(memory: Memory) -> None:
    similar_to = memory.store(BACKUP)
    first = memory.store("Nothing is backed up", key="backup")
    memory.clock.advance(hours=1)

    told = text.render(memory.store(f"{BACKUP} daily", key="backup"), NOW)

    assert f'[{shorten_id(similar_to.id)}] "{BACKUP}"' in told
    assert f'Replaces [{shorten_id(first.id)}] "Nothing is backed up"' in told
