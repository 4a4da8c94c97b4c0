"""The people behind a request's votes: the names that they vote under, and the people that a fact still needs."""

from collections.abc import Sequence

from cortex.base.plurals import format_count
from cortex.db.connect import Tx, query_value
from cortex.errors import CortexError
from cortex.memory.facts import lookup
from cortex.ops.agent_names import add_suffix
from cortex.ops.context import Context
from cortex.trust.admission import disputes, people, policy
from cortex.trust.admission.describing import explain_need_of_maintainer
from cortex.trust.admission.proposals import read_proposed
from cortex.trust.ops.agents import persons, vouching
from cortex.trust.ops.votes.tally import Tally
from cortex.trust.ops.votes.vote_checker import NewVote
from cortex.trust.votes import vote_target
from cortex.trust.votes.check_results import CHECK_AGENT
from cortex.trust.votes.policy import VOUCHED

_HOLDS_VOTE = "SELECT 1 FROM vote_current WHERE fact = ? AND digest = ? AND agent = ? AND vote <> 0"
_HAS_CAST = "SELECT 1 FROM vote_ledger WHERE event_id = ? AND agent_id = ?"
_HOLDER = f"SELECT {people.build_holder_sql('?1', '?2')}"


async def add_key_holder(ctx: Context, votes: Sequence[NewVote], names: list[str]) -> list[str]:
    """Add the holder of an unbound API key to the voters' names, in a reviewed project or if they are vouched for.

    Everyone's checks vote under one name, so that name always gets its holder. A signed ballot keeps its name, so it
    counts for no person unless its agent is bound to the sender's API key.
    """
    grant = ctx.caller.grant
    if grant.key is None or grant.agent is not None:
        return names
    is_check = CHECK_AGENT in names
    if not is_check and ctx.database.try_read_cached(_people_matter) is False:
        return names

    def rename(tx: Tx) -> list[str]:
        if not (is_check or _people_matter(tx)):
            return names
        holder = vouching.read_caller(tx, grant)
        return [_choose_name(ctx, tx, holder, vote, name) for vote, name in zip(votes, names, strict=True)]

    return await ctx.database.read(rename)


def _people_matter(tx: Tx) -> bool:
    return policy.has_reviewed(tx) or vouching.has_records(tx)


def _choose_name(ctx: Context, tx: Tx, holder: vouching.Holder, vote: NewVote, name: str) -> str:
    try:
        target = vote_target.find_target(tx, vote.id, ctx.reach, retracted=True)
    except CortexError:
        return name  # the vote's own check reports this
    is_reviewed = policy.is_reviewed(tx, target.project)
    if vote.ballot is not None and is_reviewed:
        ctx.caller.grant.check_agent(name)
    is_retry = query_value(tx, _HAS_CAST, (vote.vote_id, name))
    if vote.ballot is not None or ctx.caller.grant.sign_in is not None or is_retry:
        return name
    qualified = add_suffix(name, holder.suffix)
    if is_reviewed or name == CHECK_AGENT or query_value(tx, _HOLDS_VOTE, (target.fact, target.digest, qualified)):
        return qualified
    # In an open project, a name that has its own trust, or a vote to withdraw, stays in use.
    if vote.vote == 0 or persons.read_level(tx, name) in VOUCHED:
        return name
    return qualified if vouching.read_level(tx, holder) in VOUCHED else name


async def plan_trust(
    ctx: Context, voters: list[str], *, may_promote: bool, required: bool
) -> persons.Promotion | vouching.NewAgents | None:
    """Plan the trust events that precede the votes: for a maintainer who votes by hand, or for new agents."""
    if may_promote and ctx.caller.actor in voters:
        return await persons.plan_promotion(ctx, required=required)
    return await vouching.plan_new_agents(ctx, voters)


def list_people_notes(tx: Tx, tally: Tally, agent: str, vote: int, at: str) -> list[str]:
    """Say what the votes still lack in order to admit or hide a fact."""
    is_disputing = vote < 0 and tally.verdict == "disputed"
    if vote == 0 or tally.resolved or not (is_disputing or policy.has_reviewed(tx)):
        return []
    fact = lookup.get_current(tx, tally.fact)
    if not policy.is_reviewed(tx, fact.project):
        stays = is_disputing and not disputes.is_disputed(tx, fact)
        return ["this fact stays in briefings until a second vouched person votes against it"] if stays else []
    digest = bytes.fromhex(tally.digest)
    notes = []
    if query_value(tx, _HOLDER, (agent, at)) is None:
        notes.append(f"this vote counts for no person, because {agent} is not tied to one sign-in or API key")
    proposed = read_proposed(fact.meta)
    if proposed is not None and (obstacle := explain_need_of_maintainer(tx, fact, at)):
        notes.append(f"only a maintainer can admit this proposal, because {obstacle}")
    elif proposed is not None:
        supporters = people.count_people(tx, fact.id, digest, 1, besides=proposed.by)
        if needs := _list_needs(tally, "verified", supporters, " besides its author"):
            notes.append(f"unless a maintainer accepts it, this proposal needs {needs}")
    elif vote < 0:
        opponents = people.count_people(tx, fact.id, digest, -1, besides=None)
        if needs := _list_needs(tally, "disputed", opponents, ""):
            notes.append(f"unless a maintainer retracts it, this fact stays in briefings until it has {needs}")
        else:
            notes.append("this fact has left briefings and prompts, until a maintainer resolves it")
    return notes


def _list_needs(tally: Tally, verdict: str, count: int, remark: str) -> str:
    needs = [] if tally.verdict == verdict else [f"the verdict {verdict}"]
    if count < people.PEOPLE_MIN:
        lacking = format_count(people.PEOPLE_MIN - count, "more vouched person", "more vouched people")
        needs.append(f"a vote {'for' if verdict == 'verified' else 'against'} it by {lacking}{remark}")
    return " and ".join(needs)
