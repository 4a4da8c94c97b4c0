"""Each turn of a session contributes to the episode, and its lessons become private facts."""

import json
import re
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from tests.hooks.homes import Home, read_session_log

import cortex
from cortex.sessions import session_summary
from cortex.sessions.kept.kept_sessions import remove_sentences
from cortex.sessions.transcripts.outcomes import extract_prose, find_lessons
from nodes import Node

CAUSE = "The root cause was a stale lock file in the cache folder."
GOTCHA = "It turns out the exporter needs the TZ variable."


def turn(prompt: str, answer: str, tool: str = "Read", at: str | None = None) -> list[dict[str, Any]]:
    call = {"type": "tool_use", "name": tool, "input": {"file_path": "a.py"}}
    content = [*[call] * bool(tool), {"type": "text", "text": answer}]
    return [
        {"type": "user", "message": {"content": prompt}},
        {"type": "assistant", "message": {"content": content}, "timestamp": at},
    ]


def summarize(home: Home, *lines: dict[str, Any]) -> session_summary.SessionSummary:
    summary = session_summary.summarize("Claude Code", read_session_log(Path(home.transcript(*lines))), home.work)
    assert summary is not None
    return summary


def test_lessons_of_every_turn_are_private_and_stored_once(home: Home) -> None:
    lines = [
        *turn("Why does the build hang?", f"I looked. {CAUSE}", at="2024-03-01T09:00:00Z"),
        *turn("And the export?", GOTCHA, at="2024-03-02T09:00:00Z"),
        *turn("Rename the flag", "Renamed.", "Edit", at="2024-03-03T09:00:00Z"),
    ]
    home.end_session(*lines)
    home.end_session(*lines, session="resumed")

    lessons = home.private_facts()

    assert {one.content: one.valid_from[:10] for one in lessons} == {CAUSE: "2024-03-01", GOTCHA: "2024-03-02"}
    assert [(one.type, one.confidence, one.tags) for one in lessons] == [("knowledge", "inferred", ["unconfirmed"])] * 2
    assert {episode.valid_from[:10] for episode in home.episodes()} == {"2024-03-03"}


def test_removed_lessons_do_not_come_back(home: Home) -> None:
    lines = [*turn("Why does the build hang?", CAUSE), *turn("And the export?", GOTCHA)]
    home.end_session(*lines)
    first, second = home.private_facts()
    with home.open() as memory:
        memory.retract(first.id)
        memory.forget(second.id)

    home.end_session(*lines)

    assert home.private_facts() == []


@pytest.mark.parametrize("by_tag", [False, True])
def test_forgotten_lesson_leaves_the_episode_and_its_history(home: Home, *, by_tag: bool) -> None:
    lines = turn("Why does the build hang?", f"I looked. {CAUSE}", "Edit")
    home.end_session(*lines)
    home.end_session(*turn("Fix the case", "The case is fixed.", "Edit"))  # now only the first revision quotes it
    (lesson,) = home.private_facts()

    with home.open() as memory:
        result = memory.forget_many(tags=["unconfirmed"], yes=True) if by_tag else memory.forget(lesson.id)
    home.end_session(*lines[:2], *turn("Rename the flag", "The flag is renamed.", "Edit"))

    (episode,) = home.episodes()
    assert episode.id[-8:] in result.note
    assert episode.content.endswith("[forgotten]”\nOutcome: “The flag is renamed.”")
    assert [path for path in home.cortex_home.rglob("*") if path.is_file() and b"stale lock" in path.read_bytes()] == []


def test_forgotten_lesson_leaves_a_private_episode(home: Home) -> None:
    with home.open() as memory:
        memory.enable_private(episodes="private")
    home.end_session(*turn("Why does the build hang?", f"I looked. {CAUSE}", "Edit"))
    (lesson,) = (fact for fact in home.private_facts() if fact.type != "episode")

    with home.open() as memory:
        assert memory.forget(lesson.id).state == "scrubbed"

    (episode,) = home.private_facts()
    assert "[forgotten]" in episode.content
    assert [path for path in home.cortex_home.rglob("*") if path.is_file() and b"stale lock" in path.read_bytes()] == []


def test_sentence_is_removed_also_where_one_side_was_cut() -> None:
    texts = [f"“Done. {CAUSE} Next.”", "“Done. The root cause was a stale…”"]

    for lesson in (CAUSE, "The root cause was a stale lock…"):
        assert [remove_sentences(one, [lesson]) for one in texts] == [
            "“Done. [forgotten] Next.”",
            "“Done. [forgotten]”",
        ]


def test_a_lesson_is_briefed_without_the_episode_that_only_repeats_it(home: Home) -> None:
    home.end_session(*turn("Why does the build hang?", CAUSE, at="2024-03-01T09:00:00Z"))

    assert "possibly related" not in home.answer("codex", "SessionStart", session_id="2")


def test_writing_to_the_clients_memory_stays_out_of_the_episode(home: Home) -> None:
    note = {"file_path": "/home/ana/.claude/projects/-home-ana-shop/memory/no_mocks.md", "content": "Never use mocks."}
    saving = {"type": "assistant", "message": {"content": [{"type": "tool_use", "name": "Write", "input": note}]}}
    prompt, answer = turn("Fix the test", "The test passes. I saved that you want no mocks.", "Edit")

    content = summarize(home, prompt, saving, answer).content

    assert content.split("\n")[2:] == ["Files written: a.py", "Outcome: “The test passes.”"]


def test_lessons_are_limited_and_hold_no_secret_or_private_text(home: Home) -> None:
    token = "ghp_" + "aB3dE5gH7jK9" * 3
    lines = turn("Fix it <private>Zanzibar</private>", f"The cause was Zanzibar. The cause was the token {token}.")
    lines += [line for n in range(30) for line in turn(f"Look at case {n}", f"The cause was limit {n}.")]

    lessons = [one.text for one in session_summary.collect_lessons(read_session_log(Path(home.transcript(*lines))))]

    assert len(lessons) == session_summary.SESSION_LESSONS_MAX
    assert lessons[:2] == ["The cause was the token [GitHub token removed].", "The cause was limit 0."]


def test_code_tables_quotations_and_plans_give_no_lesson() -> None:
    answer = (
        "```\nThe cause was code.\n```\n| The cause was | a table |\n|---|---|\n> The cause was quoted.\n"
        f"Next time I'll ask first.\n- **{CAUSE}**"
    )

    assert find_lessons(extract_prose(answer)) == [CAUSE]


def test_outcome_has_500_characters_of_prose(home: Home) -> None:
    answer = "Done.\n```python\nprint('code')\n```\n" + "The parser now counts every line. " * 40

    outcome = summarize(home, *turn("Count the lines", answer, "Edit")).content.split("\n")[-1]

    assert "code" not in outcome
    assert 480 < len(outcome) < 520


def test_each_turn_has_an_outcome(home: Home) -> None:
    more = " The gateway forwards each request." * 60
    lines = [
        *turn("Which port does staging use?", f"Staging listens on port 5544.{more}"),
        *turn("Move the limit", "The limit is 40 now.", "Edit"),
        *turn("Update the docs", f"The docs name both limits on staging.{more}", "Edit"),
        *turn("Thank you very much", "You are welcome, and tell me if there is anything else.", ""),
    ]

    content = summarize(home, *lines).content

    starts = ["Outcome: “Staging listens on p", "Outcome: “The limit is 40 now.", "Outcome: “The docs name both l"]
    assert starts == [line[:30] for line in content.split("\n")[3:]]
    assert len(content) > 800


def test_copies_of_api_requests_are_not_answers(home: Home) -> None:
    copies = [
        {"type": "api-request-blob", "message": {"role": role, "content": [{"type": "text", "text": text}]}}
        for role, text in [("user", f"Fix the build. {CAUSE}"), ("system", f"Recalled facts: {GOTCHA}")]
    ]
    prompt, answer = turn("Fix the build.", "The build passes.", "Edit")

    home.end_session(prompt, *copies, answer, *copies)

    assert home.private_facts() == []
    assert [one.content.split("\n")[-1] for one in home.episodes()] == ["Outcome: “The build passes.”"]


def test_private_text_typed_during_a_turn_is_not_saved(home: Home) -> None:
    typed = {"type": "queued_command", "prompt": "It is for <private>Zanzibar</private>", "commandMode": "prompt"}
    prompt, answer = turn("Fix the build.", "The build passes. The cause was Zanzibar.", "Edit")

    content = summarize(home, prompt, {"type": "attachment", "attachment": typed}, answer).content

    assert "“The build passes." in content
    assert "Zanzibar" not in content


def test_shared_lesson_stays_in_the_episode_of_a_continued_session(home: Home) -> None:
    lines = turn("Why does the build hang?", CAUSE, "Edit")
    home.end_session(*lines)
    (lesson,) = home.private_facts()
    with home.open() as memory:
        memory.share_private([lesson.id])

    home.end_session(*lines, *turn("Rename the flag", "The flag is renamed.", "Edit"))

    (episode,) = home.episodes()
    assert episode.content.endswith(f"“{CAUSE}”\nOutcome: “The flag is renamed.”")
    assert home.private_facts() == []


@pytest.mark.parametrize("how", ["by id", "by tag", "edited first"])
def test_forgetting_a_shared_lesson_reaches_its_episode(home: Home, how: str) -> None:
    lines = turn("Why does the build hang?", f"I looked. {CAUSE}", "Edit")
    home.end_session(*lines)
    (lesson,) = home.private_facts()

    with home.open() as memory:
        if how == "edited first":
            memory.revise(lesson.id, content="Old locks make the build hang.")
        (shared,) = memory.share_private([lesson.id]).facts
        memory.forget(memory.store("Lunch is at noon").id)
        assert CAUSE in memory.list_facts(types=["episode"])[0].content
        result = (
            memory.forget_many(tags=["unconfirmed"], yes=True) if how == "by tag" else memory.forget(shared.id[-8:])
        )
    home.end_session(*lines, *turn("Rename the flag", "The flag is renamed.", "Edit"))

    (episode,) = home.episodes()
    assert episode.id[-8:] in result.note
    assert episode.content.endswith("[forgotten]”\nOutcome: “The flag is renamed.”")
    assert [path for path in home.cortex_home.rglob("*") if path.is_file() and b"stale lock" in path.read_bytes()] == []


def test_lesson_forgotten_on_the_server_leaves_its_private_episode(
    home: Home, shared_node: Node, tmp_path: Path
) -> None:
    home.environ |= {"CORTEX_URL": shared_node.url, "CORTEX_KEY": shared_node.key, "CORTEX_PROJECT": uuid4().hex}
    home.end_session(*turn("Why does the build hang?", f"I looked. {CAUSE}", "Edit"))
    (lesson,) = json.loads(home.run("list", "--tag", "unconfirmed", "--json"))["facts"]
    (shared,) = json.loads(home.run("private", "share", lesson["id"], "--json"))["facts"]
    assert CAUSE in home.run("list", "--type", "episode", "--json")
    with cortex.open(shared_node.url, key=shared_node.key, home=tmp_path / "colleague") as colleague:
        colleague.forget(shared["id"])

    home.end_session(*turn("Rename the flag", "The flag is renamed.", "Edit"), session="next")

    assert [path for path in home.cortex_home.rglob("*") if path.is_file() and b"stale lock" in path.read_bytes()] == []


@pytest.mark.parametrize(
    "lesson",
    [
        "The root cause was that `git add .` staged the lock file.",
        "It turns out `save!` skips the audit callback.",
        'The bug was that the "Really?" dialog never closed.',
        "The cause was that caches (Redis, CDN etc.) kept the old price.",
    ],
)
def test_lesson_does_not_end_at_quoted_punctuation(home: Home, lesson: str) -> None:
    home.end_session(*turn("Why does the build hang?", f"I looked. {lesson} That is all."))

    assert [one.content for one in home.private_facts()] == [lesson]


def test_echo_of_a_rule_with_quoted_punctuation_stays_out_of_the_episode(home: Home) -> None:
    rule = "quokka releases require `git add .` before tagging wombat builds"
    home.end_session(*turn(f"From now on, {rule}.", f"Noted that {rule}. The flag is renamed.", "Edit"))

    (episode,) = home.episodes()
    assert episode.content.endswith("“The flag is renamed.”")


def test_lessons_that_differ_in_case_are_both_kept(home: Home) -> None:
    lessons = [f"Next time, delete the branch with git branch {flag}." for flag in ("-d", "-D")]
    lines = [*turn("Why is it gone?", lessons[0]), *turn("Why is it left?", lessons[1])]
    home.end_session(*lines)
    home.end_session(*lines)
    stored = {one.content: one.id for one in home.private_facts()}
    assert sorted(lessons) == sorted(stored)

    for count, lesson in enumerate(lessons, 1):
        with home.open() as memory:
            memory.forget(stored[lesson])
        home.end_session(*lines)

        assert lessons[count:] == [one.content for one in home.private_facts()]
        assert lesson not in home.episodes()[0].content


@pytest.mark.parametrize(
    "answer",
    ["The root cause was the quokka account, e.g. its quota.", 'The root cause was the name "quokka." It is too long.'],
)
def test_lesson_forgotten_under_an_earlier_release_stays_forgotten(
    home: Home, monkeypatch: pytest.MonkeyPatch, answer: str
) -> None:
    lines = turn("Why does the build hang?", answer, "Edit")
    with monkeypatch.context() as earlier:
        earlier.setattr("cortex.sessions.transcripts.outcomes.split_sentences", re.compile(r"(?<=[.!?]) |\n").split)
        home.end_session(*lines)
    (lesson,) = home.private_facts()
    with home.open() as memory:
        memory.forget(lesson.id)

    home.end_session(*lines, *turn("Rename the flag", "The flag is renamed.", "Edit"))

    assert [path for path in home.cortex_home.rglob("*") if path.is_file() and b"quokka" in path.read_bytes()] == []
