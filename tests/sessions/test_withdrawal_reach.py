"""A withdrawal covers no later turn and no other project, and costs a later session nothing."""

import time
from contextlib import closing
from unittest import mock

import apsw
import pytest
from test_withdrawals import ILLNESS
from tests.sessions.client_sessions import read_learn_request, run_command
from tests.sessions.kept_chats import DECISION, KEEP, begin_chat, read_turns, set_hook_options

from cortex import settings
from cortex.base import times
from cortex.memory.erasure import forgotten_lines
from cortex.sessions.kept import turn_links
from cortex.sessions.kept.turn_links import SourceTurn
from cortex.sessions.opening import open_session

STATEMENT = ILLNESS.partition(".")[0]
YEAR = 365 * 86_400


@pytest.fixture(autouse=True)
def _consent(home):
    set_hook_options(home, KEEP)
    home.open().close()


def connect(home, name="cortex.db.private"):
    return closing(apsw.Connection(str(home.cortex_home / name)))


def list_withheld(home, session, project="here"):
    config = settings.load(environ=home.environ, cwd=home.work)
    return [turn.withheld for turn in open_session(config, session.path, project=project).turns if turn.id]


def test_session_reads_no_hashes_of_earlier_erasures(home):
    with home.open() as memory:
        fact_id = memory.store(STATEMENT, source="notes").id
        memory.forget(fact_id)
    with connect(home, "cortex.db") as tx, tx:
        tx.executemany("INSERT INTO forgotten_part VALUES (randomblob(16), ?)", [(fact_id,)] * 20_000)
    session = begin_chat(home)
    session.work(DECISION)
    home.save()
    thousand_steps = mock.Mock(return_value=False)

    with mock.patch.object(apsw, "connection_hooks", [lambda tx: tx.set_progress_handler(thousand_steps, 1_000)]):
        list_withheld(home, session)

    assert thousand_steps.call_count < 10


def test_linking_reads_no_facts_from_before_the_session(home):
    with home.open() as memory:
        for number in range(100):
            memory.store(f"Invoice {number} is paid", private=True)
    later = times.add_seconds(times.now(), seconds=3_600)
    hundred_steps = mock.Mock(return_value=False)

    with connect(home) as tx, mock.patch.object(times, "now", return_value=later):
        tx.execute("SELECT 1 FROM revision").fetchall()
        tx.set_progress_handler(hundred_steps, 100)
        turn_links.find_links(tx, "later", [SourceTurn("turn", later)], began=later)

    assert hundred_steps.call_count < 10


def test_wrong_clock_spares_later_turns_when_its_date_arrives(home):
    session = begin_chat(home)
    session.work(DECISION)
    home.save()
    ahead = time.time() + YEAR
    with (
        home.open() as memory,
        mock.patch("cortex.ops.context.Context.now", return_value=times.from_micros(int(ahead * 1e6))),
    ):
        memory.forget_many(thread=f"session:{session.id}", yes=True)
    session.work("And the kangaroo reminders?", "On the 20th.")
    home.save()

    with mock.patch("cortex.memory.erasure.withdrawal_records.time", **{"time.return_value": ahead + 1}):
        assert list_withheld(home, session) == ["forgotten", ""]


def test_hashes_without_a_fact_mask_only_earlier_turns(home):
    set_hook_options(home)
    begin_chat(home).work(f"First: {STATEMENT}.")
    with home.open() as memory:
        fact_id = memory.store(STATEMENT, source="notes").id
        with mock.patch("cortex.memory.ops.erasure.plan.has_sessions", return_value=False):  # as in 0.4.0
            memory.forget(fact_id)
    with connect(home, "cortex.db") as tx:
        tx.execute(forgotten_lines.DELETE_HASH, (forgotten_lines.ONLY_IMPORTS, fact_id))
        tx.execute("UPDATE forgotten_part SET fact_id = 'dropped'")
    assert "leukemia" not in read_learn_request(home)
    set_hook_options(home, KEEP)

    begin_chat(home).work(f"Again: {STATEMENT}.", "Noted.")

    assert read_turns(home) == [f"Again: {STATEMENT}.\n\n→ Noted."]
    assert read_learn_request(home).count("leukemia") == 1


@pytest.mark.parametrize("name", ["here", "billing"])
@pytest.mark.parametrize("options", [(), (KEEP,)])
def test_project_that_takes_a_deleted_name_keeps_its_sessions(home, name, options):
    set_hook_options(home, *options)
    home.environ["CORTEX_PROJECT"] = "billing"
    deleted = begin_chat(home)
    deleted.work("Now fix the kangaroo reminders", "Fixed.", "reminders.py")
    home.save()
    home.environ["CORTEX_PROJECT"] = "here"
    renamed = begin_chat(home)
    renamed.work(DECISION, "Done.", "invoices.py")
    home.save()
    assert run_command(home, "project", "delete", "billing", "--yes")[0] == 0
    assert run_command(home, "project", "rename", "here", "billing")[0] == 0

    assert list_withheld(home, renamed, name) == [""]
    assert list_withheld(home, deleted, "billing") == ["forgotten"]
