"""Which sessions hooks save, and which private parts they omit."""

import json
import os
from pathlib import Path
from typing import Any

import pytest
from tests.hooks.homes import Home, read_session_log

from cortex.documents.formats import private_text
from cortex.sessions import opening, session_log, session_summary

FOUND = "The test fails at midnight, because the clock of the server is in UTC."


def make_prompt(text: str) -> dict[str, Any]:
    """A prompt, as Claude Code writes it down."""
    return {"type": "user", "message": {"role": "user", "content": text}}


def make_reply(text: str, *calls: tuple[str, dict[str, str]]) -> dict[str, Any]:
    """An answer after some calls of tools."""
    used = [{"type": "tool_use", "id": str(n), "name": name, "input": given} for n, (name, given) in enumerate(calls)]
    return {"type": "assistant", "message": {"role": "assistant", "content": [*used, {"type": "text", "text": text}]}}


def summarize_session(home: Home, *lines: dict[str, Any]) -> str:
    """All that is kept of a session; nothing where it is not."""
    happened = read_session_log(Path(home.transcript(*lines)))
    told = session_summary.summarize("Claude Code", happened, home.work)
    return "" if told is None else told.content


READ = ("Read", {"file_path": "test_clock.py"})
RECALL = ("mcp__cortex__cortex_recall", {})
STORE = ("mcp__cortex__cortex_store", {"content": "x"})


@pytest.mark.parametrize(
    ("prompt", "answer", "calls", "worth"),
    [
        ("hi", "Hello! I am here to help you with this project. What shall we do?", (), False),
        ("hi", "Hello! The last session was about billing. Shall I go on with that?", (RECALL, READ), False),
        ("What do you remember of me?", f"You told me this once: {FOUND}", (("ToolSearch", {}), RECALL), False),
        ("Explain what a monad is", "A monad is a way to put steps one after another, each in a context.", (), False),
        ("Why does the test fail at night?", FOUND, (READ,), True),
        ("なぜ夜にテストが失敗するの", "サーバーの時計がUTCなので、真夜中に失敗します。", (READ,), True),
        ("Remember that we deploy on Mondays", f"I will remember it. {FOUND}", (STORE,), True),
        ("ok", "Done.", (("Write", {"file_path": "a.py"}),), True),
    ],
)
def test_only_sessions_with_writes_or_findings_are_saved(
    home: Home, prompt: str, answer: str, calls: tuple[Any, ...], worth: bool
) -> None:
    assert worth == bool(summarize_session(home, make_prompt(prompt), make_reply(answer, *calls)))


@pytest.mark.parametrize("failed", [False, True])
@pytest.mark.parametrize(
    "call", [("Write", {"file_path": "totals.py"}), ("Bash", {"command": 'git add . && git commit -qm "Round totals"'})]
)
def test_a_write_or_a_quiet_commit_counts_unless_it_failed(home: Home, call: Any, failed: bool) -> None:
    result = {"type": "tool_result", "tool_use_id": "0", "content": "", "is_error": failed}

    told = summarize_session(
        home, make_prompt("do it"), make_reply("Well.", call), {"type": "user", "message": {"content": [result]}}
    )

    assert failed != ("totals" in told)


def test_a_greeting_takes_no_place_in_the_next_briefing(home: Home) -> None:
    work = home.transcript(make_prompt("Why does the test fail at night?"), make_reply(FOUND, READ))
    home.hook("claude-code", "SessionEnd", session_id="1", transcript_path=work)
    home.save()
    greeting = home.transcript(make_prompt("hi"), make_reply("Hello! What shall we do?"))
    home.hook("claude-code", "SessionEnd", session_id="2", transcript_path=greeting)
    home.save()

    told = home.hook("codex", "SessionStart", session_id="3")

    assert FOUND in told
    assert "Hello" not in told


def test_password_from_a_prompt_is_also_removed_where_repeated(home: Home) -> None:
    prompts = [make_prompt("Look at the database, pw hunter22x"), make_prompt("Try hunter22x once more")]

    session = summarize_session(home, *prompts, make_reply(f"I connected with hunter22x. {FOUND}", READ))

    assert FOUND in session
    assert "hunter22x" not in session


def test_thanks_do_not_replace_the_outcome(home: Home) -> None:
    lines = [
        make_prompt("Why does the test fail at night?"),
        make_reply(FOUND, READ),
        make_prompt("thanks!"),
        make_reply("Any time!"),
    ]

    assert FOUND in summarize_session(home, *lines)


@pytest.mark.parametrize(
    ("text", "written"),
    [
        ("Draft it <private>for Acme</private> today", "Draft it today"),
        ("Draft it <private>for Acme", "Draft it"),
        ("for Acme</private> Draft it", "Draft it"),
        ("Draft it <PRIVATE reason='x'>for <private>good old</private> Acme</Private>", "Draft it"),
        ("Draft it <private for Acme", "Draft it"),
        ("Draft it < private >for Acme</ private >", "Draft it"),
        ("The private key of <my-private-tag>", "The private key of <my-private-tag>"),
    ],
)
def test_every_form_of_private_marker_is_recognised(text: str, written: str) -> None:
    open_part, private = private_text.split_private(text)

    assert written == " ".join(open_part.split())
    assert ("Acme" in text) == ("Acme" in private)


def test_private_text_and_quotes_of_it_are_not_saved(home: Home) -> None:
    lines = [
        make_prompt("Write the offer. <private>It is for Acme Corp, 5 million, 客户是阿里巴巴</private>"),
        make_reply(
            "The offer is written. It offers Acme the usual terms. 给阿里巴巴的报价好了。 The total is 5 million!",
            ("Write", {"file_path": str(home.work / "offers" / "acme_corp.md")}),
            ("Write", {"file_path": str(home.work / "offers" / "index.md")}),
        ),
        make_prompt("<private>Call it Project Falcon"),
        make_reply("Project Falcon it is. All files are in place. The index links to each.", READ),
    ]

    told = summarize_session(home, *lines)

    assert "offers/index.md" in told
    assert "All files are in place." in told
    assert "The offer is written." in told
    assert not [word for word in ("acme", "million", "阿里", "falcon") if word in told.lower()]


def test_private_text_is_not_written_to_the_queue(home: Home) -> None:
    home.cortex_home.mkdir()
    (home.cortex_home / "config.toml").write_text("nonsense = 1\n")  # so that the session is left to a later hook
    told = {"prompt": "Write it for <private>Acme</private>", "prompt_response": f"Acme is told of it. {FOUND}"}

    home.hook("gemini", "AfterAgent", session_id="1", transcript_path="", **told)
    home.run("hook", "--waiting")

    (waiting,) = (home.cortex_home / "hooks" / "waiting").glob("*.json")
    assert "midnight" in waiting.read_text()
    assert "Acme" not in "".join(path.read_text() for path in home.cortex_home.rglob("*") if path.is_file())


def test_private_marker_is_found_midway_through_a_long_transcript(home: Home) -> None:
    filling = make_reply("x" * 1_000_000)
    lines = [
        make_prompt("Write the offer"),
        *[filling] * 9,
        make_prompt("<private>For Acme</private> please"),
        *[filling] * 16,
        make_reply("It is written. Acme will like it.", ("Write", {"file_path": "offer.md"})),
    ]

    told = summarize_session(home, *lines)

    assert "It is written." in told
    assert "Acme" not in told


def test_reading_ends_when_a_long_transcript_is_emptied_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "transcript.jsonl"
    path.write_text(json.dumps(make_prompt("Why does it fail?")) + "\n")
    os.truncate(path, 2 * opening.HOOK_TRANSCRIPT_BYTES_MAX)

    def empty_file(prompt: str) -> str:
        os.truncate(path, 0)
        return prompt

    monkeypatch.setattr(session_log, "strip_client_text", empty_file)

    assert read_session_log(path).prompts == ["Why does it fail?"]
