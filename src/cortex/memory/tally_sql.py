"""SQL for the tally of a revision: from this file's votes log or, on a device, from its copy of the hub's."""

# The revisions (aliased `same`) that make the statement of `r`. A revision that only ends a replaced fact, or reopens
# it, reuses the salt of the one before. It keeps that one's author and votes, unless it holds for longer.
SAME_STATEMENT = (
    "same.fact_id = r.fact_id AND same.number <= r.number AND same.salt = r.salt AND same.fingerprint = r.fingerprint"
    " AND ifnull(r.valid_until, '~') <= ifnull(same.valid_until, '~')"
)
# How many earlier revisions are looked at for votes.
_LOOKBACK = 8
_TALLY = (
    f" FROM vote_tally AS v CROSS JOIN revision AS same ON {SAME_STATEMENT} AND same.number >= r.number - {_LOOKBACK}"
    " CROSS JOIN transactions AS t ON t.log = same.log AND t.idx = same.idx AND t.digest = v.digest"
    " WHERE v.fact = r.fact_id ORDER BY same.number DESC"
)
# On a device the hub's tally comes first. SQLite evaluates the EXISTS once per statement, so other files pay nothing.
_HUB_TALLY = _TALLY.replace("vote_tally", "hub_verdict")


def select_tally(local: str, from_hub: str | None = None) -> str:
    """SQL: an expression over the tally (aliased `v`) of a revision (aliased `r`); null without one."""
    copy = f"iif(EXISTS (SELECT 1 FROM hub_verdict), (SELECT {from_hub or local}{_HUB_TALLY}), NULL)"
    return f"ifnull({copy}, (SELECT {local}{_TALLY}))"
