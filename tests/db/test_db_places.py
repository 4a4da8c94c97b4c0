"""Inaccessible, unwritable or badly linked paths give clear errors and leave no files behind."""

import os
from pathlib import Path

import pytest
from db_memories import child, open_database, read_line

from cortex.base.system import files
from cortex.db.database import Database
from cortex.errors import Conflict, Unavailable

posix = pytest.mark.skipif(os.name == "nt", reason="needs POSIX")

NOBODY = 65534

TRIES = f"""
import os, sys
from pathlib import Path
from cortex.base.system import files
from cortex.db import migrate
from cortex.db.connect import connect
from cortex.db.database import Database
from cortex.errors import CortexError
from cortex.ledger.node_key import NodeKey

known = migrate.load_migrations()  # read while this may be read
if os.geteuid() == 0:
    os.setgroups([])
    os.setgid({NOBODY})
    os.setuid({NOBODY})
closed, blind = Path(sys.argv[1], "closed"), Path(sys.argv[1], "blind")
for act in (
    lambda: Database.open(closed / "memory.db", migrations=known),
    lambda: Database.open(closed / "memory.db", create=False, migrations=known),
    lambda: connect(closed / "memory.db", busy_timeout_ms=1),
    lambda: NodeKey(closed / "key").exists(),
    lambda: files.refuse_existing(closed / "file"),
    lambda: files.write_atomically(closed / "file", b"content"),
    lambda: files.write_atomically(blind / "file", b"content"),
):
    try:
        print("done", act(), flush=True)
    except CortexError as error:
        print(error.kind, error.message, bool(error.hint), flush=True)
"""


@posix
@pytest.mark.skipif(os.name == "posix" and os.geteuid() != 0, reason="needs a second user")
def test_inaccessible_folder_is_unavailable(shared_folder: Path) -> None:
    closed = shared_folder / "closed"
    blind = shared_folder / "blind"
    closed.mkdir(mode=0o700)
    blind.mkdir()
    blind.chmod(0o733)

    with child(TRIES, shared_folder) as process:
        answers = [read_line(process) for _ in range(7)]

    def format_error(name: str) -> str:
        return f"unavailable cannot access {closed / name} (Permission denied) True"

    assert [format_error("memory.db")] * 3 + [format_error("key")] + [format_error("file")] * 2 == answers[:6]
    assert answers[6] == f"unavailable cannot write {blind / 'file'} (Permission denied) True"
    assert list(blind.iterdir()) == []


@posix
def test_dangling_symlink_is_reported(tmp_path: Path) -> None:
    link = tmp_path / "memory.db"
    link.symlink_to(tmp_path / "gone" / "memory.db")

    for create in (True, False):
        with pytest.raises(Unavailable, match=f"{link} is a broken symlink to {tmp_path}/gone/memory.db"):
            Database.open(link, create=create)


@posix
def test_symlink_loop_is_reported(tmp_path: Path) -> None:
    link = tmp_path / "memory.db"
    link.symlink_to(link)

    with pytest.raises(Unavailable, match="cannot access"):
        Database.open(link)


@pytest.fixture
def no_hard_links(monkeypatch: pytest.MonkeyPatch) -> None:
    """A file system such as exFAT."""

    def deny_permission(source: object, target: object) -> None:
        raise PermissionError(1, "Operation not permitted")

    monkeypatch.setattr(os, "link", deny_permission)


@pytest.mark.usefixtures("no_hard_links")
def test_file_is_created_without_hard_link_support(tmp_path: Path) -> None:
    files.write_atomically(tmp_path / "file", b"content")

    assert list(tmp_path.iterdir()) == [tmp_path / "file"]
    assert (tmp_path / "file").read_bytes() == b"content"
    assert (tmp_path / "file").stat().st_mode & 0o777 == 0o600 or os.name == "nt"


@pytest.mark.usefixtures("no_hard_links")
def test_nothing_is_overwritten_without_hard_link_support(tmp_path: Path) -> None:
    target = tmp_path / "file"

    def write_while_somebody_is_faster() -> None:
        with files.create_file(target) as file:
            file.write(b"mine")
            target.write_bytes(b"of somebody else")

    with pytest.raises(Conflict, match="already exists"):
        write_while_somebody_is_faster()

    assert list(tmp_path.iterdir()) == [target]
    assert target.read_bytes() == b"of somebody else"


def test_a_file_whose_writing_fails_leaves_nothing_behind(tmp_path: Path) -> None:
    def fail() -> None:
        with files.create_file(tmp_path / "file") as file:
            file.write(b"half")
            raise ValueError("of the writer")

    with pytest.raises(ValueError, match="of the writer"):
        fail()

    assert list(tmp_path.iterdir()) == []


def test_path_with_a_nul_byte_is_reported(tmp_path: Path) -> None:
    with pytest.raises(Exception, match="invalid path"), open_database(tmp_path / "a\0b"):
        pass
