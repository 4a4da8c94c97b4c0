"""`cortex hook` with a prompt: a few relevant facts, each once, and none that the client reads itself."""

import io
import json
import os
import socket
import subprocess
from typing import Any
from unittest import mock

import pytest
from tests.hooks.homes import Home

from cortex.base import token_count
from cortex.hooks import command, sessions
from cortex.server import node_file
from cortex.settings import project_detection

FACT = "The staging server listens on port 8443"
PROMPT = "which port does the staging server use?"


@pytest.fixture(autouse=True)
def no_event_is_a_repetition(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions, "HOOK_TWICE_SECONDS", 0)


def fire(home: Home, event: str = "UserPromptSubmit", host: str = "codex", **fields: Any) -> str:
    """What a hook answers, run in this process and so without its time limit."""
    said = {"cwd": str(home.work), "session_id": "1", "transcript_path": "", "prompt": PROMPT, **fields}
    stdin = io.TextIOWrapper(io.BytesIO(json.dumps(said).encode()))
    with mock.patch.dict(os.environ, home.environ, clear=True), mock.patch("sys.stdin", stdin):
        return "".join(command._handle_event([host, event, "--no-keep"]))


def write(home: Home, name: str, text: str) -> None:
    (home.work / name).parent.mkdir(parents=True, exist_ok=True)
    (home.work / name).write_text(text)


def test_each_client_gets_the_fact_in_its_own_form(home: Home) -> None:
    home.store(FACT)
    home.store("Invoices go out on the 3rd")

    claude = json.loads(fire(home, host="claude-code"))["hookSpecificOutput"]
    gemini = json.loads(fire(home, "BeforeAgent", "gemini", session_id="2"))["hookSpecificOutput"]
    cursor = json.loads(fire(home, "beforeSubmitPrompt", "cursor", session_id="3"))

    assert claude["hookEventName"] == "UserPromptSubmit"
    assert gemini["hookEventName"] == "BeforeAgent"
    assert cursor["continue"]
    for text in (claude["additionalContext"], gemini["additionalContext"], cursor["additional_context"]):
        assert FACT in text
        assert "Invoices" not in text


def test_fact_is_shown_again_only_if_changed_and_never_if_false(home: Home) -> None:
    with home.open() as memory:
        fact = memory.store(FACT)
        assert FACT in fire(home, "SessionStart")
        assert fire(home) == ""

        memory.revise(fact.id, content=FACT.replace("8443", "9443"))
        assert "9443" in fire(home)
        assert fire(home) == ""

        with home.open(agent="critic") as other:
            other.vote(fact.id, -1, reason="nginx.conf says 443")
        assert "nginx.conf says 443" in fire(home)
        assert "nginx.conf says 443" in fire(home, "SessionStart", session_id="2")

        memory.resolve(fact.id, "false")
        assert fire(home, session_id="3") == ""
        assert fire(home, "SessionStart", session_id="4") == ""


@pytest.mark.parametrize(
    ("event", "source", "again"),
    [("PreCompact", "", True), ("SessionStart", "clear", True), ("SessionStart", "resume", False)],
)
def test_facts_are_shown_again_after_context_loss(home: Home, event: str, source: str, again: bool) -> None:
    home.store(FACT)
    assert FACT in fire(home)

    assert again == (FACT in fire(home, event, source=source) + fire(home))


def test_facts_are_shown_again_when_gemini_resumes(home: Home) -> None:
    home.store(FACT)
    fire(home, "SessionStart", "gemini", source="startup")

    assert FACT in fire(home, "SessionStart", "gemini", source="resume")


def test_tool_results_are_not_repeated_until_compaction(home: Home) -> None:
    with home.open() as memory:
        memory.store(FACT)
        path = home.transcript({"type": "tool_result", "content": memory.recall().text})

    assert fire(home, transcript_path=path) == ""
    fire(home, "PreCompact", transcript_path=path)
    assert FACT in fire(home, transcript_path=path)


@pytest.mark.parametrize("budget", [0, 1, 120, 300])
def test_two_hooks_for_one_prompt_keep_the_budget(home: Home, monkeypatch: pytest.MonkeyPatch, budget: int) -> None:
    monkeypatch.setattr(sessions, "HOOK_TWICE_SECONDS", 3_600)
    home.environ["CORTEX_RECALL_PROMPT_TOKENS"] = str(budget)
    with home.open() as memory:
        memory.store_batch([{"content": f"{FACT}{n}, {'and so on ' * 30}"} for n in range(6)])

    told = fire(home) + fire(home)

    assert token_count.count(told) <= budget
    assert (budget > 1) == (FACT in told)


def test_long_fact_is_abridged(home: Home) -> None:
    home.store("".join(f"- Box {n} holds spare cables\n" for n in range(300)) + FACT)

    assert FACT not in fire(home, "SessionStart")
    assert FACT in fire(home)


@pytest.mark.parametrize("tag", ["private", "ide_opened_file"])
def test_private_and_client_added_text_is_not_searched(home: Home, tag: str) -> None:
    home.store(FACT)

    assert fire(home, prompt=f"Draw a cat <{tag}>{PROMPT}</{tag}>") == ""


@pytest.mark.parametrize(
    ("name", "reader", "other"),
    [
        ("CLAUDE.md", "claude-code", "codex"),
        ("../.claude/rules/a/b.md", "claude-code", "gemini"),
        ("AGENTS.md", "codex", "gemini"),
        ("AGENTS.md", "claude-code", "gemini"),
        ("GEMINI.md", "gemini", "claude-code"),
        (".cursor/rules/a.mdc", "cursor", "codex"),
        (".github/copilot-instructions.md", "vscode", "codex"),
        (".devin/rules/a.md", "windsurf", "codex"),
    ],
)
def test_clients_own_files_are_shown_only_to_other_clients(home: Home, name: str, reader: str, other: str) -> None:
    write(home, name, "# Servers\n- Be brief\n- The **staging** server listens\n  on port `8443`.\n")
    home.store(FACT)

    assert fire(home, host=reader) == ""
    assert fire(home, "SessionStart", reader) == ""
    assert FACT in fire(home, host=other)


def test_edited_import_is_still_omitted_for_the_client_that_reads_it(home: Home) -> None:
    write(home, "AGENTS.md", f"# Servers\n{FACT}\n")
    home.run("import", "AGENTS.md", "--json")
    write(home, "AGENTS.md", "# Servers\nStaging is gone. See @CLAUDE.md\n")

    write(home, "CLAUDE.md", "@AGENTS.md")
    assert fire(home, host="claude-code") == ""
    assert fire(home, "SessionStart", "claude-code") == ""
    write(home, "CLAUDE.md", f"It is not true that {FACT}")
    assert FACT in fire(home, host="claude-code")


def test_hooks_follow_a_repository_that_got_a_remote(home: Home) -> None:
    del home.environ["CORTEX_PROJECT"]
    subprocess.run(["git", "init", "-q"], cwd=home.work, check=True)
    name = project_detection.detect(home.work, home=home.folder)
    home.store(FACT, project=name)
    assert FACT in fire(home)

    subprocess.run(["git", "remote", "add", "origin", "https://example.org/ana/shop"], cwd=home.work, check=True)

    # Where the file system cannot identify a folder for sure, the briefing says where the facts are.
    started = fire(home, "SessionStart", session_id="2")
    assert (FACT in started and FACT in fire(home, session_id="3")) or repr(name) in started


def test_database_is_read_directly_if_its_server_does_not_respond(home: Home) -> None:
    home.store(FACT)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = node_file.NodeAddress(f"http://127.0.0.1:{closed.getsockname()[1]}", "secret")
        with node_file.publish(home.cortex_home / "cortex.db", address):
            assert FACT in fire(home)

    assert "with full-text search only" in home.read_error_log()


def test_damaged_database_is_logged_silently(home: Home) -> None:
    write(home, "../.cortex/cortex.db", "SQLite format 3\0" + "x" * 8_192)

    assert home.hook("codex", "UserPromptSubmit", session_id="1", prompt=PROMPT) == ""
    assert "UserPromptSubmit" in home.read_error_log()
