"""Records what an erasure takes back from agent sessions, and erases whatever the records cover."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import batched
from typing import Any

from msgspec import Struct, json, structs

from cortex.base import ids, times
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.documents.stored.file_parts import FilePart
from cortex.errors import CortexError, Unavailable
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.mark_entries import WITHDRAWN_PHRASE, WITHDRAWN_PROJECT, WITHDRAWN_SESSION, WITHDRAWN_TURN
from cortex.memory.erasure import forgotten_phrases, withdrawal_records
from cortex.memory.erasure.erasure import select_unerased
from cortex.memory.erasure.erasure_plan import STOCK_WORDS_MAX, ForgottenText
from cortex.memory.erasure.withdrawal_records import Record, make_digest
from cortex.memory.facts import lookup
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.ops.erasure import save_queue, scrub
from cortex.memory.ops.erasure.copies import Coverage, Hint
from cortex.memory.ops.erasure.plan import Erasure
from cortex.memory.ops.erasure.report import NAMED_MAX
from cortex.memory.ops.erasure.stores import LocalStore, Part, Store, Stores, read_revisions
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import StoreFact
from cortex.memory.state_records import ASSESSMENTS
from cortex.memory.versions import histories
from cortex.sessions.kept import captured, conversations, kept_sessions, recent_sessions, turn_links, turns
from cortex.sessions.kept.recent_sessions import RecentSession
from cortex.sessions.kept.turn_links import TurnLink
from cortex.sessions.kept.turns import TurnText
from cortex.sessions.ops import kept_turns
from cortex.settings import Settings
from cortex.settings.project_detection import USER

_BATCH_TURNS = 1_000
_TURN_TIMES = (
    "SELECT max(r.valid_from) FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id"
    f" AND r.type = '{turns.TYPE}' GROUP BY r.thread"
)


class _Planned(Struct):
    records: list[Record] = []
    links: list[TurnLink] = []


async def preview(erasure: Erasure) -> None:
    """Name the copies that confirming would erase or mask, and those that would stay."""
    stores = erasure.stores
    outcome = erasure.outcome
    planned = await _plan_records(erasure)
    selected = {fact_id for part in erasure.parts for fact_id in part.ids}
    coverage = Coverage(planned.records, planned.links, _make_hint(erasure))
    for store, copies in (await coverage.find_copies(stores)).items():
        part = await store.plan_quotes([fact_id for fact_id in copies.erased if fact_id not in selected])
        for fact_id in dict.fromkeys([*part.ids, *part.patterns]).keys() - selected:
            outcome.derived.append(await store.ctx.database.read(partial(lookup.get_current, fact_id=fact_id)))
        outcome.masked += [fact for fact in copies.masked if fact.id not in selected]
        outcome.spared |= {fact_id: why for fact_id, why in copies.spared.items() if fact_id not in selected}
    await _explain_copies(erasure)


async def list_rebuilt(erasure: Erasure) -> list[Fact]:
    """Read the episodes that a text selects. Their sessions' other work is not forgotten."""
    episodes = []
    for part in erasure.parts:
        if any(one.is_session for one in part.text.parts):
            episodes += [fact for fact_id in part.ids for fact in (await read_revisions(part.store, fact_id))[-1:]]
    return episodes


async def record(erasure: Erasure) -> None:
    """Write the records of the parts that have none yet."""
    stores = erasure.stores
    planned = await _plan_records(erasure)
    if planned.records and stores.private is None:
        try:
            if stores.client is not None:
                stores.private = LocalStore(await stores.client.open_private())
            else:
                stores.private = LocalStore(await stores.local[0].ctx.private.open(stores.local[0].ctx))
        except CortexError as error:  # The database is lost, or this machine has no writable folder.
            erasure.outcome.errors["withdrawals"] = error
    if planned.records and stores.private is not None:
        for links in batched(planned.links, kept_turns.BATCH_MARKS):  # only a turn that is not erased yet has them
            await kept_turns.link_turns(stores.private.ctx, links)
        await kept_turns.record_withdrawals(stores.private.ctx, planned.records)
        erasure.recorded += planned.records
    while erasure.rebuilt:
        _queue_rebuild(stores.settings, erasure.rebuilt.pop())
    erasure.recorded_parts = [*erasure.parts, *erasure.done]


def _list_statements(erasure: Erasure) -> Iterator[tuple[Part, ForgottenText]]:
    """Yield the parts' texts. The lines of a turn or an episode, such as "All tests pass", say nothing about others."""

    def is_statement(one: FilePart) -> bool:
        # The record of the session or the text covers an imported message, which is then no more than a turn.
        is_imported = erasure.outcome.withdraws and _is_message(one)
        return not (one.is_turn or one.is_session or is_imported)

    for part in {id(part): part for part in (*erasure.parts, *erasure.done)}.values():
        if part.role != "quote" and erasure.emptied_project in (None, USER):
            yield part, part.text.select_parts(is_statement)


def _is_message(part: FilePart) -> bool:
    return (part.thread or "").startswith(turns.THREAD_PREFIX)


def _make_hint(erasure: Erasure) -> Hint:
    texts = [text for _, text in _list_statements(erasure)]
    return Hint(ForgottenText(one for text in texts for one in text.parts), erasure.began_at)


async def _plan_records(erasure: Erasure) -> _Planned:
    stores = erasure.stores
    planned = _Planned()
    timed = []
    for part, text in _list_statements(erasure):
        if any(part is other for other in erasure.recorded_parts or ()):
            continue
        # An imported message has stock phrases such as "What do you think?", which other sessions have too.
        stated = set(text.select_parts(lambda one: not _is_message(one)).list_distinctive())
        phrases = [words for words in text.list_distinctive() if words in stated or len(words) > STOCK_WORDS_MAX]
        for project in (USER,) if USER in part.projects else part.projects:
            timed += [(WITHDRAWN_PHRASE, project, forgotten_phrases.hash_sentence(words)) for words in phrases]
    if erasure.recorded_parts is None:
        if erasure.containing:
            timed.append((WITHDRAWN_PHRASE, erasure.project, forgotten_phrases.hash_substring(erasure.containing)))
        if erasure.emptied_project:
            timed.append((WITHDRAWN_PROJECT, erasure.emptied_project, (1).to_bytes(32)))
        if erasure.session_id:
            digest = make_digest(ids.uuid8(erasure.session_id), erasure.session_id)
            timed.append((WITHDRAWN_SESSION, erasure.project, digest))
        if stores.private is not None and not erasure.emptied_project:
            planned = await stores.private.ctx.database.read(partial(_plan_turns, erasure=erasure))
            erasure.outcome.has_transcripts |= bool(planned.records)
        if not erasure.outcome.withdraws:
            planned.records += await _plan_episodes(erasure)
    if timed := [one for one in timed if not is_user_project(one[1])]:
        planned.records += withdrawal_records.make_timed(timed, await _list_moments(stores))
        erasure.outcome.has_transcripts |= erasure.outcome.withdraws or any(
            _read_session_key(one) or one.read_quote() for part in erasure.parts for one in part.text.parts
        )
    return planned


async def _plan_episodes(erasure: Erasure) -> list[Record]:
    """Keep the selected episodes from being saved again, and name their sessions, which stay."""
    stores = erasure.stores
    selected = {
        (project, str(one.key))
        for part in erasure.parts
        for project in part.projects
        for one in part.text.parts
        if one.is_session
    }
    session_ids = [entry.session for entry in _read_recent(stores.settings)] if selected else []
    for project, key in sorted(selected)[:NAMED_MAX]:
        threads = [turns.name_thread(one) for one in session_ids if kept_sessions.make_session_key(one) == key]
        if stores.private is not None and not threads:
            threads = await stores.private.ctx.database.read(
                partial(turns.find_threads, project=project, episode_key=key)
            )
        erasure.outcome.threads += [thread for thread in threads if thread not in erasure.outcome.threads]
    return [withdrawal_records.make_for_episode(project, key) for project, key in selected]


def _read_session_key(part: FilePart) -> str | None:
    """Return the fact key of the episode that may quote a turn, a rule or a lesson."""
    if part.is_turn:
        return kept_sessions.make_session_key(str(part.thread).removeprefix(turns.THREAD_PREFIX))
    meta = json.decode(part.meta or "{}")
    key = meta.get(captured.SESSION_KEY) or meta.get(captured.STATED_IN_KEY)
    return key if isinstance(key, str) else None


def _read_recent(settings: Settings) -> list[RecentSession]:
    try:
        return recent_sessions.read_sessions(settings.home, with_expired=True)
    except OSError:  # `settle` reports it
        return []


def _plan_turns(tx: Tx, erasure: Erasure) -> _Planned:
    planned = _Planned()
    selected = {fact_id for part in erasure.parts if part.store is erasure.stores.private for fact_id in part.ids}
    threads = {str(one.thread) for part in erasure.parts for one in part.text.parts if one.is_turn}
    digests = {}
    if erasure.session_id:
        threads.add(turns.name_thread(erasure.session_id))
        erasure.outcome.spared |= dict.fromkeys(turn_links.list_unlinked(tx), "unlinked")
        digests = {
            one: make_digest(one, erasure.session_id) for one in turn_links.list_linked_turns(tx, erasure.session_id)
        }
    for name in threads:
        session_id = name.removeprefix(turns.THREAD_PREFIX)
        thread = conversations.read_thread(tx, SYSTEM_READER.admit_rewound(), None, name, TimeView(None))
        planned.links += turn_links.find_kept_links(tx, thread)
        for turn in thread:
            meta = turn.meta or {}
            if turn.id in selected or session_id == erasure.session_id:
                period = map(times.to_micros, (turn.valid_from, meta[turns.ANSWERED_KEY] or turn.valid_from))
                digests[meta[turns.ORIGIN_KEY]] = make_digest(meta[turns.ORIGIN_KEY], session_id, *period)
    planned.records = [Record(WITHDRAWN_TURN + one[8:], erasure.project, digest) for one, digest in digests.items()]
    return planned


async def _list_moments(stores: Stores) -> list[float]:
    """List the present and the times of the known turns."""
    stored = [stores.local[0].ctx.now() if stores.local else times.now()]
    if stores.private is not None:
        stored += await stores.private.ctx.database.read(lambda tx: [str(at) for (at,) in tx.execute(_TURN_TIMES)])
    recent = [at for entry in _read_recent(stores.settings) for at in (entry.prompted_at, entry.answered_at)]
    return [*recent, *(times.to_micros(at) / 1e6 for at in stored)]


async def settle_erasure(erasure: Erasure) -> None:
    """The position is recorded last, so the next call completes an interrupted one."""
    stores = erasure.stores
    if stores.private is None:
        return
    private = stores.private.ctx

    def read(tx: Tx) -> tuple[int, int, list[Record]]:
        settled = withdrawal_records.read_settled(tx)
        after = settled if erasure.settles_after is None else min(settled, erasure.settles_after)
        return settled, withdrawal_records.read_position(tx), withdrawal_records.list_records(tx, after)

    settled, position, records = await private.database.read(read)
    if not records:
        return
    is_known = set(erasure.recorded).issuperset(one for one in records if one.mark == WITHDRAWN_PHRASE)
    coverage = Coverage(records, hint=_make_hint(erasure) if is_known else None)
    try:
        found = await coverage.find_copies(stores)
        await asyncio.to_thread(_clean_hook_files, erasure, coverage)
        for store, copies in reversed(found.items()):
            erasure.outcome.spared |= copies.spared
            for fact_id in copies.erased:
                fact = await store.ctx.database.read(partial(lookup.get_current, fact_id=fact_id))
                _queue_rebuild(stores.settings, fact)
                erasure.outcome.derived.append(fact)
            if copies.erased:
                await erasure.erase_part(await store.plan_quotes(copies.erased))
            await _mask_facts(erasure, store, copies.masked, coverage)
    except CortexError as error:
        error.message = f"a turn, an episode or a rule may still have the forgotten text: {error.message}"
        error.hint = "the next `cortex forget` of any fact tries again"
        raise
    if position > settled:
        await kept_turns.record_withdrawals(private, [withdrawal_records.make_settled(position)])
    await _explain_copies(erasure)


def _queue_rebuild(settings: Settings, fact: Fact) -> None:
    if kept_sessions.is_saved_session(fact.type, fact.key):
        with suppress(OSError):  # the erasure matters more than the episode of the other turns
            save_queue.queue_rebuild(settings, fact)


async def _explain_copies(erasure: Erasure) -> None:
    """Say whether episodes are saved again, and name the hidden rewordings and the turns that still have the text."""
    outcome = erasure.outcome
    is_selected = bool(erasure.containing) and any(one.is_session for part in erasure.parts for one in part.text.parts)
    is_derived = any(kept_sessions.is_saved_session(fact.type, fact.key) for fact in outcome.derived)
    outcome.rebuilds = (is_selected or is_derived) and not erasure.session_id

    def read(tx: Tx) -> tuple[list[str], list[str]]:
        erased = {*outcome.erased, *(fact.id for fact in outcome.derived)}
        erased |= {private_id for fact_id in erased for private_id in histories.list_private_ids(tx, fact_id)}
        assessments = ASSESSMENTS.read_all(tx).items()
        repeats = [own for own, found in assessments if found.kind == "repeat" and found.other in erased]
        copies = select_unerased(tx, outcome.copies)
        return select_unerased(tx, repeats), [one for one in copies if lookup.get_current(tx, one).type == turns.TYPE]

    if erasure.stores.private is not None:
        rewordings, turn_ids = await erasure.stores.private.ctx.database.read(read)
        outcome.copies += rewordings
        outcome.spared |= dict.fromkeys(turn_ids, "repeats")


async def _mask_facts(erasure: Erasure, store: LocalStore, holders: list[Fact], coverage: Coverage) -> None:
    ctx = store.ctx
    changes = []
    for fact in holders:
        if fact.type != turns.TYPE:
            # A later revision repeats the earlier turns.
            await _replace_episode(erasure, store, fact, partial(coverage.mask, project=fact.project, began=0))
            continue
        mask = partial(coverage.mask, project=fact.project, began=times.to_micros(fact.valid_from) / 1e6)
        text = TurnText(*map(mask, turns.read_text(fact)))
        if text.join() != fact.content:
            changes.append(kept_turns.replace_turn(ctx, fact, text, hides_text=True))
    if old_ids := [str(change.old_id) for change in changes]:
        store.samples += await scrub.take_samples(ctx, old_ids)
        for batch in batched(changes, _BATCH_TURNS):
            await kept_turns.commit_changes(ctx, batch)
        store.erased += old_ids
        store.is_changed = True
        erasure.outcome.cleaned_turns += old_ids


async def _replace_episode(erasure: Erasure, store: Store, episode: Fact, mask: Callable[[str], str]) -> None:
    """Replace an episode with a clean copy. A revision would leave the text in its history."""
    fields = {name: getattr(episode, name) for name in FACT_FIELDS}
    fields |= forgotten_phrases.mask_value({"content": episode.content, "meta": episode.meta}, mask)
    await erasure.erase_part(await store.plan_statement(episode.id, "quote"))
    erasure.outcome.replaced[episode.id] = None
    if episode.retired_at is not None:
        return
    stored = await store.run(StoreFact(**fields, project=episode.project, compare=False))
    erasure.outcome.replaced[episode.id] = stored.id
    await scrub.relink_episode(erasure.stores.settings, episode.id, stored.id)
    if episode.pinned:
        await store.run(PinFact(id=stored.id))


async def clean_server_episodes(erasure: Erasure) -> None:
    """Mask or erase the episodes that this client sent for the sessions concerned. No private text is sent."""
    server = erasure.stores.shared
    if not erasure.recorded or isinstance(server, LocalStore):
        return
    coverage = Coverage(erasure.recorded)
    parts = [(project, one) for part in erasure.done for project in part.projects for one in part.text.parts]
    try:
        for project, key in {(project, key) for project, one in parts if (key := _read_session_key(one))}:
            request = ListFacts(project=project, types=[kept_sessions.TYPE], key=key, every=True)
            pages = [await server.run(one) for one in (request, structs.replace(request, retracted=True))]
            mask = partial(coverage.mask, project=project, began=0)
            for episode in (fact for page in pages for fact in page.facts):
                revisions = await read_revisions(server, episode.id)
                if any(map(coverage.has_withdrawn_turn, revisions)):
                    _queue_rebuild(erasure.stores.settings, episode)
                    await erasure.erase_part(await server.plan_statement(episode.id, "quote"))
                elif any(map(coverage.has_phrase, revisions)):
                    await _replace_episode(erasure, server, episode, mask)
        if any(one.read_quote() for _, one in parts):  # a learned fact does not name its session
            episodes = partial(ListFacts, types=[kept_sessions.TYPE], all_projects=True, limit=1)
            if (await server.run(episodes(every=True))).facts or (await server.run(episodes(retracted=True))).facts:
                erasure.outcome.gaps.add("server episodes")
    except CortexError:  # a private fact can be forgotten while the server is down
        erasure.outcome.gaps.add("server episodes")


def _clean_hook_files(erasure: Erasure, coverage: Coverage) -> None:
    """Clean the queued saves, and drop the titles, which their reader then takes from what remains of a session."""
    settings = erasure.stores.settings

    def clean_queued(entry: dict[str, Any], text: str) -> str:
        is_rule = "text" in entry
        # A session's texts are those of a turn that began before it was queued.
        at = times.to_micros(entry["at"]) / 1e6 if is_rule and entry.get("at") else 0
        cleaned = coverage.clean(text, entry.get("session", ""), entry.get("flags", {}).get("project", ""), at)
        return "" if is_rule and cleaned != text else cleaned

    def is_affected(entry: RecentSession) -> bool:
        return entry.uses_memory(settings) and (coverage.outdates_title(entry) or is_branch_covered(entry))

    def is_branch_covered(entry: RecentSession) -> bool:
        return coverage.clean(entry.branch, entry.session, entry.project, entry.prompted_at) != entry.branch

    left = erasure.outcome.files_left
    left += [path for path in save_queue.clean_entries(settings, clean_queued) if path not in left]
    try:
        if not any(map(is_affected, recent_sessions.read_sessions(settings.home, with_expired=True))):
            return
        with recent_sessions.change_sessions(settings.home, is_durable=True) as entries:
            for entry in filter(is_affected, entries):
                entry.title = ""
                entry.is_title_stale = True
                if is_branch_covered(entry):
                    entry.branch = ""
                if coverage.covers_session(entry.session, entry.project, entry.prompted_at):
                    entry.is_withdrawn = True
                    entry.has_steps_left = False
                    entry.continues = []
    except OSError, Unavailable:
        erasure.outcome.files_left.append(recent_sessions.locate_list(settings.home))
