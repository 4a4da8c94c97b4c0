"""Brings the kept turns of a session up to date with its transcript.

A turn's id derives from its prompt's key. A forgotten turn keeps its id, so no later reading brings it back. A stored
turn is screened again from its stored text, so that what `forget` removed from it stays removed.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from msgspec import Struct, structs

from cortex.base import times
from cortex.base.sensitive.secret_text import remove_sensitive
from cortex.base.system import files
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.documents.formats import private_text
from cortex.memory.erasure import withdrawal_records
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.ops.context import Context
from cortex.sessions import identity, rewinds, withdrawn
from cortex.sessions.kept import conversations, turns
from cortex.sessions.kept.turns import TurnText
from cortex.sessions.opening import OpenedSession
from cortex.sessions.ops import kept_turns
from cortex.sessions.ops.kept_turns import TurnChange
from cortex.sessions.rewinds import SessionOutline
from cortex.sessions.transcripts.model import REMOVED, AgentAnswer, Prompt, TranscriptTurn, parse_seconds
from cortex.sessions.transcripts.screen import SessionScreen
from cortex.settings import Settings, unkept

_RETENTION_SECONDS = turns.RETENTION_DAYS * 86_400

# Secrets are removed before a text is cut, because a part of one is not detected. This bounds that work.
_SCREENED_CHARS_MAX = 64 << 10
# Claude Code writes the first of these itself.
_NO_ANSWERS = ("No response requested.", REMOVED)

_DAY_SECONDS = 86_400
# A jump counts at once by this much, so that a holiday does not delay the expiry.
_JUMP_SECONDS_MAX = 30 * _DAY_SECONDS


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
    await kept_turns.link_turns(ctx, links, changes)
    await kept_turns.record_withdrawals(ctx, await ctx.database.read(withdrawal_records.plan_clock_marks))
    if await ctx.database.read(lambda tx: any(kept_turns.is_forgotten(tx, link.turn_id) for link in links)):
        await settle(ctx, 0)


async def settle(ctx: Context, after: int) -> None:
    from cortex.memory.ops.erasure import received  # few saves erase anything

    await received.settle(ctx, after=after)


async def erase_outdated(ctx: Context) -> None:
    """Erase the turns that are past the retention or their project's size limit. A transcript can restore them."""
    if not await ctx.database.read(turns.has_kept_turns):
        return
    now = _limit_jump(ctx.settings.home, ctx.now())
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
        for turn in list_turns(self._session, attended=self._settings.attended):
            is_wanted = not unkept.overlaps(map(parse_seconds, filter(None, (turn.at, turn.answered_at))), periods)
            if turn.id in stored:
                changes.append(self._update_turn(stored[turn.id], turn if is_wanted else None))
            elif is_wanted and (fact_id := kept_turns.choose_new_id(tx, turn.id)):
                changes.append(self._add_turn(turn, fact_id))
        return list(filter(None, changes))

    def _add_turn(self, turn: SpokenTurn, fact_id: str) -> TurnChange | None:
        text = _screen_turn(self._session.screen, turn)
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
        screened = screen_again(screen, before)
        text = screened
        answered_at = ""
        if turn and turn.answered_at > (old.meta or {})[turns.ANSWERED_KEY] and not screen.is_blind:
            text = TurnText(screened.prompt, _screen_turn(screen, turn).answer)
            answered_at = turn.answered_at
        if text == before:
            return None
        return kept_turns.replace_turn(self._ctx, old, text, answered_at=answered_at, hides_text=screened != before)


class SpokenTurn(Struct, kw_only=True):
    """A prompt and its final answer. Its `id` is the same in every copy of the transcript, including a fork."""

    id: str
    prompt: Prompt
    at: str
    answer: str = ""
    answered_at: str = ""


def list_turns(session: OpenedSession, *, attended: str) -> list[SpokenTurn]:
    """List a session's own turns. A turn without a valid time is left out.

    A script's prompts are no decisions of the user. The setting `attended` says whether a person wrote them.
    """
    senders = {"on": ("person", "script"), "off": ()}.get(attended, ("person",))
    spoken: dict[str, SpokenTurn] = {}
    for turn in session.turns:
        if turn.prompt is not None and identity.begins_turn(turn.prompt):
            at = identity.read_time(turn.prompt.time)
            if at and not turn.inherited_from and turn.prompt.sender in senders:
                spoken[turn.id] = SpokenTurn(id=turn.id, prompt=turn.prompt, at=at)
        if turn.id in spoken:
            _add_answer(spoken[turn.id], turn)
    # A command such as /exit has neither words nor an answer.
    return [turn for turn in spoken.values() if turn.answer or private_text.strip_client_text(turn.prompt.text)]


def _add_answer(spoken: SpokenTurn, turn: TranscriptTurn) -> None:
    """Take a turn's last message. If a notice of the client woke the agent again, the longer answer counts."""
    answers = [step for step in turn.steps if isinstance(step, AgentAnswer) and step.text.strip() not in _NO_ANSWERS]
    if answers and len(answers[-1].text) > len(spoken.answer):
        spoken.answer = answers[-1].text.strip()
        spoken.answered_at = identity.read_time(answers[-1].time) or spoken.at


def _screen_turn(screen: SessionScreen, turn: SpokenTurn) -> TurnText:
    """Return a turn without secrets and private text, within the size limits."""
    typed = identity.read_typed(private_text.split_private(turn.prompt.text)[0])
    answer = private_text.split_private(turn.answer)[0]
    text = TurnText(*(turns.cut_middle(part, _SCREENED_CHARS_MAX) for part in (typed, answer)))
    if screen.is_blind:
        # Earlier turns are missing, so any of the agent's words may quote private text.
        has_agents_words = turn.prompt.is_reply or turn.prompt.is_handover
        text = TurnText(private_text.split_private(turn.prompt.own_words)[0] if has_agents_words else text.prompt, "")
    prompt, answer = map(remove_sensitive, screen_again(screen, text))
    cut = turns.cut_middle(prompt, turns.PROMPT_CHARS_MAX), turns.cut_middle(answer, turns.ANSWER_CHARS_MAX)
    # A cut may create text that looks like a secret.
    return TurnText(*(part if turns.GAP not in part else remove_sensitive(part) for part in cut))


def screen_again(screen: SessionScreen, text: TurnText) -> TurnText:
    """Remove what the session's prompts reveal as secret or private. A later prompt may reveal more."""
    return TurnText(*(screen.mask_private(screen.remove_secrets(part)).strip() for part in text))


# The time by which kept turns expire. A clock that jumps ahead is trusted only after it has run on for a day.


def _limit_jump(home: Path, now: str) -> str:
    """Return `now`, or an earlier time if the clock has just jumped. Raises OSError."""
    path = home / "hooks" / "clock"
    stored = path.read_text("ascii", "replace").split() if path.exists() else []
    is_valid = len(stored) == 2 and all(map(times.is_stored, stored))
    # `seen` is a time that the clock showed, and `trusted` the one before it.
    trusted, seen = stored if is_valid else (now, now)
    if now < seen:
        trusted = min(trusted, now)
        seen = now
    elif now >= times.add_seconds(seen, seconds=_DAY_SECONDS):
        trusted = seen
        seen = now
    if [trusted, seen] != stored:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace_atomically(path, f"{trusted} {seen}".encode())
    return min(now, times.add_seconds(trusted, seconds=_JUMP_SECONDS_MAX))
