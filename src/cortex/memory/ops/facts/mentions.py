"""The texts behind the dashboard's graph. This variant of `graph.show` reads only this machine's databases."""

from typing import Any

from msgspec import Struct, structs

from cortex.memory.gate import gated
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.graph import traversal
from cortex.memory.graph.entity_graph import EntityGraph
from cortex.memory.model import Fact
from cortex.memory.ops.facts import graph
from cortex.memory.ops.sources import open_sources
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Request

MENTIONS_MAX = 20

# The order of the join makes SQLite start at the fact, and not read its whole project.
_CURRENT = (
    "SELECT r.id FROM revision AS r CROSS JOIN project AS p ON p.id = r.project_id"
    " WHERE r.fact_id = ? AND p.name = ? AND +r.retired_at IS NULL"
)


class Mentions(Struct, frozen=True):
    """The ids of the latest facts that mention an entity, and those facts and the requested ones by id."""

    latest: list[str]
    facts: dict[str, Fact]


class ReadMentions(Request[Mentions], frozen=True, kw_only=True):
    """Read the facts that mention an entity, and other facts of its project."""

    entity: graph.EntityName
    project: fields.Project | None
    other_ids: list[str]


async def _read_mentions(ctx: Context, request: ReadMentions) -> Mentions:
    project = fields.project_name(ctx, request.project)

    def read(files: list[FactSource], now: str) -> Mentions:
        entities = EntityGraph(graph.build_sources(ctx, files, project, TimeView(now)))
        node = traversal.find_entity(entities, request.entity)
        latest = [] if node is None else entities.list_mentioning_facts(node, limit=MENTIONS_MAX)
        facts = {}
        for fact_id in {*latest, *request.other_ids}:
            for tx, filters in files:
                row_id: Any = tx.execute(_CURRENT, (fact_id, project)).get if filters.projects else None
                if row_id is not None and (found := gated.read_rows(tx, filters.reader, [row_id])):
                    facts[fact_id] = found[row_id]
        return Mentions(latest, facts)

    return await (await open_sources(ctx)).read(fields.filters(ctx, "derived", (project,)), read)


read_mentions = structs.replace(graph.show, request=ReadMentions, response=Mentions, run=_read_mentions)
