"""Episodes, and the patterns derived from them."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec import to_builtins
from tests.mcp.client import connect_client

import cortex
from cortex.client.api import SyncCortex
from cortex.requests import ListUnits
from cortex.sessions import session_summary
from cortex.sessions.episodes.model import PatternData
from cortex.sessions.opening import OpenedSession
from cortex.sessions.session_log import SessionLog, add_session
from cortex.sessions.session_summary import summarize
from cortex.sessions.transcripts.model import AgentAnswer, ParsedSession, Prompt, ToolCall, ToolResult, TranscriptTurn
from cortex.sessions.transcripts.screen import SessionScreen
from cortex.sessions.withdrawn import Withdrawn
from repositories import CodeHome, Repository

OPTIONS: dict[str, Any] = {"project": "shop", "code_worker": "off", "embedder_kind": "none"}
SOURCE = "def one():\n    return 1\n\n\ndef two():\n    return 2\n"


@pytest.fixture
def memory(tmp_path: Path) -> Iterator[SyncCortex]:
    with cortex.open(tmp_path / "memory.db", **OPTIONS) as opened:
        yield opened


def record(memory: SyncCortex, task: str, **more: Any) -> str:
    return memory.record_episode(task, **{"outcome": "success", "at": ["db.py:migrate"], **more}).id


def record_migrations(memory: SyncCortex) -> list[str]:
    return [
        record(memory, "Add a migration for orders", outcome="failure", lessons=["Stop the zebra queue first"]),
        record(memory, "Migrate the users table"),
        record(memory, "Migrate the users table"),
    ]


def test_episode_lists_the_changed_symbols(
    repository: Repository, memory: SyncCortex, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(repository.write({"a.py": SOURCE}).commit().write({"a.py": SOURCE.replace("2", "3")}).root)

    uncommitted = memory.record_episode("Count to three", outcome="partial")
    repository.commit()

    assert ["a.py:two"] == uncommitted.units == memory.record_episode("Commit it", since="HEAD~1").units
    assert [one.id for one in memory.list_episodes(at="a.py", outcome="partial")] == [uncommitted.id]
    assert uncommitted.id == memory.search("three")[0].fact.id


def test_saved_session_lists_the_symbols_of_its_commits(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cortex.code.hooks.code_questions.TOUCHED_SECONDS", 120)
    repository.write({"a.py": SOURCE}).commit().write({"a.py": SOURCE.replace("2", "3")}).commit()
    repository.write({"by_another.py": SOURCE}).ask(ListUnits(path="a.py"))
    log = SessionLog(files={"a.py": None}, commits={repository.git("rev-parse", "--short", "HEAD"): "Count to three"})
    summary = summarize("Codex", log, repository.root)
    assert summary

    episode = session_summary.describe_episode(repository.home.settings, "codex", repository.root, log, summary)

    assert episode
    assert episode.task == "Count to three"
    assert episode.outcome == "unknown"
    assert episode.units == ["a.py:two"]


def test_similar_episodes_become_one_pattern(memory: SyncCortex) -> None:
    evidence = record_migrations(memory)
    record(memory, "Add a dark theme", at=["theme.css"])
    record(memory, "Migrate the users table", outcome="unknown")

    [pattern] = memory.draw_patterns()

    assert pattern.evidence == evidence
    assert pattern.success_rate == 0.667
    assert pattern.units == ["db.py:migrate"]
    assert memory.show(pattern.id).revision == 2
    assert "succeeded in 2 of 3" in memory.recall().text
    memory.retract(evidence[0])
    assert [(one.success_rate, one.lessons) for one in memory.draw_patterns()] == [(1.0, [])]
    memory.retract(pattern.id)
    assert memory.draw_patterns() == []


def save_session(memory: SyncCortex, number: int, subject: str, **episode: Any) -> str:
    """Store a session as a hook does. Without `basis`, as one of an earlier version did."""
    content = "Session in Codex\nFiles written: db.py" + f"\nCommits: 1a2b3c{number} {subject}" * bool(subject)
    meta = {"episode": {"task": subject or "Migrate the users table", "outcome": "success", **episode}}
    return memory.store(content, type="episode", key=f"session {number}", meta=meta if episode else None).id


def list_hook_types(memory: SyncCortex) -> set[str]:
    found = [*memory.hook_facts().facts, *memory.hook_facts("how do we migrate the users table").facts]
    return {fact.type for fact in found}


def test_pattern_based_only_on_commits_is_not_shown_by_hooks(memory: SyncCortex) -> None:
    evidence = [save_session(memory, 0, "Migrate the users table")]
    evidence += [save_session(memory, number, "Migrate the users table", units=["db.py"]) for number in (1, 2)]
    old = PatternData(
        task="Migrate the users table",
        units=[],
        lessons=[],
        evidence=evidence,
        successes=3,
        success_rate=1,
        last_used="",
    )
    pattern = memory.store(old.format_content(), type="pattern", meta={"pattern": to_builtins(old)}).id

    assert {episode.outcome for episode in memory.list_episodes()} == {"unknown"}
    assert memory.list_patterns() == []
    assert "pattern" not in list_hook_types(memory)
    assert pattern in [hit.fact.id for hit in memory.search("users table")]
    assert memory.draw_patterns() == []

    tested = [save_session(memory, 3, "", units=[]), save_session(memory, 4, "Migrate the users table", basis="tested")]
    tested.append(record(memory, "Migrate the users table"))

    assert [one.evidence for one in memory.list_patterns()] == [tested]
    assert "pattern" in list_hook_types(memory)
    memory.retract(tested[0])
    assert "pattern" not in list_hook_types(memory)


@pytest.mark.parametrize(
    ("task", "outcome", "counts"),
    [
        ('Revert "Cache prices in Redis"', "success", (2, 3)),
        ("Rolled the Redis price cache back", "unknown", (2, 3)),
        ("Revert the dark theme", "success", (3, 3)),
        ("Add undo to the editor", "success", (3, 3)),
        ('Cache prices in Redis, Revert "Cache prices in Redis"', "success", (3, 4)),
    ],
)
def test_a_change_and_its_rollback_are_no_success(
    memory: SyncCortex, task: str, outcome: str, counts: tuple[int, int]
) -> None:
    for _ in range(3):
        record(memory, "Cache prices in Redis", at=[])

    record(memory, task, outcome=outcome, at=[])

    assert [(one.successes, len(one.evidence)) for one in memory.list_patterns()] == [counts]
    assert "succeeded in {} of {}".format(*counts) in memory.recall().text


def test_an_unused_pattern_fades_and_returns_with_use(memory: SyncCortex) -> None:
    record_migrations(memory)
    for _ in range(3):
        record(memory, "Renew the certificate", at=[], valid_from="2001-01-01T00:00:00Z")
    recent, faded = memory.list_patterns()
    assert faded.success_rate == 1.0
    assert faded.rank == 0.08

    record(memory, "Repair TLS", at=[], patterns=[faded.id])

    assert [pattern.id for pattern in memory.list_patterns()] == [faded.id, recent.id]


def test_a_written_pattern_gains_evidence_and_keeps_its_text(memory: SyncCortex) -> None:
    written = memory.store("Deploy in the morning", type="pattern")

    episode = record(memory, "Release", patterns=[written.id])

    assert [(one.task, one.evidence) for one in memory.list_patterns()] == [(written.content, [episode])]
    assert written.content == memory.show(written.id).content
    assert "pattern" in list_hook_types(memory)


def test_forgetting_an_episode_updates_its_patterns_even_after_import(memory: SyncCortex, tmp_path: Path) -> None:
    record_migrations(memory)
    memory.export_facts(str(tmp_path / "facts.jsonl"))
    with cortex.open(tmp_path / "copy.db", **OPTIONS) as copy:
        copy.import_files([str(tmp_path / "facts.jsonl")])

        for each in (memory, copy):
            assert "1 pattern" in each.forget(each.list_episodes("zebra")[0].id).note

    assert not any(b"zebra" in path.read_bytes() for path in tmp_path.glob("*.db"))


@pytest.mark.parametrize(
    ("command", "output", "outcome"),
    [
        ("cd app && .venv/bin/pytest -q | tail", "1 failed, 3 passed in 0.1s", "failure"),
        ("['bash', '-lc', 'cargo test']", "test result: ok. 3 passed; 0 failed", "success"),
        ("CI=1 go test ./...", "ok  a\nFAIL\tb", "failure"),
        ("python -m pytest; git commit -m Migrate", "2 failed\n[main 1a2b3c4] Migrate", "partial"),
        ("git commit -m Migrate", "[main 1a2b3c4] Migrate", "unknown"),
        ("pytest && git commit -m Migrate", "2 passed in 0.1s\n[main 1a2b3c4] Migrate", "success"),
        ("npm test", "The user refused this command", "unknown"),
        ("grep pytest build.log", "1 failed", "unknown"),
    ],
)
def test_saved_session_records_test_outcome_and_lessons(
    tmp_path: Path, command: str, output: str, outcome: str
) -> None:
    steps = [
        ToolCall(id="1", tool="Edit", arguments={"file_path": "db.py"}),
        ToolCall(id="2", tool="Bash", arguments={"command": command}),
        ToolResult(call="2", output=output),
        AgentAnswer(
            text="Added a migration. The cause was a lock. Next time ask zebra.\n- **Lesson:** stop the queue first."
        ),
    ]
    log = SessionLog(tests_passed=False)
    turns = [TranscriptTurn(prompt=Prompt(text="Migrate <private>zebra</private>"), steps=steps)]
    add_session(
        log, OpenedSession(turns=turns, screen=SessionScreen([ParsedSession(turns=turns)]), withdrawn=Withdrawn())
    )
    summary = summarize("Codex", log, tmp_path)
    assert summary

    episode = session_summary.describe_episode(CodeHome(tmp_path).settings, "codex", tmp_path, log, summary)

    assert episode
    assert episode.outcome == outcome
    assert episode.lessons == ["The cause was a lock.", "Lesson: stop the queue first."]
    assert "zebra" not in repr(episode)


def test_a_model_records_episodes_and_reads_their_pattern(repository: Repository, tmp_path: Path) -> None:
    repository.write({"a.py": SOURCE}).commit().write({"a.py": SOURCE.replace("2", "3")})
    variables = {"CLAUDE_PROJECT_DIR": str(repository.root), "CORTEX_MCP_TOOLS": "all", "CORTEX_CODE_WORKER": "off"}

    with connect_client(tmp_path / "home", **variables) as client:
        for outcome in ("failure", "success"):
            client.call("cortex_record_episode", {"task": "Count to three", "outcome": outcome, "lessons": ["Go slow"]})

        assert "symbols: a.py:two" in client.text("cortex_list_episodes", {"outcome": "failure"})
        assert "succeeded in 1 of 2" in client.text("cortex_list_patterns", {"at": "two"})
        assert "Go slow" in client.text("cortex_draw_patterns", {})
