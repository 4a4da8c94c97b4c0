"""The operation that lists the decisions against a project's facts."""

from typing import Annotated

from msgspec import Meta, structs

from cortex.base.request_base import Instant
from cortex.db.connect import Tx
from cortex.memory.versions import dismissals
from cortex.memory.versions.dismissals import DismissalList
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Request, operation


class ListDismissals(Request[DismissalList], frozen=True, kw_only=True):
    """List the decisions against facts."""

    project: fields.Project | None = None
    since: Annotated[Instant, Meta(description="Only decisions after this: a date, a time or 7d (ago).")] | None = None


@operation(
    "fact.dismissals",
    effect="read",
    runs_on="project",
    method="list_dismissals",
    http=("GET /v1/dismissals",),
    access=Access(confined=True),
    example={"project": "billing", "since": "30d"},
)
async def list_dismissals(ctx: Context, request: ListDismissals) -> DismissalList:
    """List when shared facts were forgotten, retracted, ended, corrected or resolved as false.

    `cortex learn` calls this, so that it does not learn them again from older sessions.
    """
    project = fields.project_name(ctx, request.project)

    def read(tx: Tx) -> DismissalList:
        listed = dismissals.list_dismissals(tx, [project], str(request.since or ""), ctx.now())
        return structs.replace(
            listed,
            dismissals=[one for one in listed.dismissals if ctx.reach.includes(one.project)],
            former_names=list(filter(ctx.reach.includes, listed.former_names)),
        )

    return await ctx.database.read(read)
