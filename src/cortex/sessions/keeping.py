"""Brings the kept turns of a session up to date with its transcript.

A turn's id derives from its prompt's key. A forgotten turn keeps its id, so no later reading brings it back. A stored
turn is screened again from its stored text, so that what `forget` removed from it stays removed.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from functools import cached_property, partial

import apsw
from msgspec import structs

from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, connect_reader
from cortex.db.sqlite_errors import translate
from cortex.ingest.notes.forgotten import ForgottenNotes
from cortex.memory.erasure import forgotten_phrases
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.projects import private_record
from cortex.memory.sessions import captured, conversations, kept_sessions, recent_sessions, turns
from cortex.memory.sessions.recent_sessions import RecentSession
from cortex.memory.sessions.turns import TurnText
from cortex.ops import kept_turns
from cortex.ops.context import Context
from cortex.ops.kept_turns import TurnChange
from cortex.sessions import spoken
from cortex.sessions.spoken import SpokenTurn
from cortex.sessions.transcripts.model import ParsedSession, TranscriptTurn, iter_steps, parse_seconds
from cortex.sessions.transcripts.screen import SessionScreen
from cortex.settings import Settings, off_switch, unkept
from cortex.settings.unkept import Period, Subject

_RETENTION_SECONDS = turns.RETENTION_DAYS * 86_400


def is_excluded(settings: Settings, session: ParsedSession) -> bool:
    """Check whether a session, or one that it was forked from, ran with the hooks off or with --no-keep."""
    session_ids = [session.id, *session.parents]
    is_marked = off_switch.is_marked(settings.home, session_ids) or unkept.is_marked(settings.home, session_ids)
    return is_marked or session.is_subagent


async def keep_session(
    ctx: Context, settings: Settings, session: ParsedSession, client: str, *, lists_all_turns: bool = False
) -> int:
    """Store a session's new turns, and return their number. `ctx` is the context of the private database.

    With `lists_all_turns`, the client deletes undone turns from its transcript, so a turn that it lacks is erased.
    """
    if is_user_project(ctx.caller.project):
        return 0  # erasing that user would miss the private database
    added = 0
    while True:
        entry = _read_entry(settings, session)
        plan = _SessionPlan(ctx, settings, session, client, entry)
        changes, undone = await ctx.database.read(partial(plan.compare, lists_all_turns=lists_all_turns))
        added += await kept_turns.commit_changes(ctx, changes)
        if undone or any(change.hides_text for change in changes):
            await _erase_turns(ctx, undone)
        # A `forget` that ran meanwhile has added phrases to the session's entry, and may have missed these turns.
        current = _read_entry(settings, session)
        if entry is None or current is None or current.forgotten == entry.forgotten:
            return added


def _read_entry(settings: Settings, session: ParsedSession) -> RecentSession | None:
    return recent_sessions.find_session(recent_sessions.read_sessions(settings.home), session.id)


def hide_forgotten(settings: Settings, session: ParsedSession) -> ParsedSession:
    """Return a session in which the forgotten turns count as undone, for its episode and for `learn`."""
    if not private_record.has_content(settings.private_db):
        return session
    try:
        with closing(connect_reader(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            if not tx.table_exists("main", "turn_vector"):  # it is new or not migrated, so it has never had a turn
                return session
            return structs.replace(session, turns=list(_mark_forgotten(tx, session)))
    except apsw.Error as error:
        raise translate(error, str(settings.private_db)) from error


def _mark_forgotten(tx: Tx, session: ParsedSession) -> Iterator[TranscriptTurn]:
    is_forgotten = False
    for turn in session.turns:
        if turn.prompt is not None and spoken.begins_turn(turn.prompt):
            is_forgotten = kept_turns.is_forgotten(tx, spoken.identify_turn(turn.prompt))
        yield structs.replace(turn, is_undone=True) if is_forgotten else turn


def hide_paused(settings: Settings, session: ParsedSession) -> ParsedSession:
    """Return a session in which the turns made during a pause count as undone, for its episode. Raises OSError."""
    pauses = unkept.list_pauses(settings.home)
    if not pauses:
        return session
    marked = []
    for turn in session.turns:
        is_paused = _overlaps((step.time for step in iter_steps([turn])), pauses)
        marked.append(structs.replace(turn, is_undone=True) if is_paused else turn)
    return structs.replace(session, turns=marked)


async def erase_outdated(ctx: Context) -> None:
    """Erase the turns that are past the retention or their project's size limit."""
    if outdated := await ctx.database.read(partial(kept_turns.list_outdated, now=ctx.now())):
        await _erase_turns(ctx, outdated)


async def _erase_turns(ctx: Context, fact_ids: list[str]) -> None:
    from cortex.ops.erasure import commands, received  # few saves erase anything

    await commands.erase_batches(ctx, fact_ids)
    await received.scrub_erased(ctx)


class _SessionPlan:
    def __init__(
        self, ctx: Context, settings: Settings, session: ParsedSession, client: str, entry: RecentSession | None
    ) -> None:
        self._ctx = ctx
        self._settings = settings
        self._session = session
        self._client = client
        self._entry = entry
        self._thread = turns.name_thread(session.id)

    def compare(self, tx: Tx, *, lists_all_turns: bool) -> tuple[list[TurnChange], list[str]]:
        """Return the turns to store or replace, and the ids of those that were taken back."""
        # The session's earlier turns may be in another project.
        thread = conversations.read_thread(tx, SYSTEM_READER, None, self._thread, TimeView(None))
        stored = {str((fact.meta or {}).get(turns.ORIGIN_KEY)): fact for fact in thread}
        listed = spoken.list_turns(self._session, attended=self._settings.attended)
        surviving = {turn.id: turn for turn in listed if not turn.is_undone}
        candidates = stored if lists_all_turns and listed else {turn.id for turn in listed}
        undone = [fact.id for key, fact in stored.items() if key in candidates and key not in surviving]
        new = [turn for turn in surviving.values() if not captured.is_used(tx, turn.id)]
        with ForgottenNotes(tx, self._settings) as forgotten:
            periods = self._list_unkept_periods(forgotten) if surviving else []
            wanted = {key for key, turn in surviving.items() if not _overlaps((turn.at, turn.answered_at), periods)}
            remove_forgotten = partial(forgotten.mask_quotes, project=self._ctx.caller.project)
            changes = [self._add_turn(turn, remove_forgotten) for turn in new if turn.id in wanted]
            for key in stored.keys() & surviving.keys():
                turn = surviving[key] if key in wanted else None
                changes.append(self._update_turn(stored[key], turn, remove_forgotten))
        return list(filter(None, changes)), undone

    def _list_unkept_periods(self, forgotten: ForgottenNotes) -> list[Period]:
        """List the pauses, the time before the retention, and that before the session or its project was forgotten."""
        home = self._settings.home
        project = self._ctx.caller.project
        session_ids = [self._session.id, *self._session.parents]
        subjects: list[Subject] = [("project", project), *(("session", session_id) for session_id in session_ids)]
        ends = [parse_seconds(self._ctx.now()) - _RETENTION_SECONDS]
        for key in map(kept_sessions.make_session_key, session_ids):
            ends += map(parse_seconds, forgotten.list_erasure_times(key, project))
        return [*unkept.list_pauses(home), *unkept.list_erasures(home, subjects), (0, max(ends))]

    def _add_turn(self, turn: SpokenTurn, remove_forgotten: Callable[[str], str]) -> TurnChange | None:
        text = self._read_text(turn, remove_forgotten)
        if not text.prompt:
            return None
        at = min(turn.at, self._ctx.now())
        new = kept_turns.make_turn(
            self._ctx, turn.id, text, thread=self._thread, client=self._client, at=at, answered_at=turn.answered_at
        )
        return TurnChange(new)

    def _update_turn(
        self, old: Fact, turn: SpokenTurn | None, remove_forgotten: Callable[[str], str]
    ) -> TurnChange | None:
        """Screen a stored turn again. Give it the answer of `turn` if that is a later one."""
        before = turns.read_text(old)
        screened = self._remove_phrases(spoken.screen_again(self._screen, before))
        text = screened
        answered_at = ""
        if turn and turn.answered_at > (old.meta or {})[turns.ANSWERED_KEY] and not self._screen.is_blind:
            text = TurnText(screened.prompt, self._read_text(turn, remove_forgotten).answer)
            answered_at = turn.answered_at
        if text == before:
            return None
        return kept_turns.replace_turn(self._ctx, old, text, answered_at=answered_at, hides_text=screened != before)

    def _read_text(self, turn: SpokenTurn, remove_forgotten: Callable[[str], str]) -> TurnText:
        return self._remove_phrases(TurnText(*map(remove_forgotten, spoken.screen_turn(self._screen, turn))))

    def _remove_phrases(self, text: TurnText) -> TurnText:
        if self._entry is None or not self._entry.forgotten:
            return text
        return TurnText(*(forgotten_phrases.remove_phrases(self._entry, part) for part in text))

    @cached_property
    def _screen(self) -> SessionScreen:
        return SessionScreen([self._session])


def _overlaps(times: Iterable[str], periods: list[Period]) -> bool:
    """Check whether any of a turn's times is in one of these periods."""
    moments = [parse_seconds(time) for time in times if time]
    return any(began <= moment <= ended for began, ended in periods for moment in moments)
