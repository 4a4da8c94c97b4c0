"""Other memory programs: what they deleted stays deleted, and their SQLite files stay untouched."""

import json
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest
from import_entries import items, read, skip, write

from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item, Skip
from cortex.errors import Invalid

CREATED = "2020-01-01T00:00:00.000000Z"
DATABASES = {
    "mem0": f"""CREATE TABLE history (id, memory_id, new_memory, event, created_at);
        INSERT INTO history VALUES (1, 'a', 'Linz', 'ADD', NULL), (2, 'b', 'Wels', 'ADD', NULL),
        (3, 'a', 'Graz', 'UPDATE', '{CREATED}'), (4, 'b', NULL, 'DELETE', NULL)""",
    "openmemory": """CREATE TABLE memories (id, content, state, created_at, metadata);
        INSERT INTO memories VALUES ('a', 'Graz', 'active', '2020-01-01 00:00:00', '{}'), ('b', 'Linz', 'deleted', 0, 0);
        CREATE TABLE categories AS SELECT 'c' AS id, 'home' AS name;
        CREATE TABLE memory_categories AS SELECT 'a' AS memory_id, 'c' AS category_id""",
    "mcp-memory-service": """CREATE TABLE memories (content_hash, content, tags, created_at, deleted_at, superseded_by);
        INSERT INTO memories VALUES ('a', 'Graz', 'home,', 1577836800.0, NULL, NULL), ('b', 'Linz', '', NULL, 1.6e9, NULL),
        ('c', 'Wels', '', NULL, NULL, 'a')""",
    "claude-mem": """CREATE TABLE observations (project, title, facts, created_at_epoch);
        INSERT INTO observations VALUES ('home', 'Graz', '[]', 1577836800000)""",
}


def make_database(tmp_path: Path, script: str) -> Path:
    with closing(apsw.Connection(str(tmp_path / "other.db"))) as connection:
        connection.execute(f"PRAGMA synchronous = OFF; {script}")
    return tmp_path / "other.db"


def write_memory(tmp_path: Path, **fields: Any) -> Path:
    return write(tmp_path, json.dumps({"memories": [fields]}))


@pytest.mark.parametrize("form", DATABASES)
def test_only_current_memories_are_read_from_a_database(tmp_path: Path, form: str) -> None:
    path = make_database(tmp_path, DATABASES[form])
    before = path.read_bytes()

    found = read(path, form)

    expected = ("Graz", CREATED, () if form == "mem0" else ("home",))
    assert [(one.content, one.valid_from, one.tags) for one in found if isinstance(one, Item)] == [expected]
    assert not any(isinstance(one, Skip) and one.loss for one in found)
    assert detect(path) == form
    assert path.read_bytes() == before


def test_the_database_of_a_known_program_is_named(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match="a Chroma database"):
        detect(make_database(tmp_path, "CREATE TABLE embedding_metadata (id)"))


@pytest.mark.parametrize("text_key", ["content", "memory"])
@pytest.mark.parametrize(
    "end", [{"state": "deleted"}, {"state": "paused"}, {"deletedAt": CREATED}, {"expiration_date": "2020-02-01"}]
)
def test_deleted_and_expired_memories_are_skipped(tmp_path: Path, text_key: str, end: dict[str, str]) -> None:
    path = write_memory(tmp_path, **{text_key: "x"}, **end)

    assert not skip(path, detect(path)).loss


@pytest.mark.parametrize(
    ("end", "until"),
    [
        ({"expiration_date": "2020-02-01"}, "2020-02-01T23:59:59.999999Z"),
        ({"state": "archived", "archived_at": "2020-03-01T01:00:00+0100"}, "2020-03-01T00:00:00.000000Z"),
    ],
)
def test_a_memory_with_dates_is_true_until_its_end(tmp_path: Path, end: dict[str, str], until: str) -> None:
    path = write_memory(tmp_path, memory="x", created_at=CREATED, **end)

    assert [(item.valid_from, item.valid_until) for item in items(path, detect(path))] == [(CREATED, until)]


def test_mcp_memory_service_keeps_tags_type_and_date(tmp_path: Path) -> None:
    path = write_memory(tmp_path, content="x", tags=["ops"], memory_type="decision", created_at=1577836800.0)

    (found,) = items(path, detect(path))

    assert found.tags == ("ops",)
    assert found.type == "decision"
    assert found.valid_from == CREATED


def test_claude_mem_gives_observations_summaries_and_prompts(tmp_path: Path) -> None:
    export = {
        "observations": [{"type": "bugfix", "title": "Leak", "facts": '["Close the file"]'}],
        "summaries": [{"request": "Fix it", "next_steps": "Release"}],
        "prompts": [{"prompt_text": "Why?", "content_session_id": "s", "prompt_number": 1}],
    }

    found = items(write(tmp_path, json.dumps(export)), "claude-mem")

    assert [i.content for i in found] == [
        "Leak\n- Close the file",
        "Request: Fix it\nNext steps: Release",
        "user: Why?",
    ]
    assert found[0].type == "error"
    assert found[2].thread == "claude-mem:s"
