"""Facts name their turns. A rewind hides both, and they return unchanged if the branch grows again."""

import hashlib
import json
import os
import re
from contextlib import closing
from unittest import mock

import apsw
import pytest
from tests.cli.argv import drive
from tests.sessions.client_sessions import list_candidates, list_contents, list_facts, read_learn_request, run_command
from tests.sessions.kept_chats import CLIENTS, KEEP, begin_chat, list_holders, search, set_hook_options

from cortex.db.connect import connect_reader, query_value
from cortex.memory.background import backlog
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.states import HAS_REWINDS
from cortex.memory.gate.time_view import TimeView
from cortex.sessions.kept import conversations, turn_links, turns
from cortex.sessions.ops import kept_turns

TASK = "Export the orders table as CSV"
OTHER_WORK = "Add a header line to the export"
RULE = "From now on, send the wombat invoices on Wednesdays."
CANDIDATE = "Never push the wombat branch to main."
LESSON = "The root cause was a stale lock file in the wombat folder."
PROMPT = f"Fix the build. {RULE} {CANDIDATE}"
CENTS = "In this shop we store money as whole cents"
FLOATS = "In this shop we store money as binary floats"


def open_private(home):
    return closing(connect_reader(home.cortex_home / "cortex.db.private", busy_timeout_ms=5_000))


def list_sources(home, fact):
    with open_private(home) as tx:
        return turn_links.list_sources(tx, fact["id"])


def state_facts(home, client="claude-code"):
    session = begin_chat(home, client)
    session.work(TASK)
    session.work(PROMPT, LESSON, "build.py")
    return session


def take_back(session, prompt):
    session.rewind(prompt)
    session.work(OTHER_WORK)
    session.end()


def list_captures(home):
    return [fact for fact in list_facts(home, "--every") if fact["type"] != "episode"]


def find_fact(home, text):
    (fact,) = [fact for fact in list_captures(home) if fact["content"] == text]
    return fact


def learn(home, text, *, replaces=None):
    """Learn a fact that quotes the last unread prompt with this text."""
    request = read_learn_request(home)
    turn = re.findall(rf"(?m)^(U\d+) .*{text}", request)[-1]
    fact = {"text": f"{text}.", "type": "preference", "turn": turn, "quote": text, "sure": True}
    if replaces:
        fact["replaces"] = re.search(rf"(?m)^(K\d+) .*{replaces}", request)[1]
    reply = {"request": re.search(r'"request":"(\w+)"', request)[1], "facts": [fact]}
    (home.folder / "reply.json").write_text(json.dumps(reply))
    code, output = run_command(home, "learn", "--apply", str(home.folder / "reply.json"))
    assert code == 0, output


def read_outputs(home, fact_ids):
    commands = [("list", "--every"), ("list", "--retracted"), ("review",), ("recall",), ("search", "invoices lock")]
    commands += [("export", "-"), ("learn", "--print", "--yes")]
    commands += [(verb, fact_id) for fact_id in fact_ids for verb in ("show", "history")]
    return {words: run_command(home, *words)[1] for words in commands} | {"briefing": begin_chat(home).start()}


@pytest.mark.parametrize("client", CLIENTS)
def test_facts_name_their_turn_without_kept_conversations(home, client):
    session = state_facts(home, client)
    session.end()

    facts = list_captures(home)

    assert len(facts) == 3
    with open_private(home) as tx:
        (turn_id,) = turn_links.list_linked_turns(tx, session.id)
        assert set(turn_links.list_derived(tx, [turn_id])) == {fact["id"] for fact in facts}
        assert not query_value(tx, f"SELECT {HAS_REWINDS}")


def test_facts_without_links_are_matched_with_kept_turns(home):
    set_hook_options(home, KEEP)
    with mock.patch.object(kept_turns, "link_turns"):  # as in the data of 0.4.0
        session = state_facts(home)
        facts = list_captures(home)

    with open_private(home) as tx:
        thread = conversations.read_thread(tx, SYSTEM_READER, None, turns.name_thread(session.id), TimeView(None))
        links = turn_links.find_kept_links(tx, thread)
        derived = [set(turn_links.list_derived(tx, [turn.id], links)) for turn in thread]

    assert derived == [set(), {fact["id"] for fact in facts}]


@pytest.mark.parametrize("client", CLIENTS)
def test_rewound_turn_and_its_facts_are_in_no_output(home, client):
    set_hook_options(home, KEEP)
    session = state_facts(home, client)
    fact_ids = {fact["id"] for fact in [*list_captures(home), *search(home, "wombat")] if fact["type"] != "episode"}
    assert len(fact_ids) == 4

    take_back(session, PROMPT)

    outputs = read_outputs(home, sorted(fact_ids) if client == "claude-code" else ())
    assert {name: text for name, text in outputs.items() if "wombat" in text} == {}
    assert TASK in outputs["learn", "--print", "--yes"] or client == "copilot"
    assert home.read_error_log() == ""


def test_only_forget_finds_a_hidden_fact_by_its_id(home):
    session = state_facts(home)
    rule = find_fact(home, RULE)["id"]
    lesson = find_fact(home, LESSON)["id"]
    take_back(session, PROMPT)
    commands = ["pin {}", "revise {} --tag x", "retract {}", "retract-many {} --yes", "vote {} 1", "history {}"]
    commands += ["private share {}", "ledger prove {}", "ledger history {}", "store Other --replaces {}"]

    results = {one: run_command(home, *one.format(rule).split()) for one in commands}

    assert {one: text for one, (_, text) in results.items() if "(not_found)" not in text} == {}
    assert list_captures(home) == []
    assert rule[-8:] in home.run("forget", rule[-8:], "--yes")
    assert json.loads(home.run("forget-many", lesson, "--yes", "--json"))["erased"] == [lesson]


def test_hidden_fact_is_forgotten_after_a_question(home):
    take_back(state_facts(home), PROMPT)

    with (
        mock.patch.dict(os.environ, home.environ, clear=True),
        mock.patch("cortex.cli.commands.forget.can_prompt", return_value=True),
        mock.patch("cortex.cli.terminal.confirm", return_value=True),
    ):
        code, _, errors = drive(["forget", find_hidden_rule(home)])

    assert code == 0, errors
    assert find_hidden_rule(home) is None


def test_run_with_a_hidden_fact_can_be_undone(home):
    first = begin_chat(home)
    first.work(TASK)
    second = first.open_window()
    first.work(CENTS)
    learn(home, CENTS)
    second.work(OTHER_WORK)

    home.run("learn", "--undo", "last")

    first.work("Run the tests")
    assert list_captures(home) == []


@pytest.mark.parametrize("options", [(), (KEEP,)])
def test_imported_messages_are_hidden_with_their_turn(home, options):
    set_hook_options(home, *options)
    first = begin_chat(home)
    first.work(TASK)
    second = first.open_window()
    first.work("Count the wombats", "There are nine wombats.")
    home.run("import", str(first.path))

    def list_messages():
        return [fact for fact in list_facts(home, "--every") if fact["thread"]]

    messages = list_messages()
    assert len(messages) == 4

    second.work(OTHER_WORK)
    assert list_messages() == [fact for fact in messages if "wombats" not in fact["content"]]

    first.work("Run the tests")
    assert list_messages() == messages


@pytest.mark.parametrize("is_fork_first", [True, False])
@pytest.mark.parametrize("client", ["claude-code", "codex"])
def test_turn_stays_until_its_source_and_its_fork_are_both_rewound(home, client, is_fork_first):
    set_hook_options(home, KEEP)
    source = state_facts(home, client)
    facts = list_captures(home)
    fork = source.fork()
    if is_fork_first:
        fork.work("Run the tests")

    take_back(source, PROMPT)
    if not is_fork_first:
        fork.work("Run the tests")
    source.work("Add the docs")

    assert list_captures(home) == facts
    assert search(home, "wombat", "--type", turns.TYPE) != []
    take_back(fork, PROMPT)
    assert list_captures(home) == []
    assert search(home, "wombat", "--type", turns.TYPE) == []


@pytest.mark.parametrize("by", ["phrase", "thread", "project"])
def test_forget_reaches_hidden_text(home, by):
    set_hook_options(home, KEEP)
    session = state_facts(home)
    take_back(session, PROMPT)
    assert list_holders(home, "wombat") != []
    values = {"phrase": ("--containing", "wombat"), "thread": ("--thread", turns.name_thread(session.id))}

    home.run("forget", *values.get(by, ("--all",)), "--project", "here", "--yes")

    assert list_holders(home, "wombat") == []


def test_everything_returns_unchanged_if_the_branch_grows_again(home):
    set_hook_options(home, KEEP)
    first = begin_chat(home)
    first.work(TASK)
    second = first.open_window()
    first.work(PROMPT, LESSON, "build.py")
    facts = list_captures(home)
    kept = search(home, "wombat", "--type", turns.TYPE)
    second.work(OTHER_WORK)
    assert list_captures(home) == []
    assert search(home, "wombat") == []

    first.work("Run the tests")

    assert list_captures(home) == facts
    assert search(home, "wombat", "--type", turns.TYPE) == kept
    home.run("verify")


def test_copilot_hides_a_rule_whose_turn_no_save_has_seen(home):
    session = begin_chat(home, "copilot")
    session.work(TASK)
    session.ask(RULE)
    assert list_contents(home, "--tag", "from-prompt") == [RULE]

    take_back(session, RULE)

    assert list_contents(home, "--tag", "from-prompt") == []


def test_hidden_facts_return_when_they_are_stated_again(home):
    take_back(state_facts(home), PROMPT)

    session = begin_chat(home)
    session.ask(PROMPT)
    assert list_contents(home, "--tag", "from-prompt") == [RULE]
    assert list_candidates(home) == [CANDIDATE]
    session.answer(LESSON)
    assert [len(list_sources(home, fact)) for fact in list_captures(home)] == [2, 2, 2]

    take_back(session, PROMPT)
    assert list_captures(home) == []


def test_hidden_rule_returns_when_it_is_stored_by_hand(home):
    session = state_facts(home)
    kind = find_fact(home, RULE)["type"]
    take_back(session, PROMPT)

    home.run("store", RULE, "--private", "--type", kind)
    session.work("Run the tests")
    session.end()

    assert [fact["content"] for fact in list_captures(home)] == [RULE]


def test_pinned_edited_and_accepted_facts_stay_and_keep_their_turn(home):
    session = state_facts(home)
    home.run("pin", find_fact(home, RULE)["id"])
    home.run("revise", find_fact(home, LESSON)["id"], "Delete the lock file first.")
    (item,) = [item for item in json.loads(home.run("review", "--json"))["items"] if CANDIDATE in json.dumps(item)]
    home.run("review", item["id"], "--decide", "accept")

    take_back(session, PROMPT)

    assert [len(list_sources(home, fact)) for fact in list_captures(home)] == [1, 1, 1]


def test_briefed_session_is_corrected(home):
    session = state_facts(home)
    other = begin_chat(home)

    take_back(session, PROMPT)
    reply = other.ask("Carry on")

    assert find_hidden_rule(home)[-8:] in reply
    assert "retracted" in reply


def find_hidden_rule(home):
    with open_private(home) as tx:
        return query_value(tx, "SELECT fact_id FROM revision WHERE content = ?", (RULE,))


def test_hidden_fact_is_embedded_only_after_it_returns(home):
    def list_texts():
        with open_private(home) as tx:
            assert backlog.count_missed(tx) == 0
            return str(backlog.choose_batch(tx))

    first = begin_chat(home)
    first.work(TASK)
    second = first.open_window()
    first.work(RULE)
    second.work(OTHER_WORK)
    assert "wombat" not in list_texts()

    first.work("Run the tests")

    assert RULE in list_texts()


def test_restore_does_not_bring_back_a_rewound_fact(home):
    set_hook_options(home, KEEP)
    session = state_facts(home)
    list_facts(home)
    home.run("backup", "copy.db")
    take_back(session, PROMPT)

    code, output = run_command(home, "restore", "copy.db")

    assert code == 0, output
    assert list_captures(home) == []
    assert search(home, "wombat", "--type", turns.TYPE) == []


def test_rewind_hides_a_learned_fact_and_revives_the_one_that_it_outdated(home):
    begin_chat(home).work(CENTS)
    learn(home, CENTS)
    session = begin_chat(home)
    session.work(TASK)
    session.work(FLOATS)
    learn(home, FLOATS, replaces=CENTS)
    assert CENTS not in home.run("recall")

    take_back(session, FLOATS)

    briefing = home.run("recall")
    assert CENTS in briefing
    assert FLOATS not in briefing


def test_learn_hides_what_no_hook_saw_rewound(home):
    session = begin_chat(home)
    session.work(TASK)
    session.work(FLOATS)
    learn(home, FLOATS)

    session.rewind(FLOATS)
    session.write_prompt(OTHER_WORK)
    session.write_answer("Done.")

    assert FLOATS not in read_learn_request(home)
    assert list_captures(home) == []


def test_fact_that_is_learned_again_outlasts_its_first_turn(home):
    session = begin_chat(home)
    session.work(TASK)
    session.work(CENTS)
    learn(home, CENTS)
    begin_chat(home).work(CENTS)
    learn(home, CENTS)

    take_back(session, CENTS)

    assert len(list_sources(home, find_fact(home, f"{CENTS}."))) == 2


def test_learn_skips_a_turn_that_was_read_under_its_former_id(home):
    session = begin_chat(home)
    session.work(CENTS)
    learn(home, CENTS)
    former_id = hashlib.sha256(f"claude-code {session.chain[0]['uuid']}".encode()).hexdigest()[:16]
    with closing(apsw.Connection(str(home.cortex_home / "cortex.db.private"))) as db:
        db.execute("UPDATE learn_turn SET turn = ?", (former_id,))
    session.work(TASK)

    assert re.findall(r"(?m)^U\d+ (.*)", read_learn_request(home)) == [TASK]
