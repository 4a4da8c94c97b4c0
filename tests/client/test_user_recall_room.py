"""A user's recall gives its room to the user's words before pasted code and the assistant's replies."""

import pytest

from cortex.client.api import SyncCortex
from cortex.client.user_memory import SyncUserMemory

COURTESY = " ".join(["Great work on the garden! A garden rewards patience, so keep a garden diary."] * 3)
TOPIC = "How is the garden?"


@pytest.fixture
def ana(either_store: SyncCortex) -> SyncUserMemory:
    return either_store.for_user("ana")


def write_code(name: str, lines: int = 19) -> str:
    return "\n".join(f"{name}_{line} = read(rows[{line}], strict=True)" for line in range(lines))


def add_reports(user: SyncUserMemory) -> None:
    for number in range(12):
        report = f"I finished step {number} of the importer.\n```python\n{write_code(f'part{number}')}\n```\nIt works."
        user.add([("user", report), ("assistant", "Well done! Remember to test the importer.")])


def add_garden_chat(user: SyncUserMemory, name: str | None = None, partner: str | None = None) -> None:
    for number in range(15):
        report = {"role": "user", "content": f"I planted row {number} of the garden", "name": name}
        reply = {"role": "assistant", "content": COURTESY, "name": partner}
        user.add([report, reply], thread=f"{partner} {number // 5}")


@pytest.mark.parametrize(("name", "partner"), [(None, None), (None, "Max"), ("Ana", None)])
def test_replies_after_the_best_three_go_last(ana: SyncUserMemory, name: str | None, partner: str | None) -> None:
    add_garden_chat(ana, name, partner)

    text = ana.recall(TOPIC, max_tokens=800).text

    assert text.count("I planted") == 15
    assert text.count(COURTESY) >= 3
    assert ana.recall(TOPIC, max_tokens=2_000).text.count(COURTESY) == 15


@pytest.mark.parametrize("query", ["What did you say about the garden?", "What did Max say about the garden?"])
def test_question_about_the_assistant_gets_its_replies(ana: SyncUserMemory, query: str) -> None:
    add_garden_chat(ana, partner="Max")

    text = ana.recall(query, max_tokens=800).text

    assert text.count(COURTESY) > 3
    assert text.count("I planted") < 15


def test_second_person_keeps_their_rank(ana: SyncUserMemory) -> None:
    add_garden_chat(ana, "Ana", "Ben")
    ana.add([("user", "Is a garden much work?"), ("assistant", "Yes, a garden is.")], thread="assistant")

    text = ana.recall("Who keeps a garden diary?", max_tokens=800).text

    assert text.count(COURTESY) > 3
    assert text.count("I planted") < 15


@pytest.mark.parametrize("query", ["Summarize my progress on the importer", None])
def test_pasted_code_leaves_room_for_every_report(ana: SyncUserMemory, query: str | None) -> None:
    add_reports(ana)

    briefing = ana.recall(query, max_tokens=2_000)

    assert briefing.text.count("I finished step") == 12
    assert briefing.text.count(r"of the importer.\n…\nIt works.") == sum(fact.abridged for fact in briefing.facts)
    assert briefing.tokens <= 2_000


def test_best_hit_keeps_its_code(ana: SyncUserMemory) -> None:
    add_reports(ana)

    text = ana.recall("Where does my importer set part7_3?", max_tokens=800).text

    assert write_code("part7").replace("\n", r"\n") in text


def test_best_hit_gives_its_words_if_its_code_does_not_fit(ana: SyncUserMemory) -> None:
    add_reports(ana)

    assert "I finished step 7" in ana.recall("Where does my importer set part7_3?", max_tokens=150).text


def test_spare_room_shows_the_code_before_other_messages(ana: SyncUserMemory) -> None:
    add_reports(ana)
    for _ in range(10):
        add_garden_chat(ana)

    assert ana.recall("importer", max_tokens=5_000).text.count("```python") == 12


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ("```\nCODE\n```\nThe importer is slow.", r"…\nThe importer is slow."),
        ("Old importer:\n~~~\nCODE\n~~~\nNew:\n````\n```\nCODE\n````", r"Old importer:\n…\nNew:\n…"),
        ("The importer says:\n```\nKeyError: 7\n```", r"The importer says:\n```\nKeyError: 7\n```"),
        ("```\nimporter\nCODE\n```", r"```\nimporter\nCODE\n```"),
        ("The importer:\n```\nCODE\nIt is due in May.", r"The importer:\n```\nCODE\nIt is due in May."),
        ("Importer:\n```\nCODE```\nIt is due.\n```\nx\n```", r"Importer:\n```\nCODE```\nIt is due.\n```\nx\n```"),
    ],
)
def test_only_closed_blocks_next_to_words_are_omitted(local: SyncCortex, message: str, expected: str) -> None:
    ana = local.for_user("ana")
    code = write_code("total", 6)
    ana.add(message.replace("CODE", code))
    ana.add([f"The importer, importer, importer number {number}" for number in range(3)], thread="other")
    line = f'"user: {expected}"'.replace("CODE", code.replace("\n", r"\n"))
    budget = ana.recall("importer").tokens - 20 * ("…" in expected)

    assert line in ana.recall("importer", max_tokens=budget).text
