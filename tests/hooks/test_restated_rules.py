"""A rule that the user states again is the latest one, and stays a single fact."""

import json
import re

import pytest
from tests.sessions.client_sessions import SESSIONS, begin_session, list_contents, list_facts

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.hooks import save_queue

NPM = "From now on, use npm to install packages."
PNPM = "From now on, use pnpm to install packages."
OTHER_WORK = "Add a header line to the export"


def state_rules(home, *rules):
    """State each rule in a session of its own, and return the last session."""
    for rule in rules:
        session = begin_session(home)
        session.work(rule)
    return session


def find_rule(home, text):
    (rule,) = [fact for fact in list_facts(home) if fact["content"] == text]
    return rule


def list_by_date(home):
    rules = list_facts(home, "--tag", "from-prompt")
    return [rule["content"] for rule in sorted(rules, key=lambda rule: rule["repeated_at"] or rule["valid_from"])]


def list_marked_later(reply):
    return [rule for line in reply.splitlines() for rule in (NPM, PNPM) if rule in line and "later" in line]


def read_briefing(home):
    return SESSIONS["claude-code"](home).start()


@pytest.mark.parametrize("layout", ["three sessions", "one session", "saved together"])
def test_restated_rule_is_the_latest(home, layout):
    session = begin_session(home)
    for rule in (NPM, PNPM, NPM):
        if layout == "three sessions":
            session = begin_session(home)
        session.ask(rule)
        if layout != "saved together":
            session.answer("Done.")
    home.save()

    briefing = read_briefing(home)
    reply = SESSIONS["claude-code"](home).ask("How do I install packages with pnpm?")
    hits = json.loads(home.run("search", "install packages", "--json"))["hits"]
    items = json.loads(home.run("review", "--json"))["items"]

    assert list_marked_later(briefing) == [NPM]
    assert list_marked_later(reply) == [NPM]
    assert [hit["fact"]["content"] for hit in hits if hit.get("later")] == [PNPM]
    (update,) = [item for item in items if item["kind"] == "update"]
    assert [entry["fact"]["content"] for entry in update["facts"]] == [PNPM, NPM]
    assert "changed" not in [item["kind"] for item in items]


def test_restated_rule_without_a_word_of_change_is_the_latest(home):
    npm, pnpm = (f"Remember that we install packages with {tool}." for tool in ("npm", "pnpm"))
    state_rules(home, npm, pnpm, npm)

    (later,) = [line for line in read_briefing(home).splitlines() if "later" in line and "packages" in line]

    assert npm in later


def test_restated_rule_keeps_its_start(home):
    state_rules(home, NPM)
    between = times.now()
    state_rules(home, NPM)

    hits = json.loads(home.run("search", "install packages", "--as-of", between, "--json"))["hits"]

    assert [hit["fact"]["content"] for hit in hits] == [NPM]


def test_repeated_rule_is_briefed_once(home):
    state_rules(home, NPM, NPM, NPM)

    assert read_briefing(home).count(NPM) == 1


def test_announced_id_undoes_a_restated_rule(home):
    state_rules(home, NPM, PNPM)
    reply = begin_session(home).ask(NPM)
    home.save()

    home.run("retract", re.findall(r"cortex retract (\w+)", reply)[0])

    assert list_by_date(home) == [PNPM]


@pytest.mark.parametrize("command", [("retract",), ("forget", "--yes")], ids=["retracted", "forgotten"])
def test_rule_that_is_removed_before_the_save_does_not_return(home, command):
    state_rules(home, NPM)
    reply = begin_session(home).ask(NPM)

    home.run(*command, re.findall(r"cortex retract (\w+)", reply)[0])

    assert list_by_date(home) == []
    assert not save_queue.list_queued_paths(home.cortex_home)


def test_forgetting_a_restated_rule_leaves_no_copy(home):
    state_rules(home, NPM, PNPM, NPM)

    home.run("forget", find_rule(home, NPM)["id"], "--yes")

    files = [path for path in home.cortex_home.rglob("*") if path.is_file()]
    assert [path for path in files if b"use npm to install" in path.read_bytes()] == []


def test_saving_an_entry_again_changes_nothing(home):
    state_rules(home, NPM, PNPM)
    begin_session(home).ask(NPM)
    entries = {path: path.read_bytes() for path in save_queue.list_queued_paths(home.cortex_home)}
    saved = find_rule(home, NPM)

    for path, content in entries.items():
        path.write_bytes(content)

    assert find_rule(home, NPM) == saved


def test_duplicate_event_changes_nothing(home):
    session = state_rules(home, NPM, PNPM, NPM)
    saved = find_rule(home, NPM)

    session.hook("UserPromptSubmit", prompt=NPM)

    assert find_rule(home, NPM) == saved


def test_restating_session_is_not_shown_its_rule(home):
    session = state_rules(home, NPM)
    other = SESSIONS["claude-code"](home)
    other.work(NPM)

    assert NPM not in other.ask("How do I install packages with npm?")
    assert NPM not in session.ask("How do I install packages with npm?")


@pytest.mark.parametrize("client", SESSIONS)
@pytest.mark.parametrize("is_one_session", [True, False], ids=["one session", "three sessions"])
def test_rewind_takes_back_only_the_restatement(home, client, is_one_session):
    session = begin_session(home, client)
    for prompt in (NPM, PNPM, f"Fix the build. {NPM}"):
        session = session if is_one_session else begin_session(home, client)
        session.work(prompt)
    assert list_by_date(home) == [PNPM, NPM]

    session.rewind(prompt)
    session.work(OTHER_WORK)

    assert list_by_date(home) == [NPM, PNPM]
    assert list_marked_later(read_briefing(home)) == [PNPM]
    restored = find_rule(home, NPM)
    session.end()
    assert find_rule(home, NPM) == restored


def test_rewind_of_every_statement_hides_the_rule(home):
    session = begin_session(home)
    for prompt in (f"Fix the build. {NPM}", PNPM, NPM):
        session.work(prompt)

    session.rewind(f"Fix the build. {NPM}")
    session.work(OTHER_WORK)

    assert list_by_date(home) == []


def test_rewind_keeps_a_statement_that_was_saved_with_it(home):
    begin_session(home).ask(NPM)
    session = state_rules(home, NPM)

    session.rewind(NPM)
    session.work(OTHER_WORK)

    assert list_by_date(home) == [NPM]


def test_pin_and_edit_outlast_a_restatement_and_its_rewind(home):
    state_rules(home, NPM, PNPM)
    rule_id = shorten_id(find_rule(home, NPM)["id"])
    home.run("pin", rule_id)
    home.run("revise", rule_id, "--tag", "from-prompt", "--tag", "tooling")

    session = state_rules(home, NPM)
    assert list_by_date(home) == [PNPM, NPM]
    session.rewind(NPM)
    session.work(OTHER_WORK)

    assert list_by_date(home) == [NPM, PNPM]
    assert list_contents(home, "--tag", "tooling") == [NPM]
    assert find_rule(home, NPM)["pinned"]
