"""The retrieval probes, which store a dataset, embed it, and ask its questions in one search mode.

A task's folder has a subfolder for each collection. Each collection gets its own database, so that it cannot affect
another's BM25 scores.
"""

import asyncio
import time
from dataclasses import replace
from pathlib import Path
from typing import cast

import msgspec

from cortex.app import App
from cortex.base import limits
from cortex.bench import fixture
from cortex.bench.figures import Figure, Task
from cortex.bench.retrieval.collection import Collection, Document, Question, split_into_batches
from cortex.bench.retrieval.scores import TOP_K, Answered
from cortex.errors import Unavailable
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.search.search import Mode
from cortex.ops.operation import Instant

COLLECTION = "collection.json"
_IDS = "ids.json"
_FILE = "memory.db"


def locate_answers_file(folder: Path, mode: str) -> Path:
    return folder / f"answers-{mode}.json"


def store(task: Task) -> list[Figure]:
    for folder in _list_folders(task):
        _store_collection(folder)
    return []


def embed(task: Task) -> list[Figure]:
    for folder in _list_folders(task):
        with fixture.open_with_embedder(folder / _FILE) as app:
            pending = fixture.run_in_loop(app, lambda app: app.call(EmbedFacts())).pending
        if pending:
            raise Unavailable(f"{pending} texts could not be embedded")
    return []


def ask(task: Task) -> list[Figure]:
    answers = [one for folder in _list_folders(task) for one in _ask_collection(folder, cast("Mode", task.mode))]
    locate_answers_file(task.path, task.mode).write_bytes(msgspec.json.encode(answers))
    return []


def _store_collection(folder: Path) -> None:
    collection = _read_collection(folder)
    ids: dict[str, str] = {}

    async def store_documents(app: App) -> None:
        _set_clock(app, collection)
        for batch in split_into_batches(collection.documents):
            done = await app.call(StoreFacts(facts=[_to_fact(document) for document in batch], allow_secret=True))
            for fact, document in zip(done.facts, batch, strict=True):
                ids.setdefault(fact.id, document.id)

    fixture.run(folder / _FILE, store_documents)
    (folder / _IDS).write_bytes(msgspec.json.encode(ids))


def _ask_collection(folder: Path, mode: Mode) -> list[Answered]:
    collection = _read_collection(folder)
    ids = msgspec.json.decode((folder / _IDS).read_bytes(), type=dict[str, str])
    sessions = {document.id: document.session for document in collection.documents if document.session is not None}
    answers = []
    with fixture.open_with_embedder(folder / _FILE) as app, asyncio.Runner() as loop:
        _set_clock(app, collection)
        # Warm up: the first search opens files and loads the model.
        loop.run(app.call(SearchFacts(query="ready?", mode=mode)))
        for question in collection.questions:
            started = time.perf_counter()
            fact_ids = loop.run(_search(app, question, mode, TOP_K + (question.without is not None)))
            ms = round((time.perf_counter() - started) * 1e3, 3)
            names = [ids[fact_id] for fact_id in fact_ids if ids[fact_id] != question.without]
            # The top ten turns rarely span ten sessions, so take the sessions from a longer list of turns.
            turns = loop.run(_search(app, question, mode, limits.TOP_K_MAX)) if question.sessions else []
            ranked = list(dict.fromkeys(sessions[ids[fact_id]] for fact_id in turns))
            answers.append(Answered(names[:TOP_K], ms, ranked[:TOP_K]))
    return answers


async def _search(app: App, question: Question, mode: Mode, top_k: int) -> list[str]:
    result = await app.call(SearchFacts(query=question.text, project=question.part, mode=mode, top_k=top_k))
    if result.mode != mode or result.pending:
        raise Unavailable(
            f"the search was incomplete (mode {result.mode}, {result.pending} texts pending): {' '.join(result.notes)}"
        )
    return [hit.fact.id for hit in result.hits]


def _set_clock(app: App, collection: Collection) -> None:
    if asked_at := collection.questions[0].asked_at:
        app.context = replace(app.context, clock=lambda: asked_at)


def _list_folders(task: Task) -> list[Path]:
    return sorted((path.parent for path in task.path.glob(f"*/{COLLECTION}")), key=lambda folder: int(folder.name))


def _read_collection(folder: Path) -> Collection:
    return msgspec.json.decode((folder / COLLECTION).read_bytes(), type=Collection)


def _to_fact(document: Document) -> NewFact:
    return NewFact(
        content=document.text,
        project=document.part,
        thread=document.thread,
        seq=document.seq,
        valid_from=Instant(document.date) if document.date else None,
    )
