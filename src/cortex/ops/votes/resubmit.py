"""Handing votes in again from the receipts of their agents, after a backup came back that lacks them."""

import asyncio
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from cortex.base import limits
from cortex.db.connect import Tx, value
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
from cortex.ops.operation import Cli, Request, operation
from cortex.ops.votes import ballots
from cortex.ops.votes.ballots import CastVote, CountedVote
from cortex.votes import events
from cortex.votes import log as logs
from cortex.votes.receipts import comparison, receipt_file
from cortex.votes.receipts.comparison import HeldReceipt
from cortex.votes.receipts.receipt import AgentReceipt


class LeftBallot(Struct, frozen=True, kw_only=True):
    """A ballot that was not counted again, and why."""

    vote_id: str
    agent: str
    fact: str
    kind: str
    told: str


class Resubmitted(Struct, frozen=True, kw_only=True):
    """What became of the ballots in the receipts.

    `present` were in the log, `taken` were not and are now, `outdated` are on texts that are no longer the newest or
    not believed any more, or were cast anew under the same id, `refused` may not be counted. `without_reason` of those
    taken have a reason whose text the receipts do not hold, so that it is not kept again.
    """

    receipts: list[str]
    present: int
    taken: int
    without_reason: int
    outdated: list[LeftBallot]
    refused: list[LeftBallot]
    more: Annotated[int, Meta(description="Ballots that were not counted, beyond those shown.")]

    @property
    def exit_code(self) -> int:
        """1 where a ballot was refused."""
        return 1 if self.refused else 0


class ResubmitVotes(Request[Resubmitted], frozen=True, kw_only=True):
    """Hand in votes again that the log lacks."""

    receipts: Annotated[
        list[fields.FilePath], Meta(description="Files of receipts; those kept here unless given.", max_length=100)
    ] = []


@operation(
    "vote_ledger.resubmit",
    effect="write",
    order="consensus",
    file="needed",
    method="resubmit_votes",
    cli=(Cli("vote-ledger resubmit"),),
    http=("POST /v1/vote-ledger/resubmit",),
    scope="admin",
    slow=True,
)
async def resubmit(ctx: Context, request: ResubmitVotes) -> Resubmitted:
    """Hand in the votes again that agents have receipts of and the log lacks, as after an old backup was restored.

    Each ballot goes in as its agent signed it then, in the old order.
    """
    origin = (await ctx.database.read(logs.require_log)).origin
    paths = [fields.path_of(name) for name in request.receipts] or await asyncio.to_thread(
        comparison.own_files, ctx.settings.home, origin
    )
    held = await asyncio.to_thread(ballots_in_order, paths)
    lacking = await ctx.database.read(lambda tx: _lacking(tx, origin, held))
    tally = ResubmitTally()
    for done, each in enumerate(lacking, 1):
        await _hand_in(ctx, each, tally)
        ctx.progress(done, len(lacking), "ballots")
    return tally.report(paths, len(held) - len(lacking))


class ResubmitTally:
    """What became of each ballot so far."""

    def __init__(self) -> None:
        self.taken = self.repeated = self.more = self.without_reason = 0
        self.outdated: list[LeftBallot] = []
        self.refused: list[LeftBallot] = []

    def count(self, counted: CountedVote, *, without_reason: bool) -> None:
        """Count a ballot that is in the log now."""
        if counted.repeated:
            self.repeated += 1
        else:
            self.taken += 1
            self.without_reason += without_reason

    def leave(self, receipt: AgentReceipt, error: CortexError, *, anew: bool = False) -> None:
        """Count a ballot that was not taken; `anew` where the agent cast another one under its id."""
        # Each list has room of its own: a thousand outdated ballots hide none that is refused.
        outdated = anew or isinstance(error, RevisionConflict | Retracted | Forgotten)
        place = self.outdated if outdated else self.refused
        if len(place) >= limits.PAGE_MAX:
            self.more += 1
            return
        told = {name: str(receipt.ballot.get(name))[: limits.NAME_CHARS_MAX] for name in ("agent", "fact")}
        place.append(LeftBallot(vote_id=receipt.id, kind=error.kind, told=str(error), **told))

    def report(self, paths: list[Path], present: int) -> Resubmitted:
        """All of it, where `present` more were in the log."""
        return Resubmitted(
            receipts=[str(path) for path in paths],
            present=present + self.repeated,
            taken=self.taken,
            without_reason=self.without_reason,
            outdated=self.outdated,
            refused=self.refused,
            more=self.more,
        )


def ballots_in_order(paths: list[Path]) -> list[HeldReceipt]:
    """Every ballot once, in the order in which they stood in the log.

    Of several with one id the log takes one: the newest, so the others come last.
    """
    found = {each.receipt.key: each for each in comparison.latest_receipts(paths)}.values()
    newest = {each.receipt.id: each for each in sorted(found, key=lambda each: str(each.receipt.ballot.get("at")))}
    return sorted(found, key=lambda each: (each is not newest[each.receipt.id], each.receipt.idx))


def _lacking(tx: Tx, origin: str, held: list[HeldReceipt]) -> list[HeldReceipt]:
    """Those whose entry does not stand where the receipt says.

    Some may stand elsewhere: a run before handed them in, and ended before it could keep the new receipt.
    """
    size = logs.require_log(tx).size

    def there(receipt: AgentReceipt) -> bool:
        stands = receipt.idx < size and logs.leaf_at(tx, origin, receipt.idx) == receipt.leaf.encode()
        return stands and receipt.is_of_its_leaf

    return [each for each in held if not there(each.receipt)]


def reason_of(receipt: AgentReceipt) -> tuple[str | None, str | None]:
    """The reason of a ballot and its salt, where the receipt has those that the ballot was signed with."""
    if not isinstance(receipt.reason, str) or not isinstance(receipt.salt, str):
        return None, None
    digest = events.reason_digest(bytes.fromhex(receipt.salt), receipt.reason).hex()
    return (receipt.reason, receipt.salt) if digest == receipt.ballot.get("reason_digest") else (None, None)


async def _hand_in(ctx: Context, held: HeldReceipt, tally: ResubmitTally) -> None:
    given: Any = held.receipt.ballot
    fact, vote = str(given.get("fact")), given.get("vote")
    try:
        reason, salt = reason_of(held.receipt)
        request = CastVote(
            id=fact,
            vote=vote,
            ballot=given,
            sig=held.receipt.sig,
            reason=reason,
            salt=salt,
            allow_secret=True,  # it was let in once
        )
        request.check()
        counted = await ballots.cast.run(ctx, request)
    except (Unavailable, Corrupt, Internal):
        raise  # none of the ballots could be handed in now
    except IdConflict as error:
        anew = await ctx.database.read(lambda tx: _is_voted_anew(tx, held.receipt))
        tally.leave(held.receipt, error, anew=anew)
        return
    except CortexError as error:
        tally.leave(held.receipt, error)
        return
    assert isinstance(counted, CountedVote), "a vote is answered by where it stands"
    tally.count(counted, without_reason=given.get("reason_digest") is not None and reason is None)
    leaf = await ctx.database.read(lambda tx: logs.leaf_at(tx, counted.origin, counted.entry))
    again = msgspec.structs.replace(
        held.receipt, idx=counted.entry, leaf=leaf.decode(), promise=counted.promise, proof=None
    )
    await asyncio.to_thread(receipt_file.append, held.path, again)
    if again.explains(fact) and await ctx.database.read(lambda tx: _is_forgotten(tx, fact)):
        await asyncio.to_thread(receipt_file.drop_reasons, held.path, fact)  # since it was counted


def _is_voted_anew(tx: Tx, receipt: AgentReceipt) -> bool:
    """Whether the agent cast a vote on the same fact under the id of this ballot, as when it tried again."""
    ballot = receipt.ballot
    told = (receipt.id, ballot.get("agent"), ballot.get("fact"))
    where = "event_id = ? AND kind = 'vote' AND agent_id = ? AND fact_id = ?"
    return value(tx, f"SELECT 1 FROM vote_ledger WHERE {where}", told) is not None


def _is_forgotten(tx: Tx, fact: str) -> bool:
    return value(tx, "SELECT erased_at FROM fact WHERE id = ?", (fact,)) is not None
