"""The operation that returns the history of an agent's reputation."""

from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.ops.consistency import Consistency
from cortex.ops.context import Context
from cortex.ops.operation import Remote, Request, Steps, operation
from cortex.trust.ops.agents.trust_level import Name
from cortex.trust.votes import log as logs
from cortex.trust.votes import reputation_history, verdicts
from cortex.trust.votes.reputation_history import Milestone


class AgentHistory(Result, frozen=True, kw_only=True):
    """An agent's reputation from its registration until now, oldest first."""

    name: str
    points: list[Milestone]


class ReadAgentHistory(Request[AgentHistory], frozen=True, kw_only=True):
    """Read the history of an agent's reputation."""

    name: Name
    consistency: Consistency = "local"


@operation(
    "agent.history",
    effect="read",
    runs_on="server",
    method="agent_history",
    http=("GET /v1/agents/{name}/history",),
    steps=Steps(following="none"),
    remote=Remote(on_device="ask_hub"),
)
async def history(ctx: Context, request: ReadAgentHistory) -> AgentHistory:
    """Show an agent's reputation by day: gains, losses, decay and changes of trust."""
    now = ctx.now()

    def run(tx: Tx) -> AgentHistory:
        name = verdicts.require_agent(tx, request.name).name
        log = logs.get_log(tx)
        return AgentHistory(
            name=name, points=[] if log is None else reputation_history.build_reputation_history(tx, log, name, now)
        )

    return await ctx.database.read(run)
