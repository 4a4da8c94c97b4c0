"""Verdict sync. A hub lists the verdicts that changed, and a device stores copies for offline reads."""

from typing import Annotated, Any

import msgspec
from msgspec import Meta

from cortex.base.result import Result
from cortex.db.connect import Tx, query_integer, query_value
from cortex.memory.facts import change_versions, lookup
from cortex.memory.gate.unvouched import build_unvouched_sql
from cortex.memory.state_records import EARLY_OBJECTIONS, VERDICT_CURSOR
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Remote, Request, Steps, operation
from cortex.trust.votes.tally import Verdict

PAGE_EVENTS = 2_000

# A cursor is `<last reweighing event>-<position>-<hash at that position>`. The time of the last admission rule
# is added to the first part, since a rule changes the tallies too.
_FIRST_CURSOR = "0-0-"

_TALLIES = (
    "SELECT v.fact, lower(hex(v.digest)), {}, v.resolved, v.sigma_e6, v.tenths, {}, iif(v.counted_con, {}, NULL)"
    " FROM vote_tally AS v WHERE v.fact IN"
    " (SELECT ifnull(fact_id, event ->> '$.fact') FROM vote_ledger WHERE id > ? AND id <= ?)"
)
# The last event that may have changed the tallies of other facts too, such as a change of trust.
_LAST_REWEIGHING = (
    "SELECT ifnull(max(id), 0) FROM vote_ledger WHERE kind <> 'vote' AND kind IN ('trust', 'policy', 'key')"
)
_LAST_RULE_MS = "SELECT ifnull(CAST(unixepoch(max(set_at), 'subsec') * 1000 AS INTEGER), 0) FROM admission_policy"


class HubObjection(Result, frozen=True):
    """The reason shown with a fact that has votes against it."""

    agent: str
    reason: str
    others: int
    unvouched: int


class HubVerdict(Result, frozen=True):
    """The vote tally for one text of a fact. Sums are in millionths."""

    fact: str
    digest: str
    verdict: Verdict
    resolved: int
    sigma_e6: int
    tenths: int | None
    vouched_sum: int
    objection: HubObjection | None


class HubVerdicts(Result, frozen=True, kw_only=True):
    """A page of verdicts. `reset` means that the cursor was from another history, so earlier pages are invalid."""

    verdicts: list[HubVerdict]
    unvouched: Annotated[list[str], Meta(description="All untrusted agents, whose facts a briefing lists separately.")]
    cursor: str
    more: bool
    reset: bool


class ListHubVerdicts(Request[HubVerdicts], frozen=True, kw_only=True):
    """List the verdicts that changed."""

    after: (
        Annotated[
            str,
            fields.pattern(
                r"\A[0-9]{1,15}-[0-9]{1,15}-[0-9a-f]{0,64}\Z", "a cursor", "The `cursor` value of the previous page."
            ),
        ]
        | None
    ) = None


@operation(
    "hub.verdicts",
    effect="read",
    runs_on="machine",
    method="hub_verdicts",
    http=("GET /v1/hub/verdicts",),
    access=Access(allows_tokens=False),
    steps=Steps(following="none"),
    remote=Remote(on_device="ask_hub"),
)
async def list_verdicts(ctx: Context, request: ListHubVerdicts) -> HubVerdicts:
    """List the verdicts that changed since a cursor.

    Devices call this when they sync.
    """
    return await ctx.database.read(lambda tx: _read_page(tx, request.after or _FIRST_CURSOR))


def _read_page(tx: Tx, cursor: str) -> HubVerdicts:
    reweighed_then, position, hashed = cursor.split("-")
    reweighed = query_integer(tx, _LAST_REWEIGHING) + query_integer(tx, _LAST_RULE_MS)
    size = query_integer(tx, "SELECT ifnull(max(id), 0) FROM vote_ledger")
    reset = int(position) > size or _read_hash(tx, int(position)) != hashed
    start = 0 if reset or int(reweighed_then) != reweighed else int(position)
    end = min(size, start + PAGE_EVENTS)
    rows: Any = tx.execute(_TALLIES.format(*_build_columns()), (start, end))
    tallies: list[Any] = [[*row[:-1], row[-1] and HubObjection(*msgspec.json.decode(row[-1]))] for row in rows]
    unvouched = tx.execute(f"SELECT g.name FROM vote_agent AS g WHERE {build_unvouched_sql('g.name')}")
    return HubVerdicts(
        verdicts=[HubVerdict(*tally) for tally in tallies],
        unvouched=[str(name) for (name,) in unvouched],
        cursor=f"{reweighed}-{end}-{_read_hash(tx, end)}",
        more=end < size,
        reset=reset,
    )


def _build_columns() -> tuple[str, str, str]:
    """Return SQL for the verdict, the vouched agents' sum and the objection of tally `v`."""
    from cortex.trust.admission import disputes  # only a hub needs it

    return disputes.build_device_columns(lookup.OBJECTION)


def _read_hash(tx: Tx, position: int) -> str:
    return str(query_value(tx, "SELECT lower(hex(hash)) FROM vote_ledger WHERE id = ?", (position,)) or "")


def store_page(tx: Tx, page: HubVerdicts, after: str | None) -> None:
    """Store the page that follows the cursor `after`, unless another process has already advanced the cursor."""
    if VERDICT_CURSOR.read(tx) != after:
        return
    if page.reset:
        clear_verdicts(tx)
    for verdict in page.verdicts:
        objection = None
        if verdict.objection is not None:
            objection = msgspec.json.encode(msgspec.structs.astuple(verdict.objection)).decode()
        # Store an objection only if its fact exists here. Otherwise erasing the fact would not delete it.
        tx.execute(
            "INSERT OR REPLACE INTO hub_verdict SELECT ?1, unhex(?2), ?3, ?4, ?5, ?6, ?7,"
            " (SELECT ?8 FROM fact WHERE id = ?1)"
            " WHERE NOT EXISTS (SELECT 1 FROM fact WHERE id = ?1 AND erased_at IS NOT NULL)",
            (*msgspec.structs.astuple(verdict)[:-1], objection),
        )
        if objection and not query_value(tx, "SELECT 1 FROM fact WHERE id = ?", (verdict.fact,)):
            EARLY_OBJECTIONS.write(tx, verdict.fact, _FIRST_CURSOR if page.reset or after is None else after)
    tx.execute("DELETE FROM hub_unvouched")
    tx.executemany("INSERT OR IGNORE INTO hub_unvouched VALUES (?)", [(name,) for name in page.unvouched])
    VERDICT_CURSOR.write(tx, page.cursor)
    _mark_all_changed(tx)


def rewind_cursor(tx: Tx) -> None:
    """Move the cursor back to the earliest page with a missed objection, so that it is fetched again."""
    if missed := EARLY_OBJECTIONS.read_with_fact(tx):
        cursors = [*missed.values(), VERDICT_CURSOR.read(tx) or _FIRST_CURSOR]
        VERDICT_CURSOR.write(tx, min(cursors, key=lambda cursor: tuple(map(int, cursor.split("-")[:2]))))
        for fact_id in missed:
            EARLY_OBJECTIONS.delete(tx, fact_id)


def clear_verdicts(tx: Tx) -> None:
    tx.execute("DELETE FROM hub_verdict; DELETE FROM hub_unvouched")
    VERDICT_CURSOR.clear(tx)
    EARLY_OBJECTIONS.clear(tx)
    _mark_all_changed(tx)


def _mark_all_changed(tx: Tx) -> None:
    change_versions.mark_changed(tx, [str(name) for (name,) in tx.execute("SELECT name FROM project")])
