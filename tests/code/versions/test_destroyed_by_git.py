"""A restore brings back what git destroyed, a hook keeps it without a worker, and a gap in watching is reported."""

import json
import threading

import pytest

from cortex.code.vfs import jobs
from cortex.hooks import command, error_log
from cortex.integrations.clients import HOSTS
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
@pytest.mark.quick
def test_a_restore_brings_back_the_edits_and_no_committed_file(shop, commands):
    shop.write(WORK).ask(LOOK)
    for words in commands.split(";"):
        shop.git(*words.split())
        shop.ask(LOOK)
    expected = read_files(shop) | WORK

    restored = shop.ask(jobs.RestoreFiles(path="."))

    assert read_files(shop) == expected
    assert restored.ok is True


def test_a_draft_that_was_finished_and_committed_is_not_lost(shop):
    shop.write({"a": "draft"}).ask(LOOK)
    shop.write({"a": "final"}).commit()

    restored = shop.ask(jobs.RestoreFiles(path="."))

    assert restored.files == []
    assert restored.ok is False


def test_a_file_with_new_edits_is_named_and_left_alone(shop):
    shop.write(WORK).ask(LOOK)
    shop.git("reset", "-q", "--hard")
    shop.ask(LOOK)

    restored = shop.write({"a": "newer"}).ask(jobs.RestoreFiles(path="."))

    assert [file.path for file in restored.files] == ["b"]
    assert list(restored.skipped) == ["a"]
    assert restored.ok is False


@pytest.fixture
def run_hook(shop, monkeypatch):
    """Run the hook before a shell command, with no time limit that a busy machine could reach."""
    monkeypatch.setenv("CORTEX_HOME", str(shop.home.settings.home))

    def run(host="claude-code", name="PreToolUse", tool="Bash", seconds=600, wait=lambda: None, **fields):
        event = {
            "cwd": str(shop.root),
            "transcript_path": "",
            "tool_name": tool,
            "tool_input": {"command": "git reset"},
        }
        return command.answer_shell(
            [host, name, "--code"], lambda: wait() or json.dumps(event | fields).encode(), seconds
        )

    return run


@pytest.mark.parametrize("host", [host for host in HOSTS if host.shell_hook], ids=lambda host: host.name)
def test_pre_shell_hook_saves_work_without_a_permission_decision(shop, host, run_hook, capfd):
    shop.write(WORK)

    code = run_hook(host.name, host.shell_hook.event, (host.shell_hook.matcher or "run_in_terminal").partition("|")[0])
    shop.git("reset", "-q", "--hard")
    shop.git("clean", "-fdq")

    assert code == 0
    assert capfd.readouterr().out == ""
    assert error_log.read_lines(shop.home.settings.home) == []
    assert shop.ask(jobs.RestoreFiles(path=".")).ok
    assert read_files(shop) == WORK | {"c": "c2"}


def test_pre_shell_hook_skips_a_file_that_is_no_longer_tracked(shop, run_hook):
    shop.git("rm", "-q", "--cached", "a")
    shop.write({".gitignore": "a\n", "a": "private"})

    run_hook()

    assert [each.version for each in shop.ask(jobs.ShowFileHistory(path="a")).versions] == [1]


def test_cursor_gets_no_decision_from_the_hook_of_claude_code(shop, run_hook, capfd):
    shop.write(WORK)

    code = run_hook(tool="Shell", cursor_version="3")
    shop.git("reset", "-q", "--hard")

    assert code == 1
    assert capfd.readouterr().out == ""
    assert [file.path for file in shop.ask(jobs.RestoreFiles(path=".")).files] == ["a", "b"]


def test_a_restore_reports_a_hook_that_ran_out_of_time(shop, run_hook, monkeypatch):
    monkeypatch.setattr(command, "_AFTER_TIMEOUT_SECONDS", 600)
    released = threading.Event()
    shop.write({"a": "kept"})
    run_hook()
    shop.write(WORK)

    code = run_hook(tool="Read", seconds=0, wait=lambda: released.wait() and None)
    released.set()
    shop.git("reset", "-q", "--hard")
    run_hook()
    restored = shop.ask(jobs.RestoreFiles(path="."))

    assert code == 0
    assert restored.ok is False
    assert read_files(shop)["a"] == "kept"
    assert "A hook did not finish" in restored.notes[0]


@pytest.mark.parametrize("pull", ["pull -q --ff-only", "pull -q --rebase"])
def test_a_restore_after_a_pull_leaves_the_pulled_files(shop, tmp_path, pull):
    shop.git("clone", "-q", ".", str(tmp_path / "clone"))
    clone = Repository(tmp_path / "clone", shop.home)
    clone.write(WORK).ask(LOOK)
    shop.write({"a": "a3", "c": None, "d": "d3"}).commit()
    for words in ("reset -q --hard", "clean -fdq", pull):
        clone.git(*words.split())
        clone.ask(LOOK)

    assert clone.ask(jobs.RestoreFiles(path=".")).ok
    assert read_files(clone) == WORK | {"d": "d3"}


def test_a_restore_tells_edits_from_line_ends_that_git_converted(repository):
    repository.write({".gitattributes": "[ab] text eol=crlf\n", "a": "a1\r\n", "b": "b1\r\n"}).commit()
    repository.write({"a": "a2\r\n", "b": "b2\r\n"}).commit()
    repository.write({"a": "edit\r\n"}).ask(LOOK)
    repository.git("reset", "-q", "--hard", "HEAD~1")

    assert repository.ask(jobs.RestoreFiles(path=".")).ok
    assert [(repository.root / name).read_bytes() for name in "ab"] == [b"edit\r\n", b"b1\r\n"]


def test_restore_reports_when_watching_stopped(tmp_path):
    with CodeHome(tmp_path / "home", code_worker="on") as home:
        shop = Repository(tmp_path / "shop", home).write({"a": "old"}).commit()
        shop.ask(jobs.ShowVersionsStatus())
        home.close()
        shop.write({"a": "unseen"}).git("reset", "-q", "--hard")

        done = shop.run_cli("vfs", "restore", ".")

    assert done.returncode == 1
    assert "No watcher was running since 2" in done.stdout
