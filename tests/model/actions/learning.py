"""`cortex learn` with a scripted model, which also proposes again whatever the user has dismissed."""

import asyncio
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

from tests.model.actions.agents import save_session, write_turn
from tests.model.actions.facts import find_review_item
from tests.model.actions.registry import NothingToDoError, action, select_current, select_statements
from tests.model.expected import State, Statement, find_markers, write_sentence
from tests.model.invariants import require_none
from tests.model.world import World
from tests.sessions.learning.scripted_model import is_tidy_request, propose, write_reply
from tests.sessions.learning.transcript_files import write_transcript

from cortex import settings
from cortex.client.learning import open_target
from cortex.sessions.learning.undoing import UndoneRun, undo_run

_list_learned = select_statements(lambda each: each.proposal)


def _write_quote(marker: str) -> str:
    return f"why does {marker} get moved around again"


def _write_session(world: World, marker: str) -> Path:
    """Write a session, and return its transcript. Its time has only milliseconds, so it is rounded up."""
    at = datetime.now(UTC) + timedelta(milliseconds=1)
    return write_transcript(world.home, world.work, [f"Wait, {_write_quote(marker)}?"], at=at)


def _learn_and_check(world: World, *, is_sure: bool = True) -> None:
    wanted = set()

    def answer(prompt: str) -> str:
        if is_tidy_request(prompt):
            require_none("SURVIVES in a request", world.expected.forgotten.intersection(find_markers(prompt)))
            return write_reply(prompt)
        facts = []
        for each in _list_learned(world):
            marker, quoted = each.proposal
            is_new = each.state.status == "absent" and not each.was_overruled
            if quoted in prompt and (is_new or each.state.status in {"retracted", "forgotten"}):
                facts.append(propose(write_sentence(marker), _write_quote(quoted), sure=is_sure))
                wanted.update([marker] if is_new else [])
        return write_reply(prompt, facts=facts)

    report = world.memory.learn(answer, folder=world.work)
    require_none("REFUSED", report.problems)
    learned = {find_markers(fact.content)[0]: fact for fact in report.learned}
    require_none("REVIVED by learning", learned.keys() - wanted)
    require_none("LOST in learning", wanted - learned.keys())
    for each in _list_learned(world):
        if fact := learned.get(each.proposal[0]):
            status = "waiting" if fact.doubt else "current"
            each.state = State(status, each.proposal[:1], frozenset(each.proposal), ids=(fact.id,), is_private=True)
            each.run = report.run


@action(weight=3, is_sure=(True, True, False), has_episode=(False, True))
def learn(world: World, *, is_sure: bool, has_episode: bool) -> None:
    """Say something and learn it. Its episode has the prompt too, and is private if there is a server."""
    has_server = world.server is not None
    episode = world.expected.add("episode", is_private=has_server) if has_episode else None
    statement = world.expected.add_absent("learned", is_private=True)
    quoted = world.expected.create_marker(is_private=has_server or not has_episode)
    statement.proposal = (world.expected.create_marker(is_private=True), quoted)
    _write_session(world, quoted)
    if episode is not None:
        statement.quoted_by = episode
        save_session(
            world, write_turn(f"Wait, {_write_quote(quoted)}?", f"It is now called {episode.state.markers[0]}.")
        )
    _learn_and_check(world, is_sure=is_sure)
    assert statement.state.status == ("current" if is_sure else "waiting"), f"LOST in learning: {statement.state}"


@action(when=_list_learned, weight=2)
def learn_again(world: World) -> None:
    """Read the turns that an undo or a restore has made unread."""
    _learn_and_check(world)


@action(select_statements(lambda each: each.state.status == "waiting"), weight=2, decision=("accept", "discard"))
def decide_unsure(world: World, statement: Statement, decision: str) -> None:
    result = world.memory.review_decide([find_review_item(world, statement, decision).id], decision)
    assert result.ok, f"REFUSED: {result}"
    if decision == "accept":
        statement.change(status="current")
    else:
        statement.retract()
        world.decisions += 1


def _undo_run(world: World, run: str) -> UndoneRun:
    async def undo() -> UndoneRun:
        async with open_target(settings.load(), world.work) as target:
            return await undo_run(target, run)

    return asyncio.run(undo())


@action(select_statements(lambda each: each.run and each.state.ids and each.state.is_private), weight=2)
def undo_learning(world: World, statement: Statement) -> None:
    """Undo a run. It may erase only its own facts, and none that the user has changed, pinned or shared."""
    run = statement.run
    erased = set(_undo_run(world, run).erased)
    for each in _list_learned(world):
        if each.run != run:
            continue
        each.run = None
        state = each.state
        if erased.isdisjoint(state.ids):
            assert state.status != "waiting", f"SURVIVES an undo: {state}"
            continue
        is_untouched = state.status in {"current", "waiting"} and not (state.is_adopted or state.is_pinned)
        assert is_untouched, f"LOST in an undo: {state}"
        each.state = State(is_private=True)
        if world.backup is not None and each in world.backup.states:  # a restore does not bring it back
            world.backup.states[each] = each.state
    world.decisions += 1


@action(when=select_current(), undo=(False, True))
def tidy(world: World, *, undo: bool) -> None:
    """Let the model call every fact passing. All stay current, and the pinned ones stay in the briefing."""

    def answer(prompt: str) -> str:
        if not is_tidy_request(prompt):
            return write_reply(prompt)
        return write_reply(prompt, passing=re.findall(r"^K\d+", prompt, re.MULTILINE))

    report = world.memory.learn(answer, folder=world.work, clients=["codex"])  # it has no sessions
    require_none("REFUSED", report.problems)
    if not report.judged:
        raise NothingToDoError
    pinned = {each.id for each in world.expected.list_current() if each.state.is_pinned}
    require_none("PIN is hidden", pinned.intersection(fact.id for fact in report.marked))
    if undo:
        _undo_run(world, report.run)


@action(fault=("invented quote", "unknown turn", "unknown fact", "cut off"))
def send_bad_reply(world: World, fault: str) -> None:
    """Reply with a fact that Cortex must reject. Neither its text nor the turn may leave a trace."""
    marker = world.expected.create_marker()
    world.expected.forgotten.add(marker)
    transcript = _write_session(world, marker)
    changes = {
        "invented quote": {"quote": f"always keep {marker} where it is"},
        "unknown turn": {"turn": "U999"},
        "unknown fact": {"replaces": "K999"},
    }

    def answer(prompt: str) -> str:
        if marker not in prompt:
            return write_reply(prompt)
        reply = write_reply(
            prompt, facts=[propose(write_sentence(marker), _write_quote(marker)) | changes.get(fault, {})]
        )
        return reply[:-2] if fault == "cut off" else reply

    report = world.memory.learn(answer, folder=world.work)
    assert report.problems, f"UNNOTICED: {fault}"
    transcript.unlink()
