"""Removes the quotes of forgotten learned facts from the episodes and candidates that the hooks saved.

Any other fact with such a quote states something of its own, so `forget` only names it. It also names a fact that has
too few of the words to be sure that they are the quote.
"""

from functools import cache, partial

from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory.erasure import forgotten_lines, forgotten_quotes
from cortex.memory.erasure.erasure import is_forgotten, select_unerased
from cortex.memory.erasure.forgotten_quotes import ForgottenQuotes
from cortex.memory.facts import file_parts, lookup
from cortex.memory.learned.records import QUOTE_KEY, read_quote
from cortex.memory.model import Fact
from cortex.memory.projects import projects
from cortex.memory.sessions import captured, kept_sessions, session_turns
from cortex.memory.state_records import ASSESSMENTS
from cortex.memory.versions import histories
from cortex.ops.context import Context
from cortex.ops.erasure import conversations, lesson_quotes
from cortex.ops.erasure.plan import Erasure
from cortex.ops.erasure.report import ErasureOutcome, RemovedQuote
from cortex.ops.erasure.stores import LocalStore, Store
from cortex.ops.facts import authors
from cortex.ops.facts.read import ListFacts
from cortex.settings.project_detection import USER

_CAPTURED = (
    f"SELECT r.log, {lookup.COLUMNS} {lookup.FROM}"
    f" WHERE ({kept_sessions.IS_SAVED_SESSION} OR {captured.IS_CANDIDATE} OR instr(r.meta, '{QUOTE_KEY}')"
    f" OR instr(r.tags, '{captured.RULE_TAG}') OR instr(r.tags, '{captured.LESSON_TAG}'))"
)
_QUOTED = f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE instr(r.meta, '{QUOTE_KEY}')"


def read_quotes(tx: Tx) -> dict[str, str]:
    facts = map(lookup.decode_fact, tx.execute(_QUOTED))
    return {fact.id: quote.text for fact in facts if (quote := read_quote(fact))}


async def _may_have_episodes(server: Store) -> bool:
    episodes = partial(ListFacts, types=[kept_sessions.TYPE], all_projects=True, limit=1)
    try:
        pages = [await server.run(request) for request in (episodes(every=True), episodes(retracted=True))]
    except CortexError:  # a private fact can be forgotten while the server is down
        return True
    return any(page.facts for page in pages)


async def remove_quotes(erasure: Erasure, private: LocalStore) -> None:
    """Remove the quotes that are due. A flag is cleared last, so the next call completes an interrupted one."""
    shared = erasure.stores.shared
    try:
        due = await _list_due(private.ctx, shared.ctx if isinstance(shared, LocalStore) else None)
        for project, fact_ids in due.items():
            await _clean_project(erasure, private.ctx, project, fact_ids)
    except CortexError as error:
        error.message = f"forgot the facts, but an episode may still have the quote of a learned fact: {error.message}"
        error.hint = "the next `cortex forget` of any fact tries again"
        raise
    if due and erasure.stores.client is not None and await _may_have_episodes(shared):
        erasure.outcome.gaps.add("server episodes")


async def _clean_project(erasure: Erasure, private: Context, project: str, fact_ids: set[str]) -> None:
    outcome = erasure.outcome
    secret = file_parts.derive_secret(private.node_key) or b""
    quotes = await private.database.read(partial(ForgottenQuotes, secret=secret, fact_ids=fact_ids))
    for store in reversed(erasure.stores.local):
        await _clean_database(erasure, store, project, quotes)
        if erasure.quotes is not None:
            texts = [erasure.quotes.get(fact_id) for fact_id in fact_ids]
            await store.ctx.database.read(partial(_report_remains, quotes=quotes, texts=texts, outcome=outcome))
    if erasure.stores.private is not None:
        await conversations.remove_quotes(erasure, erasure.stores.private, project, quotes.remove_from)
    outcome.copies += await private.database.read(partial(_list_rewordings, fact_ids=fact_ids))
    await private.database.write(partial(_clear_flags, fact_ids=fact_ids))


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
    assessments = ASSESSMENTS.read_all(tx)
    hidden = [
        fact_id
        for fact_id, assessment in assessments.items()
        if assessment.kind == "repeat" and assessment.other in fact_ids
    ]
    return select_unerased(tx, hidden)


def _clear_flags(tx: Tx, fact_ids: set[str]) -> None:
    tx.executemany(forgotten_lines.DELETE_HASH, [(forgotten_quotes.HAS_COPIES, fact_id) for fact_id in fact_ids])


async def _clean_database(erasure: Erasure, store: LocalStore, project: str, quotes: ForgottenQuotes) -> None:
    ctx = store.ctx
    outcome = erasure.outcome
    names = (project, USER, await ctx.database.read(lambda tx: projects.follow_renames(tx, project)))
    for fact, is_own in await ctx.database.read(partial(_find_holders, ctx=ctx, quotes=quotes)):
        if fact.id in store.erased:
            continue
        is_in_project = project == USER or fact.project in names
        if is_own and kept_sessions.is_saved_session(fact.type, fact.key):
            replacement = await lesson_quotes.replace_episode(erasure, store, fact, quotes.remove_from)
            outcome.removed_quotes.append(RemovedQuote(fact.id, "episode", "prompt", replacement))
        elif is_own and is_in_project and captured.is_candidate(fact) and read_quote(fact) is None:
            await erasure.erase_part(await store.plan_statement(fact.id, "quote"))
            outcome.removed_quotes.append(RemovedQuote(fact.id, "candidate", "prompt"))
        else:
            outcome.copies.append(fact.id)


def _report_remains(tx: Tx, quotes: ForgottenQuotes, texts: list[str | None], outcome: ErasureOutcome) -> None:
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
            outcome.copies.append(histories.list_versions(tx, fact.id)[-1])
        elif truncated and None in texts:
            outcome.gaps.add("truncated prompt")


def _find_holders(tx: Tx, ctx: Context, quotes: ForgottenQuotes) -> list[tuple[Fact, bool]]:
    """Return the latest version of each captured fact that ever had a quote, and whether this machine wrote that."""
    own_logs = {log.id for log in authors.list_own_logs(tx, ctx)}
    holders = {}
    for log, *row in tx.execute(_CAPTURED):
        fact = lookup.decode_fact(tuple(row))
        texts = [fact.content, fact.meta]
        if quotes.remove_from(texts) != texts:
            holders[histories.list_versions(tx, fact.id)[-1]] = log in own_logs
    return [(lookup.get_current(tx, fact_id), is_own) for fact_id, is_own in holders.items()]
