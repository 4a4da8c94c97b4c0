"""The operation that counts facts per day, for drawing a timeline."""

from typing import Annotated, Any

from msgspec import Meta

from cortex.base.result import Result
from cortex.db.connect import Tx, query_integer
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Private, Request, operation

DAYS_FACTS_MAX = 10_000
DAYS_MAX = 10_000


class DayCount(Result, frozen=True, kw_only=True):
    """The number of facts that became valid on one day (UTC)."""

    day: str
    facts: int


class DayCounts(Result, frozen=True, kw_only=True):
    """The days on which facts became valid, oldest first."""

    days: list[DayCount]


class CountDays(Request[DayCounts], frozen=True, kw_only=True):
    """Count facts by the day on which they became valid."""

    project: fields.Project | None = None
    all_projects: fields.AllProjects = False
    limit: Annotated[int, Meta(description="Maximum number of days. The latest are returned.", ge=1, le=DAYS_MAX)] = (
        DAYS_MAX
    )
    added: Annotated[bool, Meta(description="Count by the day on which a fact was first recorded instead.")] = False


@operation(
    "memory.days",
    effect="read",
    runs_on="project",
    method="days",
    http=("GET /v1/days",),
    access=Access(confined=True),
    private=Private(route="by_project"),
)
async def count_days(ctx: Context, request: CountDays) -> DayCounts:
    """Count facts by the day on which they became valid.

    In a large database, the counts are estimated from a sample.
    """
    names = fields.list_projects(ctx, request.project, every=request.all_projects)
    within, bindings = ctx.reach.to_sql("name")
    parameters = {**bindings, "name": names and names[0], "days": request.limit}
    scope = f"project_id IN (SELECT id FROM project WHERE (:name IS NULL OR name = :name) AND {within})"
    column = "iif(number = 1, recorded_at, NULL)" if request.added else "valid_from"

    def run(tx: Tx) -> DayCounts:
        # The index covers project and id, so only every `step`th row has to be read from the table.
        total = query_integer(tx, f"SELECT count(*) FROM revision WHERE {scope}", parameters)
        step = max(1, total // DAYS_FACTS_MAX)
        rows: list[Any] = tx.execute(
            f"SELECT substr({column}, 1, 10) AS day, count(*) * :step FROM revision WHERE {scope} AND id % :step = 0"
            " AND day IS NOT NULL GROUP BY day ORDER BY day DESC LIMIT :days",
            {**parameters, "step": step},
        ).fetchall()
        return DayCounts(days=[DayCount(day=day, facts=count) for day, count in reversed(rows)])

    return await ctx.database.read(run)
