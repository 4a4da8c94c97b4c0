"""Removes a forgotten lesson from the episode that quotes it."""

from collections.abc import Callable
from functools import partial

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.db.connect import query_value
from cortex.errors import CortexError
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.facts.lookup import PROJECT_OF_FACT
from cortex.memory.model import Fact
from cortex.memory.sessions import captured, kept_sessions
from cortex.memory.sessions.captured import CapturedLesson, SharedLesson
from cortex.ops.context import Context
from cortex.ops.erasure.plan import Erasure
from cortex.ops.erasure.report import RemovedQuote
from cortex.ops.erasure.scrub import relink_episode
from cortex.ops.erasure.stores import LocalStore, Store, read_revisions
from cortex.ops.facts.pin import PinFact
from cortex.ops.facts.read import ListFacts
from cortex.ops.facts.write import StoreFact
from cortex.sessions.transcripts.outcomes import find_former_lessons, find_lessons


async def read_lessons(erasure: Erasure, private: LocalStore) -> dict[CapturedLesson, SharedLesson | None]:
    """Read the lessons that may be erased. The server is asked only about those in its own parts."""
    lessons: dict[CapturedLesson, SharedLesson | None] = dict.fromkeys(
        await private.ctx.database.read(captured.list_lessons)
    )
    shared = erasure.stores.shared
    parts = [part for part in erasure.parts if part.store is shared]
    ids = {fact_id for part in parts for fact_id in part.ids}
    for link in await private.ctx.database.read(captured.list_shared_lessons):
        if link.shared_id in ids and (revisions := await read_revisions(shared, link.shared_id)):
            project = revisions[-1].project
            text = await _find_first_wording(private.ctx, [private, shared], link, project, revisions[0].content)
            lessons[CapturedLesson(link.shared_id, project, link.session_key, text)] = link
    return lessons


async def remove_quotes(erasure: Erasure, private: LocalStore) -> None:
    """Rewrite the episodes of the lessons that are gone. If another machine forgot one, only the private episodes."""
    database = private.ctx.database
    for link in erasure.forgotten_lessons:
        project = str(await database.read(partial(query_value, sql=PROJECT_OF_FACT, bindings=(link.private_id,))))
        if text := await _find_first_wording(private.ctx, [private], link, project, ""):
            await _rewrite_episodes(erasure, private, project, link.session_key, [text])
        await database.write(partial(captured.remove_shared_lesson, lesson=link))
    failure = None
    for (project, key), lessons in (await _group_erased(erasure, private)).items():
        try:
            for store in (private, erasure.stores.shared):
                await _rewrite_episodes(erasure, store, project, key, [lesson.text for lesson in lessons])
        except CortexError as error:
            failure = error
            error.message = f"forgot {shorten_id(lessons[0].id)}, but its episode may still quote it: {error.message}"
            error.hint = f"find the episode with `cortex list --project {project} --key '{key}'`, and forget it too"
    if failure is not None:
        raise failure


async def _group_erased(erasure: Erasure, private: LocalStore) -> dict[tuple[str, str], list[CapturedLesson]]:
    """Group the erased lessons by project and session, and drop the links of the shared ones."""
    by_session: dict[tuple[str, str], list[CapturedLesson]] = {}
    erased = set(private.erased)
    for lesson, link in erasure.lessons.items():
        if link is not None and not await read_revisions(erasure.stores.shared, lesson.id):
            await private.ctx.database.write(partial(captured.remove_shared_lesson, lesson=link))
            erased.add(lesson.id)
        if lesson.id in erased:
            by_session.setdefault((lesson.project, lesson.session_key), []).append(lesson)
    return by_session


async def _find_first_wording(
    private: Context, stores: list[Store], link: SharedLesson, project: str, shared_text: str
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
    for store in stores:
        for episode in await _list_episodes(store, project, link.session_key):
            texts = (one.content for one in await read_revisions(store, episode.id))
            unquoted = (text.replace("“", "\n").replace("”", "\n") for text in texts)
            for sentence in (one for text in unquoted for one in (*find_lessons(text), *find_former_lessons(text))):
                if await is_original(sentence):
                    return sentence
    return shared_text


async def _list_episodes(store: Store, project: str, key: str) -> list[Fact]:
    """List a session's episodes. The retracted ones come last, because they may be earlier versions of the others."""
    request = ListFacts(project=project, types=[kept_sessions.TYPE], key=key, every=True)
    page = await store.run(request)
    return [*page.facts, *(await store.run(structs.replace(request, retracted=True))).facts]


async def _rewrite_episodes(erasure: Erasure, store: Store, project: str, key: str, lessons: list[str]) -> None:
    clean = partial(_remove_quotes, lessons=lessons)
    for episode in await _list_episodes(store, project, key):
        texts = [[one.content, one.meta] for one in await read_revisions(store, episode.id)]
        if clean(texts) != texts:
            replacement = await replace_episode(erasure, store, episode, clean)
            erasure.outcome.removed_quotes.append(RemovedQuote(episode.id, "episode", "lesson", replacement))


async def replace_episode(
    erasure: Erasure, store: Store, episode: Fact, clean: Callable[[object], object]
) -> str | None:
    """Replace an episode with a clean copy, and return its id. A revision would leave the quote in its history."""
    fields = {name: getattr(episode, name) for name in FACT_FIELDS}
    fields |= {"content": clean(episode.content), "meta": clean(episode.meta)}
    await erasure.erase_part(await store.plan_statement(episode.id, "quote"))
    if episode.retired_at is not None:
        return None
    stored = await store.run(StoreFact(**fields, project=episode.project, compare=False))
    await relink_episode(erasure.stores.settings, episode.id, stored.id)
    if episode.pinned:
        await store.run(PinFact(id=stored.id))
    return stored.id


def _remove_quotes(value: object, lessons: list[str]) -> object:
    if isinstance(value, dict):
        return {name: _remove_quotes(part, lessons) for name, part in value.items()}
    if isinstance(value, list):
        return [rest for part in value if (rest := _remove_quotes(part, lessons)) != kept_sessions.FORGOTTEN]
    return kept_sessions.remove_sentences(value, lessons) if isinstance(value, str) else value
