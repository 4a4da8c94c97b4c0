"""Fixtures shared by all tests."""

import gc
import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, chdir
from pathlib import Path
from typing import Any

import pytest
from hypothesis import settings

import forked
from cortex import verify
from cortex.base.system.agent_shell import CLIENT_BY_VARIABLE
from cortex.trust.votes import events
from database_template import database_template, use_database_template  # noqa: F401 - fixtures
from memory_harness import Clock, Memory
from nodes import Node, run_server
from repositories import CodeHome, Repository
from sampling import PROFILE
from suites import Suites, skip_for_privilege
from user_stores import contract_url, on_postgres, postgres  # noqa: F401 - fixtures

# Deadlines are off because a busy machine can be slow. A failure prints the blob that reproduces it.
# The quick profile is deterministic, and the full profile searches for new examples.
settings.register_profile("quick", deadline=None, print_blob=True, max_examples=20, derandomize=True)
settings.register_profile("full", deadline=None, print_blob=True)
settings.load_profile(PROFILE)
# A shell starts background jobs with SIGINT ignored. Subprocesses would inherit that, and tests could not interrupt
# them.
signal.signal(signal.SIGINT, signal.default_int_handler)

# With Python's default of 700 objects, a worker spends up to a tenth of its time on garbage collection.
gc.set_threshold(50_000)

MemoryFactory = Callable[..., Memory]


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Suites())


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exclude the collected tests and their imports from garbage collection, since they live until the run ends."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.fixture(scope="session", autouse=True)
def _home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Use a temporary home, so that no test reads or changes the developer's files and settings."""
    home = str(tmp_path_factory.mktemp("home"))
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith(("CORTEX_", "GIT_AUTHOR_", "GIT_COMMITTER_"))]:
            patch.delenv(name)
        for name in CLIENT_BY_VARIABLE:  # an agent may be running the tests
            patch.delenv(name, raising=False)
        patch.setenv("CORTEX_RESIDENT", "off")  # otherwise each test's home would start a resident process
        patch.setenv("HOME", home)
        patch.setenv("USERPROFILE", home)
        yield Path(home)


@pytest.fixture(scope="module", autouse=True)
def _empty_home(_home: Path) -> None:
    """Remove what other files' tests stored in that home. A private database there changes what a client may do."""
    shutil.rmtree(_home / ".cortex", ignore_errors=True)


@pytest.fixture(scope="session")
def empty_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("empty")


@pytest.fixture(autouse=True)
def _leave_checkout(empty_folder: Path) -> Iterator[None]:
    """Run outside this checkout, where Cortex would run git for the project and read its whole history."""
    with chdir(empty_folder):
        yield


@pytest.fixture(scope="session")
def shared_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A server shared by all tests. Each test must use unique projects and names, and leave the server running."""
    with run_server(tmp_path_factory.mktemp("shared")) as node:
        yield node


@pytest.fixture
def own_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A server without other tests' facts."""
    with run_server(tmp_path_factory.mktemp("own")) as node:
        yield node


@pytest.fixture
def forked_nodes() -> Iterator[None]:
    """Make the nodes of a local cluster, and the commands on them, start as forks."""
    from cortex.bench.cluster import local_node  # only the cluster tests need the benchmarks

    with forked.replace_popen(local_node):
        yield


@pytest.fixture
def clock() -> Clock:
    """The fake clock that all memories of a test share."""
    return Clock()


@pytest.fixture
def memory_factory(tmp_path: Path, clock: Clock) -> Iterator[MemoryFactory]:
    """A function that opens a memory in the test's folder. The memories are closed after the test."""
    with ExitStack() as stack:

        def open_one(name: str = "memory.db", **options: Any) -> Memory:
            return stack.enter_context(Memory(tmp_path / name, tmp_path / "home", clock, **options))

        yield open_one


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    """An open memory with a fake clock, `memory.clock`."""
    return memory_factory()


@pytest.fixture
def repository(tmp_path: Path) -> Iterator[Repository]:
    """An empty git repository named `shop`, with a code memory of its own."""
    with CodeHome(tmp_path / "home") as home:
        yield Repository(tmp_path / "shop", home)


@pytest.fixture
def libsodium(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the offline verifier check signatures with libsodium, because its pure Python code is slow."""
    monkeypatch.setattr(verify, "verify_ed25519", events.is_valid_signature)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A file system of 1,900 KiB. The test is skipped if mounting is not permitted."""
    folder = tmp_path / "small"
    folder.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=1900k", "tmpfs", str(folder)]
    try:
        subprocess.run(mount, check=True, capture_output=True)
    except OSError, subprocess.CalledProcessError:
        skip_for_privilege("cannot mount a file system")
    yield folder
    subprocess.run(["umount", "--lazy", str(folder)], check=True)
