"""Removes a forgotten lesson from the episode that quotes it."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.request_base import Run
from cortex.db.connect import query_value
from cortex.errors import CortexError, Invalid, NotFound
from cortex.importers.transcripts.outcomes import find_former_lessons, find_lessons
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory import captured, kept_sessions
from cortex.memory.captured import CapturedLesson, SharedLesson
from cortex.memory.model import Fact
from cortex.ops.context import Context
from cortex.ops.facts import erasure_notes
from cortex.ops.facts.erase import is_forgotten
from cortex.ops.facts.pin import PinFact
from cortex.ops.facts.read import FactPage, ListFacts, ReadHistory
from cortex.ops.facts.write import ForgetFact, StoreFact
from cortex.ops.private.files import BothFiles

_PROJECT = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"


async def forget_with_quotes(forget: Callable[[BothFiles, Any], Awaitable[Any]], both: BothFiles, request: Any) -> Any:
    before = await both.ctx.database.read(captured.list_lessons)
    shared = await _read_shared_lessons(both, request)
    result = await forget(both, request)
    by_session: dict[tuple[str, str], list[CapturedLesson]] = {}
    remaining = {lesson.id for lesson in await both.ctx.database.read(captured.list_lessons)}
    for lesson in before:
        if lesson.id not in remaining:
            by_session.setdefault((lesson.project, lesson.session_key), []).append(lesson)
    for link, lesson in shared.items():
        if await _read_revisions(both.shared, lesson.id) is None:
            await both.ctx.database.write(partial(captured.remove_shared_lesson, lesson=link))
            by_session.setdefault((lesson.project, lesson.session_key), []).append(lesson)
    notes: dict[str, str] = {}
    failure = None
    for (project, key), lessons in by_session.items():
        try:
            for run in (both.private, both.shared):
                notes |= await _rewrite_episodes(run, project, key, [lesson.text for lesson in lessons])
        except CortexError as error:
            failure = error
            error.message = f"forgot {shorten_id(lessons[0].id)}, but its episode may still quote it: {error.message}"
            error.hint = f"find the episode with `cortex list --project {project} --key '{key}'`, and forget it too"
    if failure is not None:
        raise failure
    result = erasure_notes.drop_copies(result, notes)
    return structs.replace(result, note=" ".join([*notes.values(), result.note]).strip()) if notes else result


async def remove_synced_erasures(ctx: Context) -> None:
    """Remove from the private episodes the shared lessons that were forgotten on another node."""
    private = await ctx.private.open()
    for link in await private.database.read(captured.list_shared_lessons):
        if await ctx.database.read(partial(is_forgotten, fact_id=link.shared_id)):
            await remove_private_quote(private, link)


async def remove_private_quote(private: Context, link: SharedLesson) -> None:
    """Remove from its private episode a shared lesson that was forgotten elsewhere."""
    project = str(await private.database.read(partial(query_value, sql=_PROJECT, bindings=(link.private_id,))))
    if text := await _find_first_wording(private, [private.call], link, project, ""):
        await _rewrite_episodes(private.call, project, link.session_key, [text])
    await private.database.write(partial(captured.remove_shared_lesson, lesson=link))


async def _read_shared_lessons(both: BothFiles, request: Any) -> dict[SharedLesson, CapturedLesson]:
    """Read the shared lessons that a request may erase, before their text is gone."""
    links = await both.ctx.database.read(captured.list_shared_lessons)
    if not links or not getattr(request, "yes", True):
        return {}
    if names := [request.id] if hasattr(request, "id") else getattr(request, "ids", []):
        # Do not ask the server about private facts, so that they can be erased while it is down.
        ids: set[str] = set()
        for name in [name for name in names if await both.find_private(name) is None]:
            with suppress(NotFound):  # `forget` reports the missing fact
                history = await both.shared(ReadHistory(id=name))
                ids.update(one.id for one in history.revisions)
                ids.update(one.id for one in history.versions)
        links = [link for link in links if link.shared_id in ids]
    elif both.is_only_private(request):
        return {}
    lessons = {}
    for link in links:
        if (revisions := await _read_revisions(both.shared, link.shared_id)) is not None:
            project = revisions[-1].project
            text = await _find_first_wording(both.ctx, [both.private, both.shared], link, project, revisions[0].content)
            lessons[link] = CapturedLesson(link.shared_id, project, link.session_key, text)
    return lessons


async def _read_revisions(run: Run, fact_id: str) -> list[Fact] | None:
    """Read the history of a fact. Return None if it is erased or not accessible."""
    try:
        revisions: list[Fact] = (await run(ReadHistory(id=fact_id))).revisions
    except NotFound:
        return None
    return revisions


async def _find_first_wording(
    private: Context, runs: list[Run], link: SharedLesson, project: str, shared_text: str
) -> str:
    """Find a lesson's original wording, which its episode quotes.

    A lesson may have been edited before it was shared. The original is then identified by the private id, which derives
    from its text.
    """

    async def is_original(text: str) -> bool:
        choose_id = partial(captured.choose_lesson_id, project=project, text=text)
        return await private.database.read(choose_id) == link.private_id

    if await is_original(shared_text):
        return shared_text
    for run in runs:
        for episode in await _list_episodes(run, project, link.session_key):
            texts = (one.content for one in await _read_revisions(run, episode.id) or ())
            unquoted = (text.replace("“", "\n").replace("”", "\n") for text in texts)
            for sentence in (one for text in unquoted for one in (*find_lessons(text), *find_former_lessons(text))):
                if await is_original(sentence):
                    return sentence
    return shared_text


async def _list_episodes(run: Run, project: str, key: str) -> list[Fact]:
    """List a session's episodes. The retracted ones come last, because they may be earlier versions of the others."""
    request = ListFacts(project=project, types=[kept_sessions.TYPE], key=key, every=True)
    page: FactPage = await run(request)
    with suppress(Invalid):  # an older server cannot list retracted facts
        return [*page.facts, *(await run(structs.replace(request, retracted=True))).facts]
    return page.facts


async def _rewrite_episodes(run: Run, project: str, key: str, lessons: list[str]) -> dict[str, str]:
    """Replace each episode that quotes a lesson, and return a note for each erased id."""
    clean = partial(_remove_quotes, lessons=lessons)
    notes = {}
    for episode in await _list_episodes(run, project, key):
        revisions = await _read_revisions(run, episode.id) or []
        texts = [[one.content, one.meta] for one in revisions]
        if clean(texts) != texts:
            notes[episode.id] = await replace_episode(run, episode, clean, "the lesson")
    return notes


async def replace_episode(run: Run, episode: Fact, clean: Callable[[Any], Any], quoted: str) -> str:
    """Replace an episode with a clean copy, and return a note. A revision would leave the quote in its history."""
    fields = {name: getattr(episode, name) for name in FACT_FIELDS}
    fields |= clean({"content": episode.content, "meta": episode.meta})
    await run(ForgetFact(id=episode.id))
    if episode.retired_at is not None:
        return f"The retracted episode {shorten_id(episode.id)} quoted {quoted}, so it was erased."
    stored = await run(StoreFact(**fields, project=episode.project, compare=False))
    if episode.pinned:
        await run(PinFact(id=stored.id))
    return (
        f"The episode {shorten_id(episode.id)} quoted {quoted}, so it was replaced by {shorten_id(stored.id)}, "
        "which does not."
    )


def _remove_quotes(value: Any, lessons: list[str]) -> Any:
    if isinstance(value, dict):
        return {name: _remove_quotes(part, lessons) for name, part in value.items()}
    if isinstance(value, list):
        return [rest for part in value if (rest := _remove_quotes(part, lessons)) != kept_sessions.FORGOTTEN]
    return kept_sessions.remove_sentences(value, lessons) if isinstance(value, str) else value
