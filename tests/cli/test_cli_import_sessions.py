"""Imported agent sessions get a short report, and their turns are found only by a query."""

import json
from pathlib import Path

import pytest
from tests.hooks.homes import Home

SESSIONS = 4


def write_session(folder: Path, number: int) -> Path:
    steps = []
    for turn in range(12):
        call = {"type": "tool_use", "id": f"call-{turn}", "name": "Bash", "input": {"command": "ls"}}
        steps += [
            ("user", f"Rename the wombat table, part {number}.{turn}"),
            ("assistant", [call]),
            ("user", [{"type": "tool_result", "tool_use_id": call["id"], "content": "a.py"}]),
            ("assistant", [{"type": "text", "text": f"Now I'll push branch {number}.{turn}"}]),
        ]
    common = {"sessionId": f"session-{number}", "timestamp": "2026-03-01T10:00:00Z"}
    lines = [{"type": role, "message": {"role": role, "content": content}, **common} for role, content in steps]
    path = folder / f"session-{number}.jsonl"
    path.write_text("".join(json.dumps(line) + "\n" for line in lines))
    return path


@pytest.fixture
def machine(tmp_path: Path) -> Home:
    (tmp_path / "user").mkdir()
    machine = Home(tmp_path / "user")
    (machine.work / "sessions").mkdir()
    for number in range(SESSIONS):
        write_session(machine.work / "sessions", number)
    return machine


def import_sessions(machine: Home) -> str:
    return machine.start("import", "sessions", "--yes").communicate(timeout=60)[0].decode()


def test_report_has_no_line_for_each_session(machine: Home) -> None:
    lines = import_sessions(machine).splitlines()

    assert len(lines) <= 5
    assert "4 agent sessions" in lines[0]
    assert "a tool call" in lines[1]
    assert "96 stored" in lines[-2]


def test_report_lists_only_the_losses_of_a_damaged_session(machine: Home) -> None:
    with (machine.work / "sessions/session-1.jsonl").open("a") as file:
        file.write("{damaged\n{}\n")

    output = import_sessions(machine)

    assert "session-1.jsonl" in output
    assert "skipped line 49" in output
    assert "incomplete" in output
    assert len(output.splitlines()) <= 9


def test_turns_never_fill_a_briefing(machine: Home) -> None:
    machine.store("Invoices go out on Tuesdays")
    machine.store("Session in Codex\nOutcome: “Totals are rounded once.”", type="episode", key="session 12345678")
    import_sessions(machine)

    for briefing in (machine.run("recall"), machine.answer("claude-code", "SessionStart", source="startup")):
        assert "Tuesdays" in briefing
        assert "rounded once" in briefing
        assert "push" not in briefing
        assert "wombat" not in briefing
        assert "not shown" not in briefing


def test_query_finds_turns(machine: Home) -> None:
    import_sessions(machine)

    assert "wombat table" in machine.run("recall", "wombat")
    assert "wombat table" in machine.run("search", "wombat")


def test_other_threads_are_briefed_only_on_request(machine: Home) -> None:
    machine.store("ana: The launch is in May", type="episode", thread="session:7", seq=0)

    assert "launch is in May" not in machine.run("recall")
    assert "launch is in May" in machine.run("recall", "--type", "episode")
    assert "launch is in May" in machine.run("recall", "launch")
