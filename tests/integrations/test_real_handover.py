"""Real Claude Code and Codex take over each other's unfinished work."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.integrations import test_real_clients as real
from tests.integrations.model_apis import ScriptedModel, ToolCall, serve_model
from tests.integrations.test_real_clients import needs_client

from postgres_servers import wait_until

pytestmark = [needs_client("claude"), needs_client("codex")]

TASK = "Stream the ledger export. It runs out of memory."
OTHER_TASK = "Make the footer blue"
REMARK = "The flush comes after the close."
FAILING = "printf 'Broken%sError' Pipe >&2; exit 3"
STEPS = {"Flush each row": "in_progress", "Update the docs": "pending"}
TITLES = {"claude-code": "Claude Code", "codex": "Codex"}
LIMIT_MESSAGES = {"claude-code": "rate limit", "codex": "usage limit"}
CODEX_SETTINGS = (
    "tools.update_plan.enabled=true",
    'sandbox_mode="workspace-write"',
    # Cortex's commands need local sockets. As on a user's machine, they cannot write to Cortex's home.
    "sandbox_workspace_write={network_access=true,exclude_slash_tmp=true}",
)
_TIMEOUT_SECONDS = 120

home = real.home


@pytest.fixture(autouse=True)
def _with_hooks(home: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.delenv("CORTEX_PROJECT", raising=False)
    subprocess.run(["git", "init", "-q", "-b", "main"], check=True)
    real.use_patient_hooks(home, monkeypatch)
    for client in TITLES:
        real.install(home, client, "--hooks", "--allow-tools")
    yield
    real.wait_for_saves(home)
    assert not (home / ".cortex/hooks/trouble.log").exists()


def run_shell(client: str, command: str) -> ToolCall:
    return ("exec_command", {"cmd": command}) if client == "codex" else ("Bash", {"command": command})


def list_work(home: Path, client: str) -> list[ToolCall]:
    """Return calls that make a plan, write a file, and run a command that fails and one that succeeds."""
    commands = [run_shell(client, FAILING), run_shell(client, "cat export.py")]
    if client == "codex":
        return [
            ("update_plan", {"plan": [{"step": step, "status": status} for step, status in STEPS.items()]}),
            ("apply_patch", "*** Begin Patch\n*** Add File: export.py\n+rows = []\n*** End Patch\n"),
            *commands,
        ]
    return [
        *(("TaskCreate", {"subject": step, "description": step}) for step in STEPS),
        ("TaskUpdate", {"taskId": "1", "status": "in_progress"}),
        ("Write", {"file_path": str(home / "shop/export.py"), "content": "rows = []\n"}),
        *commands,
    ]


def build_command(client: str, url: str, prompt: str, *, resumes: bool) -> list[str]:
    if client == "claude-code":
        return ["claude", "-p", prompt, "--allowedTools", "Bash,Write", *(["--continue"] if resumes else [])]
    config = [*real.list_codex_settings(url), *CODEX_SETTINGS]
    # A user trusts the hooks under `/hooks`, which needs a terminal.
    options = ["--dangerously-bypass-hook-trust", *(f"--config={each}" for each in config)]
    return ["codex", "exec", *options, *(["resume", "--last"] if resumes else []), prompt]


def talk(home: Path, client: str, prompt: str, *calls: ToolCall, resumes: bool = False, **script: Any) -> ScriptedModel:
    """Run one turn. If the model falls silent, kill the client once it has written its transcript."""
    with serve_model([*calls], **script) as model:
        api = {"ANTHROPIC_BASE_URL": model.url, "ANTHROPIC_API_KEY": "mock", "MCP_CONNECT_TIMEOUT_MS": "60000"}
        tools = {"CLAUDE_CODE_ENABLE_TODO_TOOLS": "1", "ENABLE_TOOL_SEARCH": "false"}
        with subprocess.Popen(
            build_command(client, model.url, prompt, resumes=resumes),
            env=real.build_environ(home, HTTPS_PROXY=model.url, NO_PROXY="127.0.0.1", **api, **tools),
            stdin=subprocess.DEVNULL,
            start_new_session=True,
        ) as process:
            try:
                if model.ending == "silence":
                    wait_until(lambda: model.is_done.is_set() and has_recorded(home, model.remark))
                else:
                    assert process.wait(_TIMEOUT_SECONDS) == (1 if model.ending == "limit" else 0)
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)
    assert model.is_done.is_set()
    return model


def has_recorded(home: Path, remark: str) -> bool:
    transcripts = [*home.glob(".claude/projects/*/*.jsonl"), *home.glob(".codex/sessions/**/*.jsonl")]
    return any(remark.encode() in path.read_bytes() for path in transcripts)


def read_request(model: ScriptedModel) -> str:
    """Return the first request without JSON's escapes in its texts."""
    return json.dumps(json.loads(model.first_request), ensure_ascii=False).replace('\\"', '"').replace("\\n", "\n")


def check_handover(text: str) -> None:
    parts = {line.partition(":")[0].partition(",")[0]: line for line in text.splitlines()}
    assert parts["Task"] == f'Task: "{TASK}"'
    assert parts["Open steps"] == 'Open steps: "Flush each row (in progress); Update the docs (pending)"'
    assert parts["Changed files"] == 'Changed files, latest first: "export.py"'
    assert "BrokenPipeError" in parts["Last failure"]
    assert REMARK in parts["Last answer"]


@pytest.mark.parametrize(
    ("first", "second"), [pytest.param("claude-code", "codex", marks=pytest.mark.soak), ("codex", "claude-code")]
)
def test_other_client_continues_after_a_usage_limit(home: Path, first: str, second: str) -> None:
    talk(home, first, TASK, *list_work(home, first), remark=REMARK, ending="limit")

    request = read_request(talk(home, second, "continue"))

    assert f'Unfinished work: "Stream the ledger export." ({TITLES[first]}, this worktree, branch main, ' in request
    assert LIMIT_MESSAGES[first] in request.partition("The client's error: ")[2].partition("\n")[0]
    check_handover(request)


@pytest.mark.parametrize("client", ["claude-code", pytest.param("codex", marks=pytest.mark.soak)])
def test_model_recalls_a_killed_session_of_its_own_client(home: Path, client: str) -> None:
    talk(home, client, TASK, *list_work(home, client), remark=REMARK, ending="silence")
    calls = [("cortex_recall", {"query": "continue"}), run_shell(client, f"{home / 'cortex'} recall continue")]

    model = talk(home, client, OTHER_TASK, *calls)

    for result in model.results:
        check_handover(result.replace('\\"', '"').replace("\\n", "\n"))  # Codex's scripts print JSON.
        assert OTHER_TASK not in result


@pytest.mark.soak
@pytest.mark.parametrize(("first", "second"), [("claude-code", "codex"), ("codex", "claude-code")])
def test_finished_session_is_not_offered_and_continues_its_own_work(home: Path, first: str, second: str) -> None:
    talk(home, first, OTHER_TASK, run_shell(first, FAILING))

    cut_off = talk(home, second, TASK, run_shell(second, FAILING), ending="limit")
    resumed = talk(home, first, "continue", resumes=True)

    assert "Unfinished work" not in cut_off.first_request
    assert OTHER_TASK in resumed.first_request
    assert "Unfinished work" not in resumed.first_request
