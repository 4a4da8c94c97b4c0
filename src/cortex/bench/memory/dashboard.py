"""The processor time of the dashboard's pages, from the HTTP request to the finished HTML."""

import random
from collections.abc import Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path

import httpx2

from cortex.app import App
from cortex.base import limits, times
from cortex.bench import corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.bench.memory import growth
from cortex.client.opening import open_routed_app
from cortex.errors import Unavailable
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import NewFact, RetractFact, ReviseFact, StoreFact, StoreFacts
from cortex.server.dashboard.link_login import LinkLogin
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.routes import DashboardRoutes
from cortex.sessions.activity.events import FactRef, RecordedEvent
from cortex.sessions.activity.record import ActivityRecord
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.votes.ballots import CastVotes
from cortex.trust.ops.votes.vote_checker import NewVote

_TYPES = ("knowledge", "knowledge", "decision", "error", "task")
_TAGS = 200
_PROJECT = corpus.make_project_name(0)
_CRITIC = "critic"
# The agent and the tag of only the oldest fact.
_RARE = "rare"
_FACTS_PER_VOTE = 21
_SESSIONS = 200
_SESSION_FACTS = 10
# The address of each view of each page. `{fact}` stands for the oldest fact.
VIEWS = {
    ("Facts", "all"): "/facts",
    ("Facts", "search"): "/facts?q=handbook",
    ("Facts", "broad search"): "/facts?q=topic",
    ("Facts", "one project"): f"/facts?project={_PROJECT}",
    ("Facts", "one tag"): "/facts?tag=topic-1",
    ("Facts", "one agent"): "/facts?agent=benchmark",
    ("Facts", "sorted by date"): "/facts?sort=date",
    ("Facts", "search, facet and sort"): "/facts?q=handbook&type=knowledge&sort=longest",
    ("Facts", "rare tag"): f"/facts?tag={_RARE}",
    ("Facts", "rare agent"): f"/facts?agent={_RARE}",
    ("Facts", "rare agent, sorted"): f"/facts?agent={_RARE}&sort=longest",
    ("Facts", "stale"): "/facts?stale=1",
    ("Facts", "edited"): "/facts?edited=1",
    ("Facts", "retracted"): "/facts?retracted=1",
    ("Facts", "never received"): "/facts?use=never",
    ("Facts", "documents"): "/facts?view=documents",
    ("Facts", "one file"): "/facts?file=handbook-0.md",
    ("Fact", "with recipients"): "/facts/{fact}",
    ("Overview", "all"): "/",
    ("Overview", "one project"): f"/?project={_PROJECT}",
    ("Search", "two words"): "/search?q=invoice+schedule&mode=text",
    ("Review", "all"): "/review",
    ("Activity", "all"): "/activity",
    ("Activity", "one session"): "/activity/last",
    ("Graph", "one project"): f"/graph?project={_PROJECT}",
    ("Agents", "all"): "/agents",
    ("Agents", "one agent"): f"/agents/{_CRITIC}",
    ("Ledger", "changes"): "/ledger",
    ("Ledger", "votes"): "/ledger/votes",
    ("Ledger", "checkpoints"): "/ledger/checkpoints",
    ("Server", "all"): "/server",
}


def probe(task: Task) -> list[Figure]:
    _fill(task)
    samples = _time_views(task, VIEWS)
    results = {
        f"{page} page, {view}": figures.make_figure(
            f"{page} page of {task.size:,} facts, {view}: CPU", "ms", samples[page, view], figures.below(500)
        )
        for page, view in VIEWS
    }
    growth.save_medians(task, "dashboard", results)
    return list(results.values())


def compare_sizes(task: Task) -> list[Figure]:
    return growth.compare_medians(task, "dashboard")


def _fill(task: Task) -> None:
    """Store facts of which some have votes, edits or recipients, and extract their entities."""

    async def store_oldest(app: App) -> str:
        oldest = await app.call(StoreFact(content="Invoices go out on the third.", tags=[_RARE]))
        await app.call(PinFact(id=oldest.id))
        return oldest.id

    async def store(app: App) -> None:
        await app.call(AddAgent(name=_CRITIC))
        source = _generate_facts(task.size)
        while batch := list(islice(source, limits.BATCH_FACTS_MAX)):
            stored = (await app.call(StoreFacts(facts=batch))).facts
            votes = [NewVote(id=fact.id, vote=1, agent=_CRITIC) for fact in stored[::_FACTS_PER_VOTE]]
            await app.call(CastVotes(votes=votes))
            await app.call(ReviseFact(id=stored[0].id, content=f"{stored[0].content} Ask the team first."))
            await app.call(RetractFact(id=stored[-1].id))
            fact_ids.extend(fact.id for fact in stored)
        _record_sessions(app, fact_ids)
        while await app.context.semantic_index.extract():
            pass

    fact_ids = [fixture.run(_locate_memory(task), store_oldest, agent=_RARE)]
    fixture.run(_locate_memory(task), store)


def _record_sessions(app: App, fact_ids: list[str]) -> None:
    """Record agent sessions that each received the first fact and some others."""
    source = random.Random(len(fact_ids))  # noqa: S311  # seeded for repeatable runs
    events = [
        RecordedEvent(
            at=times.now(),
            kind="briefing",
            client="codex",
            agent="codex",
            project=_PROJECT,
            source=f"session-{number}",
            shown=tuple(FactRef(fact_id, 1) for fact_id in [fact_ids[0], *source.choices(fact_ids, k=_SESSION_FACTS)]),
        )
        for number in range(_SESSIONS)
    ]
    ActivityRecord.locate(app.context.settings).extend(events)


def _time_views(task: Task, views: dict[tuple[str, str], str]) -> dict[tuple[str, str], list[float]]:
    """Load each view without a network, and with none of the dashboard's cached counts."""
    rounds = 1 if task.quick else 5

    async def measure(app: App) -> dict[tuple[str, str], list[float]]:
        # Otherwise a thread would link the new facts meanwhile, and its processor time would count as the page's.
        app.context.semantic_index.hindered = lambda: True
        login = LinkLogin(app, 80, checks_user=False)
        load = LoadSampler(app.context.database)
        transport = httpx2.ASGITransport(DashboardRoutes(app, login, load))
        [oldest] = (await app.call(ListFacts(tags=[_RARE]))).facts
        samples: dict[tuple[str, str], list[float]] = {view: [] for view in views}
        async with httpx2.AsyncClient(transport=transport, base_url=login.link.partition("/login")[0]) as browser:
            await browser.get(login.link)
            for _ in range(1 + rounds):
                for view, address in views.items():
                    transport.app = DashboardRoutes(app, login, load)
                    samples[view].append(await _time_page(browser, address.format(fact=oldest.id)))
        return {view: times_ms[1:] for view, times_ms in samples.items()}  # The first round compiles the templates.

    # Open the memory as `cortex ui` does, because some operations do less work for the dashboard.
    settings = fixture.load_settings(_locate_memory(task), {"embedder_kind": "none"})
    with closing(open_routed_app(settings, face="dashboard", cwd=task.path)) as app:
        return fixture.run_in_loop(app, measure)


async def _time_page(browser: httpx2.AsyncClient, address: str) -> float:
    with Lap() as lap:
        response = await browser.get(address)
    if not response.is_success:
        raise Unavailable(f"{address} failed with status {response.status_code}")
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
