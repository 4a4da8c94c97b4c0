"""What `forget` takes along from agent sessions, what it says about it, and what it leaves."""

import json
import os
from contextlib import closing
from unittest import mock

import pytest
from tests.cli.argv import drive
from tests.sessions.client_sessions import read_learn_request, run_command
from tests.sessions.kept_chats import (
    DECISION,
    KEEP,
    PROPOSAL,
    QUESTION,
    begin_chat,
    list_holders,
    list_turns,
    read_turns,
    set_hook_options,
)
from tests.sessions.test_conversation_privacy import read_history
from tests.sessions.test_session_story_page import open_local

from cortex import settings
from cortex.app import open_private_app
from cortex.memory.erasure import forgotten_phrases
from cortex.memory.facts.text_lines import split_words

REMARK = "From now on, never deploy on Thursdays, because I have chemotherapy that day."
ILLNESS = "Greta Olsen's account is late because she has leukemia. Send the reminder anyway."


@pytest.fixture(autouse=True)
def _consent(home):
    set_hook_options(home, KEEP)


def state_rule(home, client="claude-code"):
    session = begin_chat(home, client)
    session.work(QUESTION, PROPOSAL, "invoices.py")
    session.work(REMARK, "Understood, no deploys during chemotherapy.", "deploy.py")
    session.end()
    return session


def list_rules(home):
    return [fact for fact in home.private_facts() if "from-prompt" in fact.tags]


def test_forgotten_turn_takes_its_rule_along(home):
    state_rule(home)
    (rule,) = list_rules(home)

    receipt = home.run("forget", list_turns(home)[1].id)

    assert f"1 rule ({rule.id[-8:]})" in receipt
    assert "transcript" in receipt
    assert "Other facts" not in receipt
    assert list_holders(home, "chemotherapy") == []


def test_preview_has_the_text_of_every_copy(home):
    state_rule(home)
    turn = list_turns(home)[1]

    with home.open() as memory:
        preview = memory.forget_many(ids=[turn.id])
    _, output = run_command(home, "forget", "--thread", turn.thread)

    assert {fact.id for fact in preview.derived} == {list_rules(home)[0].id, home.episodes()[0].id}
    assert "never deploy on Thursdays" in output.partition("erased too:")[2]
    assert "2 facts and 2 copies" in output


@pytest.mark.parametrize(
    ("change", "reason"), [("pin", "it is pinned"), ("revise", "it was edited"), ("share", "you shared it")]
)
def test_rule_that_the_user_made_their_own_stays(home, change, reason):
    state_rule(home)
    (rule,) = list_rules(home)
    with home.open() as memory:
        {
            "pin": lambda: memory.pin(rule.id),
            "revise": lambda: memory.revise(rule.id, content="Never deploy on Thursdays"),
            "share": lambda: memory.share_private([rule.id]),
        }[change]()

    receipt = home.run("forget", list_turns(home)[1].id)

    assert f"because {reason}" in receipt
    assert "Thursdays" in home.run("list")


def test_rule_goes_with_the_last_of_its_turns(home):
    state_rule(home)
    state_rule(home, "codex")
    first, second = (turn for turn in list_turns(home) if "chemotherapy" in turn.content)

    receipt = home.run("forget", first.id)

    assert "another turn states it too" in receipt
    assert f"Other turns repeat some of the text, and are not erased: {second.id[-8:]}" in receipt
    assert len(list_rules(home)) == 1
    home.run("forget", second.id)
    assert list_holders(home, "chemotherapy") == []


def test_masking_a_turn_spares_its_other_rules(home):
    begin_chat(home).work(f"{REMARK} From now on, use pnpm for every install.", "Understood.")

    home.run("forget", next(rule.id for rule in list_rules(home) if "pnpm" in rule.content))

    assert list_holders(home, "pnpm") == []
    assert ["Thursdays" in rule.content for rule in list_rules(home)] == [True]


def test_forgotten_episode_leaves_its_conversation(home):
    session = state_rule(home)

    receipt = home.run("forget", home.episodes()[0].id)

    assert f"cortex forget --thread session:{session.id}" in receipt
    assert len(read_turns(home)) == 2
    assert len(list_rules(home)) == 1


def test_thread_is_forgotten_without_kept_conversations(home):
    set_hook_options(home)
    session = state_rule(home)

    home.run("forget-many", "--thread", f"session:{session.id}", "--yes")

    assert list_holders(home, "chemotherapy") == []
    assert read_history(home).turns == 0


def test_imported_messages_go_with_their_turn(home):
    session = state_rule(home)
    home.run("import", str(session.path))

    receipt = home.run("forget", list_turns(home)[1].id)

    assert "2 imported messages" in receipt
    assert list_holders(home, "chemotherapy") == []
    with home.open() as memory:
        left = memory.forget_many(thread=f"session:{session.id}").newest
    assert sum(QUESTION in fact.content for fact in left) == 2


def test_phrase_stays_out_of_learn_and_of_the_history(home):
    set_hook_options(home)
    home.open().close()
    begin_chat(home).work(ILLNESS, "I wrote to greta olsen.")

    home.run("forget-many", "--containing", "Greta Olsen", "--yes")

    request = read_learn_request(home)
    assert "Send the reminder anyway" in request
    assert "leukemia" not in request
    read_history(home)
    assert read_turns(home) == ["[forgotten] Send the reminder anyway.\n\n→ [forgotten]"]


@pytest.mark.parametrize("has_private", [False, True])
def test_phrase_is_forgotten_before_the_shared_database_exists(home, has_private):
    session = begin_chat(home)
    session.write_prompt(ILLNESS)
    session.write_answer("Sent.")
    if has_private:
        with closing(open_private_app(settings.load(flags={}, environ=home.environ, cwd=home.work), face="cli")):
            pass
    assert not (home.cortex_home / "cortex.db").exists()

    home.run("forget", "--containing", "Greta Olsen", "--project", "here", "--yes")

    request = read_learn_request(home)
    assert "Send the reminder anyway" in request
    assert "leukemia" not in request


def test_old_episode_loses_the_short_beginning_of_a_forgotten_sentence(home):
    begin_chat(home).work(QUESTION)
    with home.open() as memory:
        fact = memory.store("Greta Olsen has leukemia and pays late.")
    text = "Send the reminder. Greta Olsen has…\nSession in Codex\nOutcome: “Reminders go out weekly.”"
    home.store(text, type="episode", key="session old")

    home.run("forget", fact.id, "--yes")

    assert "Reminders go out" in home.episodes()[0].content
    assert list_holders(home, "Greta") == []


def test_phrase_can_be_said_again(home):
    session = begin_chat(home)
    session.work(ILLNESS, "Sent.")
    home.run("forget-many", "--containing", "Greta Olsen", "--yes")

    session.work("Greta Olsen has paid now.", "Noted.")

    assert read_turns(home) == ["Greta Olsen has paid now.\n\n→ Noted."]


@pytest.mark.parametrize("event", ["rename", "delete", "restore"])
def test_phrase_outlives(home, event):
    set_hook_options(home)
    home.store("Invoices go out on the first", private=True)
    backup = str(home.folder / "backup")
    home.run("backup", backup)
    begin_chat(home).work(ILLNESS, "Sent.")
    home.run("forget-many", "--containing", "Greta Olsen", "--yes")
    commands = {
        "rename": "project rename here billing",
        "delete": "project delete here --yes",
        "restore": f"restore {backup}",
    }

    assert run_command(home, *commands[event].split())[0] == 0

    home.environ["CORTEX_PROJECT"] = "billing" if event == "rename" else "here"
    assert read_history(home).turns == (event != "delete")
    assert list_holders(home, "Olsen") == []


def test_forget_under_a_clock_that_is_ahead_spares_later_turns(home):
    set_hook_options(home)
    session = begin_chat(home)
    session.work(DECISION)
    with (
        home.open() as memory,
        mock.patch("cortex.ops.context.Context.now", return_value="2099-01-01T00:00:00.000000Z"),
    ):
        memory.forget_many(thread=f"session:{session.id}", yes=True)
    set_hook_options(home, KEEP)

    session.work("And the reminders?", "On the 20th.")

    assert read_turns(home) == ["And the reminders?\n\n→ On the 20th."]


def test_forget_creates_no_private_database_without_agent_sessions(home):
    with home.open() as memory:
        memory.forget(memory.store("The wombat bank is shut on Mondays").id)
        memory.forget_many(containing="wombat", yes=True)

    assert list(home.cortex_home.glob("*.private")) == []
    assert json.loads(home.run("list", "--json"))["facts"] == []


@pytest.mark.parametrize(
    ("phrase", "text", "masked"),
    [
        ("greta olsen", "Hello. Ask GRETA\nOlsen's son! Thanks.", "Hello. [forgotten] Thanks."),
        ("张伟", "你好。请给张伟发邮件。谢谢", "你好。[forgotten]谢谢"),
        ("Olsen", "你好。请给Olsen发邮件。", "你好。[forgotten]"),
        ("Jürgen", "Ask JU\u0308RGENs team", "[forgotten]"),
        ("C++", "Use C, not Rust.", "Use C, not Rust."),
        ("ann", "Plan now", "Plan now"),
        ("“", "“Hello”", "“Hello”"),
    ],
)
def test_substring_is_masked_with_its_sentence(phrase, text, masked):
    phrases = forgotten_phrases.SaltedPhrases([(forgotten_phrases.hash_substring(phrase), lambda _: True)])

    assert forgotten_phrases.mask_text(text, 0, [phrases.find]) == masked


def test_truncated_copy_of_a_sentence_is_masked():
    words = split_words("the zeppelin server is too slow for this test")
    phrases = forgotten_phrases.SaltedPhrases([(forgotten_phrases.hash_sentence(words), lambda _: True)])

    masked = forgotten_phrases.mask_text("Found: “Hi. The Zeppelin server is too slow for th…”", 0, [phrases.find])

    assert masked == "Found: “Hi. [forgotten]”"


def test_forgotten_session_leaves_the_queue_and_its_title(home):
    set_hook_options(home)
    home.open().close()
    session = begin_chat(home)
    session.ask(REMARK)
    assert list_holders(home, "chemotherapy")

    home.run("forget-many", "--thread", f"session:{session.id}", "--yes")

    assert list_holders(home, "chemotherapy") == []


def test_episode_is_saved_again_without_a_forgotten_text(home):
    state_rule(home)

    home.run("forget-many", "--containing", "chemotherapy", "--yes")

    (episode,) = home.episodes()
    assert "invoices.py" in episode.content
    assert list_holders(home, "chemotherapy") == []


def test_dashboard_lists_the_copies_before_it_erases(home):
    state_rule(home)
    path = f"/facts/{list_turns(home)[1].id}"

    with open_local(home) as browser:
        origin = {"origin": str(browser.base_url).rstrip("/")}
        page = browser.post(path, data={"action": "forget", "revision": "1"}, headers=origin).text

    assert "Forget 1 fact and 2 derived facts?" in page
    assert "never deploy on Thursdays" in page.partition("Erased too")[2]


def test_question_for_one_id_names_the_copies(home):
    state_rule(home)
    turn = list_turns(home)[1]

    with (
        mock.patch.dict(os.environ, home.environ, clear=True),
        mock.patch("cortex.cli.commands.forget.can_prompt", return_value=True),
        mock.patch("cortex.cli.terminal.confirm", return_value=False) as confirm,
    ):
        _, output, _ = drive(["forget", turn.id])

    assert "this turn and 2 copies?" in confirm.call_args.args[0]
    assert "never deploy on Thursdays" in output.decode().partition("erased too:")[2]
