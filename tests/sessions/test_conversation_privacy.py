"""Kept conversations stay on this machine, and what is hidden or forgotten stays so when a transcript is read again."""

import json
import os
import time
from contextlib import closing
from unittest import mock

import pytest
from tests.hooks.test_http_embedder import embed_words
from tests.sessions.client_sessions import read_handover, read_learn_request, run_command
from tests.sessions.kept_chats import (
    CLIENTS,
    DECISION,
    KEEP,
    PROPOSAL,
    QUESTION,
    TASK,
    begin_chat,
    decide,
    list_holders,
    list_pointers,
    list_turns,
    read_turns,
    search,
    set_hook_options,
)

from cortex import settings
from cortex.integrations import past_sessions
from embedding_server import Server

PRIVATE_DB = "cortex.db.private"
RULE = "From now on, use pnpm instead of npm."


@pytest.fixture(autouse=True)
def _consent(home):
    set_hook_options(home, KEEP)


def read_history(home):
    """Read all of the project's transcripts, as `install` does."""
    with mock.patch.dict(os.environ, home.environ, clear=True):
        config = settings.load(cwd=home.work)
        return past_sessions.keep_past_sessions(config, home.work, past_sessions.find_past_sessions(config, home.work))


def read_again(home, session):
    """Continue a session, then read its transcript once more after the list of recent sessions has expired."""
    session.work("Thanks, that is all", "You are welcome.")
    session.end()
    (home.cortex_home / "hooks" / "recent.json").unlink(missing_ok=True)
    session.hook("Stop")
    home.save()
    assert read_history(home).problems == []
    assert home.read_error_log() == ""


def test_history_has_the_sessions_of_every_client(home):
    set_hook_options(home)
    for client in CLIENTS:
        decide(home, client)

    history = read_history(home)

    assert (history.sessions, history.turns, history.problems) == (4, 8, [])
    assert {turn.source for turn in list_turns(home)} == CLIENTS.keys()
    assert read_history(home).turns == 0


def test_text_is_only_in_the_private_database(home):
    decide(home).end()
    home.store("Deploys wait for Friday")
    search(home, "bank")

    assert list_holders(home, "Send them on Wednesdays") == [PRIVATE_DB]


@pytest.mark.parametrize(
    "command",
    [
        "recall",
        "recall wombat",
        "list --all-projects --every",
        "list --type cortex.turn",
        "review",
        "audit",
        "export --all-projects",
        "export --include-private --history",
    ],
)
def test_turns_fill_no_listing_or_export(home, command):
    decide(home)
    home.store("Deploys wait for Friday")

    code, output = run_command(home, *command.split())

    assert code == 0, output
    assert "shut on Mondays" not in output


@pytest.mark.parametrize(
    "command",
    [
        "private share ID",
        "share ID",
        "pin ID",
        "retract ID",
        "revise ID Other",
        "move ID elsewhere",
        "store New --replaces ID",
    ],
)
def test_turn_can_only_be_shown_or_forgotten(home, command):
    decide(home)
    before = list_turns(home)

    code, _ = run_command(home, *command.replace("ID", before[1].id).split())

    assert code != 0
    assert [(turn.id, turn.content, turn.project) for turn in list_turns(home)] == [
        (turn.id, turn.content, "here") for turn in before
    ]
    assert "cortex.db" not in list_holders(home, "wombat")


def test_nobody_can_store_a_fact_as_a_turn(home):
    code, output = run_command(home, "store", "Deploy on Fridays", "--type", "cortex.turn")

    assert code != 0
    assert "cannot store or change a turn" in output


def test_http_embedder_gets_no_turn(home):
    with closing(Server()) as server:
        server.reply = embed_words
        home.environ |= {"CORTEX_EMBEDDER_KIND": "http", "CORTEX_EMBEDDER_URL": server.url}
        home.environ |= {"CORTEX_EMBEDDER_MODEL": "small", "no_proxy": "*"}
        session = begin_chat(home)
        session.write_prompt(DECISION)
        session.answer("Wednesdays it is.")
        home.store("Deploys wait for Friday", private=True)

        for command in ("embed", "reindex", "embed --anew"):
            run_command(home, *command.split())

        assert len(search(home, "bank")) >= 1
        assert "Deploys wait" in str(server.asked)
        assert "wombat" not in str(server.asked)


def test_connected_project_keeps_and_opens_turns_without_its_server(home, team):
    home.bind(team.url, team.key.secret)
    decide(home).end()

    (pointer,) = list_pointers(begin_chat(home).ask(TASK))

    assert DECISION in home.run("show", pointer)
    assert [fact["type"] for fact in search(home, "wombat")][:1] == ["cortex.turn"]
    server_files = [path for path in (home.folder / "server").rglob("*") if path.is_file()]
    assert server_files
    assert not any(b"wombat" in path.read_bytes() for path in server_files)


def test_learn_sends_the_same_with_kept_turns(home):
    set_hook_options(home)
    decide(home).end()
    before = read_learn_request(home)

    assert read_history(home).turns == 2

    assert len(read_learn_request(home)) == len(before)


@pytest.mark.parametrize("client", CLIENTS)
def test_secrets_and_private_text_are_not_kept(home, client):
    session = begin_chat(home, client)
    session.work(
        "Log in for <private>Zebulon Pike</private>. The password is Tr0ub4dor-x9. Then export the orders.",
        "I logged in with Tr0ub4dor-x9.\nThe account of Zebulon works.\nThe orders are exported.",
    )
    read_again(home, session)

    assert "export the orders" in read_turns(home)[0]
    assert "The orders are exported." in read_turns(home)[0]
    assert list_holders(home, "Tr0ub4dor") == list_holders(home, "ebulon") == []


def test_secret_that_a_later_prompt_reveals_leaves_earlier_turns(home):
    session = begin_chat(home)
    session.work("Try Tr0ub4dor-x9 on the staging host", "Tr0ub4dor-x9 was accepted.")

    session.work("Careful, the password is Tr0ub4dor-x9")

    assert "on the staging host" in read_turns(home)[0]
    assert PRIVATE_DB not in list_holders(home, "Tr0ub4dor")


def test_turns_made_during_a_pause_are_not_kept(home):
    session = begin_chat(home)
    session.work(QUESTION, PROPOSAL)
    time.sleep(0.02)  # A file's time is coarser than a transcript's.
    home.run("pause")
    session.work(DECISION)
    home.run("pause")
    assert read_history(home).turns == 0

    home.run("resume")
    read_again(home, session)

    assert [text.partition("\n")[0] for text in read_turns(home)] == [QUESTION, "Thanks, that is all"]


@pytest.mark.parametrize("client", CLIENTS)
def test_episode_omits_the_turns_made_during_a_pause(home, client):
    session = begin_chat(home, client)
    session.work(QUESTION, PROPOSAL, "invoices.py")
    time.sleep(0.02)  # A file's time is coarser than a transcript's.
    home.run("pause")
    session.work(DECISION, "The wombat bank gets them on Wednesdays.", "invoices.py")
    home.run("resume")

    session.work("Now add the reminders for late payments", "The reminders go out after a week.", "reminders.py")
    session.end()

    (episode,) = search(home, "quokka invoices", "--type", "episode")
    assert "The reminders go out after a week." in episode["content"]
    assert list_holders(home, "wombat") == []


def test_session_with_no_keep_stays_out(home):
    set_hook_options(home, "--no-keep")
    session = decide(home)

    set_hook_options(home, KEEP)
    read_again(home, session)
    session.fork().work("And the reminders?")

    assert read_turns(home) == []


def test_session_with_the_hooks_off_stays_out(home):
    session = begin_chat(home, CORTEX_HOOKS="off")
    session.work(DECISION)

    del session.environ["CORTEX_HOOKS"]
    read_again(home, session)

    assert read_turns(home) == []


def test_history_skips_a_repository_that_turns_the_hooks_off(home):
    set_hook_options(home)
    decide(home)
    (home.work / ".cortex.toml").write_text('hooks = "off"\n')

    assert read_history(home).turns == 0


def test_forgotten_turn_stays_forgotten(home):
    session = begin_chat(home)
    session.work(QUESTION, PROPOSAL, "invoices.py")
    session.work(DECISION, "Wednesdays it is.", "invoices.py")
    session.end()

    receipt = home.run("forget", list_turns(home)[1].id)

    assert "1 episode" in receipt
    assert list_holders(home, "wombat") == []
    assert "wombat" not in read_handover(home)
    fork = session.fork()
    read_again(home, session)
    assert [text.partition("\n")[0] for text in read_turns(home)] == [QUESTION, "Thanks, that is all"]
    assert list_holders(home, "wombat") == []
    fork.work("And the reminders?")
    assert not any("wombat" in text for text in read_turns(home))


@pytest.mark.parametrize("selection", ["--thread session:ID", "--all", "--containing quokka"])
def test_forgotten_session_stays_forgotten(home, selection):
    session = begin_chat(home)
    session.work(QUESTION, PROPOSAL, "invoices.py")
    session.work(f"{DECISION} That is all for the quokka.")
    session.end()
    words = selection.replace("ID", session.id).split()

    home.run("forget-many", *words, "--yes")

    assert list_holders(home, "wombat") == list_holders(home, "quokka") == []
    read_again(home, session)
    assert list_holders(home, "wombat") == list_holders(home, "quokka") == []


def test_forgetting_a_session_spares_the_others(home):
    forgotten = decide(home)
    decide(home, "codex")
    kept = [turn.id for turn in list_turns(home) if turn.source == "codex"]

    receipt = json.loads(home.run("forget-many", "--thread", f"session:{forgotten.id}", "--yes", "--json"))

    assert [turn.id for turn in list_turns(home)] == kept
    assert set(receipt["copies"]) == set(kept)
    decide(home, "gemini")
    assert read_turns(home)[2:] == read_turns(home)[:2]


def test_deleted_project_stays_deleted(home):
    decide(home)

    home.run("project", "delete", "here", "--yes")

    assert list_holders(home, "wombat") == []
    assert read_history(home).turns == 0


def test_history_skips_a_session_that_was_forgotten(home):
    set_hook_options(home)
    session = begin_chat(home)
    session.work(QUESTION, PROPOSAL, "invoices.py")
    session.work(DECISION)
    session.end()
    home.run("forget-many", "--thread", f"session:{session.id}", "--yes")
    (home.cortex_home / "hooks" / "recent.json").unlink()

    assert read_history(home).turns == 0


@pytest.mark.parametrize("is_kept_first", [True, False], ids=["before", "after"])
def test_forgotten_rule_leaves_its_turn(home, is_kept_first):
    set_hook_options(home, *[KEEP] * is_kept_first)
    session = begin_chat(home)
    session.work(f"{RULE} Then update the lock file.", "Updated.")
    (rule,) = home.private_facts()

    receipt = home.run("forget", rule.id)
    (home.cortex_home / "hooks" / "recent.json").unlink()
    read_history(home)

    assert ("Removed the text from 1 turn" in receipt) == is_kept_first
    assert read_turns(home) == ["[forgotten] Then update the lock file.\n\n→ Updated."]
    assert list_holders(home, "pnpm") == []


def test_forgotten_fact_of_an_agent_leaves_the_turn_that_it_came_from(home):
    session = decide(home)
    home.store("The wombat bank is shut on Mondays")

    home.run("forget", search(home, "wombat", "--type", "knowledge")[0]["id"])
    read_again(home, session)

    assert read_turns(home)[1].startswith("[forgotten] Send them on Wednesdays")
    assert list_holders(home, "wombat") == []


def test_restore_keeps_turns_and_does_not_revive_a_forgotten_one(home):
    session = decide(home)
    backup = str(home.folder / "backup")
    assert run_command(home, "backup", backup)[0] == 0
    home.run("forget", list_turns(home)[1].id)

    code, output = run_command(home, "restore", backup)

    assert code == 0, output
    read_again(home, session)
    assert [text.partition("\n")[0] for text in read_turns(home)] == [QUESTION, "Thanks, that is all"]
    assert len(search(home, "quokka")) == 1


def test_restore_of_an_older_backup_does_not_revive_a_forgotten_turn(home):
    session = begin_chat(home)
    session.work(QUESTION, PROPOSAL)
    backup = str(home.folder / "backup")
    assert run_command(home, "backup", backup)[0] == 0
    session.work(DECISION)
    session.work("And the reminders?")
    home.run("forget", list_turns(home)[1].id)

    code, output = run_command(home, "restore", backup)

    assert code == 0, output
    read_again(home, session)
    assert [text.partition("\n")[0] for text in read_turns(home)] == [
        QUESTION,
        "And the reminders?",
        "Thanks, that is all",
    ]


def test_restore_keeps_the_rest_of_a_turn_that_lost_a_sentence(home):
    decide(home)
    home.store("The wombat bank is shut on Mondays")
    backup = str(home.folder / "backup")
    assert run_command(home, "backup", backup)[0] == 0
    home.run("forget", search(home, "wombat", "--type", "knowledge")[0]["id"])

    code, output = run_command(home, "restore", backup)

    assert code == 0, output
    assert [fact["content"][:35] for fact in search(home, "Wednesdays")] == ["[forgotten] Send them on Wednesdays"]


@pytest.mark.parametrize("selection", ["forget ID", "forget --thread THREAD --yes"])
def test_forgotten_turn_stays_out_of_a_later_episode_and_of_learn(home, selection):
    session = decide(home)
    turn = list_turns(home)[1]
    assert run_command(home, *selection.replace("ID", turn.id).replace("THREAD", turn.thread).split())[0] == 0

    session.work("Now write the job", "The job is written.", "job.py")
    session.end()

    assert len(home.episodes()) == 1
    assert list_holders(home, "wombat") == []
    request = read_learn_request(home)
    assert "Now write the job" in request
    assert "wombat" not in request


@pytest.mark.parametrize("client", ["claude-code", "codex"])
def test_fork_does_not_revive_a_forgotten_session(home, client):
    set_hook_options(home)
    session = begin_chat(home, client)
    session.work(DECISION, "Done.", "invoices.py")
    session.end()
    home.run("forget-many", "--thread", f"session:{session.id}", "--yes")
    set_hook_options(home, KEEP)

    session.fork().work("And the reminders?", "On the 20th.")

    assert read_turns(home) == ["And the reminders?\n\n→ On the 20th."]


@pytest.mark.parametrize("erasure", ["project delete here", "forget-many --containing wombat"])
def test_erasure_before_consent_holds_for_the_history(home, erasure):
    set_hook_options(home)
    decide(home)
    home.store("The wombat is a marsupial")
    home.run(*erasure.split(), "--yes")
    (home.cortex_home / "hooks" / "recent.json").unlink()

    read_history(home)
    assert list_holders(home, "wombat") == []
    decide(home)
    assert read_history(home).turns == 2


def test_session_that_is_resumed_after_a_week_keeps_its_earlier_turns(home):
    set_hook_options(home)
    session = decide(home)
    (home.cortex_home / "hooks" / "recent.json").unlink()
    set_hook_options(home, KEEP)

    session.work("And the reminders?")

    assert len(read_turns(home)) == 3


def test_undone_turn_is_hidden_after_its_project_was_renamed(home):
    session = decide(home)
    with home.open() as memory:
        memory.rename_project("here", "billing")

    session.rewind(DECISION)
    session.work("Send them on Fridays.")

    assert "wombat" not in home.run("search", "bank shut on Mondays", "--all-projects")


def test_private_text_of_an_answer_is_not_kept(home):
    begin_chat(home).work(QUESTION, "It is <private>Zebulon</private> who decides.")

    assert "who decides" in read_turns(home)[0]
    assert list_holders(home, "Zebulon") == []
