"""Resubmission of votes from agents' receipts, after restoring a backup that lacks them."""

import asyncio
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.errors import (
    Corrupt,
    CortexError,
    Forgotten,
    IdConflict,
    Internal,
    Retracted,
    RevisionConflict,
    Unavailable,
)
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Remote, Request, Serving, operation
from cortex.trust.ops.votes import ballots
from cortex.trust.ops.votes.ballots import CastVote, CountedVote
from cortex.trust.votes import events
from cortex.trust.votes import log as logs
from cortex.trust.votes.receipts import comparison, receipt_file
from cortex.trust.votes.receipts.comparison import HeldReceipt
from cortex.trust.votes.receipts.receipt import AgentReceipt


class LeftBallot(Result, frozen=True, kw_only=True):
    """A ballot that could not be resubmitted, with the error kind and message."""

    vote_id: str
    agent: str
    fact: str
    kind: str
    told: str


class Resubmitted(Result, frozen=True, kw_only=True):
    """The outcome of resubmitting the ballots in receipts.

    `present` counts those that were already in the log, and `taken` those that were added. `outdated` lists ballots on
    revisions that are no longer current, or that were replaced under the same id. `refused` lists those that were
    rejected. `without_reason` counts the added ballots whose reason text is missing from the receipt.
    """

    receipts: list[str]
    present: int
    taken: int
    without_reason: int
    outdated: list[LeftBallot]
    refused: list[LeftBallot]
    more: Annotated[int, Meta(description="Number of outdated or refused ballots that are not listed.")]

    @property
    def exit_code(self) -> int:
        return 1 if self.refused else 0


class ResubmitVotes(Request[Resubmitted], frozen=True, kw_only=True):
    """Resubmit votes that the log lacks."""

    receipts: Annotated[
        list[fields.FilePath], Meta(description="Receipt files (default: the local ones).", max_length=100)
    ] = []


@operation(
    "vote_ledger.resubmit",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="resubmit_votes",
    cli=(Cli("vote-ledger resubmit"),),
    http=("POST /v1/vote-ledger/resubmit",),
    access=Access(scope="admin"),
    serving=Serving(slow=True),
    remote=Remote(on_client="signing"),
)
async def resubmit(ctx: Context, request: ResubmitVotes) -> Resubmitted:
    """Resubmit lost votes from agents' receipts.

    Use this after restoring an old backup. Each ballot is submitted as its agent signed it, in the original order.
    """
    origin = (await ctx.database.read(logs.require_log)).origin
    paths = [fields.parse_path(name) for name in request.receipts] or await asyncio.to_thread(
        comparison.list_local_files, ctx.settings.home, origin
    )
    receipts = await asyncio.to_thread(list_ballots_in_order, paths)
    missing = await ctx.database.read(lambda tx: _select_missing(tx, origin, receipts))
    tally = ResubmitTally()
    for done, receipt in enumerate(missing, 1):
        await _resubmit_ballot(ctx, receipt, tally)
        ctx.progress(done, len(missing), "ballots")
    return tally.build_report(paths, len(receipts) - len(missing))


class ResubmitTally:
    """The running totals of a resubmission."""

    def __init__(self) -> None:
        self.taken = self.repeated = self.more = self.without_reason = 0
        self.outdated: list[LeftBallot] = []
        self.refused: list[LeftBallot] = []

    def count(self, counted: CountedVote, *, without_reason: bool) -> None:
        if counted.repeated:
            self.repeated += 1
        else:
            self.taken += 1
            self.without_reason += without_reason

    def add_skipped(self, receipt: AgentReceipt, error: CortexError, *, replaced: bool = False) -> None:
        """Record a ballot that was not added. `replaced` means that the agent reused its id for another vote."""
        # Each list has its own limit, so that many outdated ballots cannot hide a refused one.
        outdated = replaced or isinstance(error, RevisionConflict | Retracted | Forgotten)
        skipped = self.outdated if outdated else self.refused
        if len(skipped) >= limits.PAGE_MAX:
            self.more += 1
            return
        names = {name: str(receipt.ballot.get(name))[: limits.NAME_CHARS_MAX] for name in ("agent", "fact")}
        skipped.append(LeftBallot(vote_id=receipt.id, kind=error.kind, told=str(error), **names))

    def build_report(self, paths: list[Path], present: int) -> Resubmitted:
        """Return the totals. `present` counts the ballots that were in the log and so were not resubmitted."""
        return Resubmitted(
            receipts=[str(path) for path in paths],
            present=present + self.repeated,
            taken=self.taken,
            without_reason=self.without_reason,
            outdated=self.outdated,
            refused=self.refused,
            more=self.more,
        )


def list_ballots_in_order(paths: list[Path]) -> list[HeldReceipt]:
    """Return every ballot once, in its original order in the log.

    The log accepts only one ballot per id. The newest should win, so older ballots with the same id come last.
    """
    unique = {each.receipt.key: each for each in comparison.read_latest_receipts(paths)}.values()
    newest = {each.receipt.id: each for each in sorted(unique, key=lambda each: str(each.receipt.ballot.get("at")))}
    return sorted(unique, key=lambda each: (each is not newest[each.receipt.id], each.receipt.idx))


def _select_missing(tx: Tx, origin: str, receipts: list[HeldReceipt]) -> list[HeldReceipt]:
    """Return the receipts whose vote is not at the stated index in the log.

    Some may be at another index, if an earlier run resubmitted them and stopped before saving the new receipt.
    """
    size = logs.require_log(tx).size

    def is_present(receipt: AgentReceipt) -> bool:
        leaf_matches = receipt.idx < size and logs.read_leaf_bytes(tx, origin, receipt.idx) == receipt.leaf.encode()
        return leaf_matches and receipt.is_of_its_leaf

    return [each for each in receipts if not is_present(each.receipt)]


def extract_reason(receipt: AgentReceipt) -> tuple[str | None, str | None]:
    if not isinstance(receipt.reason, str) or not isinstance(receipt.salt, str):
        return None, None
    digest = events.compute_reason_digest(bytes.fromhex(receipt.salt), receipt.reason).hex()
    return (receipt.reason, receipt.salt) if digest == receipt.ballot.get("reason_digest") else (None, None)


async def _resubmit_ballot(ctx: Context, stored: HeldReceipt, tally: ResubmitTally) -> None:
    ballot: Any = stored.receipt.ballot
    fact = str(ballot.get("fact"))
    vote = ballot.get("vote")
    try:
        reason, salt = extract_reason(stored.receipt)
        request = CastVote(
            id=fact,
            vote=vote,
            ballot=ballot,
            sig=stored.receipt.sig,
            reason=reason,
            salt=salt,
            allow_secret=True,  # the reason text was already accepted once
        )
        request.check()
        counted = await ballots.cast.run(ctx, request)
    except Unavailable, Corrupt, Internal:
        raise  # these errors would affect every ballot
    except IdConflict as error:
        replaced = await ctx.database.read(lambda tx: _is_replaced(tx, stored.receipt))
        tally.add_skipped(stored.receipt, error, replaced=replaced)
        return
    except CortexError as error:
        tally.add_skipped(stored.receipt, error)
        return
    assert isinstance(counted, CountedVote), "casting a vote returns a CountedVote"
    tally.count(counted, without_reason=ballot.get("reason_digest") is not None and reason is None)
    leaf = await ctx.database.read(lambda tx: logs.read_leaf_bytes(tx, counted.origin, counted.entry))
    new_receipt = msgspec.structs.replace(
        stored.receipt, idx=counted.entry, leaf=leaf.decode(), promise=counted.promise, proof=None
    )
    await asyncio.to_thread(receipt_file.append, stored.path, new_receipt)
    if new_receipt.has_reason_for(fact) and await ctx.database.read(lambda tx: _is_forgotten(tx, fact)):
        # the fact was forgotten after the vote was counted
        await asyncio.to_thread(receipt_file.drop_reasons, stored.path, fact)


def _is_replaced(tx: Tx, receipt: AgentReceipt) -> bool:
    """Check whether the agent reused this ballot's id for another vote on the same fact, as a retry does."""
    ballot = receipt.ballot
    bindings = (receipt.id, ballot.get("agent"), ballot.get("fact"))
    where = "event_id = ? AND kind = 'vote' AND agent_id = ? AND fact_id = ?"
    return query_value(tx, f"SELECT 1 FROM vote_ledger WHERE {where}", bindings) is not None


def _is_forgotten(tx: Tx, fact: str) -> bool:
    return query_value(tx, "SELECT erased_at FROM fact WHERE id = ?", (fact,)) is not None
