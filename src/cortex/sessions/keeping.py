"""Brings the kept turns of a session up to date with its transcript.

A turn's id derives from its prompt's key. A forgotten turn keeps its id, so no later reading brings it back. A stored
turn is screened again from its stored text, so that what `forget` removed from it stays removed.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from msgspec import structs

from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.memory.erasure import withdrawal_records
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.ops.context import Context
from cortex.sessions import rewinds, spoken, trusted_clock, withdrawn
from cortex.sessions.kept import conversations, turns
from cortex.sessions.kept.turns import TurnText
from cortex.sessions.opening import OpenedSession
from cortex.sessions.ops import kept_turns, session_marks
from cortex.sessions.ops.kept_turns import TurnChange
from cortex.sessions.rewinds import SessionOutline
from cortex.sessions.spoken import SpokenTurn
from cortex.sessions.transcripts.model import parse_seconds
from cortex.settings import Settings, unkept

_RETENTION_SECONDS = turns.RETENTION_DAYS * 86_400


async def keep_session(ctx: Context, settings: Settings, session: OpenedSession, client: str) -> int:
    """Store a session's new turns, and return their number. `ctx` is the context of the private database."""
    if is_user_project(ctx.caller.project):
        return 0  # erasing that user would miss the private database
    changes = await ctx.database.read(_SessionPlan(ctx, settings, session, client).compare)
    added = await kept_turns.commit_changes(ctx, changes)
    if any(change.hides_text for change in changes):
        await _scrub(ctx)
    await follow_rewinds(ctx, rewinds.outline_session(session, client))
    if withdrawn.has_changed(settings, session.withdrawn):  # the user forgot something while the session was read
        await settle(ctx, session.withdrawn.position)
    return added


async def follow_rewinds(ctx: Context, outline: SessionOutline, lesson_ids: Sequence[str] = ()) -> None:
    """Link a session's facts to their turns. Hide what is rewound, and show again what no longer is."""
    plan = partial(rewinds.plan_changes, project=ctx.caller.project, outline=outline, lesson_ids=lesson_ids)
    links, changes = await ctx.database.read(plan)
    await session_marks.link_turns(ctx, links, changes)
    await session_marks.record_withdrawals(ctx, await ctx.database.read(withdrawal_records.plan_clock_marks))
    if await ctx.database.read(lambda tx: any(kept_turns.is_forgotten(tx, link.turn_id) for link in links)):
        await settle(ctx, 0)


async def settle(ctx: Context, after: int) -> None:
    from cortex.memory.ops.erasure import received  # few saves erase anything

    await received.settle(ctx, after=after)


async def erase_outdated(ctx: Context) -> None:
    """Erase the turns that are past the retention or their project's size limit. A transcript can restore them."""
    if not await ctx.database.read(turns.has_kept_turns):
        return
    now = trusted_clock.limit_jump(ctx.settings.home, ctx.now())
    if outdated := await ctx.database.read(partial(kept_turns.list_outdated, now=now)):
        from cortex.memory.ops.erasure import commands  # few saves erase anything

        caller = replace(ctx.caller, actor=kept_turns.EXPIRY_ACTOR)
        await commands.erase_batches(replace(ctx, caller=caller), outdated)
        await _scrub(ctx)


async def _scrub(ctx: Context) -> None:
    from cortex.memory.ops.erasure import received  # few saves erase anything

    await received.scrub_erased(ctx)


class _SessionPlan:
    def __init__(self, ctx: Context, settings: Settings, session: OpenedSession, client: str) -> None:
        self._ctx = ctx
        self._settings = settings
        self._session = session
        self._client = client
        self._thread = turns.name_thread(session.id)

    def compare(self, tx: Tx) -> list[TurnChange]:
        """Return the turns to store or replace."""
        # The session's earlier turns may be in another project.
        thread = conversations.read_thread(tx, SYSTEM_READER.admit_rewound(), None, self._thread, TimeView(None))
        stored = {str((fact.meta or {}).get(turns.ORIGIN_KEY)): fact for fact in thread}
        periods = unkept.list_unkept_periods(self._settings.home, self._client, self._ctx.caller.project)
        periods.append((0, parse_seconds(self._ctx.now()) - _RETENTION_SECONDS))
        changes = []
        for turn in spoken.list_turns(self._session, attended=self._settings.attended):
            is_wanted = not unkept.overlaps(map(parse_seconds, filter(None, (turn.at, turn.answered_at))), periods)
            if turn.id in stored:
                changes.append(self._update_turn(stored[turn.id], turn if is_wanted else None))
            elif is_wanted and (fact_id := kept_turns.choose_new_id(tx, turn.id)):
                changes.append(self._add_turn(turn, fact_id))
        return list(filter(None, changes))

    def _add_turn(self, turn: SpokenTurn, fact_id: str) -> TurnChange | None:
        text = spoken.screen_turn(self._session.screen, turn)
        if not text.prompt:
            return None
        at = min(turn.at, self._ctx.now())
        new = kept_turns.make_turn(
            self._ctx, turn.id, text, thread=self._thread, client=self._client, at=at, answered_at=turn.answered_at
        )
        return TurnChange(structs.replace(new, id=fact_id))

    def _update_turn(self, old: Fact, turn: SpokenTurn | None) -> TurnChange | None:
        """Screen a stored turn again. Give it the answer of `turn` if that is a later one."""
        screen = self._session.screen
        before = turns.read_text(old)
        screened = spoken.screen_again(screen, before)
        text = screened
        answered_at = ""
        if turn and turn.answered_at > (old.meta or {})[turns.ANSWERED_KEY] and not screen.is_blind:
            text = TurnText(screened.prompt, spoken.screen_turn(screen, turn).answer)
            answered_at = turn.answered_at
        if text == before:
            return None
        return kept_turns.replace_turn(self._ctx, old, text, answered_at=answered_at, hides_text=screened != before)
