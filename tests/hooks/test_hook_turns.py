"""Turns of earlier sessions: which are saved, and the few prompts that get a pointer to one."""

from typing import Any

import pytest
from tests.hooks.homes import Home
from tests.hooks.test_hook_lessons import summarize, turn
from tests.sessions.kept_chats import KEEP, begin_chat, set_hook_options

import cortex
from cortex.sessions.kept import session_turns
from local_model import MODELS, needs_model

ANSWER = (
    "Invoices were **a cent short** because round_total truncated the tax of each line.\n"
    "- The tax is now summed first and rounded half up once per invoice\n"
    "- Credit notes use the same rounding, so that they cancel their invoice exactly"
)
TITLE = "Invoices were a cent short"
WORK = turn("Why are invoices a cent short?", ANSWER, "Edit")
OTHER_WORK = turn("Darken the sidebar", "The sidebar and its icons follow the dark theme.", "Edit")
PROMPT = "Make round_total handle refunds"
SHOWN = "summed first"


def ask(home: Home, prompt: str = PROMPT, host: str = "claude-code", **fields: str) -> str:
    return home.answer(host, "UserPromptSubmit", prompt=prompt, **{"session_id": "other", **fields})


def select(home: Home, prompt: str) -> str:
    with cortex.open(
        home.cortex_home / "cortex.db",
        home=home.cortex_home,
        project="here",
        embedder_kind="local",
        embedder_folder=MODELS,
    ) as memory:
        memory.embed()
        return " ".join(memory.hook_facts(prompt).passages.values())


def test_without_a_model_only_a_rare_identifier_brings_a_pointer(home: Home) -> None:
    home.end_session(*WORK, *OTHER_WORK)
    home.end_session(*turn("Add types", "Now round_total takes a Decimal.", "Edit"), session="2")

    assert ask(home, "How is the tax of invoices rounded?") == ""
    assert ask(home).count("- [") == 1

    home.end_session(*turn("Add docs", "Now round_total has a docstring.", "Edit"), session="3")
    assert ask(home, session_id="4") == ""


@pytest.mark.parametrize("host", ["claude-code", "codex", "gemini", "cursor"])
def test_own_session_is_pointed_to_only_after_a_compaction(home: Home, host: str) -> None:
    home.end_session(*WORK)
    own = {"session_id": "1", "transcript_path": home.transcript(*WORK)}

    assert home.answer(host, "SessionStart", source="resume", **own) == ""
    assert ask(home, host=host, session_id="1") == ""
    home.answer(host, "PreCompact", "--no-keep", **own)
    assert SHOWN in home.open_pointers(ask(home, host=host, **own))


def test_briefing_names_the_last_session_and_a_prompt_gets_a_pointer(home: Home) -> None:
    home.end_session(*WORK, *turn("Darken the sidebar", "The sidebar follows the dark theme. " * 9, "Edit"))

    briefing = home.answer("claude-code", "SessionStart", session_id="other")
    reply = ask(home)

    assert TITLE in briefing
    assert "dark theme" not in briefing
    assert SHOWN not in briefing + reply
    assert TITLE in reply
    assert SHOWN in home.open_pointers(reply)


def test_own_turn_since_the_compaction_is_not_shown(home: Home) -> None:
    home.answer("claude-code", "PreCompact", transcript_path=home.transcript(*OTHER_WORK))
    home.end_session(*OTHER_WORK, *WORK)

    assert ask(home, session_id="1", transcript_path=home.transcript(*OTHER_WORK, *WORK)) == ""


@pytest.mark.parametrize("answer", [ANSWER, "**原因**\n发票少了一分钱是因为 round_total 截断了每一行的税额"], ids=len)
def test_fork_is_not_shown_what_it_inherited(home: Home, answer: str) -> None:
    work = turn("Why are invoices a cent short?", answer, "Edit")
    home.store("Deploys go out on Tuesdays")
    home.answer("claude-code", "SessionStart", source="fork", session_id="fork", transcript_path=home.transcript(*work))
    home.end_session(*work)

    assert ask(home, session_id="fork", transcript_path=home.transcript(*work)) == ""
    assert "round_total" in home.open_pointers(ask(home))


@pytest.mark.parametrize("source", ["fork", "resume"])
def test_briefing_of_a_fork_omits_its_parent(home: Home, source: str) -> None:
    home.store("Deploys go out on Tuesdays")
    home.end_session(*WORK)
    inherited = home.transcript(*WORK)

    briefing = home.answer("claude-code", "SessionStart", source=source, session_id="fork", transcript_path=inherited)

    assert "Tuesdays" in briefing
    assert TITLE not in briefing
    assert TITLE in home.answer("claude-code", "SessionStart", source="resume", session_id="unrelated")


def test_own_rule_and_lesson_are_not_shown(home: Home) -> None:
    ask(home, "Remember that the staging gateway needs a VPN.", session_id="1")
    home.end_session(*turn("Why does it hang?", "The root cause was a stale lock on the staging gateway."))

    assert ask(home, "restart the staging gateway", session_id="1") == ""
    assert ask(home, "restart the staging gateway").count("- [") == 2
    assert "stale lock" not in ask(
        home, "The stale lock icon looks blurry on tablets, phones and kiosks", session_id="3"
    )


def test_fact_stored_early_in_a_long_session_is_not_shown(home: Home) -> None:
    text = 'Callers of round_total must pass "cents" as the unit of the amount'
    with home.open() as memory:
        stored = {"command": "cortex store " + text.replace('"', '\\"'), "output": memory.store(text).id[-8:]}

    assert ask(home, transcript_path=home.transcript(stored, {"output": "x" * (2 << 20)})) == ""
    assert "Callers" in ask(home, session_id="3")


@pytest.mark.parametrize(
    "prompt",
    [
        "commit",
        "/commit-messages --signed",
        "<system_instruction>Commit messages are signed</system_instruction> go on",
        '<workspace-notes v="2">\nCommit messages are signed\n</workspace-notes>\ndraw a cat',
    ],
)
def test_commands_and_wrappers_match_nothing(home: Home, prompt: str) -> None:
    home.store("Commit messages are signed")

    assert ask(home, prompt) == ""
    assert "are signed" in ask(home, "/explain how commit messages look")


@pytest.mark.parametrize("text", ["No response requested.", "You have reached your limit."])
def test_answer_written_by_the_client_is_not_saved(home: Home, text: str) -> None:
    synthetic = {"type": "assistant", "message": {"model": "<synthetic>", "content": [{"type": "text", "text": text}]}}

    home.answer("claude-code", "Stop", transcript_path=home.transcript(*WORK, synthetic), last_assistant_message=text)

    (episode,) = home.episodes()
    assert SHOWN in episode.content
    assert text not in episode.content


def test_receipts_and_announcements_are_not_saved(home: Home) -> None:
    def say(role: str, **part: Any) -> dict[str, Any]:
        return {"type": role, "message": {"content": [part]}}

    summary = summarize(
        home,
        *WORK,
        say("user", text="/ship"),
        say("assistant", type="tool_use", id="1", name="Bash", input={"command": "git commit -m Round"}),
        say("user", type="tool_result", tool_use_id="1", content="[main 1a2b3c4] Round"),
        say("assistant", text="Fertig, alle 40 Tests laufen durch."),
        *turn("Darken the sidebar", "Let me look at the colours of the theme first.", "Edit"),
        say("assistant", type="tool_use", name="Read", input={}),
    )

    assert [SHOWN in turn.answer for turn in session_turns.split_turns(summary.content)] == [True]
    assert "Commits: 1a2b3c4 Round" in summary.content


def test_shared_episode_has_no_prompts(home: Home) -> None:
    prompts = {"asked": ["Bill Wombat"], session_turns.PROMPTS_KEY: ["Bill Wombat"]}
    with home.open() as memory:
        episode = memory.store("Session in Codex", type="episode", key="session 1", meta=prompts, private=True)
        memory.share_private([episode.id])

    assert "Wombat" not in str(home.episodes()[0].meta)


@needs_model
def test_model_finds_the_turn_unless_the_order_is_routine(home: Home) -> None:
    set_hook_options(home, KEEP)
    session = begin_chat(home)
    session.work("Darken the sidebar", "The sidebar and its icons follow the dark theme.", "theme.css")
    session.work("Check the tax rounding of invoice 17", ANSWER, "tax.py")
    session.end()

    assert SHOWN in select(home, "Credit notes seem to round their tax differently from invoices")
    assert select(home, "Check the tax rounding of invoice 18") == ""
    assert select(home, "Send invoices as PDF attachments") == ""


@needs_model
def test_brief_answer_does_not_hide_the_explanation_in_its_session(home: Home) -> None:
    prompt = "Credit notes seem to round their tax differently from invoices"
    brief = turn("Do credit notes treat tax differently in Spain or Italy", "They round tax like invoices.", "Edit")
    home.end_session(*WORK, *brief)

    assert SHOWN in select(home, prompt)


@needs_model
def test_polite_order_gets_no_brief_answer(home: Home) -> None:
    home.end_session(*turn("Did you commit it?", "There is no commit yet. Shall I make one?", "Edit"))

    assert select(home, "Could you commit?") == ""


@needs_model
def test_episode_of_an_earlier_version_gets_a_vector_for_each_turn(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    prompt = "How is the tax on invoices rounded?"
    answers = [
        *(f"The {part} and its icons follow the dark theme on phones." for part in ("menu", "header", "footer") * 3),
        "Committed as 1a2b3c4. The upload retries in send_parts pass all tests.",
        "The tax is now summed first and rounded half up once per invoice.",
    ]
    content = "Session in Codex" + "".join(f"\nOutcome: “{answer}”" for answer in answers)
    home.store(content, type="episode", key="session old")
    with monkeypatch.context() as earlier:
        earlier.setattr(session_turns, "has_turns", lambda _content: False)
        select(home, prompt)
    assert select(home, prompt) == ""

    home.environ |= {"CORTEX_EMBEDDER_KIND": "local", "CORTEX_EMBEDDER_FOLDER": str(MODELS)}
    home.end_session(*OTHER_WORK)

    assert answers[-1] == select(home, prompt)
    assert select(home, "Do the upload retries in send_parts pass?") == ""
