"""A container or sandbox shares Cortex's folder with the host, but may see other files. These are real namespaces."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
from tests.resident.machines import CORTEX, Machine, is_gone, wait_until

from cortex.base import channel, resident
from cortex.base.system.daemon.launch import await_greeting
from repositories import CodeHome, Repository
from suites import needs_program, skip_for_privilege

pytestmark = [
    needs_program("unshare", "apt-get install util-linux"),
    needs_program("nsenter", "apt-get install util-linux"),
]

UNSHARE = ["unshare", "--mount"] if sys.platform == "linux" and os.geteuid() == 0 else ["unshare", "-Urm"]
NO_RESIDENT = {"CORTEX_RESIDENT": "off"}


class Side:
    """Runs commands in a folder. `prefix` enters or creates a namespace."""

    def __init__(self, machine: Machine, folder: Path, prefix: list[str], environ: dict[str, str]) -> None:
        self._environ = machine.environ | environ
        self.prefix = [*prefix, "sh", "-c", 'cd "$0" && exec "$@"', str(folder)]
        self._imports = machine.folder / "imports"

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        self._imports.write_text("")
        command = [*self.prefix, sys.executable, "-P", "-c", CORTEX, self._imports, *words]
        return subprocess.run(command, env=self._environ, capture_output=True, text=True, check=False)

    def ask(self, *words: str) -> Any:
        result = self.run(*words, "--json")
        assert result.returncode == 0, result
        return json.loads(result.stdout)

    def list_symbols(self) -> list[str]:
        return [hit["name"] for hit in self.ask("code", "search", "def $F()", "--mode", "pattern")["results"]]

    @property
    def was_forwarded(self) -> bool:
        return "msgspec" not in self._imports.read_text().split()


Container = Callable[..., Side]


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    if subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode:
        skip_for_privilege("cannot create a mount namespace")
    with closing(Machine(tmp_path)) as machine:
        make_repository(machine.work, "on_host")
        yield machine


@pytest.fixture
def host(machine: Machine) -> Side:
    return Side(machine, machine.work, [], NO_RESIDENT)


@pytest.fixture
def container(machine: Machine) -> Iterator[Container]:
    """Create namespaces that last until the test ends. The shell commands in `mounts` run in the home folder."""
    with ExitStack() as stack:

        def create(mounts: str, folder: str = "work", environ: dict[str, str] = NO_RESIDENT) -> Side:
            command = [*UNSHARE, "sh", "-ec", f"{mounts}; echo ready; exec cat"]
            holder = subprocess.Popen(command, cwd=machine.folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            stack.enter_context(holder)
            assert holder.stdout.readline() == b"ready\n"
            user = [] if os.geteuid() == 0 else ["--user", "--preserve-credentials"]
            return Side(machine, machine.folder / folder, ["nsenter", f"--target={holder.pid}", "-m", *user], environ)

        yield create


def make_repository(root: Path, function: str) -> Repository:
    repository = Repository(root, CodeHome(root.parent))
    return repository.write({"src/app.py": f"def {function}():\n    pass\n"}).commit()


def list_worker_pids(machine: Machine) -> list[int]:
    pids = []
    for address in (machine.home / "code/.worker").glob("*.address"):
        if greeted := await_greeting(address, lambda: None):
            greeted[0].close()
            pids.append(greeted[1].pid)
    return sorted(pids)


def make_sandbox(
    machine: Machine, mounts: str, environ: dict[str, str] = NO_RESIDENT, parent: Side | None = None
) -> Side:
    """Return a side that creates a namespace for each command, as the agents' sandboxes do."""
    prefix = [*UNSHARE, "sh", "-ec", f'cd "$HOME"; {mounts}; exec "$@"', "sh"]
    return Side(machine, machine.work, [*parent.prefix, *prefix] if parent else prefix, environ)


def test_repository_at_another_path(machine: Machine, host: Side, container: Container) -> None:
    guest = container("mkdir workspace; mount --bind work workspace; mount -t tmpfs none work", "workspace")
    session = host.ask("session", "start", "fix")["session"]
    link = Path(session["folder"], ".git").read_text()

    assert guest.list_symbols() == ["on_host"]
    workers = list_worker_pids(machine)
    guest.ask("session", "clean")
    refused = guest.run("session", "status", "fix", "--workspace", "work")

    assert "in another container" in refused.stderr
    assert Path(session["folder"], ".git").read_text() == link
    assert [entry["root"] for entry in guest.ask("workspace", "list")["workspaces"]] == [
        str(machine.work),
        str(machine.folder / "workspace"),
    ]
    assert host.list_symbols() == ["on_host"]
    assert host.ask("session", "show", "fix")["session"] == session
    assert len(workers) == 2
    assert list_worker_pids(machine) == workers


@pytest.mark.parametrize("hide_proc", ["true", "mount -t tmpfs none /proc"], ids=["with proc", "without proc"])
def test_other_repository_at_same_path(machine: Machine, host: Side, container: Container, hide_proc: str) -> None:
    make_repository(machine.folder / "other", "in_guest")
    guest = container(f"mount --bind other work; {hide_proc}")

    assert host.list_symbols() == ["on_host"]
    assert guest.list_symbols() == ["in_guest"]
    assert host.list_symbols() == ["on_host"]
    assert len(host.ask("workspace", "list")["workspaces"]) == 2
    assert len(host.ask("vfs", "history", "src/app.py")["versions"]) == 1


def test_two_containers_without_proc(machine: Machine, container: Container) -> None:
    make_repository(machine.folder / "other", "in_guest")
    first = container("mount -t tmpfs none /proc")
    second = container("mount --bind other work; mount -t tmpfs none /proc")

    assert first.list_symbols() == ["on_host"]
    assert second.list_symbols() == ["in_guest"]


def test_recreated_container_keeps_its_workspace(machine: Machine, host: Side, container: Container) -> None:
    make_repository(machine.folder / "other", "in_guest")
    host.list_symbols()
    container("mount --bind other work").ask("session", "start", "fix")

    sessions = container("mount --bind other work").ask("session", "list")["sessions"]

    assert [session["name"] for session in sessions] == ["fix"]
    assert host.ask("session", "list")["sessions"] == []
    assert host.run("workspace", "delete", "work-2", "--force").returncode == 0


def test_new_clone_at_same_path_keeps_its_workspace(machine: Machine, host: Side) -> None:
    host.list_symbols()
    machine.work.rename(machine.folder / "old")
    make_repository(machine.work, "cloned")

    assert host.list_symbols() == ["cloned"]
    assert len(host.ask("workspace", "list")["workspaces"]) == 1


def test_home_on_a_new_disk_keeps_its_workspace(machine: Machine, host: Side, container: Container) -> None:
    host.ask("session", "start", "fix")
    host.ask("stop")

    moved = container(
        "mkdir disk; cp -a .cortex work disk; mount --bind disk/.cortex .cortex; mount --bind disk/work work"
    )

    assert [session["name"] for session in moved.ask("session", "list")["sessions"]] == ["fix"]
    assert len(moved.ask("workspace", "list")["workspaces"]) == 1


def test_drive_at_a_new_path_keeps_its_workspace(machine: Machine, container: Container) -> None:
    for name in ("first", "second"):
        (machine.folder / name).mkdir()
    before = container("mount --bind work first", "first", NO_RESIDENT | {"CORTEX_CODE_WORKER": "off"})
    before.list_symbols()
    remount = 'cd "$HOME"; umount first; mount --bind work second; exec "$@"'
    after = Side(machine, machine.folder / "second", [*before.prefix, "sh", "-ec", remount, "sh"], NO_RESIDENT)

    assert after.list_symbols() == ["on_host"]
    assert len(Side(machine, machine.folder, [], NO_RESIDENT).ask("workspace", "list")["workspaces"]) == 1


def test_hidden_session_is_not_taken_for_removed(machine: Machine, host: Side, container: Container) -> None:
    folder = Path(host.ask("session", "start", "fix")["session"]["folder"])
    guest = container(f"mount -t tmpfs none {folder.parent}")

    refused = guest.run("session", "abandon", "fix")

    assert "the session fix is in another container" in refused.stderr
    assert [session["name"] for session in guest.ask("session", "list")["sessions"]] == ["fix"]
    assert host.ask("session", "show", "fix")["session"]["ended_at"] is None


def test_killed_write_in_a_hidden_worktree_is_left_to_its_side(
    machine: Machine, host: Side, container: Container
) -> None:
    tree = machine.folder / "trees/fix"
    subprocess.run(["git", "worktree", "add", "-q", tree], cwd=machine.work, check=True)
    kill_before_commit = (
        "from cortex.code.journal import recovery; recovery.mark_committed = lambda *_: os.kill(os.getpid(), 9)"
    )
    without_processes = NO_RESIDENT | {"CORTEX_CODE_WORKER": "off"}
    dying = Side(machine, tree, [], without_processes | {"BEFORE": kill_before_commit})
    assert dying.run("vfs", "move", "src/app.py", "src/moved.py").returncode == -signal.SIGKILL
    assert not (tree / "src/app.py").exists()

    refused = container("mount -t tmpfs none trees", environ=without_processes).run("vfs", "history")

    assert f"{tree} is in another container" in refused.stderr
    host.ask("vfs", "history")
    assert [path.name for path in (tree / "src").iterdir()] == ["app.py"]


def test_forget_ends_the_resident_process_of_a_container(machine: Machine, host: Side, container: Container) -> None:
    (machine.folder / "guest-home").mkdir()
    guest = container("mount --bind .cortex guest-home", environ={"CORTEX_HOME": str(machine.folder / "guest-home")})
    fact = guest.ask("store", "The launch date is a secret")
    (lock,) = wait_until(
        lambda: [path for path in machine.home.glob(".resident/*.listening") if b"pid:" in path.read_bytes()]
    )
    pid = int(lock.read_text().split()[0])
    assert not is_gone(pid)

    host.ask("forget", fact["id"], "--yes")

    wait_until(lambda: is_gone(pid))


def test_worker_does_not_watch_folders_of_other_side(machine: Machine, container: Container) -> None:
    (machine.folder / "plain").mkdir()
    (machine.folder / "plain/app.py").write_text("def on_host(): pass\n")
    host = Side(machine, machine.folder / "plain", [], NO_RESIDENT)
    host.list_symbols()
    host.ask("stop")
    (watched,) = machine.home.glob("code/plain-*/watched.json")
    before = watched.read_text()
    guest = container("mount -t tmpfs none plain")

    guest.list_symbols()
    guest.ask("stop")

    assert watched.read_text() == before
    assert len(host.ask("vfs", "history", "app.py")["versions"]) == 1


def test_sandbox_with_same_files_uses_processes_of_host(machine: Machine, container: Container) -> None:
    host = container("true", environ={})  # Other tests' mounts must not appear on the host alone.
    host.list_symbols()
    wait_until(machine.find_pid)
    workers = list_worker_pids(machine)
    mounts = "mount --bind work work; mount --bind work/.git work/.git; mount --bind /dev/null work/.git/COMMIT_EDITMSG"
    forwarding = make_sandbox(machine, mounts, {}, host)

    assert forwarding.list_symbols() == ["on_host"]
    assert forwarding.was_forwarded
    assert make_sandbox(machine, mounts, parent=host).ask("code", "status")["in_worker"]
    assert make_sandbox(machine, mounts, parent=host).run("lock", "take", "src/app.py").returncode == 0
    assert (machine.home / "code/.worker/worker.log").read_text().count("started") == 1
    assert list_worker_pids(machine) == workers


def test_mount_inside_repository_is_not_served_by_host(machine: Machine, container: Container) -> None:
    make_repository(machine.folder / "other", "in_guest")
    host = Side(machine, machine.work, [], {})
    host.list_symbols()
    wait_until(machine.find_pid)
    guest = container("mount --bind other/src work/src", environ={})

    assert guest.list_symbols() == ["in_guest"]
    assert not guest.was_forwarded
    assert host.list_symbols() == ["on_host"]
    assert host.was_forwarded


def test_ended_sandbox_leaves_no_process(machine: Machine) -> None:
    sandbox = make_sandbox(machine, "true", {})

    assert sandbox.list_symbols() == ["on_host"]
    pids = [*list_worker_pids(machine), wait_until(machine.find_pid)]

    assert wait_until(lambda: all(map(is_gone, pids)))


def test_pid_from_other_namespace_is_not_used(machine: Machine) -> None:
    Side(machine, machine.work, [], {}).list_symbols()
    wait_until(machine.find_pid)
    program = (
        "import pathlib, sys, cortex.base.resident as resident; print(resident.find_pid(pathlib.Path(sys.argv[1])))"
    )

    inside = subprocess.check_output(
        [*UNSHARE, "--pid", "--fork", "--mount-proc", sys.executable, "-c", program, machine.home], text=True
    )

    assert inside == "None\n"


def test_socket_in_other_temporary_folder_is_out_of_reach(machine: Machine) -> None:
    machine.home = machine.folder / ("too-long-for-a-socket" * 5)
    machine.environ["CORTEX_HOME"] = str(machine.home)
    Side(machine, machine.work, [], {}).list_symbols()
    wait_until(machine.find_pid)
    files = resident.locate_files(machine.home)
    program = "import pathlib, sys, cortex.base.resident as r; print(r.is_out_of_reach(r.locate_files(pathlib.Path(sys.argv[1]))))"
    hide_socket = [
        "sh",
        "-c",
        'mount -t tmpfs none "$0" && exec "$@"',
        Path(channel.read_address(files.address)).parent,
    ]

    inside = subprocess.check_output([*UNSHARE, *hide_socket, sys.executable, "-c", program, machine.home], text=True)

    assert inside == "True\n"
    assert not resident.is_out_of_reach(files)
