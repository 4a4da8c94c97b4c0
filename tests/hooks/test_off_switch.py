"""The setting `hooks` keeps one run, one repository or all sessions out of the memory."""

import pytest
from tests.sessions.client_sessions import (
    SESSIONS,
    ClaudeSession,
    begin_session,
    create_repository,
    git,
    list_contents,
    read_handover,
    read_import,
    read_learn_request,
    run_command,
)
from tests.sessions.kept_chats import KEEP, begin_chat, set_hook_options

from sampling import sample_product

FACT = "Invoices go out on the first."
TASK = "Export the orders table as CSV"
HIDDEN = "Draft the merger announcement"
RULE = "From now on, use pnpm instead of npm."
OFF = 'hooks = "off"\n'
ON = 'hooks = "on"\n'
SWITCHES = ("config.toml", "CORTEX_HOOKS", ".cortex.toml")

each_client = pytest.mark.parametrize("client", SESSIONS)
each_switch = pytest.mark.parametrize("switch", SWITCHES)


@pytest.fixture(autouse=True)
def _repository_with_a_fact(home):
    create_repository(home.work)
    home.store(FACT)


def turn_off(home, switch):
    if switch == "CORTEX_HOOKS":
        home.environ[switch] = "off"
    else:
        locate_file(home, switch).write_text(OFF)


def turn_on(home, switch):
    if switch == "CORTEX_HOOKS":
        del home.environ[switch]
    else:
        locate_file(home, switch).unlink()


def locate_file(home, name):
    return (home.cortex_home if name == "config.toml" else home.work) / name


def is_briefed(home, folder=None, **environ):
    return FACT in ClaudeSession(home, folder, **environ).start()


def run_hidden_session(home, client="claude-code", folder=None, **environ):
    session = begin_session(home, client, folder, **environ)
    session.work(f"{HIDDEN}. {RULE}", "The merger is announced.", "merger.md")
    session.end()
    return session


def list_files_with_hidden_text(home):
    files = [path for path in home.cortex_home.rglob("*") if path.is_file()]
    return [path.name for path in files if b"merger" in path.read_bytes()]


@each_client
@each_switch
def test_hooks_print_and_save_nothing(home, client, switch):
    turn_off(home, switch)
    session = SESSIONS[client](home)

    assert session.start() == ""
    assert session.ask(f"{HIDDEN}. When do invoices go out? {RULE}") == ""
    session.edit("merger.md")
    session.answer("The merger is announced.")
    session.end()

    assert list_contents(home) == [FACT]
    assert list_files_with_hidden_text(home) == []
    assert home.read_error_log() == ""


@pytest.mark.parametrize(("value", "expected"), [("off", False), ("0", False), ("false", False), ("on", True)])
def test_values_of_the_variable(home, value, expected):
    assert is_briefed(home, CORTEX_HOOKS=value) == expected


@pytest.mark.parametrize(("client", "switch"), sample_product(SESSIONS, SWITCHES))
def test_session_stays_hidden_after_the_switch_is_removed(home, client, switch):
    turn_off(home, switch)
    hidden = run_hidden_session(home, client)
    turn_on(home, switch)
    begin_session(home, client).work(TASK, "The export is ready.", "export.py")

    request = read_learn_request(home)

    assert TASK in request
    assert "merger" not in request
    assert read_import(home, hidden.path) == []
    assert read_import(home, hidden.path.parent) == [f"user: {TASK}", "assistant: The export is ready."]
    assert list_files_with_hidden_text(home) == []


@each_client
def test_repository_file_hides_sessions_that_ran_without_hooks(home, client):
    session = SESSIONS[client](home)
    session.write_prompt(HIDDEN)

    turn_off(home, ".cortex.toml")

    assert "merger" not in run_command(home, "learn", "--print", "--yes")[1]
    assert read_import(home, session.path) == []


@each_client
def test_resumed_session_stays_off(home, client):
    session = run_hidden_session(home, client, CORTEX_HOOKS="off")
    del session.environ["CORTEX_HOOKS"]

    assert session.start("resume") == ""
    session.work(TASK, "The export is ready.", "export.py")

    assert list_contents(home) == [FACT]
    assert "merger" not in read_learn_request(home)
    assert read_import(home, session.path) == []


@pytest.mark.parametrize(
    ("client", "options"),
    [
        pytest.param("claude-code", {"names_source": True}, id="claude-code-branch"),
        pytest.param("claude-code", {"names_source": False}, id="claude-code-fork-session"),
        pytest.param("codex", {}, id="codex"),
    ],
)
def test_fork_reveals_nothing_of_a_hidden_session(home, client, options):
    fork = run_hidden_session(home, client, CORTEX_HOOKS="off").fork(**options)
    fork.work(TASK, "The export is ready.", "export.py")
    fork.end()

    assert "merger" not in read_handover(home)
    assert "merger" not in read_learn_request(home)
    assert "merger" not in " ".join(read_import(home, fork.path))
    assert list_files_with_hidden_text(home) == []


def test_session_that_is_turned_off_later_is_not_handed_over(home):
    session = begin_session(home)
    session.work(TASK, "The export is ready.", "export.py")

    session.environ["CORTEX_HOOKS"] = "off"
    session.start("resume")
    session.ask(HIDDEN)
    session.hit_limit()

    assert "merger" not in read_handover(home)
    assert "merger" not in ClaudeSession(home).start()


def test_other_runs_are_unaffected(home):
    session = begin_session(home)
    session.ask(TASK)
    run_hidden_session(home, CORTEX_HOOKS="off")
    session.edit("export.py")
    session.answer("The export is ready.")

    (episode,) = home.episodes()

    assert episode.content.startswith("The export is ready.")
    assert f'Task: "{TASK}"' in read_handover(home)
    assert is_briefed(home)


def test_turn_in_a_repository_that_is_off_is_not_kept_elsewhere(home):
    secret = create_repository(home.folder / "secret")
    (secret / ".cortex.toml").write_text(OFF)
    home.environ.pop("CORTEX_PROJECT", None)
    set_hook_options(home, KEEP)
    session = begin_chat(home)
    session.work(TASK, "The export is ready.", "export.py")

    session.cwd = secret
    session.ask("From now on, call the merger Falcon.")
    session.answer("The merger is drafted.")
    session.cwd = home.work
    session.work("Rename the cart module", "Renamed.", "cart.py")

    assert list_files_with_hidden_text(home) == []


def test_other_repositories_are_unaffected(home):
    turn_off(home, ".cortex.toml")

    assert is_briefed(home, create_repository(home.folder / "billing"))


@pytest.mark.parametrize("switch", ["config.toml", "CORTEX_HOOKS"])
def test_repository_cannot_turn_hooks_on(home, switch):
    turn_off(home, switch)
    (home.work / ".cortex.toml").write_text(ON)

    assert not is_briefed(home)


def test_subfolder_cannot_turn_hooks_on(home):
    turn_off(home, ".cortex.toml")
    (home.work / "docs").mkdir()
    (home.work / "docs/.cortex.toml").write_text(ON)

    assert not is_briefed(home, home.work / "docs")


def test_linked_worktree_follows_the_untracked_file_of_the_main_one(home):
    worktree = home.folder / "export"
    git(home.work, "worktree", "add", str(worktree))
    assert is_briefed(home, worktree)

    turn_off(home, ".cortex.toml")
    run_hidden_session(home, folder=worktree)

    assert not is_briefed(home, worktree)
    assert list_files_with_hidden_text(home) == []


@pytest.mark.parametrize("name", ["config.toml", ".cortex.toml"])
@pytest.mark.parametrize("invalid", ["colour = true\n", "project = 7\n"], ids=["unknown-key", "wrong-type"])
def test_switch_holds_next_to_an_invalid_key(home, name, invalid):
    locate_file(home, name).write_text(invalid + OFF)
    session = SESSIONS["claude-code"](home)

    assert session.start() == ""
    assert session.ask(f"{HIDDEN}. {RULE}") == ""
    session.edit("merger.md")
    session.hook("SessionEnd")
    turn_on(home, name)

    assert list_contents(home) == [FACT]
    assert "merger" not in read_learn_request(home)


@each_switch
@pytest.mark.parametrize("command", ["status", "doctor"])
def test_command_names_the_switch(home, switch, command):
    turn_off(home, switch)

    _, output = run_command(home, command)

    (line,) = (line for line in output.splitlines() if "hooks are turned off" in line)
    assert switch in line


@pytest.mark.parametrize("command", ["status", "doctor"])
def test_command_is_silent_about_an_unused_switch(home, command):
    assert "hooks are turned off" not in run_command(home, command)[1]
