"""The processor time of the dashboard's Facts page, from the HTTP request to the finished HTML."""

import random
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import httpx2

from cortex.app import App
from cortex.base import limits
from cortex.bench import corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure
from cortex.bench.task import Task
from cortex.errors import Unavailable
from cortex.ops.facts.write import NewFact, StoreFacts
from cortex.server.dashboard.link_login import LinkLogin
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.routes import DashboardRoutes

_TYPES = ("knowledge", "knowledge", "decision", "error", "task")
_TAGS = 200
_VIEWS = {
    "all": "",
    "search": "q=handbook",
    "broad search": "q=topic",
    "one project": f"project={corpus.make_project_name(0)}",
    "one tag": "tag=topic-1",
    "one agent": "agent=benchmark",
    "sorted by date": "sort=date",
    "search, facet and sort": "q=handbook&type=knowledge&sort=longest",
}


def _fill(task: Task) -> None:
    async def store(app: App) -> None:
        source = _generate_facts(task.size)
        while batch := list(islice(source, limits.BATCH_FACTS_MAX)):
            await app.call(StoreFacts(facts=batch))

    fixture.run(_locate_memory(task), store)


def probe(task: Task) -> list[Figure]:
    """Load each view without a network. The page caches neither facts nor counts."""
    _fill(task)
    rounds = 1 if task.quick else 5

    async def measure(app: App) -> list[Figure]:
        login = LinkLogin(app, 80, checks_user=False)
        transport = httpx2.ASGITransport(DashboardRoutes(app, login, LoadSampler(app.context.database)))
        results = []
        async with httpx2.AsyncClient(transport=transport, base_url=login.link.partition("/login")[0]) as browser:
            await browser.get(login.link)
            await _time_page(browser, "")  # compiles the templates
            for view, query in _VIEWS.items():
                samples = [await _time_page(browser, query) for _ in range(rounds)]
                name = f"Facts page of {task.size:,} facts, {view}: CPU"
                results.append(figures.make_figure(name, "ms", samples, figures.below(500)))
        return results

    return fixture.run(_locate_memory(task), measure)


async def _time_page(browser: httpx2.AsyncClient, query: str) -> float:
    with Lap() as lap:
        response = await browser.get(f"/facts?{query}")
    if not response.is_success:
        raise Unavailable(f"/facts?{query} failed with status {response.status_code}")
    return lap.cpu_ms


def _locate_memory(task: Task) -> Path:
    return task.path / f"dashboard-{task.size}.db"


def _generate_facts(count: int) -> Iterator[NewFact]:
    """Yield facts with up to three tags. Every third is a section of a handbook, with a fact key and Markdown."""
    source = random.Random(count)  # noqa: S311  # seeded for repeatable runs
    for number, text in enumerate(corpus.generate_facts(count, label="dashboard")):
        tags = [f"topic-{tag}" for tag in source.sample(range(_TAGS), source.randrange(4))]
        if number % 3:
            yield NewFact(content=text.content, project=text.project, tags=tags, type=source.choice(_TYPES))
            continue
        key = f"handbook-{number // 60}.md#step-{number}"
        content = f"Handbook > Step {number}:\n\n{text.content}\n\n```sh\nmake test\n```"
        meta = {"path": ["Handbook", f"Step {number}"], "line": number}
        yield NewFact(content=content, project=text.project, tags=tags, key=key, source=key, meta=meta)
