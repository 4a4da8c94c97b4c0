"""Functions that open Cortex on a temporary database and fill it with facts."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from contextlib import closing
from itertools import batched
from pathlib import Path
from typing import Any

from cortex import settings
from cortex.app import App
from cortex.base import limits
from cortex.bench import probe_process
from cortex.bench.corpus import Text
from cortex.client.opening import open_routed_app
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.settings import Settings


def locate_facts_db(folder: Path, count: int) -> Path:
    return folder / f"facts-{count}.db"


def open_throwaway(path: Path, **flags: object) -> closing[App]:
    loaded = load_settings(path, {"embedder_kind": "none", **flags})
    return closing(open_routed_app(loaded, face="cli", cwd=path.parent))


def open_with_embedder(path: Path, embedder: Any = None) -> closing[App]:
    return closing(open_routed_app(load_settings(path, {}), face="cli", cwd=path.parent, embedder=embedder))


def load_settings(path: Path, flags: dict[str, object]) -> Settings:
    """Load the settings for a temporary database. Only the embedder settings come from the environment."""
    own: dict[str, object] = {"db": path, "project": "project-0", "agent": "benchmark", "home": path.parent / "home"}
    outside = {"HOME": str(path.parent), "USERPROFILE": str(path.parent), **probe_process.NO_RESIDENT}
    return settings.load(flags=own | flags, environ=outside | probe_process.read_embedder_variables(), cwd=path.parent)


def run[T](path: Path, work: Callable[[App], Coroutine[Any, Any, T]], **flags: object) -> T:
    with open_throwaway(path, **flags) as app:
        return run_in_loop(app, work)


def run_in_loop[T](app: App, work: Callable[[App], Coroutine[Any, Any, T]]) -> T:
    return asyncio.run(work(app))


async def store(app: App, texts: Iterable[Text]) -> None:
    for batch in batched(texts, limits.BATCH_FACTS_MAX):
        await app.call(StoreFacts(facts=to_new_facts(batch)))


def to_new_facts(texts: Iterable[Text]) -> list[NewFact]:
    return [NewFact(content=text.content, project=text.project) for text in texts]
