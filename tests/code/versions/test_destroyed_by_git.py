"""A restore brings back what git destroyed, a hook keeps it without a worker, and a gap in watching is reported."""

import json

import pytest

from cortex.code.vfs import jobs
from cortex.integrations.clients import HOSTS
from cortex.integrations.hooks import command, error_log
from repositories import CodeHome, Repository

LOOK = jobs.ShowFileHistory()
WORK = {"a": "edit a", "b": "edit b", "new": "added"}


def read_files(tree):
    return {file.name: file.read_text() for file in tree.root.glob("[!.]*")}


@pytest.fixture
def shop(repository):
    repository.write({"a": "a1", "b": "b1", "c": "c1"}).commit()
    repository.git("checkout", "-qb", "other")
    repository.write({"a": "a other", "c": "c other", "only": "other"}).commit()
    repository.git("checkout", "-q", "main")
    return repository.write({"a": "a2", "c": "c2"}).commit()


@pytest.mark.parametrize(
    "commands",
    [
        "reset -q --hard HEAD~1",
        "checkout -qf other; checkout -q main",
        "switch -q --discard-changes other; clean -fdq",
        "stash -qu; stash drop -q",
        "reset -q --hard; reset -q --hard other; clean -fdq; reset -q --hard HEAD@{1}",
    ],
)
def test_a_restore_brings_back_the_edits_and_no_committed_file(shop, commands):
    shop.write(WORK).ask(LOOK)
    for words in commands.split(";"):
        shop.git(*words.split())
        shop.ask(LOOK)
    expected = read_files(shop) | WORK

    restored = shop.ask(jobs.RestoreFiles(path="."))

    assert (expected, True) == (read_files(shop), restored.ok)


def test_a_draft_that_was_finished_and_committed_is_not_lost(shop):
    shop.write({"a": "draft"}).ask(LOOK)
    shop.write({"a": "final"}).commit()

    restored = shop.ask(jobs.RestoreFiles(path="."))

    assert ([], False) == (restored.files, restored.ok)


def test_a_file_with_new_edits_is_named_and_left_alone(shop):
    shop.write(WORK).ask(LOOK)
    shop.git("reset", "-q", "--hard")
    shop.ask(LOOK)

    restored = shop.write({"a": "newer"}).ask(jobs.RestoreFiles(path="."))

    assert (["b"], ["a"], False) == ([file.path for file in restored.files], list(restored.skipped), restored.ok)


@pytest.mark.parametrize("host", [host for host in HOSTS if host.hooks], ids=lambda host: host.name)
def test_the_hook_before_a_shell_command_keeps_the_work_and_decides_nothing(shop, host, monkeypatch):
    tool = (host.shell_hook.matcher or "run_in_terminal").partition("|")[0]
    event = {"cwd": str(shop.root), "transcript_path": "", "tool_name": tool, "tool_input": {"command": "git reset"}}
    monkeypatch.setenv("CORTEX_HOME", str(shop.home.settings.home))
    monkeypatch.setattr(command, "_standard_input", lambda: json.dumps(event).encode())
    shop.write(WORK)

    reply = command._answer([host.name, host.shell_hook.event, "--code"])
    shop.git("reset", "-q", "--hard")
    shop.git("clean", "-fdq")

    assert (["{}"] if host.name == "cursor" else [], []) == (reply, error_log.read_lines(shop.home.settings.home))
    assert shop.ask(jobs.RestoreFiles(path=".")).ok
    assert WORK | {"c": "c2"} == read_files(shop)


def test_a_restore_says_since_when_nothing_was_watching(tmp_path):
    with CodeHome(tmp_path / "home", code_worker="on") as home:
        shop = Repository(tmp_path / "shop", home).write({"a": "old"}).commit()
        shop.ask(jobs.ShowVersionsStatus())
        home.close()
        shop.write({"a": "unseen"}).git("reset", "-q", "--hard")

        done = shop.run_cli("vfs", "restore", ".")

    assert 1 == done.returncode
    assert "Nothing was watching since 2" in done.stdout
