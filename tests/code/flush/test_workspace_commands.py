"""The commands of a workspace: who sets and runs them, where they run, and their limits."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.code.flush.drafts import REMOTE_WRITER, edit
from tests.code.sessions.shop import merge, start
from tests.kills import run_until_step
from tests.repositories import Repository

from cortex.code.commands import shell
from cortex.errors import Forbidden, NotFound, SyncConflict
from cortex.requests import ListCommandRuns, RunCommand, RunFlush, SetCommand, UnsetCommand

CHECKED_FLUSH = RunFlush(tree="draft", checks=("test",))


def test_command_runs_on_a_copy_and_its_result_is_stored(shop: Repository) -> None:
    edit(shop, {"notes.txt": "two\n"})
    shop.ask(SetCommand(name="test", command="cat - notes.txt; pwd >&2; exit 3"))

    virtual = shop.ask(RunCommand(name="test", tree="draft"))
    real = shop.ask(RunCommand(name="test"))
    shop.ask(UnsetCommand(name="test"))
    shop.home.close()

    text, folder = virtual.output.splitlines()
    assert text == "two"
    assert not Path(folder).exists()
    assert virtual.outcome == "failed"
    assert virtual.exit_code == 3
    assert real.output == f"one\n{shop.root}\n"
    assert shop.ask(ListCommandRuns()).runs == [real, virtual]
    with pytest.raises(NotFound):
        shop.ask(RunCommand(name="test"))


def test_remote_writer_can_only_run_allowed_commands(shop: Repository) -> None:
    shop.ask(SetCommand(name="test", command="true"))
    shop.ask(SetCommand(name="open", command="true", allow_remote=True))

    for job in (SetCommand(name="x", command="true"), RunCommand(name="test"), CHECKED_FLUSH):
        with pytest.raises(Forbidden):
            shop.ask(job, **REMOTE_WRITER)
    assert shop.ask(RunCommand(name="open"), **REMOTE_WRITER).ok


def test_flush_requires_checks_to_pass_on_the_merged_result(shop: Repository) -> None:
    edit(shop, {"notes.txt": "two\n"})
    shop.ask(SetCommand(name="test", command="grep two notes.txt && grep mine old.txt"))

    assert shop.ask(CHECKED_FLUSH).ok is False
    assert (shop.root / "notes.txt").read_text() == "one\n"
    assert shop.write({"old.txt": "mine\n"}).ask(CHECKED_FLUSH).flushed


def test_others_work_during_a_check_and_unchecked_changes_are_not_flushed(shop: Repository, tmp_path: Path) -> None:
    os.mkfifo(gate := tmp_path / "gate")
    shop.ask(SetCommand(name="test", command=f"cat '{gate}'", timeout_seconds=60))

    with ThreadPoolExecutor() as threads:
        flush = threads.submit(shop.ask, CHECKED_FLUSH)
        with gate.open("w"):
            edit(shop, {"notes.txt": "two\n"})

    with pytest.raises(SyncConflict, match="during the checks"):
        flush.result()


def test_time_and_output_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shell, "OUTPUT_BYTES_MAX", 1 << 20)

    slow = shell.run_shell("sleep 60", tmp_path, os.environ, 0.01, int)
    endless = shell.run_shell("echo start; yes", tmp_path, os.environ, 60, int)

    assert slow.outcome == "timeout"
    assert endless.outcome == "too_much_output"
    assert endless.output.startswith("start\n")
    assert len(endless.output) < shell.KEPT_START_BYTES + shell.KEPT_END_BYTES + 50


def test_a_command_ends_when_cortex_is_killed(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    command = "(touch started; sleep 60; echo survived) >pipe & wait"

    def die_once_started() -> None:
        if (tmp_path / "started").exists():
            os.kill(os.getpid(), 9)

    assert run_until_step(lambda: shell.run_shell(command, tmp_path, os.environ, 90, die_once_started), None) is None

    os.set_blocking(reader, True)
    with os.fdopen(reader) as pipe:
        assert pipe.read() == ""


def test_command_line_in_place_of_a_name_gets_a_usable_hint(shop: Repository) -> None:
    start(shop).write({"notes.txt": "two\n"})

    with pytest.raises(NotFound) as refused:
        merge(shop, check_with="pytest -q")

    assert "cortex command set NAME 'pytest -q'" in refused.value.hint
