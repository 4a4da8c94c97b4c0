"""The time to load the first page of the review queue, in a database with every kind of review item."""

import random
from collections.abc import Awaitable, Callable, Iterator
from itertools import islice
from pathlib import Path

from cortex.app import App
from cortex.base import limits
from cortex.bench import corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.bench.memory import growth
from cortex.code.ops.stop import StopCodeWorker
from cortex.db.connect import Tx, query_integer
from cortex.errors import Unavailable
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.ops.review.model import (
    REVIEW_ITEMS_MAX,
    REVIEW_PAGE_ITEMS,
    ActionName,
    DecideReview,
    ListReview,
    ReviewKind,
)
from cortex.memory.review.rows import REVIEW_REVISIONS_MAX
from cortex.memory.updates.tables import BACKLOG, FRESH
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.votes.ballots import CastVotes
from cortex.trust.ops.votes.vote_checker import NewVote

_DECISIONS_MAX = 3_000
# Linking takes milliseconds per fact and starts with the newest. Link only enough facts for the first page.
_LINKED_FACTS = corpus.PROJECTS * REVIEW_REVISIONS_MAX
_LAST_UNLINKED = f"SELECT ifnull(max(revision_id), 0) FROM link_queue WHERE task IN ({FRESH}, {BACKLOG})"
_DISMISSALS: tuple[tuple[ReviewKind, ActionName], ...] = (("update", "both"), ("duplicates", "keep"), ("new", "keep"))
_DAYS = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday")
_FUNCTIONS = 50
_CRITIC = "critic"


def fill(task: Task) -> list[Figure]:
    """Create the database that `probe` reads, next to the code that its facts cite."""
    path = _locate_memory(task)
    path.parent.mkdir()
    _write_code(path.parent, changed=0)

    def has_recent_unlinked(tx: Tx) -> bool:
        return query_integer(tx, _LAST_UNLINKED) > max(0, task.size - _LINKED_FACTS)

    async def store(app: App) -> None:
        await app.call(AddAgent(name=_CRITIC))
        source = _generate_facts(task.size)
        while batch := list(islice(source, limits.BATCH_FACTS_MAX)):
            stored = (await app.call(StoreFacts(facts=batch))).facts
            votes = [
                NewVote(id=fact.id, vote=1, agent=_CRITIC)
                if number % 10
                else NewVote(id=fact.id, vote=-1, agent=_CRITIC, reason="This changed last week.")
                for number, fact in enumerate(stored[::21])
            ]
            await app.call(CastVotes(votes=votes))
        while await app.context.database.read(has_recent_unlinked):
            if not await app.context.semantic_index.linker.run_round(large=True):
                break

    _run_with_code(path, store, agent="writer")
    _write_code(path.parent, changed=_FUNCTIONS // 5)
    return []


def probe(task: Task) -> list[Figure]:
    """Measure the CPU time of the first page, before and after many review decisions."""
    rounds = 1 if task.quick else 5

    async def measure(app: App) -> dict[str, list[float]]:
        times_ms = {
            "one project": await _time_page(app, rounds, everywhere=False),
            "all projects": await _time_page(app, rounds, everywhere=True),
        }
        await _dismiss_items(app, min(_DECISIONS_MAX, task.size // 3))
        return times_ms | {"all projects, after decisions": await _time_page(app, rounds, everywhere=True)}

    times_ms = _run_with_code(_locate_memory(task), measure)
    results = {
        case: figures.make_figure(f"review {task.size:,} facts, {case}: CPU", "ms", samples, figures.below(1_000))
        for case, samples in times_ms.items()
    }
    growth.save_medians(task, "review", results)
    return list(results.values())


def compare_sizes(task: Task) -> list[Figure]:
    return growth.compare_medians(task, "review")


def _locate_memory(task: Task) -> Path:
    return task.path / f"review-{task.size}" / "memory.db"


def _run_with_code[T](path: Path, work: Callable[[App], Awaitable[T]], **flags: object) -> T:
    """Run `work`, then stop the code worker. Checking anchors starts the worker, which would outlive the probe."""

    async def run(app: App) -> T:
        try:
            return await work(app)
        finally:
            await app.call(StopCodeWorker())

    return fixture.run(path, run, **flags)


def _write_code(folder: Path, *, changed: int) -> None:
    functions = (f"def step_{n}(total):\n    return total + {n + (n < changed)}\n" for n in range(_FUNCTIONS))
    (folder / "steps.py").write_text("\n\n".join(functions), encoding="utf-8")


def _generate_facts(count: int) -> Iterator[NewFact]:
    """Yield facts for review. Of every 50, 3 are updates, 3 are repeats and 3 are status notes. Some cite code."""
    source = random.Random(count)  # noqa: S311  # seeded for repeatable runs
    subject = project = ""
    for number, text in enumerate(corpus.generate_facts(count, label="review")):
        place = number % 50
        if place < 12 and place % 4 == 0:
            rare = sorted(set(text.content.rstrip(".").lower().split()), key=lambda word: (-len(word), word))
            subject = " ".join(rare[:3])
            project = text.project
            yield NewFact(content=f"The {subject} job runs on {source.choice(_DAYS)}.", project=project)
        elif place < 12 and place % 4 == 1:
            yield NewFact(content=f"The {subject} job moved to Saturday.", project=project)
        elif place < 12 and place % 4 == 2:
            yield NewFact(content=f"Note: the {subject} job moved to Saturday.", project=project)
        elif place < 12:
            yield NewFact(content=f"Next step: look at the {subject} job.", project=project)
        else:
            cites = text.project == corpus.make_project_name(0) and place >= 45
            anchors = [f"steps.py:step_{source.randrange(_FUNCTIONS)}"] if cites else None
            yield NewFact(content=text.content, project=text.project, at=anchors)


async def _time_page(app: App, rounds: int, *, everywhere: bool) -> list[float]:
    cpus_ms = []
    for _ in range(1 + rounds):
        with Lap() as lap:
            queue = await app.call(ListReview(limit=REVIEW_PAGE_ITEMS, all_projects=everywhere))
        if queue.notes:
            raise Unavailable(f"the queue is incomplete: {queue.notes[0]}")
        cpus_ms.append(lap.cpu_ms)
    return cpus_ms[1:]  # Skip the first call, which opens connections and imports code memory.


async def _dismiss_items(app: App, count: int) -> None:
    """Dismiss `count` items without changing their facts. Continue with older facts if the items run out."""
    before = None
    while count > 0:
        for kind, action in _DISMISSALS:
            page = ListReview(kinds=[kind], limit=min(count, REVIEW_ITEMS_MAX), all_projects=True, before=before)
            queue = await app.call(page)
            if queue.items:
                decided = await app.call(DecideReview(items=[item.id for item in queue.items], action=action))
                if not decided.ok:
                    failures = [one.summary for one in decided.outcomes if one.error] or decided.notes
                    raise Unavailable(f"a decision failed: {failures[0]}")
                count -= len(queue.items)
                break
        else:
            if (before := queue.older) is None:
                return
