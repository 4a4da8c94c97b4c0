"""What the user decided in a conversation is kept, and reaches the next agent through a pointer or a search."""

import json
from contextlib import closing
from unittest import mock

import apsw
import pytest
from tests.sessions.kept_chats import (
    AGREEMENT,
    CLIENTS,
    DECISION,
    KEEP,
    PROPOSAL,
    QUESTION,
    TASK,
    begin_chat,
    decide,
    list_pointers,
    list_turns,
    read_turns,
    search,
    set_hook_options,
)
from tests.sessions.test_activity import connect

import local_model
from cortex.base import times, token_count
from cortex.base.system import invocation
from cortex.memory.embed.local import LocalEmbedder
from cortex.sessions.kept import turns

each_client = pytest.mark.parametrize("client", CLIENTS)


@pytest.fixture(autouse=True)
def _consent(home):
    set_hook_options(home, KEEP)


@each_client
def test_chat_without_tools_is_kept_after_every_turn(home, client):
    decide(home, client)

    assert read_turns(home) == [f"{QUESTION}\n\n→ {PROPOSAL}", f"{DECISION}\n\n→ {AGREEMENT}"]
    assert home.read_error_log() == ""


def test_nothing_is_kept_without_consent(home):
    set_hook_options(home)

    decide(home).end()

    assert read_turns(home) == []


def test_only_the_final_answer_is_kept(home):
    session = begin_chat(home)
    session.ask(QUESTION)
    session.write_block({"type": "text", "text": "Let me read the schedule."}, "tool_use")
    session.call("Bash", {"command": "cat schedule-of-pelicans"})
    session.answer(PROPOSAL)

    assert read_turns(home) == [f"{QUESTION}\n\n→ {PROPOSAL}"]


@pytest.mark.parametrize("client", ["claude-code", "codex", "gemini"])
def test_answer_in_a_dialog_is_a_turn(home, client):
    session = begin_chat(home, client)
    session.ask("Export the orders")
    session.ask_user("Which format?", "Parquet, because finance reads it")
    session.answer("Exported.")

    assert read_turns(home) == ["Export the orders", "Which format? → Parquet, because finance reads it\n\n→ Exported."]


def test_turn_that_was_saved_before_its_answer_gets_it(home):
    session = begin_chat(home)
    session.ask(QUESTION)
    session.compact("auto")
    assert read_turns(home) == [QUESTION]

    session.answer(PROPOSAL)

    assert read_turns(home) == [f"{QUESTION}\n\n→ {PROPOSAL}"]
    assert "all checks passed" in home.run("doctor")


def test_last_prompt_of_a_killed_session_is_kept_by_the_next(home):
    killed = begin_chat(home)
    killed.work(QUESTION, PROPOSAL)
    killed.ask(DECISION)

    begin_chat(home).work("Rename the helper", "Renamed.")

    assert DECISION in read_turns(home)


def test_scripts_prompts_are_not_kept(home):
    begin_chat(home, entrypoint="sdk-cli").work(QUESTION, PROPOSAL)

    assert read_turns(home) == []


@each_client
def test_undone_turn_is_hidden(home, client):
    session = decide(home, client)

    session.rewind(DECISION)
    session.work("Send them on Fridays.", "Fridays it is.")

    assert read_turns(home) == [f"{QUESTION}\n\n→ {PROPOSAL}", "Send them on Fridays.\n\n→ Fridays it is."]
    assert search(home, "wombat") == []


@pytest.mark.parametrize("client", ["claude-code", "codex"])
def test_fork_neither_repeats_nor_erases_its_parents_turns(home, client):
    fork = decide(home, client).fork()
    fork.work("And the reminders?", "On the 20th.")
    if client == "claude-code":
        fork.rewind(DECISION)
        fork.work("Send them on Fridays.", "Fridays it is.")

    prompts = [text.partition("\n")[0] for text in read_turns(home)]
    assert prompts[:2] == [QUESTION, DECISION]
    assert len(prompts) == 3


def test_reason_at_the_end_of_a_long_prompt_is_found(home):
    session = begin_chat(home)
    session.work("Set up the billing job", "Done.", "billing.py")
    session.work("The job needs retries. " * 400 + "And no invoices on Mondays, the bank is shut.", "Noted.")

    (hit, *_) = json.loads(home.run("search", "why no invoices on Mondays", "--json"))["hits"]

    assert "the bank is shut" in hit["snippet"]
    assert len(hit["fact"]["content"]) <= turns.PROMPT_CHARS_MAX + len("\n\n→ Noted.")


@pytest.mark.parametrize(("first", "second"), [("claude-code", "codex"), ("codex", "gemini"), ("gemini", "copilot")])
def test_pointer_leads_another_client_to_the_decision(home, first, second):
    decide(home, first)

    reply = begin_chat(home, second).ask(TASK)

    (pointer,) = list_pointers(reply)
    assert "cortex_show" in reply
    assert QUESTION[:60] in reply
    assert "Mondays" not in reply
    assert token_count.count(reply) < 100
    with connect(home) as server:
        opened = server.text("cortex_show", {"id": pointer})
    assert opened.index(DECISION) < opened.index(PROPOSAL) < opened.index(AGREEMENT)
    assert "orders and permissions" in opened.partition(DECISION)[0]
    assert home.run("show", pointer).strip() == opened


def test_pointers_need_no_connection_of_their_own(home, monkeypatch):
    decide(home)
    home.save()
    home.store("Deploys go out on Tuesdays")
    opened = []
    monkeypatch.setattr(apsw, "connection_hooks", [*apsw.connection_hooks, lambda tx: opened.append(tx.filename)])

    reply = home.answer("codex", "UserPromptSubmit", session_id="next", prompt=TASK)

    assert list_pointers(reply)
    assert opened.count(str(home.cortex_home / "cortex.db.private")) == 1


@local_model.needs_model
def test_resident_process_embeds_only_the_prompt_and_only_once(home, monkeypatch):
    decide(home)
    home.save()
    home.store("Deploys go out on Tuesdays")
    home.environ |= {"CORTEX_EMBEDDER_KIND": "local", "CORTEX_EMBEDDER_FOLDER": str(local_model.MODELS)}
    monkeypatch.setattr(invocation.OWN, "is_forwarded", True)
    first = home.answer("codex", "UserPromptSubmit", session_id="first", prompt=TASK)

    with mock.patch.object(LocalEmbedder, "embed", autospec=True, side_effect=LocalEmbedder.embed) as embed:
        second = home.answer("codex", "UserPromptSubmit", session_id="second", prompt=TASK)

    assert list_pointers(first)
    assert list_pointers(second) == list_pointers(first)
    assert embed.call_count == 1
    assert home.read_error_log() == ""


def test_pointer_names_the_command_if_the_server_lacks_the_tool(home):
    decide(home)
    home.environ["CORTEX_MCP_TOOLS"] = "code"

    assert "`cortex show ID`" in begin_chat(home).ask(TASK)


def test_short_reply_is_no_label(home):
    session = begin_chat(home)
    session.work("How should we round the currency conversions?", "Either half up or half even.")
    session.work("yes", "The ledger totals of the treasury now use bankers rounding.")

    reply = begin_chat(home).ask("The treasury ledger totals are off by a cent")

    assert '"How should we round the currency conversions?"' in reply


@pytest.mark.parametrize("prompt", ["Make the footer blue on mobile screens", "thanks", "commit this"])
def test_unrelated_prompt_gets_no_pointer(home, prompt):
    decide(home)

    assert begin_chat(home).ask(prompt) == ""


def test_session_gets_a_pointer_once_and_never_to_itself(home):
    first = decide(home)
    second = begin_chat(home)
    assert list_pointers(second.ask(QUESTION))

    assert list_pointers(second.ask(f"{QUESTION} {DECISION}")) == []
    assert list_pointers(first.ask(f"{QUESTION} {DECISION}")) == []
    assert first.fork().ask(TASK) == ""


def test_later_prompt_needs_a_much_better_match(home):
    decide(home)
    session = begin_chat(home)
    session.work("Make the footer blue on mobile screens")

    assert session.ask(TASK) == ""
    assert list_pointers(session.ask("Is the wombat bank shut on Mondays? Push the Wednesdays change to main"))


def test_turn_of_a_pointer_is_not_reported_as_changed(home):
    decide(home)
    session = begin_chat(home)
    assert list_pointers(session.ask(TASK))

    assert session.ask("Now add a test for it") == ""


def test_opened_conversation_has_the_later_amendment(home):
    decide(home)
    begin_chat(home).work("Make the footer blue on mobile screens", "It is blue.")
    begin_chat(home, "codex").work("The wombat bank is shut on Wednesdays too, so send them on Thursdays.")
    (first, *_) = list_turns(home)

    opened = home.run("show", first.id)

    assert opened.index(DECISION) < opened.index("A later session") < opened.index("Thursdays")
    assert "footer" not in opened


def test_long_conversation_opens_within_a_budget(home):
    session = begin_chat(home)
    for number in range(16):
        session.write_prompt(f"Step {number} begins. {'Some pasted output. ' * 250} Step {number} ends.")
        session.write_answer(f"Proposal {number}. {'It has reasons. ' * 200}")
    session.end()
    fifth = list_turns(home)[4]

    opened = home.run("show", fifth.id)

    assert len(opened) < 8_500
    assert all(f"Step {number} begins" in opened and f"Step {number} ends" in opened for number in range(1, 14))
    assert "Proposal 12." in opened
    assert "Proposal 13." not in opened  # the user's reply to it is not shown
    assert home.run("show", fifth.id, "--history").count("It has reasons.") >= 200


def test_without_consent_a_pointer_leads_to_the_episode(home):
    set_hook_options(home)
    session = begin_chat(home)
    session.work("Fix the rounding of invoices", "The rounding is now done in `round_half_even`.", "money.py")
    session.end()

    (pointer,) = list_pointers(begin_chat(home).ask("Why does round_half_even ignore the currency?"))

    opened = home.run("show", pointer)
    assert "The rounding is now done" in opened
    assert "orders and permissions" in opened


def test_search_puts_an_answering_fact_before_turns(home):
    home.store("The quokka invoices go out on Wednesdays", type="decision")
    for _ in range(8):
        begin_chat(home).work(QUESTION, PROPOSAL)
    for number in range(9):
        home.store(f"Invoices of region {number} need a stamp")

    types = [fact["type"] for fact in search(home, "when do the quokka invoices go out")]

    assert types[0] == "decision"
    assert types.count(turns.TYPE) == 5
    assert len(types) == 10


def test_search_applies_its_filters_to_turns(home):
    decide(home)
    other = decide(home, "codex")

    assert len(search(home, "wombat")) == 2
    assert [fact["source"] for fact in search(home, "wombat", "--thread", f"session:{other.id}")] == ["codex"]
    assert search(home, "wombat", "--type", "decision") == []
    assert search(home, "wombat", "--until", "2020-01-01") == []
    assert search(home, "wombat", "--project", "other") == []
    (hit, _) = json.loads(home.run("search", "wombat", "--context", "1", "--json"))["hits"]
    assert [turn["content"].partition("\n")[0] for turn in hit["context"]] == [QUESTION]


def test_exact_match_in_a_turn_is_close(home):
    decide(home)

    assert json.loads(home.run("search", "wombat", "--json"))["close"]


def test_turns_are_found_after_a_rename_and_a_rebuild(home):
    decide(home)
    home.store("The other project exists", project="billing", private=True)

    with home.open() as memory:
        memory.rename_project("here", "billing", join=True)
        memory.reindex()

    assert len(search(home, "wombat", "--project", "billing")) == 1
    assert "all checks passed" in home.run("doctor")


def test_expired_turns_get_no_pointer(home):
    decide(home)
    later = times.add_seconds(times.now(), seconds=(turns.RETENTION_DAYS + 2) * 86_400)

    with mock.patch("time.time_ns", return_value=times.to_micros(later) * 1_000):
        assert begin_chat(home).ask(TASK) == ""


def test_full_project_loses_its_oldest_turns_for_good(home, monkeypatch):
    monkeypatch.setattr(turns, "PROJECT_TURNS_MAX", 3)
    monkeypatch.setattr("cortex.sessions.ops.kept_turns._SPARE_TURNS", 0)
    session = begin_chat(home)

    for number in range(5):
        session.work(f"Step {number}")

    assert [text[:6] for text in read_turns(home)] == ["Step 2", "Step 3", "Step 4"]


def test_prompt_gets_its_facts_if_the_turns_are_damaged(home):
    decide(home)
    home.store("The weekly job for the quokka invoices runs in Airflow")
    with closing(apsw.Connection(str(home.cortex_home / "cortex.db.private"))) as connection:
        connection.execute("UPDATE turn_fts_data SET block = x'ffffffffffff' WHERE id > 1")

    reply = home.answer("claude-code", "UserPromptSubmit", prompt=TASK)  # a briefing would have shown the fact

    assert "runs in Airflow" in reply
    assert "pointers to earlier sessions were left out" in home.read_error_log()


def test_activity_has_the_pointer_until_its_turn_is_forgotten(home):
    decide(home)
    (pointer,) = list_pointers(begin_chat(home).ask(TASK))

    received = home.run("activity", "last")
    home.run("forget", pointer)

    assert pointer in received
    assert QUESTION[:40] in received
    assert PROPOSAL not in received
    assert QUESTION[:40] not in home.run("activity", "--full")


def test_status_counts_the_turns(home):
    decide(home)

    assert "2 turns kept" in home.run("status")


def test_opened_dialog_says_whose_words_are_which(home):
    session = begin_chat(home)
    session.ask("Export the orders")
    session.ask_user("Which format?", "Parquet")
    session.answer("Exported.")
    decide(home)
    first, *_, last = list_turns(home)

    assert "the agent's question comes before" in home.run("show", first.id)
    assert "the agent's question comes before" not in home.run("show", last.id)
