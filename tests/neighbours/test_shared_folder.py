"""Cortex's folder behind a second mount that passes no file locks."""

import json
import re
import signal
import subprocess
import sys
from contextlib import closing, contextmanager

import pytest
from tests import forked
from tests.neighbours.shared_folder import HASTY_CORTEX, SHORT_SILENCE, build_command, build_environment, mount_again

import cortex
from cortex.db.connect import connect
from cortex.errors import Unavailable
from cortex.trust.witness_server.state import open_witness
from suites import needs_program

pytestmark = needs_program("bindfs")

UNAVAILABLE = 3
BOTH_WAYS = pytest.mark.parametrize(("first", "second"), [("disk", "guest"), ("guest", "disk")])
# Stores each line of its input, and prints the result.
HOLDER = """
import sys, cortex
with cortex.open() as memory:
    for line in sys.stdin:
        try:
            memory.store(line.strip())
            print("stored", flush=True)
        except cortex.CortexError as error:
            print(error.message, flush=True)
"""
# Takes over from a stopped process after its first line of input.
TAKER = f"{SHORT_SILENCE}input(){HOLDER}"


class Sides:
    """The homes of a host and of its guest, which are the same folder."""

    def __init__(self, folder):
        self.folder = folder
        self.project = folder / "project"
        self.has_silent_holder = False

    def run(self, side, *words):
        environment = build_environment(self.folder / side)
        command = [*HASTY_CORTEX, *words] if self.has_silent_holder else build_command(*words)
        return forked.run(command, cwd=self.project, env=environment, capture_output=True, text=True)

    def list_facts(self, side):
        listed = self.run(side, "--json", "list")
        assert listed.returncode == 0, listed.stderr
        return sorted(fact["content"] for fact in json.loads(listed.stdout)["facts"])

    @contextmanager
    def hold_open(self, side, program=HOLDER):
        options = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "cwd": self.project}
        with forked.Popen(
            [sys.executable, "-c", program], env=build_environment(self.folder / side), **options
        ) as holder:
            try:
                yield holder
            finally:
                holder.send_signal(signal.SIGCONT)


def store(holder, text):
    print(text, file=holder.stdin, flush=True)
    return holder.stdout.readline().strip()


@pytest.fixture
def sides(tmp_path):
    (tmp_path / "disk").mkdir()
    (tmp_path / "project").mkdir()
    with mount_again(tmp_path / "disk", tmp_path / "guest"):
        yield Sides(tmp_path)


@BOTH_WAYS
def test_other_side_is_refused_until_the_database_is_closed(sides, first, second):
    with sides.hold_open(first) as holder:
        assert store(holder, "Alpha") == "stored"
        refused = sides.run(second, "store", "Refused")
        assert sides.run(first, "store", "Beta").returncode == 0
        assert store(holder, "Gamma") == "stored"

    assert refused.returncode == UNAVAILABLE
    assert f"process {holder.pid} on " in refused.stderr
    assert "`cortex serve`" in refused.stderr
    assert "`cortex connect`" in refused.stderr
    assert sides.run(second, "store", "Delta").returncode == 0
    assert sides.list_facts(first) == ["Alpha", "Beta", "Delta", "Gamma"]
    assert list(sides.folder.glob("disk/**/*.mount-lock")) == []


def test_sides_take_turns_without_a_pause(sides):
    """The guest's kernel caches file sizes for a second, and each store here makes the file grow."""
    texts = [f"Fact {number} " + f"word{number} " * 2_000 for number in range(20)]
    for number, text in enumerate(texts):
        with cortex.open(sides.folder / ("disk", "guest")[number % 2] / "a.db", embedder_kind="none") as memory:
            memory.store(text)

    with cortex.open(sides.folder / "disk/a.db", embedder_kind="none") as memory:
        assert len(memory.list_facts(limit=50)) == len(texts)
        assert memory.doctor().ok


@pytest.mark.parametrize("first", ["disk", "guest"])
@pytest.mark.parametrize("second", ["disk", "guest"])
def test_crash_locks_nobody_out(sides, first, second):
    with sides.hold_open(first) as holder:
        assert store(holder, "Alpha") == "stored"
        holder.kill()
    database = sides.folder / "disk/.cortex/cortex.db"
    before = database.stat()
    sides.has_silent_holder = True

    assert sides.run(second, "store", "Beta").returncode == 0

    assert sides.list_facts(first) == ["Alpha", "Beta"]
    assert database.stat().st_mode == before.st_mode
    # Only another side has to wait and take over.
    assert (database.stat().st_ino == before.st_ino) == (first == second)


def test_recreated_container_continues(sides):
    with mount_again(sides.folder / "disk", sides.folder / "old"), sides.hold_open("old") as holder:
        assert store(holder, "Alpha") == "stored"
        holder.kill()
    sides.has_silent_holder = True

    assert sides.run("guest", "store", "Beta").returncode == 0
    assert sides.list_facts("guest") == ["Alpha", "Beta"]


@BOTH_WAYS
def test_suspended_process_stops_after_a_takeover(sides, first, second):
    with sides.hold_open(first) as suspended, sides.hold_open(second, TAKER) as taker:
        assert store(suspended, "Alpha") == "stored"
        suspended.send_signal(signal.SIGSTOP)
        assert store(taker, "\nBeta") == "stored"
        suspended.send_signal(signal.SIGCONT)

        assert re.search("was replaced|another system took over", store(suspended, "Refused"))

        suspended.communicate()
        assert store(taker, "Gamma") == "stored"
        taker.kill()  # The last fact is then only in the log, which the other process must have left alone.
    assert sides.list_facts(second) == ["Alpha", "Beta", "Gamma"]


@BOTH_WAYS
def test_write_that_was_suspended_cannot_damage_the_database(sides, first, second):
    """The process stops between its last check and its commit, which then overwrites the end of the log."""
    stop_in_commit = """
import signal, apsw
is_armed = []
has_stored = []
def note_change(action, database, table, row):
    # A background thread may commit first, so wait for the store's own transaction.
    if is_armed and action == apsw.SQLITE_INSERT and table == "revision":
        has_stored.append(row)
def stop():
    if is_armed and has_stored:
        is_armed.clear()
        print("stopping", flush=True)
        signal.raise_signal(signal.SIGSTOP)
    return False
apsw.connection_hooks.append(lambda connection: connection.set_update_hook(note_change))
apsw.connection_hooks.append(lambda connection: connection.set_commit_hook(stop))
"""
    program = stop_in_commit + HOLDER.replace("        try:", "        is_armed += line.count('!') * [1]\n        try:")
    with sides.hold_open(first, program) as suspended, sides.hold_open(second, TAKER) as taker:
        assert store(suspended, "Alpha") == "stored"
        assert store(suspended, "Never acknowledged!") == "stopping"
        assert store(taker, "\nBeta") == "stored"
        suspended.send_signal(signal.SIGCONT)

        assert "another system took over" in suspended.stdout.readline()

        suspended.communicate()
        taker.kill()
    assert sides.list_facts(second) == ["Alpha", "Beta"]
    assert sides.run(second, "ledger", "verify").returncode == 0


def test_guest_is_refused_while_its_suspended_process_has_the_old_files(sides):
    with sides.hold_open("guest") as suspended:
        assert store(suspended, "Alpha") == "stored"
        suspended.send_signal(signal.SIGSTOP)
        sides.has_silent_holder = True
        assert sides.run("disk", "store", "Beta").returncode == 0
        refused = sides.run("guest", "store", "Refused")

    assert "still has the old file open" in refused.stderr
    assert sides.list_facts("guest") == ["Alpha", "Beta"]


@BOTH_WAYS
def test_restore_from_the_other_side_changes_nothing(sides, first, second):
    with sides.hold_open(first) as holder:
        assert store(holder, "Alpha") == "stored"
        assert sides.run(first, "backup", "old.db").returncode == 0
        assert store(holder, "Beta") == "stored"
        refused = sides.run(second, "restore", "old.db")

    assert refused.returncode == UNAVAILABLE
    assert "through another mount" in refused.stderr
    assert sides.list_facts(second) == ["Alpha", "Beta"]


def test_guest_alone_backs_up_forgets_and_restores(sides):
    backup = sides.folder / "guest/old.db"
    assert sides.run("guest", "store", "Alpha").returncode == 0
    beta = json.loads(sides.run("guest", "--json", "store", "Beta").stdout)["id"]
    for words in (["backup", backup], ["store", "Gamma"], ["forget", beta, "--yes"], ["restore", backup], ["doctor"]):
        result = sides.run("guest", *words)
        assert result.returncode == 0, result.stderr

    assert sides.list_facts("guest") == ["Alpha"]


def test_workspace_is_refused_on_the_other_side(sides):
    subprocess.run(["git", "init", "-q", sides.project], check=True)
    program = HOLDER.replace("memory.store(line.strip())", "memory.vfs_write('notes.txt', line)")
    with sides.hold_open("disk", program) as holder:
        assert store(holder, "Alpha") == "stored"
        refused = sides.run("guest", "--db", sides.folder / "guest/.cortex/other.db", "vfs", "history", "notes.txt")

    assert refused.returncode == UNAVAILABLE
    assert "work.db" in refused.stderr
    assert "`cortex connect`" in refused.stderr


def test_remounted_repository_keeps_its_file_versions(sides):
    subprocess.run(["git", "init", "-q", sides.project], check=True)
    source = sides.project
    (sides.folder / "spare").mkdir()
    with mount_again(source, sides.folder / "workspace") as sides.project:
        (sides.project / "notes.txt").write_text("First")
        assert sides.run("guest", "vfs", "snapshot", "kept").returncode == 0
        (sides.project / "notes.txt").write_text("Second")

    # The first mount takes the device number that the repository had.
    with mount_again(source, sides.folder / "spare"), mount_again(source, sides.project):
        restored = sides.run("guest", "vfs", "restore", "notes.txt", "--source", "kept")

    assert restored.returncode == 0, restored.stderr
    assert (source / "notes.txt").read_text() == "First"


def test_project_is_not_renamed_without_its_workspace(sides):
    subprocess.run(["git", "init", "-q", sides.project], check=True)
    for words in (["store", "Alpha"], ["code", "index"]):
        assert sides.run("disk", "--project", "old", *words).returncode == 0
    (workspace,) = sides.folder.glob("disk/.cortex/code/*/work.db")

    with closing(connect(workspace, busy_timeout_ms=0)):
        refused = sides.run("guest", "project", "rename", "old", "new")

    assert "through another mount" in refused.stderr
    assert "Alpha" in sides.run("guest", "--project", "old", "list").stdout
    assert "new" not in sides.run("guest", "projects").stdout


def test_holder_stops_if_its_lock_file_is_deleted(sides):
    with sides.hold_open("disk") as holder:
        assert store(holder, "Alpha") == "stored"
        (sides.folder / "disk/.cortex/cortex.db.mount-lock").unlink()

        assert "its lock file was deleted" in store(holder, "Refused")

    assert sides.list_facts("guest") == ["Alpha"]


def test_witness_state_is_refused_on_the_other_side(sides):
    state, _ = open_witness(sides.folder / "disk/witness.db", "example.org/witness")
    with closing(state), pytest.raises(Unavailable, match="through another mount"):
        open_witness(sides.folder / "guest/witness.db", "example.org/witness")


def test_doctor_names_a_shared_file_system(sides):
    assert sides.run("disk", "store", "Alpha").returncode == 0

    on_guest = sides.run("guest", "doctor")

    assert on_guest.returncode == 0
    assert "is on fuse, so only one system at a time" in on_guest.stdout
    assert "one system at a time" not in sides.run("disk", "doctor").stdout


def test_database_that_is_mounted_without_its_folder_is_refused(sides):
    assert sides.run("disk", "store", "Alpha").returncode == 0
    alone = sides.project / "alone.db"
    alone.touch()
    script = 'mount --bind "$0" alone.db && exec "$@"'
    command = build_command("--db", alone, "store", "Refused")
    database = sides.folder / "disk/.cortex/cortex.db"

    refused = subprocess.run(
        ["unshare", "--mount", "sh", "-c", script, database, *command],
        cwd=sides.project,
        capture_output=True,
        text=True,
        check=False,
    )

    assert refused.returncode == UNAVAILABLE
    assert "mount the folder that contains it" in refused.stderr
