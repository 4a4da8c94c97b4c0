"""Operations that read the vote ledger: the voting history of a fact, and proofs of votes."""

import asyncio
import json
from typing import Annotated, Any

from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.result import Result
from cortex.base.system import files
from cortex.db.connect import Tx
from cortex.errors import CortexError, Invalid, NotFound
from cortex.ledger import proof
from cortex.memory.facts import lookup
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops import fields, write_json
from cortex.ops.consistency import Consistency
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Request, Steps, Tool, operation
from cortex.trust.ops.votes.vote_checker import read_reason
from cortex.trust.votes import checkpoint_signing
from cortex.trust.votes import log as logs
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.policy import UNIT
from cortex.trust.votes.receipts import receipt_file
from cortex.trust.votes.receipts.receipt import AgentReceipt

ENTRY_DIGITS_MAX = 16


class VoteLogEntry(Result, frozen=True, kw_only=True):
    """A vote on a fact, or an admin's resolution (`truth`: 1 true, -1 false, 0 reopened).

    `revision` is the revision that it applied to, or null if the fact was forgotten.
    """

    entry: int
    kind: str
    agent: str | None
    vote: int | None
    weight: float | None
    custody: str | None
    truth: int | None
    reason: str | None
    at: str
    vote_id: str
    revision: int | None
    digest: str
    hash: str


class VoteHistory(Result, frozen=True, kw_only=True):
    """A fact's entries in the vote ledger, oldest first. `next` is the cursor for the next page."""

    fact: str
    entries: list[VoteLogEntry]
    next: str | None


class ReadVoteHistory(Request[VoteHistory], frozen=True, kw_only=True):
    """Read a fact's entries in the vote ledger."""

    fact: fields.FactId
    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: fields.Cursor | None = None
    consistency: Consistency = "local"

    def check(self) -> None:
        _parse_cursor(self.cursor)


def _parse_cursor(cursor: str | None) -> int:
    if cursor is None:
        return 0
    if not (cursor.isascii() and cursor.isdigit() and len(cursor) <= ENTRY_DIGITS_MAX):
        raise Invalid(f"invalid cursor {cursor[:40]!r}", "pass `next` from the previous page")
    return int(cursor)


@operation(
    "vote_ledger.history",
    effect="read",
    runs_on="project",
    method="vote_history",
    cli=(Cli("vote-ledger history FACT"),),
    mcp=Tool("trust", title="Read a fact's entries in the vote ledger"),
    http=("GET /v1/vote-ledger/history/{fact}",),
    access=Access(confined=True),
    steps=Steps(following="none"),
    private=Private(route="vote"),
    remote=Remote(on_device="ask_hub"),
)
async def history(ctx: Context, request: ReadVoteHistory) -> VoteHistory:
    """List all votes and resolutions on a fact, oldest first.

    Includes those on earlier revisions.
    """

    def run(tx: Tx) -> VoteHistory:
        fact = lookup.resolve(tx, request.fact, ctx.reach, forgotten=True)
        rows = tx.execute(_HISTORY, (fact, _parse_cursor(request.cursor), request.limit + 1)).fetchall()
        shown = rows[: request.limit]
        entries = [_decode_entry(row) for row in shown]
        return VoteHistory(fact=fact, entries=entries, next=str(shown[-1][0]) if len(rows) > len(shown) else None)

    return await ctx.database.read(run)


def _decode_entry(row: tuple[Any, ...]) -> VoteLogEntry:
    number, kind, agent, vote, weight, digest, event, at, event_id, hashed, reason, custody, revision = row
    event_fields = {} if event is None else json.loads(event)
    return VoteLogEntry(
        entry=number - 1,
        kind=kind,
        agent=agent,
        vote=vote,
        weight=None if weight is None else weight / UNIT,
        custody=custody,
        truth=event_fields.get("truth"),
        reason=reason,
        at=at,
        vote_id=event_id,
        revision=revision,
        digest=event_fields["fact_digest"] if digest is None else digest.hex(),
        hash=hashed.hex(),
    )


_HISTORY = """
SELECT l.id, l.kind, l.agent_id, l.vote, l.weight_e6, l.fact_digest, l.event, l.timestamp, l.event_id, l.hash,
  r.reason, k.custody,
  (SELECT v.number FROM revision AS v JOIN transactions AS t ON t.log = v.log AND t.idx = v.idx
    WHERE v.fact_id = ?1 AND lower(hex(t.digest)) =
      iif(l.fact_digest IS NULL, json_extract(l.event, '$.fact_digest'), lower(hex(l.fact_digest))) LIMIT 1) FROM (
    SELECT id FROM vote_ledger WHERE fact_id = ?1 AND id > ?2
    UNION ALL SELECT id FROM vote_ledger
      WHERE kind <> 'vote' AND kind = 'resolve' AND json_extract(event, '$.fact') = ?1 AND id > ?2
    ORDER BY id LIMIT ?3) AS found
JOIN vote_ledger AS l ON l.id = found.id
LEFT JOIN vote_reason AS r ON r.event_id = l.event_id
LEFT JOIN vote_key AS k ON k.public = l.key
ORDER BY l.id
"""


class ProofOfVote(Result, frozen=True, kw_only=True, omit_defaults=True):
    """A proof that a vote is in the log, which can be checked with only the log's public key.

    `leaf` is the entry's bytes, `proof` is a C2SP tlog-proof, and `disclosure` has the reason and its salt.
    `verify-external` and `verify.py` read this object as JSON. `path` is the file that it was saved to.
    """

    format: str
    leaf: str
    proof: str
    disclosure: dict[str, Any] | None
    path: str | None = None


class ProveVote(Request[ProofOfVote], frozen=True, kw_only=True):
    """Prove that a vote is in the log."""

    vote: Annotated[str, Meta(description="Id of the vote, or the number of its entry.", min_length=1, max_length=64)]
    output: Annotated[fields.NewPath, Meta(description="File to write the proof to.")] | None = None
    text: Annotated[bool, Meta(description="Include the reason and its salt.")] = True


@operation(
    "vote_ledger.prove",
    effect="write",
    runs_on="project",
    order="local",
    file="needed",
    method="prove_vote",
    cli=(Cli("vote-ledger prove VOTE"),),
    http=("GET /v1/vote-ledger/proof/{vote}",),
    access=Access(confined=True),
)
async def prove(ctx: Context, request: ProveVote) -> ProofOfVote:
    """Prove to a third party that a vote was counted.

    The proof contains the vote's entry, its reason, and the Merkle path to a signed checkpoint. If the agent's receipts
    or its key are on this machine, the proof is also added to its receipts.
    """

    def build(tx: Tx) -> tuple[ProofOfVote, str]:
        idx, event_id, agent = _find_vote(tx, request.vote, ctx.reach)
        log = logs.require_log(tx)
        stored = logs.open_log(tx)
        last = stored.find_last_checkpoint()
        # Prefer the last checkpoint if it covers the entry, since witnesses may have cosigned it.
        note = last[0] if last is not None and idx < last[1] else checkpoint_signing.seal(tx, log, ctx.node_key)
        vote_proof = ProofOfVote(
            format=proof.FORMAT,
            leaf=logs.read_leaf_bytes(tx, log.origin, idx).decode(),
            proof=proof.prove_inclusion(stored, idx, note),
            disclosure=_build_disclosure(tx, event_id) if request.text else None,
        )
        return vote_proof, agent

    vote_proof, agent = await ctx.database.write(build)
    output = request.output
    path = None if output is None else await asyncio.to_thread(write_json.write_answer, vote_proof, output)
    await asyncio.to_thread(_add_proof_to_receipts, ctx, vote_proof, agent)
    return structs.replace(vote_proof, path=path)


def _find_vote(tx: Tx, name: str, reach: ProjectAccess) -> tuple[int, str, str]:
    """Return the entry index, id and agent of a vote on a fact that the caller may access."""
    numbered = name.isascii() and name.isdigit() and len(name) <= ENTRY_DIGITS_MAX
    within, bindings = reach.to_sql("p.name")
    access_filter = (
        f"AND fact_id IN (SELECT f.id FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE {within})"
    )
    row: Any = tx.execute(
        "SELECT id, event_id, agent_id, kind FROM vote_ledger"
        f" WHERE {'id' if numbered else 'event_id'} = :name {access_filter if reach.limited else ''}",
        {**bindings, "name": int(name) + 1 if numbered else name.lower()},
    ).fetchone()
    if row is None or row[3] != "vote":
        problem = "is not a vote" if row is not None else "is not in the vote ledger"
        raise NotFound(f"{name!r} {problem}", "`cortex vote-ledger history FACT` lists the votes on a fact")
    return row[0] - 1, row[1], row[2]


def _build_disclosure(tx: Tx, event_id: str) -> dict[str, Any] | None:
    salt, reason = read_reason(tx, event_id)
    return None if salt is None else {"salt": salt.hex(), "fields": {"reason": reason}}


def _add_proof_to_receipts(ctx: Context, vote_proof: ProofOfVote, agent: str) -> None:
    receipt = AgentReceipt.from_leaf(vote_proof.leaf.encode(), proof=vote_proof.proof)
    origin = str(receipt.ballot["log"])
    receipts_path = agent_keys.get_receipts_path(ctx.settings.home, origin, agent)
    key_path = agent_keys.get_agent_path(ctx.settings.home, origin, agent)
    try:
        if files.stat_or_none(receipts_path) is None and files.stat_or_none(key_path) is None:
            return
        stored = receipt_file.read_latest(receipts_path, receipt.id).get(receipt.id)
        if stored is None or stored.leaf != vote_proof.leaf or stored.proof is None:
            disclosure = vote_proof.disclosure
            if disclosure is not None:
                receipt = receipt.with_reason(disclosure["fields"]["reason"], bytes.fromhex(disclosure["salt"]))
            receipt_file.append(receipts_path, receipt)
    except CortexError:
        pass  # The proof is still valid, and `vote-ledger verify` reports the damaged file.
