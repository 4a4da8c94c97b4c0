"""Automatic votes. If an agent stores a known fact that it was never shown, that counts as a confirmation.

A wrong vote is worse than a missing one, so only a statement that the judge calls identical counts.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import Any

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.system import machine
from cortex.db.connect import Tx
from cortex.errors import CortexError, NotFound
from cortex.ledger import attribution
from cortex.memory.facts import lookup
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import CONFIRMS_NOTE, Fact, NearbyFact, StoredFact, is_resolved_false
from cortex.memory.recall import ranks
from cortex.memory.statements.identity import are_identical
from cortex.memory.statements.judge import Grade, JudgedText, judge_statements
from cortex.memory.updates.reading import WORDINGS_MAX, get_date_key, list_wording_ids
from cortex.ops.context import Context
from cortex.sessions.activity import shown
from cortex.sessions.activity.client_names import identify_client, is_client_agent
from cortex.sessions.kept import captured, kept_sessions
from cortex.trust.admission.policy import is_reviewed
from cortex.trust.admission.proposals import read_proposed
from cortex.trust.ops.agents import persons
from cortex.trust.ops.votes import ballots
from cortex.trust.ops.votes.ballots import CountedVote
from cortex.trust.ops.votes.client_agents import AUTOMATIC, act_as, read_held_votes
from cortex.trust.ops.votes.vote_checker import NewVote
from cortex.trust.votes import log as logs

# Retagging a fact does not make an agent its author, so this looks for the first revision with the text.
_FIRST_WRITTEN = (
    "SELECT r.actor, l.origin, r.idx FROM revision AS r JOIN ledger_log AS l ON l.id = r.log"
    " WHERE r.fact_id = ? AND r.content = ? ORDER BY r.number LIMIT 1"
)
_HAS_OWN_KEY = "SELECT 1 FROM vote_key WHERE agent = ? AND custody = 'agent' AND ended IS NULL"


async def confirm_known(ctx: Context, stored: StoredFact) -> StoredFact:
    """Cast the automatic votes that a store leads to, and return the updated result.

    The fact is already stored, so a failure only adds a note.
    """
    if ctx.settings.is_private_file or not _is_statement(stored):
        return stored
    try:
        return await _confirm(ctx, stored)
    except CortexError as error:
        return _add_note(stored, f"It repeats a known fact, but the confirming vote failed ({error.kind}).")


async def _confirm(ctx: Context, stored: StoredFact) -> StoredFact:
    agent = ctx.caller.actor
    same = await _find_unseen_wordings(ctx, stored)
    if not same or any(map(is_resolved_false, same)) or await _is_persons_name(ctx, agent):
        return stored
    # The review keeps the wording with the highest score, so all votes go to that one.
    target = max(same, key=lambda fact: fact.consensus_score)
    author, has_api_key = await ctx.database.read(lambda tx: _find_author(tx, target))
    is_by_agent = await _is_agent(ctx, author, target)
    # If a person's fact has a source file, the agent's client may have loaded that file and shown it to the agent.
    if identify_client(author) == identify_client(agent) or (target.source is not None and not is_by_agent):
        return stored
    decided = await _list_clients_that_voted(ctx, same, target)
    if identify_client(agent) in decided:
        return stored
    counted = await _vote(ctx, target, "stored the same fact without having been shown it")
    note = f"{CONFIRMS_NOTE} {'it' if target.id == stored.id else f'[{shorten_id(target.id)}]'} independently: +1."
    # Only the first wording is known to be original. A later author may just have repeated what they read.
    is_original = is_by_agent and target is same[0]
    if is_original and identify_client(author) not in decided and not await _counts_people(ctx, target):
        try:
            if await _may_sign_for(ctx, author, has_api_key=has_api_key):
                why = f"wrote this fact, and {agent} stored the same independently"
                counted = await _vote(act_as(ctx, author), target, why)
        except CortexError as error:
            note += f" The vote of its author failed ({error.kind})."
    if target.id == stored.id:
        stored = structs.replace(stored, verdict=counted.verdict, consensus_score=counted.consensus_score)
    return _add_note(stored, note)


async def _find_unseen_wordings(ctx: Context, stored: StoredFact) -> list[Fact]:
    """Return the earlier identical facts, oldest first. Return none if the caller may have seen the statement."""
    if (
        not stored.duplicate
        and not stored.similar_to
        and not any(_may_be_identical(stored, one) for one in stored.nearest)
    ):
        return []  # most stores end here, without another read
    graded = await _grade_facts(ctx, stored, {*stored.similar_to, *(fact.id for fact in stored.nearest)})
    same = graded["identical"]
    if stored.duplicate:
        same.append(stored)
    if not same:
        return []
    # A paraphrase earns no vote, but an agent that was shown one is not independent either.
    wordings = await _list_wordings(ctx, stored, [*same, *graded["probably_same"]])
    if wordings is None or not await asyncio.to_thread(_is_independent, ctx, wordings):
        return []
    linked = await _grade_facts(ctx, stored, wordings - {fact.id for fact in same})
    return sorted([*same, *linked["identical"]], key=get_date_key)


async def _list_clients_that_voted(ctx: Context, same: Sequence[Fact], target: Fact) -> set[str]:
    """Return the clients, on any machine, that voted on the target, or voted -1 or 0 on another wording."""
    return {
        identify_client(voter)
        for fact in same
        for voter, vote in (await read_held_votes(ctx, fact.id)).items()
        if vote <= 0 or fact is target
    }


async def _counts_people(ctx: Context, fact: Fact) -> bool:
    """Check whether votes on a fact can admit it. If so, one person's request must not cast another's vote."""
    return read_proposed(fact.meta) is not None or await ctx.database.read(lambda tx: is_reviewed(tx, fact.project))


async def _vote(ctx: Context, fact: Fact, why: str) -> CountedVote:
    vote = NewVote(id=fact.id, vote=1, revision=fact.revision, reason=AUTOMATIC + why)
    return (await ballots.cast_here_or_at_hub(ctx, [vote]))[0]


def _add_note(stored: StoredFact, note: str) -> StoredFact:
    return structs.replace(stored, notes=[*stored.notes, note])


def _is_statement(fact: Fact) -> bool:
    """Check whether a fact is a statement, rather than an event, a document section or text captured by a hook."""
    is_event = fact.thread is not None or fact.type == kept_sessions.TYPE
    is_captured = captured.RULE_TAG in fact.tags or captured.ORIGIN_KEY in (fact.meta or ())
    return not (is_event or is_captured or ranks.is_unconfirmed(fact) or ranks.find_document(fact))


def _may_be_identical(stored: StoredFact, nearby: NearbyFact) -> bool:
    is_excerpt = nearby.content.endswith("…")
    return is_excerpt or are_identical(stored.content, nearby.content)


async def _grade_facts(ctx: Context, stored: StoredFact, fact_ids: Collection[str]) -> dict[Grade | None, list[Fact]]:
    """Group the comparable facts among `fact_ids` by the judge's grade."""
    graded: dict[Grade | None, list[Fact]] = defaultdict(list)
    if fact_ids:
        new = JudgedText(stored.content)
        for fact in await ctx.database.read(lambda tx: _read_comparable(tx, stored, fact_ids, ctx.now())):
            # Assume equal vectors. That finds more paraphrases, which can only prevent a vote.
            graded[judge_statements(new, JudgedText(fact.content), cosine=1.0)].append(fact)
    return graded


def _read_comparable(tx: Tx, stored: StoredFact, fact_ids: Collection[str], now: str) -> list[Fact]:
    """Return the current facts among `fact_ids` whose project, fact key and validity are compatible with `stored`."""
    now = compute_effective_now(tx, now)
    if stored.valid_from > now:
        return []
    visible, bindings = TimeView(as_of=now).to_sql()
    read = f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE r.fact_id = :id AND p.name = :project AND {visible}"
    bindings["project"] = stored.project
    rows = [row for each in set(fact_ids) - {stored.id} for row in tx.execute(read, {**bindings, "id": each})]
    return [
        fact
        for fact in map(lookup.decode_fact, rows)
        if _is_statement(fact) and fact.valid_until == stored.valid_until and not (fact.key and stored.key)
    ]


async def _list_wordings(ctx: Context, stored: StoredFact, same: Sequence[Fact]) -> set[str] | None:
    """Return the ids of all earlier wordings of a statement, even private ones. Return None if there are too many."""
    known = {stored.id, *(fact.id for fact in same)}
    wording_ids = await ctx.database.read(lambda tx: list_wording_ids(tx, known))
    if ctx.caller.grant.key is None and ctx.private.exists():
        private = await ctx.private.open(ctx)
        wording_ids |= await private.database.read(lambda tx: list_wording_ids(tx, known | wording_ids))
    return None if len(wording_ids) >= WORDINGS_MAX else (wording_ids - {stored.id}) | {fact.id for fact in same}


def _is_independent(ctx: Context, wordings: set[str]) -> bool:
    settings = ctx.settings
    agent = ctx.caller.actor
    return shown.has_complete_record(settings, agent, ctx.caller.grant.key) and not shown.list_shown(
        settings, agent, wordings
    )


def _find_author(tx: Tx, fact: Fact) -> tuple[str, bool]:
    """Return the author of a fact's text, and whether the author used an API key."""
    row: Any = tx.execute(_FIRST_WRITTEN, (fact.id, fact.content)).fetchone()
    if row is None:
        raise NotFound(f"fact {fact.id} was forgotten just now")
    return row[0], attribution.find_key(tx, row[1], row[2]) is not None


async def _is_persons_name(ctx: Context, name: str) -> bool:
    """Check whether a name is a person's: a person has voted under it, or it is the user's login name."""
    is_login = name.lower() == machine.get_user_name().lower()
    return is_login or await ctx.database.read(lambda tx: persons.is_person_name(tx, name))


async def _is_agent(ctx: Context, author: str, fact: Fact) -> bool:
    """Check whether an author is an installed client or used the fact through MCP. Other authors may be people."""
    if is_client_agent(author):
        return True
    if await _is_persons_name(ctx, author):
        return False
    return bool(await asyncio.to_thread(shown.list_shown, ctx.settings, author, [fact.id]))


async def _may_sign_for(ctx: Context, author: str, *, has_api_key: bool) -> bool:
    """Check whether Cortex holds the author's signing key, or created it when installing the author's client."""

    def read(tx: Tx) -> tuple[str | None, str | None, bool]:
        log = logs.read_state(tx)
        has_own_key = tx.execute(_HAS_OWN_KEY, (author,)).fetchone() is not None
        return None if log is None else log.origin, persons.read_level(tx, author), has_own_key

    # A caller with an API key may have used the name of a local client.
    is_installed_here = is_client_agent(author) and not has_api_key
    if ballots.find_hub_loop(ctx) is not None:
        return is_installed_here
    origin, level, has_own_key = await ctx.database.read(read)
    if level == "revoked" or origin is None:
        return False
    if not has_own_key:
        return True
    return is_installed_here and await asyncio.to_thread(ctx.keyring.find_key, origin, author) is not None
