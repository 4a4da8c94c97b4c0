"""Forgetting a lesson also takes its sentence out of the shared episode of the session that gave it."""

from collections.abc import Awaitable, Callable
from typing import Any

from msgspec import structs

from cortex.errors import CortexError
from cortex.ids import short
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory import captured, kept_sessions
from cortex.memory.captured import CapturedLesson
from cortex.memory.model import Fact
from cortex.ops.facts.pin import PinFact
from cortex.ops.facts.read import ListFacts, ReadHistory
from cortex.ops.facts.write import ForgetFact, StoreFact
from cortex.ops.private.files import BothFiles


async def forget_with_quotes(forget: Callable[[BothFiles, Any], Awaitable[Any]], both: BothFiles, request: Any) -> Any:
    """Run `forget`, then rewrite the episodes that quote a lesson which it erased."""
    before = await both.ctx.database.read(captured.list_lessons)
    result = await forget(both, request)
    by_session: dict[tuple[str, str], list[CapturedLesson]] = {}
    remaining = {lesson.id for lesson in await both.ctx.database.read(captured.list_lessons)}
    for lesson in before:
        if lesson.id not in remaining:
            by_session.setdefault((lesson.project, lesson.session_key), []).append(lesson)
    notes, failure = [], None
    for (project, key), lessons in by_session.items():
        try:
            notes += await _rewrite_episodes(both, project, key, [lesson.text for lesson in lessons])
        except CortexError as error:
            failure = error
            error.message = f"forgot {short(lessons[0].id)}, but its episode may still quote it: {error.message}"
            error.hint = f"find the episode with `cortex list --project {project} --key '{key}'`, and forget it too"
    if failure is not None:
        raise failure
    return structs.replace(result, note=" ".join([*notes, result.note]).strip()) if notes else result


async def _rewrite_episodes(both: BothFiles, project: str, key: str, lessons: list[str]) -> list[str]:
    """A revision would leave the sentence in the history, so an episode is erased and stored again without it."""
    notes = []
    page = await both.shared(ListFacts(project=project, types=[kept_sessions.TYPE], key=key, every=True))
    for episode in page.facts:
        revisions: list[Fact] = (await both.shared(ReadHistory(id=episode.id))).revisions
        texts = [[one.content, one.meta] for one in revisions]
        if _remove_quotes(texts, lessons) == texts:
            continue
        fields = {name: getattr(episode, name) for name in FACT_FIELDS}
        fields |= _remove_quotes({"content": episode.content, "meta": episode.meta}, lessons)
        await both.shared(ForgetFact(id=episode.id))
        stored = await both.shared(StoreFact(**fields, project=project, compare=False))
        if episode.pinned:
            await both.shared(PinFact(id=stored.id))
        notes.append(f"The episode {short(episode.id)} quoted the lesson, and is now {short(stored.id)} without it.")
    return notes


def _remove_quotes(value: Any, lessons: list[str]) -> Any:
    """A JSON value without the lessons in any of its strings."""
    if isinstance(value, dict):
        return {name: _remove_quotes(part, lessons) for name, part in value.items()}
    if isinstance(value, list):
        return [rest for part in value if (rest := _remove_quotes(part, lessons)) != kept_sessions.FORGOTTEN]
    return kept_sessions.remove_sentences(value, lessons) if isinstance(value, str) else value
