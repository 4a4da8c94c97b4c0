"""The operation from which `cortex check` learns what it has checked before, and which facts agents get most."""

import asyncio
import re
from collections import Counter
from typing import Annotated, Any

from msgspec import Meta

from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Unavailable
from cortex.ops import fields
from cortex.ops.agent_names import add_suffix, qualify_agent
from cortex.ops.context import Context
from cortex.ops.operation import Access, Remote, Request, operation
from cortex.ops.permissions import Permissions
from cortex.sessions.activity.record import ActivityRecord
from cortex.settings import Settings
from cortex.trust.admission import policy
from cortex.trust.admission.checker import VOTES_ON_STATEMENT
from cortex.trust.ops.agents import vouching
from cortex.trust.votes.check_results import CHECK_AGENT

DELIVERED_MAX = 2_000

_FACT_ID = re.compile(rb'\["([0-9a-f-]{36})"')
_CURRENT = "r.retired_at IS NULL AND r.project_id = (SELECT id FROM project WHERE name = ?)"
_OWN_REASONS = (
    f"SELECT r.fact_id, ifnull(e.reason, '') FROM revision AS r CROSS JOIN {VOTES_ON_STATEMENT}"
    f" WHERE {_CURRENT} AND c.agent = ? AND (c.vote <> 0 OR e.reason IS NOT NULL) ORDER BY c.leaf"
)
_IS_CURRENT = f"SELECT 1 FROM revision AS r WHERE {_CURRENT} AND r.fact_id = ?"


class CheckHistory(Result, frozen=True, kw_only=True):
    """The caller's earlier checks of a project's facts."""

    agent: Annotated[str, Meta(description="The agent as which the caller's checks vote.")]
    reasons: Annotated[dict[str, str], Meta(description="By fact id, the reason of that agent's vote.")]
    delivered: Annotated[list[str], Meta(description="Ids of the facts that agents got, the most frequent first.")]
    may_admit: Annotated[bool, Meta(description="True if the caller is the project's checker.")]


class ReadCheckHistory(Request[CheckHistory], frozen=True, kw_only=True):
    """Read the caller's earlier checks."""

    project: fields.Project | None = None


@operation(
    "vote.check_history",
    effect="read",
    runs_on="project",
    method="check_history",
    positional=(),
    http=("GET /v1/votes/checks",),
    access=Access(scope="write", confined=True),
    remote=Remote(on_device="ask_hub"),
)
async def read(ctx: Context, request: ReadCheckHistory) -> CheckHistory:
    """Show the caller's earlier checks, and the most delivered facts.

    `cortex check` chooses the facts to check from this.
    """
    project = request.project or ctx.caller.project
    grant = ctx.caller.grant
    grant.check_project(project)
    grant.refuse_read_only(project)
    deliveries = await asyncio.to_thread(_count_deliveries, ctx.settings)

    def run(tx: Tx) -> CheckHistory:
        rows: Any = tx.execute(_OWN_REASONS, (project, _name_voter(tx, grant)))
        delivered = [
            fact_id for fact_id, _ in deliveries.most_common() if tx.execute(_IS_CURRENT, (project, fact_id)).get
        ]
        checker = policy.find_checker(tx, project)
        return CheckHistory(
            agent=grant.agent or CHECK_AGENT,
            reasons=dict(rows),
            delivered=delivered[:DELIVERED_MAX],
            may_admit=checker is not None and checker == grant.person,
        )

    return await ctx.database.read(run)


def _name_voter(tx: Tx, grant: Permissions) -> str:
    """Return the name under which the caller's checks are counted. See `voters.add_key_holder`."""
    name = qualify_agent(grant, grant.agent or CHECK_AGENT)
    is_unbound_key = grant.key is not None and grant.agent is None and grant.sign_in is None
    holder = vouching.read_key_holder(tx, str(grant.key_name)) if is_unbound_key else None
    return name if holder is None else add_suffix(name, holder.suffix)


def _count_deliveries(settings: Settings) -> Counter[str]:
    """Count how often the records of activity name each fact. That is much faster than decoding them."""
    counts = Counter[str]()
    for record in (ActivityRecord.locate(settings), ActivityRecord.locate_sent(settings)):
        try:
            for segment in record.read_segments():
                counts.update(match.decode() for match in _FACT_ID.findall(segment))
        except OSError as error:
            raise Unavailable(f"cannot read {record.folder}: {error.strerror}", "check its permissions") from None
    return counts
