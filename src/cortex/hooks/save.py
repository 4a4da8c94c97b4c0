"""Saving of queued entries. Each agent session has one fact, which is revised as the session continues."""

import asyncio
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from pathlib import Path

from msgspec import structs, to_builtins

from cortex import settings
from cortex.app import App, open_private_app
from cortex.base import ids
from cortex.base.system.files import measure_file
from cortex.client.client import Client
from cortex.client.opening import open_routed_app
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, NotFound, TooLarge, Unavailable
from cortex.hooks import (
    activity,
    daily_learning,
    error_log,
    events,
    gone_names,
    hub_sync,
    save_private,
    save_queue,
    save_tracking,
    save_turns,
    sessions,
    tracking,
)
from cortex.hooks.save_queue import (
    QueuedCandidate,
    QueuedConversation,
    QueuedFolders,
    QueuedRule,
    QueuedSession,
    QueuedStart,
    QueueEntry,
)
from cortex.integrations import clients
from cortex.memory.background import backlog
from cortex.memory.erasure import erasure
from cortex.memory.model import Fact
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.read import ListFacts, ShowFact
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact, StoreFact
from cortex.memory.ops.search.embed import catch_up
from cortex.memory.projects import private_record
from cortex.ops.operation import Instant
from cortex.sessions import keeping, session_log, session_summary, unfinished, withdrawn
from cortex.sessions.episodes.evidence import is_rollback
from cortex.sessions.episodes.model import EPISODE, EpisodeData
from cortex.sessions.kept import kept_sessions, recent_sessions, session_turns
from cortex.sessions.opening import OpenedSession, ReportedTurn, open_session
from cortex.sessions.ops.episodes.messages import DrawPatterns
from cortex.sessions.ops.kept_turns import embed_turns
from cortex.sessions.screen import TextScreen
from cortex.sessions.session_log import SessionLog
from cortex.sessions.session_summary import SessionSummary, describe_episode, uses_code_memory
from cortex.sessions.transcripts.files import UNRECOGNIZED, locate_transcript
from cortex.sessions.transcripts.model import ParsedSession
from cortex.settings import Settings, off_switch
from cortex.settings.embedder_consent import restrict_embedder
from cortex.trust.ops.people.api_keys import ReadKeyInfo

CATCH_UP_MS = 3_000

type _Memory = App | Client

_SUBJECTS: Mapping[type, str] = {
    QueuedRule: "a rule from a prompt",
    QueuedCandidate: "a possible rule from a prompt",
    QueuedConversation: "a conversation",
    QueuedFolders: "a client's memory folder",
}


def save_waiting(home: Path) -> set[Path]:
    """Save all queued entries, and return the paths of those that failed. They are logged and stay queued."""
    failed = set()
    memories = {}
    for path in save_queue.list_entries_to_save(home):
        entry = None
        try:
            with save_queue.claim_entry(path) as entry:
                if entry is not None:
                    config = asyncio.run(_save_entry(home, entry))
                    if not isinstance(entry, QueuedStart):
                        memories[config.db, config.url] = config
        # one entry must not block the others, and `cortex doctor` reports the error
        except Exception as error:  # noqa: BLE001
            failed.add(path)
            reason = error if isinstance(error, CortexError | OSError) else repr(error)
            state = "was given up after 30 days" if save_queue.give_up(path) else "is not saved yet"
            error_log.write_line(home, f"{_SUBJECTS.get(type(entry), 'a session')} {state}: {reason}")
    for config in memories.values():
        try:
            asyncio.run(index_new_facts(config, for_ms=CATCH_UP_MS))
        except (CortexError, OSError) as error:
            error_log.write_line(home, f"new facts are not embedded and linked yet: {error}")
    sessions.forget_old(home)
    return failed


async def index_new_facts(config: Settings, *, for_ms: int) -> None:
    """Embed and link the new facts, so that the next session's hooks need no model.

    Also create the shared database next to a private one, since commands such as `retract` need it.
    """
    has_private = private_record.has_content(config.private_db)
    if not (has_private or any(path.exists() for path in config.place.shared_files)):
        return
    with _open_local(config, config.home) as app:
        contexts = [app.context]
        if has_private and app.context.private.exists():
            contexts.append(await app.context.private.open())
        if has_private:
            await keeping.erase_outdated(contexts[-1])
        for ctx in contexts:
            await backlog.renew_session_vectors(ctx.database)
        await catch_up(app.context, for_ms=for_ms)
        if has_private:
            await embed_turns(contexts[-1], seconds=for_ms / 1_000)
        indexes = [ctx.semantic_index for ctx in contexts]
    # An index keeps its error only in memory, so raise it to get it logged. A missing model is not an error.
    for index in indexes:
        if index.trouble and not (index.embedder.unwanted or index.embedder.absent):
            raise Unavailable(index.trouble, "run `cortex embed`")


async def _save_entry(home: Path, entry: QueueEntry) -> Settings:
    if isinstance(entry, QueuedSession) and entry.is_rebuild:
        entry = save_tracking.locate_session(home, entry) or entry
    folder = Path(entry.folder) if isinstance(entry, QueuedSession) else home
    config = settings.load(flags=entry.flags, environ=_build_environment(entry), cwd=folder)
    config = restrict_embedder(events.bind_folder(config, folder))
    if isinstance(entry, QueuedRule):
        await save_private.save_rule(config, entry)
    elif isinstance(entry, QueuedCandidate):
        await save_private.save_candidate(config, entry)
    elif isinstance(entry, QueuedConversation):
        await save_turns.save_conversation(config, entry)
    elif isinstance(entry, QueuedFolders):
        await save_private.save_folders(config, entry)
    elif isinstance(entry, QueuedStart):
        daily_learning.start_if_due(config, folder, "start", entry.session)
    elif entry.transcript or not entry.is_rebuild:
        await _save_session(home, config, entry)
        await asyncio.to_thread(gone_names.prepare_next_session, config, folder)
        daily_learning.start_if_due(config, folder, "end" if entry.has_ended else "turn")
    return config


async def _save_session(home: Path, config: Settings, session: QueuedSession) -> None:
    size = measure_file(locate_transcript(Path(session.transcript)) or Path(session.transcript))
    transcript = _open_transcript(config, session)
    log = SessionLog()
    session_log.add_session(log, transcript)
    if transcript.is_off:
        if off_switch.is_marked(home, transcript.parents):
            off_switch.mark_session(home, session.session)
        tracking.drop_session(home, session.session)
        return
    entry = recent_sessions.find_session(recent_sessions.read_sessions(home), session.session)
    screen = TextScreen(log)
    is_cut_off = save_tracking.is_cut_off(session, entry) and not unfinished.is_end_forgotten(transcript)
    # The changes of shell commands are unknown, so a run that was cut off at work may have made some.
    has_worked = bool(log.files or log.commits or log.quiet_commits) or (is_cut_off and log.looked)
    is_idle = _has_only_scripted_prompts(config, transcript) and not has_worked
    try:
        lessons = [] if is_idle else session_summary.collect_lessons(log, screen)
        await save_private.save_session_facts(config, session, transcript, lessons)
        client = clients.BY_NAME[session.host].title
        summary = session_summary.summarize(client, log, Path(session.folder), screen, is_cut_off=is_cut_off)
        # Without its transcript, a session's turns have no lasting ids, and none is known to be taken back.
        turn_ids = None
        if size and transcript.is_recognized and not transcript.is_reported:
            turn_ids = [turn.id for turn in transcript.turns if turn.id and turn.prompt]
            await _erase_outdated_episode(config, session, transcript, turn_ids)
        if withdrawn.has_changed(config, transcript.withdrawn):
            save_queue.enqueue_again(home, session)
        elif summary is not None and not (is_idle or transcript.withdrawn.lacks_episode):
            await _save_episode(config, session, log, summary, turn_ids)
    finally:
        if withdrawn.has_changed(config, transcript.withdrawn):
            await _settle(config, session, transcript)
    if entry is not None:
        save_tracking.record_save(home, session, transcript, log, size, is_idle=is_idle)
    try:
        await save_private.check_shared_lessons(config)
    except CortexError as error:  # the session is saved, and the next one checks again
        error_log.write_line(home, f"cannot check which shared lessons were forgotten: {error.message}")


async def _settle(config: Settings, session: QueuedSession, transcript: OpenedSession) -> None:
    """Apply a `forget` that ran during the save, and so may have missed what the save stored."""
    with _open_local(config, config.home) as app:
        await keeping.settle(app.context, after=transcript.withdrawn.position)
    if config.url is not None:  # its episode may be on the server
        save_queue.enqueue_again(config.home, structs.replace(session, is_rebuild=True))


def _has_only_scripted_prompts(config: Settings, transcript: ParsedSession) -> bool:
    if config.attended != "auto":
        return config.attended == "off"
    senders = {turn.prompt.sender for turn in transcript.turns if turn.prompt}
    return "script" in senders and "person" not in senders


async def _erase_outdated_episode(
    config: Settings, session: QueuedSession, transcript: OpenedSession, turn_ids: list[str]
) -> None:
    """Erase an episode that was made from a turn that is gone. A revision would keep that text in its history."""
    with sessions.open_session_state(config.home, session.session) as state:
        known_id = state.episode if state.place == _name_place(config) else None
    if state.episode_turns is None:  # an earlier release saved it
        is_outdated = any(turn.withheld for turn in transcript.turns)
    else:
        is_outdated = state.episode_turns != _digest_turns(turn_ids[: state.episode_turns[0]])
    if not (is_outdated or session.is_rebuild):
        return
    async with _open_memory(config, Path(session.folder)) as memory:
        episode = await _find_episode(memory, session, known_id)
        # If the user has removed it, its id stays, so that it is not stored again.
        if episode is None and not session.is_rebuild:
            return
        if episode is not None:
            await _erase_episode(memory, config, episode.id)
    with sessions.open_session_state(config.home, session.session) as state:
        state.place = _name_place(config)
        state.episode = episode.id if episode and episode.retired_at else None
        state.needs_pin |= session.was_pinned or bool(episode and episode.pinned)


def _digest_turns(turn_ids: list[str]) -> tuple[int, str]:
    return len(turn_ids), ids.uuid8(" ".join(turn_ids))


async def _find_episode(memory: _Memory, session: QueuedSession, known_id: str | None) -> Fact | None:
    """Return a session's episode. Masking or sharing it gives it a new id."""
    if known_id is not None:
        with suppress(NotFound):
            return await memory.call(ShowFact(id=known_id))
    listing = ListFacts(types=[kept_sessions.TYPE], key=kept_sessions.make_session_key(session.session))
    page = await memory.call(listing)
    return next(iter(page.facts or (await memory.call(structs.replace(listing, retracted=True))).facts), None)


async def _erase_episode(memory: _Memory, config: Settings, fact_id: str) -> None:
    """Erase only this copy of the text. The user has not asked to forget it."""
    from cortex.memory.ops.erasure import commands, received  # few saves erase anything

    with ExitStack() as stack:
        contexts = [] if isinstance(memory, Client) else [memory.context]
        if private_record.has_content(config.private_db):
            contexts.append(stack.enter_context(closing(open_private_app(config, face="cli", cwd=config.home))).context)
        for ctx in contexts:
            if await ctx.database.read(lambda tx: erasure.select_unerased(tx, [fact_id])):
                await commands.erase_batches(ctx, [fact_id])
                await received.scrub_erased(ctx)
                return
    if isinstance(memory, Client):
        try:
            await memory.send_request(ForgetFact(id=fact_id))  # `call` would record a withdrawal
        except Forbidden:
            await memory.call(RetractFact(id=fact_id))


def _name_place(config: Settings) -> str:
    [name] = config.place.flags.values()
    return name


def _to_instant(time: str | None) -> Instant | None:
    return None if time is None else Instant(time)


async def _save_episode(
    config: Settings, session: QueuedSession, log: SessionLog, summary: SessionSummary, turn_ids: list[str] | None
) -> None:
    home = config.home
    folder = Path(session.folder)
    place = _name_place(config)
    with sessions.open_session_state(home, session.session) as state:
        known_id = state.episode if state.place == place else None
    await save_private.place_episodes(config)
    episode = describe_episode(config, session.host, folder, log, summary)
    async with _open_memory(config, folder) as memory:
        new = _build_episode_fact(session, summary, episode, turn_ids or [])
        # Only the latest sessions keep their state, so this may not be its first save.
        if not state.place and isinstance(memory, App) and (stored := await _find_episode(memory, session, None)):
            known_id = stored.id
        try:
            fact_id = await _store_or_revise(memory, new, known_id, _to_instant(summary.at))
        except (Invalid, TooLarge, Forbidden) as error:
            if error.reason == "proxy_limit":
                raise  # The session stays queued, because the limit can be raised.
            # A retry would be rejected too.
            error_log.write_line(home, f"a session was not saved: {error.message}")
            return
        if state.needs_pin:
            with suppress(NotFound, Conflict, Forbidden):  # it was removed, or only a maintainer may pin it
                await memory.call(PinFact(id=fact_id))
        if fact_id != known_id:
            project = settings.get_default_project(config, folder)
            activity.record_capture(config, session.host, session.session, project, [fact_id])
        if episode and (episode.outcome != "unknown" or is_rollback(episode.task)) and uses_code_memory(config):
            await _draw_patterns(memory, home)
    with sessions.open_session_state(home, session.session) as state:
        state.place = place
        state.episode = fact_id
        state.needs_pin = False
        if turn_ids is not None or state.episode_turns is None:
            state.episode_turns = _digest_turns(turn_ids or [])
    hub_sync.start_sync(config, always=True)


async def _draw_patterns(memory: _Memory, home: Path) -> None:
    try:
        await memory.call(DrawPatterns())
    except CortexError as error:  # the session is saved, so the next run includes it
        error_log.write_line(home, f"cannot update the patterns from past sessions: {error.message}")


def _build_environment(entry: QueueEntry) -> Mapping[str, str]:
    """Return this process's environment. Omit the API key if the entry is for a different server."""
    omitted = {"CORTEX_ATTENDED"}  # it describes the run that started this process
    if os.environ.get("CORTEX_URL") not in {None, "", entry.flags.get("url")}:
        omitted.add("CORTEX_KEY")
    return {name: value for name, value in os.environ.items() if name not in omitted}


def _open_transcript(config: Settings, session: QueuedSession) -> OpenedSession:
    home = config.home
    transcript = open_session(
        config,
        Path(session.transcript) if session.transcript else None,
        project=settings.get_default_project(config, Path(session.folder)),
        session_id=session.session,
        reported=ReportedTurn(session.prompt, session.answer, session.at or ""),
    )
    if not transcript.is_recognized:
        error_log.write_line(home, f"cannot read {session.transcript}: {UNRECOGNIZED}")
    elif transcript.lacks_history:
        error_log.write_line(home, f"{session.transcript} is saved without its answers: earlier turns are missing")
    return transcript


def _build_episode_fact(
    session: QueuedSession, summary: SessionSummary, episode: EpisodeData | None, turn_ids: list[str]
) -> StoreFact:
    meta = session_turns.name_turns(list(dict.fromkeys(turn_ids)), summary.quoted_turns) if turn_ids else {}
    if summary.changes:
        meta[session_turns.CHANGES_KEY] = to_builtins(summary.changes)
    meta |= {EPISODE: to_builtins(episode)} if episode else {}
    return StoreFact(
        content=summary.content,
        type=kept_sessions.TYPE,
        key=kept_sessions.make_session_key(session.session),
        meta=meta,
        source=session.host,
        confidence="inferred",
        valid_from=_to_instant(summary.at or session.at),
    )


async def _store_or_revise(memory: _Memory, new: StoreFact, known_id: str | None, at: Instant | None) -> str:
    """Store a session's fact, or revise it with the session's latest activity. Return its id."""
    if known_id is None:
        return (await memory.call(new)).id
    revision = ReviseFact(id=known_id, content=new.content, meta=new.meta, valid_from=at)
    # A retracted or forgotten episode is not stored again.
    with suppress(NotFound, Conflict):
        try:
            await memory.call(revision)
        except NotFound:
            # Forgetting a lesson stores its episode again, with a new id. So does sharing the episode.
            for copy in (await memory.call(ListFacts(types=[kept_sessions.TYPE], key=new.key))).facts:
                return (await memory.call(structs.replace(revision, id=copy.id))).id
    return known_id


def _open_local(config: Settings, folder: Path) -> closing[App]:
    """Open this machine's databases. A server's client has only the private one."""
    if config.place.kind in {"connection", "server"}:
        return closing(open_private_app(config, face="cli", cwd=folder))
    return closing(open_routed_app(config, face="cli", cwd=folder))


@asynccontextmanager
async def _open_memory(config: Settings, folder: Path) -> AsyncIterator[_Memory]:
    """Open the memory that has the episodes. Those of a connected project are private."""
    if config.place.kind == "server":
        async with Client(await _choose_permitted_agent(config, folder), folder) as node:
            yield node
    else:
        with _open_local(config, folder) as app:
            yield app


async def _choose_permitted_agent(config: Settings, folder: Path) -> Settings:
    try:
        async with Client(config, folder, face="cli") as node:
            return structs.replace(config, agent=(await node.call(ReadKeyInfo())).agent or config.agent)
    except Forbidden:
        # The API key belongs to another agent, or this agent has its own keys. Without a name, the server uses the
        # key's agent.
        from cortex.sync.ops.hub.hub import ReadHubInfo  # few API keys are bound to an agent

        config = structs.replace(config, agent=None)
        with suppress(Forbidden):  # A private episode gets the same author, if the API key may ask for it.
            async with Client(config, folder, face="cli") as node:
                return structs.replace(config, agent=(await node.call(ReadHubInfo())).agent)
    except CortexError as error:
        if not error.is_outage:  # A private episode is saved without the server, and a shared one fails later.
            raise
    return config
