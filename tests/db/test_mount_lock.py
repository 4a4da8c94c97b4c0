"""The mount lock on a local disk. tests/neighbours has the tests with a second mount."""

import gc
import shutil
import stat
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

import apsw
import pytest
from tests import forked

import cortex
from cortex.db import mount_lock, mount_record, mount_takeover
from cortex.db.connect import connect, is_taken_over
from cortex.db.restore_journal import Overwrite
from cortex.errors import Unavailable

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the tests rename open files and compare inodes")


@pytest.fixture
def database(tmp_path):
    path = tmp_path / "data/a.db"
    with cortex.open(path) as memory:
        memory.store("Alpha")
    return path


@pytest.fixture
def brief_waits(monkeypatch):
    monkeypatch.setattr(mount_lock, "SILENCE_SECONDS", 0.05)
    monkeypatch.setattr(mount_takeover, "SETTLE_SECONDS", 0)


def locate_lock(database):
    return Path(f"{database}{mount_record.SUFFIX}")


def leave_foreign_lock(database):
    with locate_lock(database).open("wb") as file:
        mount_record.write_owner(file.fileno(), "another-kernel 77")


def list_facts(database):
    with cortex.open(database) as memory:
        return sorted(fact.content for fact in memory.list_facts())


def test_last_connection_removes_the_lock(database):
    first = connect(database, busy_timeout_ms=0)
    second = connect(database, busy_timeout_ms=0)

    first.close()
    assert locate_lock(database).exists()

    del second
    gc.collect()
    assert not locate_lock(database).exists()


def test_lock_has_the_mode_of_the_database(database):
    database.chmod(0o660)

    with closing(connect(database, busy_timeout_ms=0)):
        assert stat.S_IMODE(locate_lock(database).stat().st_mode) == 0o660


def test_symlink_shares_the_lock_of_its_target(database, tmp_path):
    link = tmp_path / "link.db"
    link.symlink_to(database)

    with closing(connect(link, busy_timeout_ms=0)):
        assert list(tmp_path.rglob(f"*{mount_record.SUFFIX}")) == [locate_lock(database)]


def test_copy_of_an_open_folder_needs_no_takeover(database, tmp_path):
    with cortex.open(database):
        copy = shutil.copytree(database.parent, tmp_path / "copy") / "a.db"
    inode = copy.stat().st_ino

    assert list_facts(copy) == ["Alpha"]
    assert copy.stat().st_ino == inode


@pytest.mark.usefixtures("brief_waits")
def test_empty_lock_needs_no_copy(database):
    locate_lock(database).touch()  # as after a power failure
    inode = database.stat().st_ino

    assert list_facts(database) == ["Alpha"]
    assert database.stat().st_ino == inode


@pytest.mark.usefixtures("brief_waits")
def test_takeover_keeps_the_commits_in_the_log(database):
    with closing(apsw.Connection(str(database))) as crashed:
        crashed.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        crashed.execute("CREATE TABLE in_the_log (value); INSERT INTO in_the_log VALUES (7)")
    leave_foreign_lock(database)
    unfinished = database.with_name(".a.db.cortex-12345678")
    unfinished.touch()

    with closing(connect(database, busy_timeout_ms=0)) as connection:
        assert connection.execute("SELECT value FROM in_the_log").get == 7
    assert not unfinished.exists()


@pytest.mark.usefixtures("brief_waits")
def test_takeover_on_a_full_disk_is_refused_and_can_be_repeated(database, small_disk):
    path = shutil.copytree(database.parent, small_disk / "data") / "a.db"
    leave_foreign_lock(path)
    filler = small_disk / "filler"
    filler.write_bytes(bytes(shutil.disk_usage(small_disk).free - 100_000))

    with pytest.raises(Unavailable, match=r"cannot take over .* \(No space left on device\)"):
        cortex.open(path)

    filler.unlink()
    assert list_facts(path) == ["Alpha"]


@pytest.mark.usefixtures("brief_waits")
def test_second_process_waits_for_a_slow_takeover(database, monkeypatch):
    monkeypatch.setattr(mount_takeover, "SETTLE_SECONDS", 1)
    leave_foreign_lock(database)

    with ThreadPoolExecutor() as pool:
        opening = [pool.submit(connect, database, busy_timeout_ms=5_000) for _ in range(3)]
        connections = [future.result() for future in opening]

    for connection in connections:
        assert not is_taken_over(connection)
        connection.close()


def test_restore_that_was_taken_over_fails(database):
    staged = shutil.copy(database, database.with_name("staged.db"))

    with closing(Overwrite(database, staged, 0)) as overwrite:
        overwrite.prepare()
        leave_foreign_lock(database)
        with pytest.raises(Unavailable, match="another system took over"):
            overwrite.commit()


def test_backup_on_a_full_disk_restores(database, small_disk):
    with cortex.open(database) as memory:
        memory.backup(str(small_disk / "old.db"))
        memory.store("Beta")
    with suppress(OSError):
        (small_disk / "filler").write_bytes(bytes(2 << 20))

    forked.run([sys.executable, "-m", "cortex", "--db", database, "restore", small_disk / "old.db"], check=True)

    assert list_facts(database) == ["Alpha"]
