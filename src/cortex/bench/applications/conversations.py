"""Recall and CPU time on labelled conversations. Each is one user's, and is added an exchange at a time."""

import gc
import statistics
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import batched, groupby
from pathlib import Path

import msgspec

from cortex.bench import figures, fixture
from cortex.bench.applications import evidence, products
from cortex.bench.applications.products import FOR_USER, MEM0, POSTGRES, BenchTurn, ChatProduct
from cortex.bench.applications.suite import ApplicationsPlan, read_plan
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.bench.process_tree import ServerLap
from cortex.bench.retrieval import probes, scores
from cortex.bench.retrieval.collection import Collection, Question
from cortex.client import api
from cortex.errors import Unavailable
from cortex.memory.embed import choose
from cortex.memory.embed.embedder import Embedder
from cortex.memory.messages.rules import ROLES

_LOADER = "retrieval suite's loader"
_AT_ONCE = "for_user, searched at once"
_BARE = "for_user, role and content only"
_QUESTIONS_PER_ROUND = 32
_RECALL_LOSS_TARGET = figures.at_most(0.02)
_POSTGRES_RECALL_TARGET = figures.at_most(0.01)
_SEARCH_TARGET = figures.at_most(0.5)

# Each user's exchanges, in order.
_Exchanges = dict[str, list[list[BenchTurn]]]


@dataclass
class _ChatSamples:
    """A product's recall for each question, and the CPU milliseconds of one call in each round."""

    recalls: list[float] = field(default_factory=list)
    search_ms: list[float] = field(default_factory=list)
    add_ms: list[float] = field(default_factory=list)


def probe(task: Task) -> list[Figure]:
    plan = read_plan(task)
    collection = plan.conversations
    assert collection is not None, "this probe runs only with --data"
    embedder = open_embedder(task)
    exchanges = split_exchanges(collection)
    samples = _compare_products(task, plan, embedder, exchanges, collection.questions)
    if POSTGRES in samples:
        return list(_list_figures(samples, POSTGRES))
    bare = {user: list(map(_strip_turns, chat)) for user, chat in exchanges.items()}
    samples[_AT_ONCE] = _ask_at_once(task.path / "at-once.db", embedder, exchanges, collection.questions)
    samples[_BARE] = _ask_at_once(task.path / "bare.db", embedder, bare, collection.questions)
    samples[_LOADER] = _run_loader(task, collection, sum(map(len, exchanges.values())))
    with api.open(task.path / "at-once.db", embedder=embedder) as memory:
        return [*_list_figures(samples, FOR_USER), *evidence.measure_evidence(memory, collection)]


def probe_text(task: Task) -> list[Figure]:
    """Measure the cost of a chat with an assistant, and the evidence in the text that is recalled from it."""
    collection = read_plan(task).conversations
    assert collection is not None, "this probe runs only with --data"
    add_ms = []
    with api.open(task.path / "text.db", embedder=open_embedder(task)) as memory:
        product = products.ViewProduct(memory)
        for user, chat in split_exchanges(collection).items():
            with products.time_writes(FOR_USER, quick=task.quick) as lap:
                for exchange in chat:
                    product.add(user, exchange)
                    # As in a live chat, each exchange is embedded before the next one arrives. A search ensures that.
                    memory.for_user(user).search("warm up", top_k=1, mode="semantic")
            add_ms.append(lap.cpu_ms / sum(map(len, chat)))
        cost = figures.make_figure("add and embed a message", "ms", add_ms)
        return [*evidence.measure_evidence(memory, collection), cost]


def open_embedder(task: Task) -> Embedder:
    settings = fixture.load_settings(task.path / "none.db", {})
    if (why := choose.explain_unavailable(settings)) is not None:
        raise Unavailable(why)
    return choose.open_embedder(settings)


def split_exchanges(collection: Collection) -> _Exchanges:
    """Pair the turns of each session. Between two people, the first speaker is the user."""
    exchanges: _Exchanges = defaultdict(list)
    first_speakers: dict[str, str] = {}
    for (user, thread), documents in groupby(collection.documents, lambda document: (document.part, document.thread)):
        turns = []
        for document in documents:
            speaker, _, text = document.text.partition(": ")
            if not text:
                raise Unavailable(f"turn {document.id} of {user} has no speaker")
            role = "user" if first_speakers.setdefault(user, speaker) == speaker else "assistant"
            if speaker in ROLES:
                role = speaker
            turns.append(
                BenchTurn(id=document.id, role=role, text=text, speaker=speaker, thread=thread, date=document.date)
            )
        exchanges[user] += [turns[start : start + 2] for start in range(0, len(turns), 2)]
    return exchanges


def _strip_turns(turns: list[BenchTurn]) -> list[BenchTurn]:
    return [BenchTurn(id=turn.id, role=turn.role, text=turn.text) for turn in turns]


def _compare_products(
    task: Task, plan: ApplicationsPlan, embedder: Embedder, exchanges: _Exchanges, questions: list[Question]
) -> dict[str, _ChatSamples]:
    """Add all conversations, then ask all questions. The products take turns, so that they see the same machine."""
    samples = {name: _ChatSamples() for name in plan.products}
    server_pids = {name: database.server_pid for name, database in plan.databases.items()}
    with ExitStack() as stack:
        opened: dict[str, ChatProduct] = {}
        for name in plan.products:
            if name in products.MEM0_STORES:
                opened[name] = products.Mem0Product(
                    name, list(exchanges), task.path, embedder, plan.databases.get(name)
                )
            elif name == POSTGRES:
                opened[name] = products.ViewProduct(products.open_postgres(stack, plan.databases[name], embedder))
            else:
                opened[name] = products.open_product(stack, name, task.path / f"{name}.db", embedder)
        for user, chat in exchanges.items():
            for name, product in opened.items():
                gc.freeze()  # Otherwise one product would pay for collections of the others' objects.
                with products.time_writes(name, server_pids.get(name), quick=task.quick) as lap:
                    for exchange in chat:
                        product.add(user, exchange)
                    product.search(user, "warm up", scores.TOP_K)
                samples[name].add_ms.append(lap.cpu_ms / len(chat))
        for batch in batched(questions, _QUESTIONS_PER_ROUND):
            for name, product in opened.items():
                with ServerLap(server_pids.get(name)) as lap:
                    samples[name].recalls += [_measure_recall(product, question) for question in batch]
                samples[name].search_ms.append(lap.cpu_ms / len(batch))
    return samples


def _ask_at_once(path: Path, embedder: Embedder, exchanges: _Exchanges, questions: list[Question]) -> _ChatSamples:
    """Ask right after each user's last message. Nothing is timed, because the adds' work overlaps the searches."""
    samples = _ChatSamples()
    with ExitStack() as stack:
        product = products.open_product(stack, FOR_USER, path, embedder)
        for user, chat in exchanges.items():
            for exchange in chat:
                product.add(user, exchange)
            samples.recalls += [_measure_recall(product, question) for question in questions if question.part == user]
    return samples


def _run_loader(task: Task, collection: Collection, exchange_count: int) -> _ChatSamples:
    """Run the retrieval suite's probes. Their times include opening the database and loading the model."""
    (task.path / "0").mkdir()
    (task.path / "0" / probes.COLLECTION).write_bytes(msgspec.json.encode(collection))
    with Lap() as adding:
        probes.store(task)
        probes.embed(task)
    with Lap() as asking:
        probes.ask(msgspec.structs.replace(task, mode="hybrid"))
    encoded = probes.locate_answers_file(task.path, "hybrid").read_bytes()
    answers = msgspec.json.decode(encoded, type=list[scores.Answered])
    recalls = [scores.judge(*pair).recall_10 for pair in zip(collection.questions, answers, strict=True)]
    return _ChatSamples(recalls, [asking.cpu_ms / len(answers)], [adding.cpu_ms / exchange_count])


def _measure_recall(product: ChatProduct, question: Question) -> float:
    turn_ids = product.search(question.part, question.text, scores.TOP_K)
    return scores.judge(question, scores.Answered(turn_ids, ms=0)).recall_10


def _list_figures(samples: dict[str, _ChatSamples], subject: str) -> Iterator[Figure]:
    recalls = {name: statistics.fmean(measured.recalls) for name, measured in samples.items()}
    for name, measured in samples.items():
        yield figures.make_figure(f"{name}: recall@10", "", [recalls[name]])
        if measured.search_ms:
            yield figures.make_figure(f"{name}: search", "ms", measured.search_ms)
            yield figures.make_figure(f"{name}: add", "ms", measured.add_ms)
    if subject == POSTGRES:
        gap = round(abs(recalls[FOR_USER] - recalls[POSTGRES]), 4)
        yield figures.make_figure("difference from SQLite: recall@10", "", [gap], _POSTGRES_RECALL_TARGET)
    else:
        loss = round(recalls[_LOADER] - recalls[_AT_ONCE], 4)
        yield figures.make_figure(f"loader minus {_AT_ONCE}: recall@10", "", [loss], _RECALL_LOSS_TARGET)
    for name in (FOR_USER, *products.PEERS):
        if name in samples and name != subject:
            label = f"{subject} against {name}"
            ours = samples[subject]
            target = _SEARCH_TARGET if (subject, name) == (FOR_USER, MEM0) else None
            yield figures.make_ratio_figure(f"{label}: search", ours.search_ms, samples[name].search_ms, target)
            yield figures.make_ratio_figure(f"{label}: add", ours.add_ms, samples[name].add_ms)
