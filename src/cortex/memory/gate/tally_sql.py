"""SQL for a revision's vote tally. It reads the local vote ledger, or on a device the copy of the hub's tallies."""

from cortex.trust.votes.tally import LINEAR_DISPUTED, LINEAR_START

# Matches the revisions (aliased `same`) that make the same statement as `r`. A revision that only ends or reopens a
# replaced fact reuses the previous salt. It inherits that revision's author and votes, unless it extends the validity.
# So does one that admits a proposal or records a repeat's key, although it may add a key.
SAME_STATEMENT = (
    "same.fact_id = r.fact_id AND same.number <= r.number AND same.salt = r.salt AND (same.fingerprint = r.fingerprint"
    " OR same.key IS NULL AND same.type = r.type AND same.content = r.content)"
    " AND ifnull(r.valid_until, '~') <= ifnull(same.valid_until, '~')"
)
# The number of earlier revisions that are searched for votes. Each deletion and return of an entry adds two.
_LOOKBACK = 200
_TALLY = (
    f" FROM vote_tally AS v CROSS JOIN revision AS same ON {SAME_STATEMENT} AND same.number >= r.number - {_LOOKBACK}"
    " CROSS JOIN transactions AS t ON t.log = same.log AND t.idx = same.idx AND t.digest = v.digest"
    " WHERE v.fact = r.fact_id ORDER BY same.number DESC"
)
# On a device, the hub's tally has priority. SQLite runs the EXISTS once per statement, so other databases lose no time.
_HUB_TALLY = _TALLY.replace("vote_tally", "hub_verdict")

# True if vouched agents have made tally `v` disputed. The linear rule counts every agent, so it needs its own check.
DISPUTED = (
    "(v.verdict = 'disputed'"
    f" AND (v.tenths IS NULL OR v.vouched_con - v.vouched_pro >= {LINEAR_START - LINEAR_DISPUTED}))"
)
# A device's copy of a tally has no counts.
DISPUTED_AT_HUB = "(v.verdict = 'disputed' AND v.vouched_sum < 0)"


def select_tally(local: str, from_hub: str | None = None) -> str:
    """Return SQL that evaluates an expression on `v`, the tally of revision `r`. It is NULL if there is no tally."""
    copy = f"iif(EXISTS (SELECT 1 FROM hub_verdict), (SELECT {from_hub or local}{_HUB_TALLY}), NULL)"
    return f"ifnull({copy}, iif(EXISTS (SELECT 1 FROM vote_tally), (SELECT {local}{_TALLY}), NULL))"


# True unless a person has resolved revision `r` as false.
NOT_FALSE = f"ifnull({select_tally('v.resolved')}, 0) >= 0"
