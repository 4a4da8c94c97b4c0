"""Kept turns expire by a clock that can be trusted, and none are kept from a time without keeping."""

import os
import time
from contextlib import contextmanager
from unittest import mock

import pytest
from test_conversation_privacy import read_history
from tests.sessions.client_sessions import read_learn_request, run_command
from tests.sessions.kept_chats import KEEP, begin_chat, decide, list_holders, read_turns, set_hook_options

from cortex.hooks import save_queue

DAY = 86_400
RULE = "From now on, use pnpm instead of npm."


@pytest.fixture(autouse=True)
def _consent(home):
    set_hook_options(home, KEEP)


@contextmanager
def shift_clock(days):
    read_clock = time.time_ns
    with mock.patch("time.time_ns", side_effect=lambda: read_clock() + days * DAY * 10**9):
        yield


def work_on(home, *days):
    for day in days:
        with shift_clock(day):
            session = begin_chat(home)
            session.work("Make the footer blue", "It is blue.", "footer.css")
            session.end()


def install(home, *options):
    code, output = run_command(home, "install", "--client", "claude-code", "--hooks", *options, "--yes")
    assert code == 0, output


def test_turns_expire_after_keeping_was_turned_off(home):
    begin_chat(home).work(f"{RULE} Then feed the wombat.")
    set_hook_options(home)

    work_on(home, 359, 360, 460)

    assert "cortex.db.private" not in list_holders(home, "wombat")
    assert [fact.content for fact in home.private_facts()] == [RULE]


def test_clock_that_jumps_ahead_erases_nothing(home):
    decide(home)
    before = read_turns(home)
    set_hook_options(home)

    work_on(home, 400, 400, 0, 1, 2)

    assert read_turns(home) == before


def test_turns_that_a_wrong_clock_erased_are_read_again(home):
    decide(home)
    before = read_turns(home)
    set_hook_options(home)
    work_on(home, 400, 402)
    assert "cortex.db.private" not in list_holders(home, "wombat")

    assert "wombat" in read_learn_request(home)
    read_history(home)

    assert read_turns(home)[:2] == before


@pytest.mark.parametrize("scope", ["user", "project"])
def test_time_without_keeping_is_not_read_later(home, scope):
    set_hook_options(home)
    begin_chat(home).work("Before the first install")
    install(home, "--no-keep-conversations")
    session = decide(home)

    install(home, KEEP, "--scope", scope)
    set_hook_options(home, KEEP)
    session.work("Afterwards")

    assert read_turns(home) == ["Before the first install\n\n→ Done.", "Afterwards\n\n→ Done."]
    assert "wombat" in read_learn_request(home)


def test_time_without_keeping_spares_other_clients(home):
    install(home, "--no-keep-conversations")

    decide(home, "codex")

    assert len(read_turns(home)) == 2


def queue_old_session(home, days):
    session = begin_chat(home)
    session.write_prompt("Count the wombats")
    session.edit("count.py")
    session.write_answer("There are three.")
    session.hook("SessionEnd")
    for path in save_queue.list_queued_paths(home.cortex_home):
        os.utime(path, (time.time() - days * DAY,) * 2)


def test_session_that_waited_for_weeks_is_saved(home):
    queue_old_session(home, 40)

    assert len(home.episodes()) == 1
    assert read_turns(home) == ["Count the wombats\n\n→ There are three."]


@pytest.mark.parametrize(("days", "state"), [(8, "is not saved yet"), (40, "was given up")])
def test_session_that_cannot_be_saved_is_reported(home, days, state):
    queue_old_session(home, days)
    (home.cortex_home / "cortex.db.private").write_bytes(b"damaged" * 1_000)

    home.save()

    assert state in home.read_error_log()
    assert bool(save_queue.list_queued_paths(home.cortex_home)) == (days == 8)
