"""Embedded mirrors that the engine of SurrealDB 2 wrote.

The logs in `surrealdb_2` are those of Cortex 0.4.0, with a fact about ZanzibarTrust. In `own.clog`, the user has also
defined an index, and created and removed a table. `shared.clog` continues it with the user's own table `entity`.
"""

import shutil
from pathlib import Path

import pytest
from tests.deploy.mirrors import Mirror

from embedders import MemoryFactory
from memory_harness import Memory
from suites import needs_package

pytestmark = needs_package("surrealdb")

OWN_LOG = (Path(__file__).parent / "surrealdb_2" / "own.clog").read_bytes()
SHARED_LOG = (Path(__file__).parent / "surrealdb_2" / "shared.clog").read_bytes()


@pytest.fixture
def mirror(memory: Memory) -> Mirror:
    memory.store("one")
    mirror = Mirror(memory.path)
    mirror.run("sync")
    return mirror


def write_old_files(mirror: Mirror, log: bytes) -> Path:
    engine = mirror.folder / "surrealkv"
    shutil.rmtree(engine)
    for name, content in (("clog", log), ("manifest", OWN_LOG[:174])):  # both start with the same header
        (engine / name).mkdir(parents=True)
        (engine / name / f"{0:020}.{name}").write_bytes(content)
    return engine


def read_files(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.parametrize("command", [["sync"], ["rebuild"], ["query", "RETURN 1"]], ids=lambda words: words[0])
def test_an_old_mirror_is_replaced_and_leaves_no_text(mirror: Mirror, command: list[str]) -> None:
    write_old_files(mirror, OWN_LOG)
    assert mirror.run("status")["up_to_date"] is False

    result = mirror.run(*command)

    assert "other data" not in str(result)
    assert mirror.run("status")["up_to_date"] is True
    assert mirror.list_contents() == ["one"]
    assert not any(b"Zanzibar" in content for content in read_files(mirror.folder).values())


@pytest.mark.parametrize("damage", ["torn log", "interrupted deletion"])
def test_a_damaged_old_mirror_is_replaced(mirror: Mirror, damage: str) -> None:
    if damage == "torn log":
        write_old_files(mirror, OWN_LOG[:1000])
    else:
        shutil.rmtree(write_old_files(mirror, OWN_LOG) / "manifest")

    assert "SurrealDB 2" in mirror.run("sync")["notes"][0]
    assert mirror.list_contents() == ["one"]


@pytest.mark.parametrize("log", [SHARED_LOG, b"some other file"], ids=["own table", "unknown file"])
def test_old_files_with_other_data_are_kept(mirror: Mirror, log: bytes) -> None:
    engine = write_old_files(mirror, log)
    before = read_files(engine)

    errors = [mirror.fail("sync"), mirror.fail("rebuild"), mirror.fail("query", "RETURN 1")]

    assert {error["kind"] for error in errors} == {"conflict"}
    assert read_files(engine) == before


def test_an_old_mirror_in_a_linked_folder_is_replaced_there(mirror: Mirror, tmp_path: Path) -> None:
    engine = write_old_files(mirror, OWN_LOG)
    target = engine.rename(tmp_path / "other disk")
    engine.symlink_to(target)
    (target / "notes.txt").write_text("mine")

    mirror.run("sync")

    assert mirror.list_contents() == ["one"]
    assert (target / "notes.txt").read_text() == "mine"
    assert not (target / "clog").exists()


def test_an_old_mirror_of_a_different_database_needs_a_rebuild(memory_factory: MemoryFactory) -> None:
    with memory_factory() as memory:
        mirror = Mirror(memory.path)
    mirror.run("sync")
    engine = write_old_files(mirror, OWN_LOG)
    memory.path.write_bytes(b"")
    memory_factory().store("second")

    assert "different database" in mirror.fail("sync")["message"]
    assert (engine / "clog").exists()
    mirror.run("rebuild")
    assert mirror.list_contents() == ["second"]


def test_a_mirror_that_fails_to_open_is_not_rebuilt(mirror: Mirror) -> None:
    from surrealdb import Surreal

    with Surreal(f"surrealkv://{mirror.folder / 'surrealkv'}"):  # another program holds the engine's lock
        assert mirror.fail("sync")["kind"] == "unavailable"

    assert mirror.run("sync") == {"written": 0, "deleted": 0, "notes": []}
