"""Where a withdrawal ends: it reaches every reading of its text, and nothing else."""

import pytest
from test_withdrawals import ILLNESS, state_rule
from tests.sessions.client_sessions import read_import, read_learn_request, run_command
from tests.sessions.kept_chats import DECISION, KEEP, begin_chat, list_holders, list_turns, set_hook_options

from cortex.sessions.kept.session_turns import TURNS_KEY
from cortex.sessions.kept.turns import ANSWERED_KEY

REMINDERS = "Now fix the kangaroo reminders"


@pytest.fixture(autouse=True)
def _consent(home):
    set_hook_options(home, KEEP)
    home.open().close()


def fork_session(home, client):
    session = begin_chat(home, client)
    session.work(DECISION, "Done.", "invoices.py")
    session.end()
    fork = session.fork()
    fork.work(REMINDERS, "The reminders are fixed.", "reminders.py")
    fork.end()
    return session


@pytest.mark.parametrize("client", ["claude-code", "codex"])
def test_fork_of_a_forgotten_session_keeps_its_own_turns(home, client):
    session = fork_session(home, client)

    home.run("forget-many", "--thread", f"session:{session.id}", "--yes")

    (episode,) = home.episodes()
    assert "reminders.py" in episode.content
    assert list_holders(home, "invoices.py") == []
    request = read_learn_request(home)
    assert REMINDERS in request
    assert "wombat" not in request


def test_fork_hides_a_forgotten_session_whose_transcript_is_gone(home):
    set_hook_options(home)
    session = fork_session(home, "claude-code")
    home.run("forget-many", "--thread", f"session:{session.id}", "--yes")

    session.path.unlink()

    assert "wombat" not in run_command(home, "learn", "--print", "--yes")[1]


def test_phrase_stays_out_of_an_import_into_another_project(home):
    set_hook_options(home)
    del home.environ["CORTEX_PROJECT"]
    session = begin_chat(home)
    session.work(ILLNESS, "Sent.")
    home.run("forget-many", "--containing", "Greta Olsen", "--yes")

    assert read_import(home, session.path) == ["user: [forgotten] Send the reminder anyway.", "assistant: Sent."]


def test_transcript_is_not_read_while_the_withdrawals_are_lost(home):
    session = begin_chat(home)
    session.work(ILLNESS, "I wrote to Greta Olsen.", "reminders.py")
    home.save()
    home.run("forget-many", "--containing", "Greta Olsen", "--yes")
    (home.cortex_home / "cortex.db.private").unlink()

    _, output = run_command(home, "recall", "continue")

    assert "Olsen" not in output
    assert "missing or empty" in output


def test_text_is_not_found_in_the_ids_and_times_of_a_session(home):
    state_rule(home)
    turn = list_turns(home)[0]
    (episode,) = home.episodes()

    with home.open() as memory:
        for text in (episode.meta[TURNS_KEY]["packed"][3:12], turn.meta[ANSWERED_KEY][:10], "prompt_chars"):
            assert memory.forget_many(containing=text).facts == 0, text


def test_restore_leaves_the_times_of_an_episode(home):
    state_rule(home)
    (episode,) = home.episodes()
    backup = str(home.folder / "backup")
    home.run("forget-many", "--containing", episode.valid_from[:10], "--yes")
    home.run("backup", backup)

    assert run_command(home, "restore", backup)[0] == 0

    assert home.episodes() == [episode]
