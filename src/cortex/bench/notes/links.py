"""The probe that stores every note as a fact without a key, and compares Cortex's update links with git's history."""

import asyncio
import os
import random
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

from cortex import settings
from cortex.app import App
from cortex.base.ids import shorten_id
from cortex.bench import figures
from cortex.bench.figures import Figure, Task, at_least, at_most, make_share
from cortex.bench.month.processes import SimulatedUser
from cortex.bench.notes.history import NoteHistory
from cortex.bench.notes.processes import CortexShell
from cortex.bench.notes.suite import load_history
from cortex.client import api
from cortex.client.api import SyncCortex
from cortex.client.opening import open_routed_app
from cortex.errors import Unavailable
from cortex.hooks import error_log
from cortex.memory.ops.review.model import REVIEW_ITEMS_MAX, ReviewItem
from cortex.memory.ops.search.embed import EmbedFacts

# The hook is asked about this many current notes, and as many replaced ones.
HOOK_SAMPLE = 100
HOOK_SAMPLE_QUICK = 2

_QUERY_CHARS = 400
_HITS = 5
_SHOWN_ID = re.compile(r"^- \[([0-9a-f]{8})", re.MULTILINE)


def probe(task: Task) -> list[Figure]:
    history = load_history(task)
    _enter_home(task.path / "links")
    numbers = _store_notes(history)
    with closing(open_routed_app(settings.load(), face="cli", cwd=Path.cwd())) as app:
        has_model = asyncio.run(_link_notes(app))
    remark = "" if has_model else "linked without an embedding model; `cortex model pull` installs one"
    results = [figures.make_figure("notes", "facts", [len(history.notes)], note=remark)]
    with api.open() as memory:
        results += _score_search(memory, history, numbers)
        results += _score_review(memory, history, numbers)
    return results + _score_hook(history, numbers, quick=task.quick)


def _enter_home(home: Path) -> None:
    """Give this worker process and its children an empty home, and none of the user's settings."""
    home.mkdir()
    environ = SimulatedUser(home, forks=False).env
    os.environ.clear()
    os.environ.update(environ, CORTEX_PROJECT="notes")
    os.chdir(home)


def _store_notes(history: NoteHistory) -> dict[str, int]:
    """Store the notes, and map the short id of each fact to the index of its note."""
    numbers = {}
    with api.open() as memory:
        for number, note in enumerate(history.notes):
            date = datetime.fromtimestamp(note.time, UTC)
            stored = memory.store(note.text, valid_from=date, allow_secret=True, compare=False)
            numbers[shorten_id(stored.id)] = number
    return numbers


async def _link_notes(app: App) -> bool:
    """Finish the background work. Return False if there is no embedding model."""
    index = app.context.semantic_index
    has_model = index.embedder.name is not None and not index.embedder.explain_unavailable()
    if has_model:
        await app.call(EmbedFacts())
    await index.link_backlog()
    return has_model


def _score_search(memory: SyncCortex, history: NoteHistory, numbers: Mapping[str, int]) -> list[Figure]:
    def find_later(number: int) -> set[int]:
        hits = memory.search(history.notes[number].text[:_QUERY_CHARS], top_k=_HITS)
        own = (hit for hit in hits if numbers[shorten_id(hit.fact.id)] == number)
        return {numbers[shorten_id(fact.id)] for hit in own for fact in hit.later}

    current = set(history.list_current())
    found = sum(not find_later(old).isdisjoint(history.list_successors(old)) for old in history.updates)
    guesses = [find_later(number) for number in sorted(current)]
    # A guess that names a removed note is not counted as false, because git cannot tell.
    false_lines = sum(len(later & current) for later in guesses)
    return [
        make_share("search: updates found", found, len(history.updates), at_least(85)),
        make_share("search: false lines for current facts", false_lines, len(current), at_most(25), "per 100"),
        make_share("search: current facts with any guess", sum(map(bool, guesses)), len(current)),
    ]


def _score_review(memory: SyncCortex, history: NoteHistory, numbers: Mapping[str, int]) -> list[Figure]:
    def is_update(item: ReviewItem) -> bool:
        *olds, new = (numbers[shorten_id(shown.fact.id)] for shown in item.facts)
        return any(new in history.list_successors(old) for old in olds)

    items = list(_list_pairs(memory))
    bulk = [item for item in items if item.allows_bulk("replace")]
    return [
        make_share("review: pairs that are updates", sum(map(is_update, items)), len(items)),
        make_share("bulk replace: pairs taken", len(bulk), len(items)),
        make_share("bulk replace: taken pairs that are updates", sum(map(is_update, bulk)), len(bulk), at_least(90)),
    ]


def _list_pairs(memory: SyncCortex) -> Iterator[ReviewItem]:
    before = None
    offset = 0
    while True:
        page = memory.review(kinds=["update"], limit=REVIEW_ITEMS_MAX, offset=offset, before=before)
        yield from page.items
        offset += len(page.items)
        if len(page.items) < REVIEW_ITEMS_MAX:
            if page.older is None:
                return
            before = page.older
            offset = 0


def _score_hook(history: NoteHistory, numbers: Mapping[str, int], *, quick: bool) -> list[Figure]:
    shell = CortexShell(Path.cwd(), os.environ)

    def ask_about_sample(notes: Sequence[int]) -> dict[int, set[int]]:
        size = min(len(notes), HOOK_SAMPLE_QUICK if quick else HOOK_SAMPLE)
        sample = random.Random(0).sample(notes, size)  # noqa: S311  # a repeatable sample
        return {one: {numbers[shown] for shown in _ask_hook(shell, one, history.notes[one].text)} for one in sample}

    try:
        if not quick and sys.platform != "win32":
            os.environ["CORTEX_RESIDENT"] = "on"
            shell.start_resident()
        current = ask_about_sample(history.list_current())
        replaced = ask_about_sample(sorted(history.updates))
    finally:
        shell.run("stop")
    if errors := error_log.read_lines(settings.home()):  # hooks fail silently
        raise Unavailable(f"the hook failed: {errors[-1]}")
    answered = sum(asked in shown for asked, shown in current.items())
    alone = sum(old in shown and shown.isdisjoint(history.list_successors(old)) for old, shown in replaced.items())
    return [
        make_share("hook: shows the asked fact", answered, len(current), at_least(98)),
        make_share("hook: shows a replaced fact alone", alone, len(replaced), at_most(3)),
    ]


def _ask_hook(shell: CortexShell, session: int, text: str) -> list[str]:
    """Ask about a note in a new agent session. Return the short ids of the facts that the hook shows."""
    prompt = f"What do we know about this: {text[:_QUERY_CHARS].rstrip('.')}?"
    return _SHOWN_ID.findall(shell.run_hook("UserPromptSubmit", f"note-{session}", prompt=prompt))
