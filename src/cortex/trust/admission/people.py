"""The people behind votes. A person is a sign-in or an API key's name, however many agents they have.

The vote ledger has only agents, so a person is read from an agent's name. Only the server gives out names such as
`codex@ben@3f9a1c2e`, which end with the id of a sign-in or an API key. An agent that is bound to one API key stands for
that key. Anyone could have used any other name, so it stands for nobody.
"""

import msgspec

from cortex.db.connect import Tx, query_integer
from cortex.memory.gate.audience import FIRST_KEY, HOLDER_ID_CHARS, OWNER

# The number of people whose votes admit a proposal, or hide a fact in a reviewed project.
PEOPLE_MIN = 2

# In an open project, an agent without a person still counts. On a server, the agents of one machine, such as
# `codex@laptop`, count once. Without API keys there is only one person, so each agent counts.
MACHINE_OR_AGENT = "'agent:' || substr(voter.agent, iif(EXISTS (SELECT 1 FROM api_key), instr(voter.agent, '@'), 0))"

_KEY_HOLDER = f"iif(held.name = '{FIRST_KEY}', '{OWNER}', held.name)"
_QUALIFIED = "?*@?*@" + "[0-9a-f]" * HOLDER_ID_CHARS


def build_holder_sql(agent: str, at: str) -> str:
    """Return SQL for the person who had an agent's name at a time, or NULL. Both arguments are SQL expressions.

    An API key yields its `audience.name_person`. A sign-in yields `@` and the start of its id, because the other
    members of a cluster do not have the whole id.
    """
    ending = f"substr({agent}, -{HOLDER_ID_CHARS})"
    named = f"SELECT {_KEY_HOLDER} FROM api_key AS held WHERE substr(held.id, -{HOLDER_ID_CHARS}) = {ending}"
    bound = (
        f"SELECT iif(count(DISTINCT held.name) = 1, min({_KEY_HOLDER}), NULL) FROM api_key AS held"
        f" WHERE held.agent = {agent} AND held.created_at <= {at} AND {at} < ifnull(held.revoked_at, '~')"
    )
    is_qualified = f"{agent} GLOB '{_QUALIFIED}' AND {agent} NOT GLOB '*@*@*@*'"
    return f"iif({is_qualified}, ifnull(({named}), '@' || {ending}), ({bound}))"


def build_count_sql(fact_id: str, digest: str, vote: str, *, besides: str = "NULL", unknown: str = "NULL") -> str:
    """Return `count_people` as SQL. The arguments are SQL expressions. `unknown` replaces a missing person."""
    holder = f"ifnull({build_holder_sql('voter.agent', 'ballot.timestamp')}, {unknown})"
    return (
        f"(SELECT count(DISTINCT holder) FROM (SELECT {holder} AS holder FROM vote_current AS voter"
        " CROSS JOIN vote_ledger AS ballot ON ballot.id = voter.leaf + 1"
        f" WHERE voter.fact = {fact_id} AND voter.digest = {digest} AND voter.vote = {vote}"
        " AND voter.vouched AND voter.counted AND voter.weight_e6 > 0)"
        f" WHERE holder IS NOT {besides} AND holder IS NOT '@' || substr({besides}, 1, {HOLDER_ID_CHARS}))"
    )


def count_people(tx: Tx, fact_id: str, digest: bytes, vote: int, *, besides: str | None) -> int:
    """Count the people who have a vouched vote of positive weight, 1 or -1, on a revision.

    `besides` is a person to leave out, as `audience.name_person` identifies them.
    """
    query = f"SELECT {build_count_sql('?1', '?2', '?3', besides='?4')}"
    return query_integer(tx, query, (fact_id, digest, vote, besides))


def count_opponents(tx: Tx, proposal_id: str) -> int:
    """Count the agents whose latest vote on any revision or version is against it. An edit or an undo sheds no vote."""
    from cortex.memory.versions import histories  # hooks import this module, and do not need it

    fact_ids = msgspec.json.encode(histories.list_versions(tx, proposal_id)).decode()
    votes = "vote_current WHERE fact IN (SELECT value FROM json_each(?))"
    latest = f"SELECT vote, counted, max(leaf) FROM {votes} GROUP BY agent"
    return query_integer(tx, f"SELECT count(*) FROM ({latest}) WHERE vote < 0 AND counted", (fact_ids,))
