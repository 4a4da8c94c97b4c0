"""`install --keep-conversations`, and the commands that tell users about it."""

import json
from pathlib import Path

import pytest
from tests.cli.argv import run
from tests.cli.learners import answer_questions, cortex, read_json, say
from tests.cli.test_cli_install import tree
from tests.cli.test_cli_install_consent import SETTINGS, install, topics, write
from tests.sessions.learning.transcript_files import CLIENTS

from cortex.cli import terminal
from cortex.integrations import clients, config_paths, hooks_entry
from nodes import run_server

KEEP = "--keep-conversations"
INSTALL = ("install", "--client", "claude-code")
DECISION = ("No invoices on Mondays, because the bank is shut.", "Understood: invoices skip Mondays.")
FORGET = "cortex forget --type cortex.turn --all-projects"


def list_hooks(client="claude-code"):
    host = clients.BY_NAME[client]
    paths = config_paths.list_files(host.hooks.files, "user", config_paths.read_machine_paths())
    texts = {path: path.read_text() for path in paths if path.exists()}
    return [line for path in texts for line in hooks_entry.read_installed_commands(host, path, texts[path]).values()]


def has_option(client="claude-code"):
    return any(KEEP in line for line in list_hooks(client))


def is_found(*options):
    return "bank is shut" in cortex(*options, "search", "invoices on Mondays")[1]


def find_notes():
    return [check for check in read_json("doctor")["checks"] if check["name"].endswith("conversations")]


@pytest.mark.parametrize("client", ["claude-code", "codex", "gemini", "copilot"])
def test_every_hook_gets_the_option(client):
    install(client, KEEP, "--code")

    assert {KEEP in line for line in list_hooks(client)} == {True}


def test_hooks_and_yes_are_no_consent():
    say(DECISION)

    result = install("claude-code", "--hooks", "--yes")

    assert not has_option()
    assert not is_found()
    assert result["history"] is None
    assert f"Turn on: {KEEP}" in topics(result)["conversations"]


def test_sessions_of_every_client_are_read_once():
    for client in CLIENTS:
        say(DECISION, f"Thanks, {client}.", client=client)

    code, out, _ = cortex(*INSTALL, KEEP)
    again = install("claude-code", KEEP)["history"]

    assert code == 0
    assert "Kept 6 turns from 3 existing sessions of this project." in out
    assert is_found()
    assert (again["sessions"], again["turns"]) == (0, 0)


def test_later_install_preserves_the_choice_and_reads_nothing(home):
    install("claude-code", KEEP)
    agreed = (home / SETTINGS).read_text()
    say(DECISION)

    assert install("claude-code", "--hooks")["history"] is None
    assert install("claude-code")["history"] is None
    assert (home / SETTINGS).read_text() == agreed
    assert not is_found()


def test_each_project_is_read_by_its_own_install(home, monkeypatch):
    monkeypatch.delenv("CORTEX_PROJECT")
    (home / "other").mkdir()
    monkeypatch.chdir(home / "other")
    say(DECISION)
    monkeypatch.chdir(home / "work")
    assert install("claude-code", KEEP)["history"]["sessions"] == 0

    monkeypatch.chdir(home / "other")

    assert install("claude-code", KEEP)["history"]["sessions"] == 1
    assert is_found()


def test_nothing_is_read_outside_a_project(home, monkeypatch):
    monkeypatch.chdir(home)
    say(DECISION)

    code, out, _ = cortex(*INSTALL, KEEP)

    assert code == 0
    assert has_option()
    assert not is_found()
    assert "run this command again in that project" in " ".join(out.split())


def test_history_goes_where_the_installed_hooks_write(home):
    elsewhere = ("--db", str(home / "other.db"), "--project", "billing")
    assert cortex(*elsewhere, *INSTALL, "--hooks")[0] == 0
    say(DECISION)

    history = read_json(*INSTALL, "--client", "codex", KEEP)["history"]

    assert history["sessions"] == 2
    assert is_found(*elsewhere)
    assert is_found()


@pytest.mark.parametrize("is_connected", [True, False])
def test_history_stays_off_the_server(home, is_connected):
    say(DECISION)
    with run_server(home) as node:
        if is_connected:
            assert cortex("connect", node.url, "--key", node.key, "--yes")[0] == 0
        else:
            write(home / ".cortex/config.toml", f'url = "{node.url}"\nkey = "{node.key}"\n')
            (home / ".cortex/config.toml").chmod(0o600)

        assert install("claude-code", KEEP)["history"]["sessions"] == 1
        assert is_found()
        assert KEEP not in cortex("import", "--discover", "--dry-run")[2]
        assert [path for path in node.db.parent.glob("*.db*") if b"bank is shut" in path.read_bytes()] == []


def test_sessions_of_a_client_with_no_keep_are_not_read():
    install("codex", "--no-keep")
    say(DECISION, client="codex")

    assert install("claude-code", KEEP)["history"]["sessions"] == 0


def test_unreadable_sessions_are_reported():
    say(DECISION)
    for _ in range(7):
        path = say("Hello")
        path.unlink()
        path.mkdir()

    code, _, err = cortex(*INSTALL, KEEP)
    result = run([*INSTALL, KEEP, "--json"])

    assert code == 1
    assert err.count("cannot read") == 5
    assert "and 2 more problems" in err
    assert is_found()
    assert result.exit_code == 1
    assert len(result.body["history"]["problems"]) == 7


def test_damaged_private_database_does_not_hide_the_install(home):
    say(DECISION)
    install("claude-code", KEEP)
    private = home / ".cortex/cortex.db.private"
    private.write_bytes(b"damaged" * 1000)

    result = run(["install", "--client", "codex", KEEP, "--json"])

    assert result.exit_code == 1
    assert result.body["client"] == "codex"
    assert result.body["history"]["problems"]


def test_dry_run_keeps_nothing(home):
    say(DECISION)
    before = tree(home)

    result = install("claude-code", KEEP, "--dry-run")

    assert "existing sessions" in topics(result)["conversations"]
    assert KEEP in json.dumps(result["files"])
    assert tree(home) == before
    assert not (home / ".cortex").exists()


@pytest.mark.parametrize("option", ["--no-keep-conversations", "--no-keep", "--no-hooks"])
def test_turning_it_off_says_how_to_forget(option):
    say(DECISION)
    install("claude-code", KEEP)

    result = install("claude-code", option)
    install("claude-code", "--hooks")

    assert FORGET in topics(result)["conversations"]
    assert not has_option()
    assert is_found()
    assert cortex(*FORGET.split()[1:], "--yes")[0] == 0
    assert not is_found()


@pytest.mark.parametrize("options", ["codex --no-keep", "codex --no-hooks", "codex --print", "cursor", "amp"])
def test_impossible_combinations_are_refused(options):
    assert run(["install", KEEP, "--client", *options.split(), "--json"]).error_kind == "invalid"


def test_earlier_no_keep_is_lifted_only_by_hooks():
    install("claude-code", "--no-keep")

    assert run([*INSTALL, KEEP, "--json"]).error_kind == "invalid"
    install("claude-code", KEEP, "--hooks")
    assert has_option()


def test_unsupported_client_among_several_is_skipped():
    code, _, err = cortex(*INSTALL, "--client", "cursor", "--hooks", KEEP)

    assert code == 0
    assert "options that Cursor does not support" in err
    assert has_option()
    assert list_hooks("cursor")
    assert not has_option("cursor")


@pytest.mark.parametrize("options", ["codex --no-keep", "codex --hooks --no-keep-conversations", "cursor --hooks"])
def test_question_is_asked_only_if_open(monkeypatch, options):
    asked = answer_questions(monkeypatch)

    assert cortex("install", "--client", *options.split())[0] == 0
    assert "Keep" not in asked


def test_doctor_names_the_command_once():
    install("claude-code", "--hooks")
    install("codex", "--hooks")
    install("gemini", "--no-keep")
    install("cursor", "--hooks")

    (note,) = find_notes()
    command = note["hint"].split("`")[1]

    assert not note["warning"]
    assert command == f"cortex install --client claude-code --client codex {KEEP}"
    read_json(*command.split()[1:])
    assert find_notes() == []


def test_doctor_keeps_the_scope():
    install("claude-code", "--hooks", "--scope=project")

    assert f"--client claude-code --scope project {KEEP}`" in find_notes()[0]["hint"]


def test_doctor_tells_users_of_the_plugin(home):
    write(home / SETTINGS, {"enabledPlugins": {"cortex@cortex": True}})
    assert f"--client claude-code {KEEP}`" in find_notes()[0]["hint"]

    install("claude-code", "--no-keep")
    assert find_notes() == []


@pytest.mark.parametrize("options", [["--dry-run"], ["--yes"], []])
def test_discovery_mentions_sessions_until_one_is_kept(options):
    def discover():
        return cortex("import", "--discover", *options)[2]

    Path("AGENTS.md").write_text("# Rules\n\nRun the linter before each commit.\n")
    assert KEEP not in discover()

    say(DECISION)
    (line,) = [line for line in discover().splitlines() if f"`cortex install {KEEP}`" in line]
    assert "1 past session" in line

    install("claude-code", KEEP)
    assert KEEP not in discover()


def answer_no(monkeypatch):
    questions = []
    monkeypatch.setattr(terminal, "is_interactive", lambda: True)
    monkeypatch.setattr(terminal, "is_terminal", lambda stream: True)
    monkeypatch.setattr(terminal, "ask", questions.append)
    return questions


def test_question_to_forget_a_turn_names_it(monkeypatch):
    say(DECISION)
    install("claude-code", KEEP)
    (hit, *_) = json.loads(cortex("search", "invoices", "--json")[1])["hits"]
    questions = answer_no(monkeypatch)

    cortex("forget", hit["fact"]["id"])

    assert questions == ["Permanently erase this turn? This cannot be undone. [y/N]"]
    assert is_found()


def test_mistyped_thread_gets_a_hint():
    say(DECISION)
    install("claude-code", KEEP)

    assert "--thread must match exactly" in cortex("forget", "--thread", "session:1234", "--yes")[2]
    assert is_found()


def test_turning_it_off_is_explained_before_the_question(monkeypatch):
    install("claude-code", KEEP)
    answer_no(monkeypatch)

    _, _, err = cortex("install", "--no-keep-conversations")

    assert FORGET in " ".join(err.split())
