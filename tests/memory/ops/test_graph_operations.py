"""Graph operations: entities, neighbourhoods, paths and explicit relations."""

from contextlib import closing
from datetime import UTC, datetime
from typing import Any

import apsw
import pytest

from cortex.cli.output import renderers
from cortex.cli.terminal import Screen
from cortex.errors import Conflict, CortexError, Invalid, NotFound, TooLarge
from cortex.mcp.output import text
from cortex.memory.changes import derived_data
from cortex.memory.graph import tables
from cortex.memory.ops.facts.graph import (
    EntityList,
    EntityPath,
    FindPath,
    ListEntities,
    Neighbourhood,
    RelateEntities,
    ShowGraph,
)
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.facts.write import ForgetFact, NewFact, ReviseFact, StoreFacts
from cortex.trust.ops.ledger.ledger import VerifyLedger
from embedders import MemoryFactory
from memory_harness import Memory

NOW = datetime(2026, 3, 2, 9, tzinfo=UTC)


def list_entities(memory: Memory, **request: Any) -> list[tuple[str, str, int]]:
    found = memory.call(ListEntities(**request))
    return [(entity.name, entity.kind, entity.facts) for entity in found.entities]


def lines(response: Any) -> list[str]:
    return renderers.render_result(response, Screen(width=None, color=False, now=NOW))


def test_entities_are_listed_with_the_most_mentioned_first(memory: Memory) -> None:
    memory.store("then Redis came", tags=["infra"])
    memory.store("and Redis replaced Memcached")

    assert list_entities(memory) == [("Redis", "name", 2), ("infra", "tag", 1), ("Memcached", "name", 1)]
    assert list_entities(memory, kind="Tag") == [("infra", "tag", 1)]
    assert list_entities(memory, query="rE") == [("Redis", "name", 2)]
    assert list_entities(memory, project="other") == []


def test_truncated_list_is_flagged(memory: Memory) -> None:
    memory.store("as agreed", tags=["a", "b", "c"])

    assert memory.call(ListEntities(limit=2)).more is True
    assert memory.call(ListEntities(limit=3)).more is False


def test_entities_of_facts_outside_the_time_view_are_hidden(memory: Memory) -> None:
    memory.store("then Redis came", valid_from="2026-06-01T00:00:00Z")

    assert list_entities(memory) == []
    assert list_entities(memory, as_of="2026-07-01T00:00:00Z") == [("Redis", "name", 1)]
    with pytest.raises(NotFound, match="'redis' is not a known entity"):
        memory.call(ShowGraph(entity="redis"))


def test_the_graph_of_an_entity_has_its_facts_and_edges(memory: Memory) -> None:
    fact = memory.store("Alice works at Acme")

    found = memory.call(ShowGraph(entity="ALICE"))

    assert found.entity == "Alice"
    assert found.kind == "person"
    assert found.evidence == [fact.id]
    assert found.more is False
    assert (found.pending == 0)  # fmt: skip
    assert [(edge.subject, edge.predicate, edge.object, edge.evidence) for edge in found.edges] == [
        ("Alice", "works_at", "Acme", [fact.id])
    ]


@pytest.mark.parametrize(
    ("given", "shown"), [("save_user()", "save_user"), ("./src/a.py", "src/a.py"), ("bob", "@bob")]
)
def test_an_entity_is_found_as_it_is_written(memory: Memory, given: str, shown: str) -> None:
    memory.store("ask @bob why save_user() is in src/a.py")

    assert shown == memory.call(ShowGraph(entity=given)).entity


def test_unknown_entity_error_suggests_similar_names(memory: Memory) -> None:
    memory.store("then Postgres and Kafka came")

    with pytest.raises(NotFound) as raised:
        memory.call(ShowGraph(entity="Postgers"))
    with pytest.raises(NotFound) as begun:
        memory.call(FindPath(start="kafka", end="post"))
    with pytest.raises(NotFound, match="cortex entities"):
        memory.call(ShowGraph(entity="entirely else"))

    assert raised.value.hint == "similar names: 'Postgres'"
    assert begun.value.hint == "similar names: 'Postgres'"


def test_a_path_leads_over_facts(memory: Memory) -> None:
    memory.store("Alice works at Acme")
    memory.store("Acme uses Redis")

    found = memory.call(FindPath(start="alice", end="redis"))

    assert [node.name for node in found.nodes] == ["Alice", "Acme", "Redis"]
    assert [line.partition("  (")[0] for line in lines(found)] == [
        "Alice → Acme → Redis",
        "  Alice  works at  Acme",
        "  Acme  uses  Redis",
    ]


def test_a_stated_relation_is_a_fact_like_any_other(memory: Memory) -> None:
    stated = memory.call(
        RelateEntities(subject="ann", predicate="sings with", object="the choir", object_kind="Group", tags=["music"])
    )

    assert stated.content == "ann sings with the choir"
    assert stated.type == "relation"
    assert edges(memory, "ann") == [("ann", "sings_with", "the choir")]
    assert tuple(kind for name, kind, _ in list_entities(memory) if name == "the choir") == ("group",)
    assert memory.call(VerifyLedger(text=True)).ok
    memory.call(ReviseFact(id=stated.id, meta={"relations": []}, content="ann left"))
    assert edges(memory, "music") != [("ann", "sings_with", "the choir")]
    memory.call(ForgetFact(id=stated.id))
    assert list_entities(memory) == []


def edges(memory: Memory, entity: str) -> list[tuple[str, str, str]]:
    found = memory.call(ShowGraph(entity=entity)).edges
    return [(edge.subject, edge.predicate, edge.object) for edge in found if edge.predicate != "mentioned_with"]


def test_duplicate_relation_is_stored_once(memory: Memory) -> None:
    first = memory.call(RelateEntities(subject="ann", predicate="owns", object="redis"))

    again = memory.call(RelateEntities(subject="ann", predicate="owns", object="redis"))

    assert again.id == first.id
    assert again.duplicate is True


def test_ambiguous_relation_is_refused(memory: Memory) -> None:
    memory.call(RelateEntities(subject="a", predicate="b c", object="d"))

    with pytest.raises(Conflict, match="has the same text"):
        memory.call(RelateEntities(subject="a b", predicate="c", object="d"))


@pytest.mark.parametrize(
    "given",
    [
        {"subject": " "},
        {"object": "a\nb"},
        {"predicate": "mentioned_with"},
        {"predicate": "--"},
        {"object": "ANN"},
        {"subject": "x" * 201},
        {"object_kind": "\u202e"},
    ],
)
def test_invalid_relation_is_refused(memory: Memory, given: dict[str, str]) -> None:
    request = {"subject": "ann", "predicate": "uses", "object": "redis", **given}

    with pytest.raises((Invalid, TooLarge)):
        memory.call(RelateEntities(**request))


def test_entities_stay_with_a_renamed_project(memory: Memory) -> None:
    memory.store("then Redis came", project="old")

    memory.call(RenameProject(old="old", new="new"))

    assert list_entities(memory, project="new") == [("Redis", "name", 1)]


def test_read_first_extracts_a_thousand_pending_facts(memory: Memory) -> None:
    memory.call(StoreFacts(facts=[NewFact(content=f"then Redis came {number}") for number in range(1_000)]))

    assert list_entities(memory) == [("Redis", "name", 1_000)]


HOSTILE = "x\\](http://a) **b** `c` <script> | # y"


def test_hostile_names_stay_on_their_line_and_in_their_quotes(memory: Memory) -> None:
    memory.call(RelateEntities(subject=HOSTILE, predicate="uses", object='say "hi"\\'))
    answers: list[Any] = [
        memory.call(ListEntities()),
        memory.call(ShowGraph(entity=HOSTILE, depth=2)),
        memory.call(FindPath(start=HOSTILE, end='say "hi"\\')),
    ]

    for answer in answers:
        told = text.render(answer, NOW)
        for line in [*lines(answer), *told.split("\n")]:
            assert line.isprintable()
        assert told.count("<script>") == told.count(f': "{HOSTILE}'.replace("\\", 2 * "\\")) > 0


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (EntityList(entities=[], more=False, pending=3), ["no entities", "not yet scanned for entities: 3 facts"]),
        (EntityPath(nodes=[], edges=[], complete=True, pending=0), ["no path"]),
        (
            EntityPath(nodes=[], edges=[], complete=False, pending=0),
            ["the search reached its limit before finding a path: try fewer --hops"],
        ),
        (
            Neighbourhood(entity="a", kind="name", evidence=[], nodes=[], edges=[], more=True, pending=0),
            ["a  name", "  no related entities", "more: raise --limit"],
        ),
    ],
)
def test_terminal_output_has_the_expected_lines(response: Any, expected: list[str]) -> None:
    assert lines(response) == expected


def test_empty_graph_is_not_an_error(memory: Memory) -> None:
    with pytest.raises(CortexError):
        memory.call(ShowGraph(entity="anything"))
    assert list_entities(memory) == []


def test_graph_from_older_extraction_rules_is_rebuilt_once(memory: Memory) -> None:
    memory.hold_background()
    memory.store("we moved to Redis")
    memory.call(ListEntities())

    def rename_entity() -> list[str]:
        with closing(memory.sql()) as outside:
            outside.execute("UPDATE entity SET name = 'Add'")
        return [entity.name for entity in memory.call(ListEntities()).entities]

    with closing(memory.sql()) as outside:
        outside.execute("DELETE FROM link_progress WHERE name = 'entity_rules'")

    assert rename_entity() == ["Redis"]
    assert rename_entity() == ["Add"]


def test_extraction_that_overlaps_a_rebuild_loses_no_entities(memory: Memory) -> None:
    memory.hold_background()
    memory.store("we moved to Redis")
    memory.call(ListEntities())

    with closing(memory.sql()) as other_process:
        row_ids = [other_process.execute("SELECT id FROM revision").get]
        extracted = tables.find_entities(other_process, row_ids)
        other_process.execute("DELETE FROM link_progress WHERE name = 'entity_rules'")
        derived_data.queue_outdated_graph(other_process)
        derived_data.store_extracted(other_process, row_ids, extracted)

    assert [entity.name for entity in memory.call(ListEntities()).entities] == ["Redis"]


def test_neighbourhood_reads_only_the_strongest_links(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows: list[object] = []

    def trace_rows(tx: apsw.Connection) -> None:
        tx.trace_v2(apsw.SQLITE_TRACE_ROW, rows.append, id=trace_rows)

    monkeypatch.setattr(apsw, "connection_hooks", [*apsw.connection_hooks, trace_rows])
    memory = memory_factory()
    memory.hold_background()
    memory.call(StoreFacts(facts=[NewFact(content=f"then Redis replaced src/cache{n}.py") for n in range(300)]))
    memory.call(ShowGraph(entity="Redis", limit=3))
    rows.clear()

    around = memory.call(ShowGraph(entity="Redis", limit=3))

    assert around.more
    assert len(rows) < 150
