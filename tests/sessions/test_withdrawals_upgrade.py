"""Forgetting in a home that release 0.4.0 wrote."""

import json
import subprocess
import sys
from contextlib import contextmanager
from unittest import mock

import pytest
from tests.sessions.client_sessions import read_handover, read_learn_request
from tests.sessions.kept_chats import (
    KEEP,
    PROPOSAL,
    QUESTION,
    begin_chat,
    list_holders,
    list_turns,
    read_turns,
    set_hook_options,
)
from tests.sessions.learning.scripted_model import propose, write_reply
from tests.sessions.test_conversation_privacy import read_history
from tests.sessions.test_withdrawals import ILLNESS, REMARK

from earlier_releases import use_release

pytestmark = pytest.mark.slow

_HOOK = """
import sys
from unittest import mock
from cortex.integrations.hooks import background, command
with mock.patch.object(background, "start_command"):
    command._handle_event(sys.argv[1:])
command._save_waiting(patient=True)
"""


@contextmanager
def run_old(home, *options):
    """Let 0.4.0 run the hooks with these options. Yield a function that runs one of its commands."""
    environ = home.environ | use_release("09ed3a59")

    def run(*words, stdin=""):
        done = subprocess.run(
            [sys.executable, *words],
            input=stdin,
            cwd=home.work,
            env=environ,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def answer(host, event, **payload):
        if event == "SessionStart":  # it only briefs the agent, and each hook takes a process
            return ""
        return run("-c", _HOOK, host, event, *options, stdin=json.dumps(payload))

    with mock.patch.object(home, "answer", answer), mock.patch.object(home, "save"):
        yield lambda *words, stdin="": run("-m", "cortex", *words, stdin=stdin)


def test_old_turn_takes_its_rule_and_learned_fact_along(home):
    with run_old(home, KEEP) as old:
        session = begin_chat(home)
        session.work(QUESTION, PROPOSAL, "invoices.py")
        session.work(f"{REMARK} The zeppelin runner is too slow for us.", "Understood.", "deploy.py")
        session.end()
        learned = propose("The zeppelin runner is too slow", "The zeppelin runner is too slow for us", turn="U2")
        old("learn", "--apply", "-", stdin=write_reply(old("learn", "--print", "--yes"), facts=[learned]))
        old("import", str(session.path))

    receipt = home.run("forget", list_turns(home)[1].id)

    for copies in ("1 rule", "1 learned fact", "1 episode", "2 imported messages"):
        assert copies in receipt
    for word in ("chemotherapy", "zeppelin"):  # the upgrade has saved the databases
        assert all(name.endswith(".bak") and name in receipt for name in list_holders(home, word))
    assert len(read_turns(home)) == 1


def test_forgotten_session_names_a_learned_fact_without_a_turn(home):
    with run_old(home) as old:
        session = begin_chat(home)
        session.work("The zeppelin runner is too slow for us.", "Understood.", "deploy.py")
        old("init")
        learned = propose("The zeppelin runner is too slow", "The zeppelin runner is too slow for us", turn="U1")
        old("learn", "--apply", "-", stdin=write_reply(old("learn", "--print", "--yes"), facts=[learned]))

    receipt = json.loads(home.run("forget", "--thread", f"session:{session.id}", "--yes", "--json"))

    assert receipt["copies"] == [fact.id for fact in home.private_facts() if "zeppelin" in fact.content] != []
    assert "an earlier release learned it" in receipt["note"]


@pytest.mark.parametrize("selection", ["turn", "episode", "rule", "fact", "containing", "project"])
def test_what_was_forgotten_stays_forgotten(home, selection):
    word = "chemotherapy" if selection == "rule" else "leukemia"
    with run_old(home, *[KEEP] * (selection == "turn")) as old:
        old("store", ILLNESS.partition(".")[0] if selection == "fact" else "The office opens at nine")
        session = begin_chat(home)
        session.work(f"{REMARK} {ILLNESS}", "Sent.", "reminder.py")
        session.end()
        filters = {
            "turn": ["--type", "cortex.turn"],
            "episode": ["--type", "episode"],
            "rule": ["--tag", "from-prompt"],
            "fact": ["--type", "knowledge"],
            "containing": ["--containing", "Greta Olsen"],
            "project": ["--all"],
        }
        old("forget-many", *filters[selection], "--yes")
    set_hook_options(home, KEEP)

    session.work("And the invoices?", "On the 20th.", "invoices.py")

    read_history(home)
    assert "And the invoices?" in read_turns(home)[-1]
    assert word not in f"{read_turns(home)} {read_learn_request(home)}"
    if selection != "fact":  # 0.4.0 only named an episode that quoted such a fact
        assert word not in read_handover(home)
