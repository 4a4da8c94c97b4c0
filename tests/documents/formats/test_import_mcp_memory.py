"""The memory file of the MCP reference server."""

import json
from pathlib import Path

import pytest
from import_entries import items, skip, write

from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item
from cortex.memory.graph import extract

ENTITY = {"type": "entity", "name": "Ann", "entityType": "person", "observations": ["Likes tea", "Leads billing"]}
RELATION = {"type": "relation", "from": "Ann", "to": "Acme", "relationType": "works at"}


def test_observations_and_relations_are_facts(tmp_path: Path) -> None:
    path = write(tmp_path, f"{json.dumps(ENTITY)}\n{json.dumps(RELATION)}")

    found = items(path, "mcp-memory")

    first = "line 1, observation 1"
    second = "line 1, observation 2"
    about = {"entity": "Ann", "entity_type": "person"}
    assert [
        Item(content="Ann: Likes tea", where=first, tags=("person",), source="notes/given", meta=about),
        Item(content="Ann: Leads billing", where=second, tags=("person",), source="notes/given", meta=about),
        Item(
            content="Ann works at Acme",
            where="line 2",
            source="notes/given",
            meta={"relation": {"from": "Ann", "type": "works at", "to": "Acme"}},
        ),
    ] == found


def test_the_whole_graph_in_one_document_is_read_alike(tmp_path: Path) -> None:
    path = write(tmp_path, json.dumps({"entities": [ENTITY], "relations": [RELATION]}, indent=2))

    found = items(path, "mcp-memory")

    assert [item.content for item in found] == ["Ann: Likes tea", "Ann: Leads billing", "Ann works at Acme"]
    assert found[2].where == "line 14, relations item 1"


@pytest.mark.parametrize(
    ("record", "reason"),
    [
        ({"type": "person"}, "the record is neither an entity nor a relation"),
        ({"type": "entity", "observations": ["x"]}, "the entity has no name"),
        ({"type": "entity", "name": "Ann", "observations": [3]}, "the observation is not a string"),
        ({"type": "relation", "from": "Ann", "to": "Acme"}, "the relation has no `relationType`"),
        ({"type": "relation", "from": "", "to": "Acme", "relationType": "x"}, "the relation has no `from`"),
    ],
)
def test_incomplete_entry_is_skipped_with_a_reason(tmp_path: Path, record: object, reason: str) -> None:
    path = write(tmp_path, json.dumps(record))

    assert reason == skip(path, "mcp-memory").reason


@pytest.mark.parametrize(
    ("record", "content"),
    [
        ({"name": "Ann", "entityType": "person", "observations": []}, "Ann (person)"),
        ({"name": "Ann", "entityType": "t" * 200, "observations": "x"}, "Ann: x"),
        ({"_type": "entity", "name": "Ann", "observations": [{"content": "x", "version": 1}]}, "Ann: x"),
        ({"type": "entity", "data": {"name": "Ann", "entityType": "person", "observations": ["x"]}}, "Ann: x"),
        ({"from_entity": "Ann", "to_entity": "Bo", "relation_type": "knows"}, "Ann knows Bo"),
    ],
)
def test_formats_of_forks_are_recognised_by_their_keys(tmp_path: Path, record: object, content: str) -> None:
    path = write(tmp_path, json.dumps(record))

    assert [item.content for item in items(path, detect(path))] == [content]


def test_entities_of_one_type_are_not_related_by_it(tmp_path: Path) -> None:
    path = write(tmp_path, json.dumps({**ENTITY, "entityType": "Person", "observations": ["likes tea"]}))
    (item,) = items(path, "mcp-memory")

    found = extract.extract(item.content, list(item.tags), json.dumps(item.meta))

    assert [(mention.name, mention.kind) for mention in found.mentions] == [("Ann", "person")]
