"""Removes the quotes of forgotten learned facts from the episodes and candidates that the hooks saved.

Any other fact with such a quote states something of its own, so `forget` only names it. It also names a fact that has
too few of the words to be sure that they are the quote.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Any

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx, query_value
from cortex.errors import CortexError
from cortex.memory import (
    captured,
    forgotten_lines,
    forgotten_quotes,
    histories,
    import_marks,
    kept_sessions,
    lookup,
    projects,
    session_turns,
)
from cortex.memory.forgotten_quotes import ForgottenQuotes
from cortex.memory.learned.records import QUOTE_KEY, read_quote
from cortex.memory.model import Fact, ForgetReceipt
from cortex.memory.state_records import MODEL_MARKS
from cortex.ops.context import Context
from cortex.ops.facts import erasure_notes, pin, write
from cortex.ops.facts.erase import is_forgotten
from cortex.ops.facts.read import ListFacts
from cortex.ops.facts.write import ForgetFact
from cortex.ops.private import lesson_quotes, moving
from cortex.ops.private.files import BothFiles
from cortex.settings.project_detection import USER

# These run without routing, which would start the removal again.
_OPERATIONS = {operation.request: operation for operation in (write.forget, write.store, pin.pin)}
_CAPTURED = (
    f"SELECT r.log, {lookup.COLUMNS} {lookup.FROM}"
    f" WHERE ({kept_sessions.IS_SAVED_SESSION} OR {captured.IS_CANDIDATE} OR instr(r.meta, '{QUOTE_KEY}')"
    f" OR instr(r.tags, '{captured.RULE_TAG}') OR instr(r.tags, '{captured.LESSON_TAG}'))"
)
_QUOTED = f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE instr(r.meta, '{QUOTE_KEY}')"
_MAY_BE_TRUNCATED = "The session's saved prompt may still end in the first words of the quote."
_MAY_BE_ON_SERVER = "The server's episodes were not searched, and an answer in one may repeat your words."


@dataclass
class QuoteRemoval:
    """A note for each fact that was erased for a quote, the receipts, and the facts that still have a quote."""

    notes: dict[str, str] = field(default_factory=dict)
    receipts: list[ForgetReceipt] = field(default_factory=list)
    copies: list[str] = field(default_factory=list)
    warnings: set[str] = field(default_factory=set)
    has_searched: bool = False


async def forget_with_quotes(forget: Callable[[BothFiles, Any], Awaitable[Any]], both: BothFiles, request: Any) -> Any:
    texts = await both.ctx.database.read(_read_quotes)
    result = await forget(both, request)
    if not getattr(request, "yes", True):
        return result
    try:
        removal = await remove_quotes(both.ctx, both.shared_ctx, texts)
    except CortexError as error:
        error.message = f"forgot the facts, but an episode may still have the quote of a learned fact: {error.message}"
        error.hint = "the next `cortex forget` of any fact tries again"
        raise
    result = erasure_notes.add_copies(result, sorted(set(removal.copies).difference(result.copies)), [])
    result = erasure_notes.drop_copies(result, removal.notes)
    if removal.has_searched and both.is_remote and await _may_have_episodes(both):
        removal.warnings.add(_MAY_BE_ON_SERVER)
    notes = [*removal.notes.values(), *sorted(removal.warnings), result.note]
    incomplete = [one.note for one in removal.receipts if one.state == "erased"]
    if incomplete and result.state == "scrubbed":  # for example, a backup is older than the fact but has its prompt
        result = structs.replace(result, state="erased")
        notes.append(f"As for the quote: {incomplete[0]}")
    return structs.replace(result, note=" ".join(notes))


def _read_quotes(tx: Tx) -> dict[str, str]:
    facts = map(lookup.decode_fact, tx.execute(_QUOTED))
    return {fact.id: quote.text for fact in facts if (quote := read_quote(fact))}


async def _may_have_episodes(both: BothFiles) -> bool:
    episodes = partial(ListFacts, types=[kept_sessions.TYPE], all_projects=True, limit=1)
    try:
        pages = [await both.shared(request) for request in (episodes(every=True), episodes(retracted=True))]
    except CortexError:  # a private fact can be forgotten while the server is down
        return True
    return any(page.facts for page in pages)


async def remove_quotes(
    private: Context, shared: Context | None, texts: Mapping[str, str] | None = None
) -> QuoteRemoval:
    """Remove the quotes that are due. A flag is cleared last, so the next call completes an interrupted one.

    `texts` has the quotes from before the erasure, by fact id. With it, the few words that remain are reported.
    """
    removal = QuoteRemoval()
    for project, fact_ids in (await _list_due(private, shared)).items():
        secret = import_marks.derive_secret(private.node_key) or b""
        quotes = await private.database.read(partial(ForgottenQuotes, secret=secret, fact_ids=fact_ids))
        for ctx in filter(None, (private, shared)):
            await _clean_database(ctx, project, quotes, removal)
            if texts is not None:
                known = [texts.get(fact_id) for fact_id in fact_ids]
                await ctx.database.read(partial(_report_remains, quotes=quotes, texts=known, removal=removal))
        removal.has_searched = True
        removal.copies += await private.database.read(partial(_list_rewordings, fact_ids=fact_ids))
        await private.database.write(partial(_clear_flags, fact_ids=fact_ids))
    return removal


async def _list_due(private: Context, shared: Context | None) -> dict[str, set[str]]:
    """List by project the forgotten facts whose quotes may have copies."""
    due: dict[str, set[str]] = {}
    flagged = await private.database.read(partial(forgotten_quotes.list_flagged, flag=forgotten_quotes.HAS_COPIES))
    for fact_id, project in flagged.items():
        shared_id = await private.database.read(partial(histories.find_shared_id, private_id=fact_id))
        if shared_id is None or (shared and await shared.database.read(partial(is_forgotten, fact_id=shared_id))):
            due.setdefault(project, set()).add(fact_id)
    return due


def _list_rewordings(tx: Tx, fact_ids: set[str]) -> list[str]:
    """List the private facts that a model hid as repeats of these. The user may never have seen them."""
    marks = MODEL_MARKS.read_all(tx)
    hidden = [fact_id for fact_id, mark in marks.items() if mark.kind == "repeat" and mark.other in fact_ids]
    return [one for one in hidden if query_value(tx, "SELECT 1 FROM revision WHERE fact_id = ?", (one,))]


def _clear_flags(tx: Tx, fact_ids: set[str]) -> None:
    tx.executemany(forgotten_lines.DELETE_MARK, [(forgotten_quotes.HAS_COPIES, fact_id) for fact_id in fact_ids])


async def _clean_database(ctx: Context, project: str, quotes: ForgottenQuotes, removal: QuoteRemoval) -> None:
    async def run(request: Any) -> Any:
        result = await _OPERATIONS[type(request)].run(ctx, request)
        if isinstance(result, ForgetReceipt):
            removal.receipts.append(result)
        return result

    names = (project, USER, await ctx.database.read(lambda tx: projects.follow_renames(tx, project)))
    for fact, is_own in await ctx.database.read(partial(_find_holders, ctx=ctx, quotes=quotes)):
        if any(fact.id in receipt.erased for receipt in removal.receipts):
            continue
        is_in_project = project == USER or fact.project in names
        if is_own and kept_sessions.is_saved_session(fact.type, fact.key):
            removal.notes[fact.id] = await lesson_quotes.replace_episode(run, fact, quotes.remove_from, "your words")
        elif is_own and is_in_project and captured.is_candidate(fact) and read_quote(fact) is None:
            await run(ForgetFact(id=fact.id))
            removal.notes[fact.id] = f"The candidate {shorten_id(fact.id)} quoted your words, so it was erased."
        else:
            removal.copies.append(fact.id)


def _report_remains(tx: Tx, quotes: ForgottenQuotes, texts: list[str | None], removal: QuoteRemoval) -> None:
    """Name the facts with a short quote, or with a prompt that was cut early in a quote. An erased text is None."""
    has_short_quote = cache(quotes.has_short_quote)  # revisions repeat most of their lines
    for _, *row in tx.execute(_CAPTURED):
        fact = lookup.decode_fact(tuple(row))
        saved = [(fact.meta or {}).get(name) for name in ("asked", session_turns.PROMPTS_KEY)]
        prompts = [str(prompt) for part in saved if isinstance(part, list) for prompt in part]
        truncated = [prompt for prompt in prompts if prompt.endswith("…")]
        has_opening = any(forgotten_quotes.ends_in_opening(one, text) for one in truncated for text in texts if text)
        if quote := read_quote(fact):
            prompts.append(quote.text)
        if has_opening or any(map(has_short_quote, (*fact.content.splitlines(), *prompts))):
            removal.copies.append(histories.list_versions(tx, fact.id)[-1])
        elif truncated and None in texts:
            removal.warnings.add(_MAY_BE_TRUNCATED)


def _find_holders(tx: Tx, ctx: Context, quotes: ForgottenQuotes) -> list[tuple[Fact, bool]]:
    """Return the latest version of each captured fact that ever had a quote, and whether this machine wrote that."""
    own_logs = {log.id for log in moving.list_own_logs(tx, ctx)}
    holders = {}
    for log, *row in tx.execute(_CAPTURED):
        fact = lookup.decode_fact(tuple(row))
        texts = [fact.content, fact.meta]
        if quotes.remove_from(texts) != texts:
            holders[histories.list_versions(tx, fact.id)[-1]] = log in own_logs
    return [(lookup.get_current(tx, fact_id), is_own) for fact_id, is_own in holders.items()]
