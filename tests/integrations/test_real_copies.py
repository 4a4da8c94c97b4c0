"""Real clients in two windows, compressing and importing: each turn is kept once, and every exclusion holds."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.cli.argv import run as run_cli
from tests.integrations import test_real_clients as real
from tests.integrations.model_apis import ScriptedModel
from tests.integrations.test_real_clients import needs_client, wait_for_saves
from tests.integrations.test_real_sessions import list_tagged, read_output
from tests.sessions.conversations import open_claude, open_codex, open_gemini

RULE = "From now on, send the alder invoices on Wednesdays."
TOPICS = ("alder", "birch", "cedar", "hazel", "larch")
# The topics of the turns that must stay out.
FORGOTTEN = "quokka"
PAUSED = "wombat"
REWOUND = "numbat"
UNHOOKED = "dingo"
# Gemini CLI compresses once a request fills half of the context window.
HALF_A_WINDOW = 600_000

home = real.home


@pytest.fixture(autouse=True)
def _with_patient_hooks(home: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.delenv("CORTEX_PROJECT", raising=False)
    real.use_patient_hooks(home, monkeypatch)
    yield
    wait_for_saves(home)
    assert not (home / ".cortex/hooks/trouble.log").exists()


def install(home: Path, client: str) -> None:
    real.install(home, client, "--hooks", "--allow-tools", "--keep-conversations")


def write_prompt(topic: str) -> str:
    return RULE if topic == "alder" else f"Add the {topic} report."


def work(model: ScriptedModel, ask: Callable[[str], None], topic: str) -> None:
    model.answer = f"The {topic} work is done."
    ask(write_prompt(topic))


@contextmanager
def pause() -> Iterator[None]:
    real.cortex("pause")
    yield
    real.cortex("resume")


def find_turns(home: Path, topic: str) -> list[dict[str, str]]:
    wait_for_saves(home)
    facts = (hit["fact"] for hit in run_cli(["search", topic, "--json"]).body["hits"])
    return [fact for fact in facts if fact["type"] == "cortex.turn" and topic in fact["content"]]


def forget_turn(home: Path, topic: str) -> None:
    (turn,) = find_turns(home, topic)
    real.cortex("forget", turn["id"], "--yes")


def check_memory(home: Path, topics: tuple[str, ...]) -> None:
    """Check that each topic has one turn with its own answer, that the rule holds, and that nothing else is left."""
    wait_for_saves(home)
    request = read_output("learn", "--print")
    prompts = re.findall(r"(?m)^U\d+ (.*)", request)
    for topic in topics:
        (turn,) = find_turns(home, topic)
        assert write_prompt(topic) in turn["content"]
        assert f"The {topic} work is done." in turn["content"]
        assert sum(write_prompt(topic) in prompt for prompt in prompts) == 1
    (rule,) = list_tagged(home, "from-prompt")
    assert "Wednesdays" in rule
    outputs = request + read_output("recall", "continue") + read_output("export", "--all-projects")
    for topic in (FORGOTTEN, PAUSED, REWOUND, UNHOOKED):
        assert topic not in outputs
        assert find_turns(home, topic) == []
    stored = b"".join(path.read_bytes() for path in (home / ".cortex").rglob("*") if path.is_file())
    assert [topic for topic in (FORGOTTEN, PAUSED, UNHOOKED) if topic.encode() in stored] == []


@needs_client("claude")
def test_claude_code_in_two_windows(home: Path) -> None:
    install(home, "claude-code")

    with open_claude(home) as claude, claude.open_window() as first:
        work(claude.model, first, "birch")
        wait_for_saves(home)
        with claude.open_window() as second:
            work(claude.model, second, "alder")
            work(claude.model, first, "cedar")
            wait_for_saves(home)  # the second window now looks like a rewind
            work(claude.model, second, FORGOTTEN)
            forget_turn(home, FORGOTTEN)
            with pause():
                work(claude.model, first, PAUSED)
            work(claude.model, second, "hazel")
            work(claude.model, first, "larch")

    assert write_prompt("hazel") not in claude.model.requests[-1]
    check_memory(home, TOPICS)


@needs_client("gemini")
def test_gemini_cli_compresses(home: Path) -> None:
    install(home, "gemini")

    with open_gemini(home) as gemini:
        gemini.model.summary = f"<state_snapshot>The user asked about {FORGOTTEN} and {PAUSED}.</state_snapshot>"
        for topic in ("alder", "birch", "cedar", FORGOTTEN):
            work(gemini.model, gemini.ask, topic)
        forget_turn(home, FORGOTTEN)
        gemini.model.prompt_tokens = HALF_A_WINDOW
        with pause():
            work(gemini.model, gemini.ask, PAUSED)
        work(gemini.model, gemini.ask, "hazel")
        work(gemini.model, gemini.ask, "larch")

    transcripts = "".join(path.read_text() for path in home.glob(".gemini/tmp/*/chats/*.jsonl"))
    assert transcripts.count('"removeIds"') == 2
    assert transcripts.count(write_prompt(PAUSED)) > 1
    check_memory(home, TOPICS)


@needs_client("claude")
@needs_client("codex")
def test_codex_imports_claude_codes_sessions(home: Path) -> None:
    install(home, "claude-code")
    install(home, "codex")
    with open_claude(home) as claude:
        with claude.open_window() as ask:
            work(claude.model, ask, "alder")
            work(claude.model, ask, FORGOTTEN)
            with pause():
                work(claude.model, ask, PAUSED)
        for topic in ("birch", REWOUND):
            work(claude.model, claude.ask, topic)
        claude.rewind(write_prompt(REWOUND))
        work(claude.model, claude.ask, "cedar")
    with open_claude(home) as unhooked:
        unhooked.ask(write_prompt(UNHOOKED), CORTEX_HOOKS="off")
    forget_turn(home, FORGOTTEN)

    with open_codex(home) as codex:
        codex.import_sessions()
        codex.resume_copy(unhooked.find_transcript())
        work(codex.model, codex.ask, "hazel")
        codex.resume_copy(claude.find_transcript())
        work(codex.model, codex.ask, "larch")

    assert FORGOTTEN in codex.model.requests[-1]
    check_memory(home, TOPICS)
