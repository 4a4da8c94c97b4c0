"""Errors that keep returning in agent sessions are listed with their dates and the rule that prescribes the command."""

import asyncio
import json
import subprocess
import uuid
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import pytest
from tests.cli.argv import run
from tests.cli.conftest import CLIENT_FOLDER_VARIABLES
from tests.integrations.test_real_clients import install
from tests.sessions.learning.transcript_files import CLIENTS, Line, append_lines, write_transcript

from cortex import settings
from cortex.cli.output.checking import render_session_errors
from cortex.cli.terminal import Screen
from cortex.client.learning import open_target
from cortex.sessions.keeping import keep_session
from cortex.sessions.opening import open_session
from cortex.settings import unkept
from cortex.trust.checking.session_errors import SessionErrors, find_recurring_errors

COMMAND = "./app db:migrate"
ERROR = 'Could not find command "db:migrate".'
PASSWORD = "Tr0ub4dor-9xQ"


@pytest.fixture(autouse=True)
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current folder, a repository directly inside the home folder."""
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(tmp_path))
    for name in (*CLIENT_FOLDER_VARIABLES, "CORTEX_HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.setenv("CORTEX_CODE_WORKER", "off")
    subprocess.run(["git", "init", "-q"], check=True)
    return tmp_path / "shop"


def call_claude(tool: str, arguments: Line, output: str, *, is_error: bool) -> list[Line]:
    call = str(uuid.uuid4())
    use = {"type": "tool_use", "id": call, "name": tool, "input": arguments}
    result = {"type": "tool_result", "tool_use_id": call, "content": output, "is_error": is_error}
    return [
        {"type": "assistant", "message": {"role": "assistant", "content": [use]}},
        {"type": "user", "message": {"role": "user", "content": [result]}, "toolUseResult": {}},
    ]


def shell(command: str = COMMAND, output: str = ERROR, code: int = 1, client: str = "claude-code") -> list[Line]:
    call = str(uuid.uuid4())
    if client == "claude-code":
        text = f"Exit code {code}\n{output}" if code else output
        return call_claude("Bash", {"command": command}, text, is_error=bool(code))
    if client == "gemini":
        status = f"Exit Code: {code}\n" if code else ""
        text = f"<untrusted_context>\nOutput: {output}\n{status}Process Group PGID: 7\n</untrusted_context>"
        result = [{"functionResponse": {"id": call, "name": "run_shell_command", "response": {"output": text}}}]
        use = {"id": call, "name": "run_shell_command", "args": {"command": command}, "status": "success"}
        return [{"type": "gemini", "content": "", "toolCalls": [{**use, "result": result}]}]
    if client == "codex-item":
        item = {"type": "CommandExecution", "command": ["bash", "-lc", command], "aggregated_output": output}
        return [{"type": "event_msg", "payload": {"type": "item_completed", "item": {**item, "exit_code": code}}}]
    text = f"Wall time: 0.1 seconds\nProcess exited with code {code}\nOutput:\n{output}"
    if client == "codex-json":
        text = json.dumps({"output": output, "metadata": {"exit_code": code}}, separators=(",", ":"))
    use = {"type": "function_call", "name": "exec_command", "arguments": json.dumps({"cmd": command})}
    payloads = [use, {"type": "function_call_output", "output": text}]
    return [{"type": "response_item", "payload": {**payload, "call_id": call}} for payload in payloads]


def edit() -> list[Line]:
    return call_claude("Edit", {"file_path": "app.py"}, "Updated.", is_error=False)


def days_ago(days: float) -> datetime:
    return datetime.now(UTC).replace(microsecond=0) - timedelta(days=days)


def write(lines: list[Line], count: int = 3, *, days: int = 20, prompt: str = "go on", **options: Any) -> list[Path]:
    """Write `count` sessions, one a day from `days` ago."""
    return [
        write_transcript(Path.home(), Path(), [prompt, *lines], at=days_ago(days - number), **options)
        for number in range(count)
    ]


def name_first_day() -> str:
    return f"{(datetime.now(UTC) - timedelta(days=30)).astimezone():%Y-%m-%d}"


def check(since: str | None = None) -> SessionErrors:
    async def find() -> SessionErrors:
        async with open_target(settings.load(), Path.cwd()) as target:
            return await find_recurring_errors(target, Path.cwd(), since)

    return asyncio.run(find())


def list_errors() -> list[str]:
    result = check()
    assert result.problems == []
    return [error.error for error in result.errors]


def render(width: int | None = 100) -> list[str]:
    return render_session_errors(check(), Screen(width, color=False, now=datetime.now(UTC)))


def test_project_without_sessions_has_no_errors() -> None:
    assert check() == SessionErrors(sessions=0, since=ANY, errors=[], problems=[], notes=[])
    assert render() == [f"No agent sessions of this project were found since {name_first_day()}."]


@pytest.mark.parametrize("form", [*CLIENTS, "codex-item", "codex-json"])
def test_error_of_three_sessions_is_reported(form: str) -> None:
    write(
        shell(f"cd api && {COMMAND}", f"Connected.\n{ERROR}", client=form),
        client=form.replace("-item", "").replace("-json", ""),
    )

    (error,) = check().errors

    assert error.error == ERROR
    assert error.command == COMMAND
    assert error.sessions == 3
    assert error.rule_path is None


def test_repeats_within_two_sessions_are_not_enough() -> None:
    write([*shell(), *shell(), *shell()], 2)

    assert render() == [f"No error keeps returning in 2 agent sessions since {name_first_day()}."]


def test_forks_count_once() -> None:
    (path,) = write(shell(), 1)
    for name in ("one", "two"):
        path.with_stem(name).write_bytes(path.read_bytes())

    assert list_errors() == []


def test_folders_and_numbers_do_not_split_an_error() -> None:
    for number in range(3):
        write(shell("git add app", f"(eval):{number}: no matches found: src/v{'x' * number}/[slug]/page.tsx"), 1)

    assert [error.sessions for error in check().errors] == [3]


def test_pipe_does_not_hide_a_confirmed_error() -> None:
    write(shell(f"{COMMAND} 2>&1 | tail -5", code=0))
    assert list_errors() == []

    write(shell(), 2)
    assert [error.sessions for error in check().errors] == [5]


@pytest.mark.parametrize(
    "lines",
    [
        pytest.param([*shell(), *edit(), *shell(output="ok", code=0)], id="ended by an edit"),
        pytest.param([*shell(), *shell(output="ok", code=0)], id="ended by a retry"),
        pytest.param(shell("tsc", "src/a.ts(3,1): error TS2304: Cannot find name 'x'."), id="compiler"),
        pytest.param(shell("make && ls dist", "ls: dist: No such file or directory"), id="lookup"),
        pytest.param(call_claude("Read", {"file_path": "a"}, "File does not exist.", is_error=True), id="file tool"),
        pytest.param(
            call_claude("Bash", {"command": "git push"}, "PreToolUse:Bash hook error:\nNot allowed", is_error=True),
            id="guard",
        ),
    ],
)
def test_normal_failures_are_left_out(lines: list[Line]) -> None:
    write(lines)

    assert list_errors() == []


def test_warning_of_successful_commands_is_left_out() -> None:
    write(shell("make", "Could not load the cache"))
    write(shell("make", "Could not load the cache", code=0), 4)

    assert list_errors() == []


def test_error_stays_if_each_session_works_around_it() -> None:
    write([*shell(), *shell("SKIP_CHECKS=1 bundle install", "ok", 0), *shell(output="ok", code=0)])

    assert list_errors() == [ERROR]
    assert "SKIP_CHECKS" not in str(check())


def test_advice_in_the_error_is_not_quoted() -> None:
    write(shell("git push", "Pushing to main is not allowed. Pass --no-verify to skip this check.\nOr use --force."))

    assert list_errors() == ["Pushing to main is not allowed."]


@pytest.mark.parametrize(
    ("command", "error", "rule", "is_named"),
    [
        (COMMAND, ERROR, f"Then run `{COMMAND}`.", True),
        (f"CI=1 {COMMAND} --all 2>&1 | tail", ERROR, f"Run `{COMMAND} <options>`", True),
        ("wrap cargo test", "zsh: command not found: wrap", "Use `wrap cargo build`", True),
        (COMMAND, ERROR, "Start it with `./app server`, or see `./app`", False),
        ("cargo test --fast", "unexpected argument '--fast' found", "Run `cargo test`", False),
        (COMMAND, ERROR, f"<private>Run `{COMMAND}`</private>", False),
    ],
)
def test_rule_is_named_if_it_prescribes_the_command(command: str, error: str, rule: str, is_named: bool) -> None:
    Path("AGENTS.md").write_text(f"# Rules\n\n{rule}\n")
    Path("README.md").write_text(f"Run `{command}`\n")
    write(shell(command, error))

    (found,) = check().errors

    assert (found.rule_path, found.rule_line, found.rule_text) == (("AGENTS.md", 3, rule) if is_named else (None,) * 3)


def test_rule_is_found_in_an_imported_file_after_a_rename() -> None:
    Path("CLAUDE.md").write_text("@db.md\n")
    Path("db.md").write_text(f"```sh\n./app server\n$ {COMMAND}  # migrate\n```\n")
    write(shell("./old db:migrate"), 6)
    write(shell(), days=5)

    (error,) = check().errors

    assert (error.rule_path, error.rule_line) == ("db.md", 3)


def test_repaired_error_is_shown_as_gone_and_comes_last() -> None:
    Path("CLAUDE.md").write_text(f"Run `{COMMAND}`.\n")
    write(shell(), 6)
    write(shell("lint", "sh: lint: not found"), 5, days=10)
    write([], 2, days=3)
    day = {days: f"{days_ago(days).astimezone():%Y-%m-%d}" for days in (20, 15, 10, 6)}

    assert render() == [
        f"Errors that came back in 13 agent sessions since {name_first_day()}:",
        "  sh: lint: not found",
        f"    5 sessions, {day[10]} to {day[6]}",
        "    command: lint",
        f"  {ERROR}",
        f"    6 sessions, {day[20]} to {day[15]}; not seen since, in 5 later sessions",
        f"    command: {COMMAND}",
        f"    CLAUDE.md:1: Run `{COMMAND}`.",
    ]


def test_since_limits_the_sessions() -> None:
    write(shell(), days=60)

    assert check().errors == []
    assert len(check("90d").errors) == 1


@pytest.mark.parametrize("source", ["another session", "a stored fact"])
def test_repeated_secret_is_removed(source: str) -> None:
    Path("CLAUDE.md").write_text(f"Run `db login {PASSWORD}`\n")
    write(shell(f"db login {PASSWORD}", f"access denied for {PASSWORD}"))
    if source == "a stored fact":
        run(["store", f"the password is {PASSWORD}", "--allow-secret"])
    else:
        write([], 1, days=1, prompt=f"the password is {PASSWORD}")

    (error,) = check().errors

    assert error.rule_line == 1
    assert PASSWORD not in str(error)


def test_session_with_private_text_is_counted_but_not_quoted() -> None:
    write(shell(f"{COMMAND} --name takeover"), days=5, prompt="<private>we buy Initech</private> go on")
    hidden = check()
    write(shell(), 1)

    (error,) = check().errors

    assert hidden.errors == []
    assert hidden.notes == ["left out 1 error that may quote private text"]
    assert error.command == COMMAND
    assert error.sessions == 4


def test_plan_is_not_quoted_if_another_session_has_private_text() -> None:
    write(shell(), prompt="Implement the following plan:\nmigrate")
    assert list_errors() == [ERROR]

    write([], 1, days=25, prompt="<private>we buy Initech</private> make a plan")
    assert list_errors() == []


def test_sessions_with_the_hooks_off_are_left_out() -> None:
    write(shell())
    Path(".cortex.toml").write_text('hooks = "off"\n')

    result = check()

    assert result.sessions == 0
    assert "`hooks` is off" in result.notes[0]


def test_no_keep_client_is_left_out() -> None:
    write(shell())
    install(Path.home(), "claude-code", "--no-keep")

    assert check().sessions == 0


def test_paused_turns_are_left_out() -> None:
    write(shell())
    unkept.record_pause(settings.load().home, days_ago(18.5).timestamp())

    assert list_errors() == []


def test_forgotten_turns_are_left_out() -> None:
    path, *_ = write(shell(), prompt="add a column for the due date of invoices")

    async def keep() -> int:
        async with open_target(settings.load(), Path.cwd()) as target:
            session = open_session(target.settings, path, project=target.project)
            return await keep_session(target.private, target.settings, session, "claude-code")

    assert asyncio.run(keep()) == 1
    assert list_errors() == [ERROR]

    run(["forget", "--type", "cortex.turn", "--yes"])
    assert list_errors() == []


def test_other_projects_are_left_out(tmp_path: Path) -> None:
    (tmp_path / "blog").mkdir()
    for _ in range(3):
        write_transcript(tmp_path, tmp_path / "blog", ["go on", *shell()])

    assert check().sessions == 0


def test_unreadable_transcript_is_a_problem() -> None:
    broken, *_ = write(shell(), 4)
    broken.unlink()
    append_lines(broken, [{"new": "format"}])

    result = check()

    assert [error.sessions for error in result.errors] == [3]
    assert result.problems == [f"cannot read {broken}: its format is not recognized"]


def test_output_is_safe_for_a_terminal_and_fits_it() -> None:
    write(shell(f"app \x1b]0;title\x07 {'long ' * 60}", f"\x1b[31mcannot start\x1b[0m \u202e\x08{'now ' * 60}"))

    lines = render()

    assert lines[1].startswith("  cannot start")
    assert all(line.isprintable() for line in lines)
    assert max(map(len, lines)) <= 100
