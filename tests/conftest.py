"""Fixtures that every folder of tests may use."""

import gc
import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from hypothesis import settings

from cortex import verify
from cortex.votes import events
from nodes import Node, running
from opened import Clock, Memory
from repositories import CodeHome, Repository
from sampling import PROFILE
from suites import Suites, skip_for_privilege

# A loaded machine is slow at times; that is no fault of the code under test. What fails is printed with what repeats it.
# The quick run is seeded, so that it says the same each time; the full one looks for new examples.
settings.register_profile("quick", deadline=None, print_blob=True, max_examples=20, derandomize=True)
settings.register_profile("full", deadline=None, print_blob=True)
settings.load_profile(PROFILE)
# A shell has what it starts in the background ignore Ctrl-C, and so would every process that a test starts and stops by it.
signal.signal(signal.SIGINT, signal.default_int_handler)

Opening = Callable[..., Memory]


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Suites())


def pytest_collection_finish() -> None:
    """Thousands of tests and all that they import stay to the end: the garbage collector need not visit them again."""
    gc.freeze()


@pytest.fixture(scope="session", autouse=True)
def _home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Whoever runs the tests has a home and settings of their own: no test reads them or writes there."""
    home = str(tmp_path_factory.mktemp("home"))
    with pytest.MonkeyPatch.context() as changed:
        for name in [name for name in os.environ if name.startswith(("CORTEX_", "GIT_AUTHOR_", "GIT_COMMITTER_"))]:
            changed.delenv(name)
        changed.setenv("CORTEX_RESIDENT", "off")  # each test's home would get a process of its own
        changed.setenv("HOME", home)
        changed.setenv("USERPROFILE", home)
        yield


@pytest.fixture(scope="session")
def shared_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node for all tests that need one as it is: each keeps to projects and names of its own, and leaves it running."""
    with running(tmp_path_factory.mktemp("shared")) as node:
        yield node


@pytest.fixture
def own_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A server without other tests' facts."""
    with running(tmp_path_factory.mktemp("own")) as node:
        yield node


@pytest.fixture
def clock() -> Clock:
    """The clock of the memories of a test."""
    return Clock()


@pytest.fixture
def opening(tmp_path: Path, clock: Clock) -> Iterator[Opening]:
    """Opens memories in the test's own folder, and closes them."""
    with ExitStack() as stack:

        def opened(name: str = "memory.db", **options: Any) -> Memory:
            return stack.enter_context(Memory(tmp_path / name, tmp_path / "home", clock, **options))

        yield opened


@pytest.fixture
def memory(opening: Opening) -> Memory:
    """An open memory with a clock that the test moves: `memory.clock`."""
    return opening()


@pytest.fixture
def repository(tmp_path: Path) -> Iterator[Repository]:
    """An empty git repository named `shop`, with a code memory of its own."""
    with CodeHome(tmp_path / "home") as home:
        yield Repository(tmp_path / "shop", home)


@pytest.fixture
def libsodium(monkeypatch: pytest.MonkeyPatch) -> None:
    """Has the offline verifier ask libsodium whether a signature is good: its own plain Python takes most of a test."""
    monkeypatch.setattr(verify, "verify_ed25519", events.is_valid_signature)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A file system of 1,300 KiB, where the system lets us have one."""
    folder = tmp_path / "small"
    folder.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=1300k", "tmpfs", str(folder)]
    try:
        subprocess.run(mount, check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError):
        skip_for_privilege("cannot mount a file system")
    yield folder
    subprocess.run(["umount", "--lazy", str(folder)], check=True)
