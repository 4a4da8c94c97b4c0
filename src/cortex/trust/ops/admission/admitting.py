"""The admission of a proposal, by a maintainer, by votes or by the project's checker."""

from contextlib import suppress
from typing import Any, ClassVar

from msgspec import Struct, structs

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx
from cortex.errors import Conflict, NotFound
from cortex.ledger.chain import LogAppender
from cortex.memory.facts import lookup, marks
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import PROPOSAL_KEY, Fact
from cortex.memory.ops.facts import replacing
from cortex.memory.versions import slots
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.ops.permissions import ACTING_GRANT, ACTING_WRITER, EVERYTHING
from cortex.trust.admission import checker, people, policy, proposals, writers
from cortex.trust.admission.describing import explain_need_of_maintainer
from cortex.trust.ops.votes.ballots import CountedVote, CountedVotes

_HAS_VERIFIED_REVISION = "EXISTS (SELECT 1 FROM vote_tally WHERE fact = r.fact_id AND verdict = 'verified')"
_VERIFIED_DIGEST = (
    "SELECT v.digest FROM revision AS r JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx"
    " JOIN vote_tally AS v ON v.fact = r.fact_id AND v.digest = t.digest"
    " WHERE r.fact_id = ? AND r.retired_at IS NULL AND v.verdict = 'verified' AND v.resolved >= 0"
)


class ProposalAdmitted(Command[Fact], frozen=True, kw_only=True, tag="proposal_admitted"):
    """The command that gives a proposal its effects, if it and the facts that it displaces are as expected.

    `displaced` has the id and revision of each of those facts.
    """

    order: ClassVar[Order] = "gossip"

    fact_id: str
    if_revision: int
    displaced: frozenset[tuple[str, int]]

    def apply(self, tx: Tx, log: LogAppender) -> Fact:
        proposal = lookup.get_current(tx, lookup.resolve(tx, self.fact_id, EVERYWHERE))
        record = proposals.read_proposed(proposal.meta)
        displaced = {(old.id, old.revision) for old in proposals.list_displaced(tx, proposal, log.ts)}
        if record is None or proposal.revision != self.if_revision or displaced != self.displaced:
            raise Conflict(
                f"cannot admit {shorten_id(proposal.id)}: it has changed, or a fact that it replaces has",
                "list the queue again",
            )
        replaced = [old.id for old in proposals.list_replaced(tx, proposal, record, log.ts)]
        meta = {name: value for name, value in (proposal.meta or {}).items() if name != PROPOSAL_KEY}
        fact = structs.replace(proposal, key=record.key, thread=record.thread, seq=record.seq, meta=meta or None)
        values = slots.list_values(tx, SYSTEM_READER, fact.project, fact.key) if fact.key else []
        if any(fact.valid_from <= value.since <= log.ts for value in values):  # or the key would not change
            fact = structs.replace(fact, valid_from=log.ts)
        # Reusing the salt keeps the author and the votes.
        fact = replacing.record_again(tx, log, fact)
        marks.pass_pin_by_key(tx, log, fact.id, fact.project)
        since = max(log.ts, fact.valid_from)
        replacing.end_replaced(tx, log, fact, replaced, since=since, now=log.ts, reach=EVERYWHERE)
        return lookup.get_current(tx, fact.id)


async def admit_verified(ctx: Context) -> list[str]:
    """Admit the proposals that votes have verified or a checker has confirmed, and return their ids."""
    commands = await ctx.database.read(lambda tx: _plan_admissions(tx, compute_effective_now(tx, ctx.now())))
    admitted = []
    for command in commands:
        with suppress(Conflict, NotFound):  # another request has changed it first
            admitted.append((await _commit_as_server(ctx, command)).id)
    return admitted


async def _commit_as_server(ctx: Context, command: ProposalAdmitted) -> Fact:
    acting = ACTING_WRITER.set(lambda: ctx.caller.describe_writer()._replace(admitter=command.actor))
    grant = ACTING_GRANT.set(EVERYTHING)  # a vote in one project can change the weights in another
    try:
        return await ctx.journal.commit(command)
    finally:
        ACTING_GRANT.reset(grant)
        ACTING_WRITER.reset(acting)


def report_admissions(response: Struct, admitted: list[str]) -> Struct:
    """Add a note to the votes that have admitted their fact."""
    if isinstance(response, CountedVotes):
        return structs.replace(response, votes=[report_admissions(vote, admitted) for vote in response.votes])
    if isinstance(response, CountedVote) and response.fact in admitted:
        return structs.replace(response, notes=[*response.notes, "These votes have admitted the proposal."])
    return response


def _plan_admissions(tx: Tx, now: str) -> list[ProposalAdmitted]:
    commands = []
    for fact_id in proposals.list_undecided(tx, now, f"({_HAS_VERIFIED_REVISION} OR {checker.MAY_BE_CONFIRMED})", {}):
        fact = lookup.get_current(tx, fact_id)
        if admitter := _find_admitter(tx, fact, now):
            olds = frozenset((old.id, old.revision) for old in proposals.list_displaced(tx, fact, now))
            commands.append(
                ProposalAdmitted(actor=admitter, at=now, fact_id=fact_id, if_revision=fact.revision, displaced=olds)
            )
    return commands


def _find_admitter(tx: Tx, fact: Fact, now: str) -> str | None:
    record = proposals.read_proposed(fact.meta)
    if record is None:
        return None
    digest: Any = tx.execute(_VERIFIED_DIGEST, (fact.id,)).get
    is_verified = digest is not None and not explain_need_of_maintainer(tx, fact, now)
    if is_verified and people.count_people(tx, fact.id, digest, 1, besides=record.by) >= people.PEOPLE_MIN:
        return writers.BY_VOTES
    if checker.find_result(tx, fact, "confirmed") and not checker.explain_obstacle(tx, fact, record, now):
        return writers.name_admitter("checker", None, policy.find_checker(tx, fact.project))
    return None
