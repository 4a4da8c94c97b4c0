"""Brings the kept turns of a session up to date with its transcript.

A turn's id derives from its prompt's key. A forgotten turn keeps its id, so no later reading brings it back. A stored
turn is screened again from its stored text, so that what `forget` removed from it stays removed.
"""

from collections.abc import Callable
from functools import cached_property, partial

from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.importers.transcripts.model import ParsedSession, parse_seconds
from cortex.importers.transcripts.screen import SessionScreen
from cortex.ingest.notes.forgotten import ForgottenNotes
from cortex.ingest.sessions import spoken
from cortex.ingest.sessions.spoken import SpokenTurn
from cortex.memory.erasure import forgotten_phrases
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.sessions import captured, conversations, kept_sessions, recent_sessions, turns
from cortex.memory.sessions.recent_sessions import RecentSession
from cortex.memory.sessions.turns import TurnText
from cortex.ops import kept_turns
from cortex.ops.context import Context
from cortex.ops.kept_turns import TurnChange
from cortex.settings import Settings, off_switch, unkept
from cortex.settings.settings import PAUSE_FILE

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
    entries: list[RecentSession | None] = []
    # A `forget` that runs meanwhile changes the session's entry, and may have missed the turns of the first pass.
    while (entry := _read_entry(settings, session)) not in entries:
        entries = [entry]
        plan = _SessionPlan(ctx, settings, session, client, entry)
        changes, undone = await ctx.database.read(partial(plan.compare, lists_all_turns=lists_all_turns))
        added += await kept_turns.commit_changes(ctx, changes)
        if undone or any(change.hides_text for change in changes):
            await _erase_turns(ctx, undone)
    return added


def _read_entry(settings: Settings, session: ParsedSession) -> RecentSession | None:
    """Return a session's entry among the recent ones, with only the fields that a `forget` changes."""
    entry = recent_sessions.find_session(recent_sessions.read_sessions(settings.home), session.id)
    return entry and RecentSession(
        session="", host="", client="", began_at=0, since=entry.since, forgotten=entry.forgotten, salt=entry.salt
    )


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
        project = self._ctx.caller.project
        thread = conversations.read_thread(tx, SYSTEM_READER, project, self._thread, TimeView(None))
        stored = {str((fact.meta or {}).get(turns.ORIGIN_KEY)): fact for fact in thread}
        listed = spoken.list_turns(self._session, attended=self._settings.attended)
        surviving = {turn.id: turn for turn in listed if not turn.is_undone}
        candidates = stored if lists_all_turns and listed else {turn.id for turn in listed}
        undone = [fact.id for key, fact in stored.items() if key in candidates and key not in surviving]
        new = [turn for turn in surviving.values() if not captured.is_used(tx, turn.id)]
        with ForgottenNotes(tx, self._settings) as forgotten:
            # Such a session was forgotten before its conversation was first read.
            is_first = len(new) == len(surviving)
            if new and is_first and forgotten.lacks_entry(kept_sessions.make_session_key(self._session.id), project):
                new = []
            remove_forgotten = partial(forgotten.mask_quotes, project=project)
            changes = [self._add_turn(turn, remove_forgotten) for turn in new if self._may_keep(turn)]
            known = stored.keys() & surviving.keys()
            changes += [self._update_turn(stored[key], surviving[key], remove_forgotten) for key in known]
        return list(filter(None, changes)), undone

    def _may_keep(self, turn: SpokenTurn) -> bool:
        """Check that a turn is recent, was not made during a pause, and came after the session was forgotten."""
        asked = parse_seconds(turn.at)
        oldest = parse_seconds(self._ctx.now()) - _RETENTION_SECONDS
        if asked <= max(oldest, (self._entry and self._entry.since) or 0):
            return False
        moments = (asked, parse_seconds(turn.answered_at))
        return not any(began <= moment <= ended for began, ended in self._pauses for moment in moments)

    def _add_turn(self, turn: SpokenTurn, remove_forgotten: Callable[[str], str]) -> TurnChange | None:
        text = self._read_text(turn, remove_forgotten)
        if not text.prompt:
            return None
        at = min(turn.at, self._ctx.now())
        new = kept_turns.make_turn(
            self._ctx, turn.id, text, thread=self._thread, client=self._client, at=at, answered_at=turn.answered_at
        )
        return TurnChange(new)

    def _update_turn(self, old: Fact, turn: SpokenTurn, remove_forgotten: Callable[[str], str]) -> TurnChange | None:
        before = turns.read_text(old)
        screened = self._remove_phrases(spoken.screen_again(self._screen, before))
        text = screened
        answered_at = ""
        has_new_answer = turn.answered_at > (old.meta or {}).get(turns.ANSWERED_KEY, "")
        if has_new_answer and self._may_keep(turn) and not self._screen.is_blind:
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

    @cached_property
    def _pauses(self) -> list[tuple[float, float]]:
        return unkept.list_pauses(self._settings.home, self._settings.home / PAUSE_FILE)
