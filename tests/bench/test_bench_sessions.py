"""The suite `sessions`: sources, the timeline, labels, and a short replay through the real hooks."""

import json
import re
import subprocess
from pathlib import Path
from typing import Any

import msgspec
import pytest
from probe_workers import WITHOUT_FRAMEWORKS, fork_workers
from tests.cli.argv import drive

from cortex.bench import suites
from cortex.bench.sessions import suite
from cortex.bench.sessions.suite import SessionsResult
from cortex.bench.sessions.timeline import Timeline
from cortex.bench.steps import Options
from cortex.bench.table import lines
from cortex.errors import CortexError

ANSWER = "Invoices were a cent short because round_total truncated. It now rounds half up."
EDIT = [{"type": "tool_use", "id": "1", "name": "Edit", "input": {"file_path": "/src/shop/totals.py"}}]


def build_transcript(day: int, *messages: tuple[str, Any]) -> bytes:
    rows = []
    for minute, (kind, content) in enumerate(messages):
        row = {"uuid": f"{day}-{minute}", "timestamp": f"2025-09-0{day}T09:0{minute}:00Z", "cwd": "/src/shop"}
        body = {"subtype": content} if kind == "system" else {"message": {"role": kind, "content": content}}
        rows.append(json.dumps({"type": kind, **row, **body}) + "\n")
    return "".join(rows).encode()


FIRST = build_transcript(1, ("user", "Why are invoices a cent short?"), ("assistant", EDIT), ("assistant", ANSWER))


def test_replay_reports_lines_and_leaves_the_users_files_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    for variable in ("CORTEX_HOME", "CLAUDE_CONFIG_DIR", "GIT_DIR"):
        monkeypatch.setenv(variable, str(tmp_path / "own"))
    other = build_transcript(2, ("user", "Tidy the imports"), ("assistant", EDIT), ("assistant", "They are sorted."))
    asking = build_transcript(3, ("user", "Are invoices a cent short in round_total? <private>for Initech</private>"))
    for name, transcript in (("a", FIRST), ("b", other), ("c", asking), ("foreign", b"[1]\n\xff\n")):
        (tmp_path / f"{name}.jsonl").write_bytes(transcript)
    pairs = tmp_path / "pairs.txt"
    options = ["--json", f"--data={tmp_path}", f"--results={pairs}"]

    with fork_workers(WITHOUT_FRAMEWORKS):
        code, output, _ = drive(["benchmark", "sessions", *options])

    assert code == 0
    expected = {"sessions": 3, "skipped": 1, "prompts": 3, "prompts_with_lines": 1, "lines": 1, "own_lines": 0}
    result = msgspec.json.decode(output, type=SessionsResult)
    assert expected.items() <= json.loads(output).items()
    assert result.prompts_with_pointers == 1
    assert result.pointer_tokens == result.prompt_tokens
    assert any(re.fullmatch("prompts with pointers +1 +33%", line.strip()) for line in lines(result))
    assert 0 < result.briefing_tokens_p50 < result.briefing_tokens
    assert any(line.endswith(f"median {result.briefing_tokens_p50:.0f}") for line in lines(result))
    assert '1 turn] "Why are invoices a cent short?' in json.loads(pairs.read_bytes())["line"]
    assert b"Initech" not in pairs.read_bytes()
    assert not (tmp_path / "own").exists()


def test_fork_replays_only_its_own_messages() -> None:
    later = [("user", "<command-name>/clear</command-name>"), ("user", "Go on"), ("system", "compact_boundary")]
    timeline = Timeline()

    timeline.add_session("parent", FIRST)
    timeline.add_session("fork", FIRST + build_transcript(2, *later))

    names = [call.name for call in timeline.calls if call.session == 1]
    assert names == ["SessionStart", "UserPromptSubmit", "PreCompact", "SessionStart", "SessionEnd"]
    assert timeline.sessions[1].parents == {0}


def test_clone_gives_the_longest_copy_of_a_session(tmp_path: Path) -> None:
    for number, transcript in enumerate((FIRST[:200], FIRST, FIRST[:400])):
        folder = tmp_path / "origin" / str(number)
        folder.mkdir(parents=True)
        (folder / "full.jsonl").write_bytes(transcript)
        (folder / "metadata.json").write_text(json.dumps({"session_id": "one", "created_at": str(number)}))
    git = ["git", "-C", str(tmp_path / "origin"), "-c", "user.name=a", "-c", "user.email=a@example.org"]
    commands = ("init -b main", "add .", "commit -m Save", f"branch {suite.CHECKPOINT_BRANCH}", "clone . ../clone")
    for command in commands:
        subprocess.run([*git, *command.split()], check=True, capture_output=True)

    assert [session.read() for session in suite.list_sessions(tmp_path / "clone")] == [FIRST]


def test_labels_give_the_relevant_share(tmp_path: Path) -> None:
    rows = [json.dumps({"prompt": "a", "line": "b", "relevant": label}) for label in (True, True, True, False, None)]
    (tmp_path / "pairs").write_text("\n".join(rows))

    score = suites.run(Options(suite="sessions", labels=str(tmp_path / "pairs")))

    assert list(lines(score)) == ["Relevant: 3 of 4 labelled lines (75%). Not labelled: 1."]


@pytest.mark.parametrize(
    ("options", "fault"),
    [
        ({}, "needs --data"),
        ({"data": "missing"}, "does not exist"),
        ({"data": "codex.jsonl"}, "not a folder"),
        ({"data": "empty"}, "no .jsonl transcripts"),
        ({"data": "."}, "no transcript has a prompt in Claude Code's format"),
        ({"labels": "missing"}, "cannot read missing"),
        ({"labels": "codex.jsonl"}, "invalid pair in line 1"),
        ({"labels": "unlabelled"}, "no line of unlabelled is labelled"),
        ({"labels": "unlabelled", "data": "."}, "cannot be combined"),
    ],
)
def test_bad_input_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: dict[str, Any], fault: str
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("empty").mkdir()
    Path("codex.jsonl").write_text('{"timestamp": "2025-09-01T09:00:00Z", "payload": {"type": "user_message"}}')
    Path("unlabelled").write_text('{"prompt": "a", "line": "b", "relevant": null}')

    with pytest.raises(CortexError, match=fault):
        suites.run(Options(suite="sessions", **options))
