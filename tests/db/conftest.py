"""Fixtures for the database layer: a path, a database, and a disk that can fail."""

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from db_memories import open_database
from faulty_disk import Disk

from cortex.db.database import Database


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """The path of a database that does not exist yet."""
    return tmp_path / "memory.db"


@pytest.fixture
def database(path: Path) -> Iterator[Database]:
    """A new database."""
    with open_database(path) as database:
        yield database


@pytest.fixture
def disk() -> Iterator[Disk]:
    """A disk that works normally until the test calls `fail`."""
    disk = Disk("faulty")
    yield disk
    disk.unregister()


@pytest.fixture
def shared_folder() -> Iterator[Path]:
    """A folder that other users can access, unlike pytest's temporary folders."""
    folder = Path(tempfile.mkdtemp(prefix="cortex-test-"))
    folder.chmod(0o755)
    yield folder
    folder.chmod(0o755)
    shutil.rmtree(folder)
