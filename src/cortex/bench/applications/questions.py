"""Writes questions with their recalled texts for a reader, and their gold answers apart from them, for a judge."""

import hashlib
import shutil
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import groupby
from pathlib import Path

import msgspec
from msgspec import Struct, structs

from cortex import settings
from cortex.base import limits, times
from cortex.base.system import files
from cortex.bench import figures, machine, probe_process, steps
from cortex.bench.applications import conversations, products
from cortex.bench.applications.suite import BENCH_APPLICATIONS_SECONDS, read_conversations
from cortex.bench.applications.verdicts import GoldAnswer
from cortex.bench.figures import Benchmark, Figure, Task
from cortex.bench.retrieval import locomo
from cortex.bench.retrieval.collection import Collection, Question
from cortex.bench.steps import Options
from cortex.client import api
from cortex.client.api import SyncCortex
from cortex.errors import Invalid, Unavailable
from cortex.sessions.learning.model import UserLearnReport

_SAMPLE = 200
_BUDGETS = (2_000, 6_000)
# This many conversations are sent to the model at once.
_LEARNERS = 5
_PLAN_FILE = "questions.json"
_READER_FOLDER = "reader"


class QuestionsPlan(Struct, frozen=True):
    """The probe's input. `sample` has only the chosen questions, and their conversations."""

    sample: Collection
    budgets: list[int]
    learns: bool


def write_questions(options: Options) -> Benchmark:
    """Create the folder `options.results`, with all its files or not at all."""
    started_at = times.now()
    started = time.monotonic()
    collection = read_conversations(options)
    if collection is None or collection.form != locomo.FORM:
        raise Invalid("cannot write questions without conversations", "pass --data with a file in LoCoMo's format")
    budgets = sorted(set(options.budgets or _BUDGETS))
    if budgets[0] < limits.RECALL_TOKENS_MIN or budgets[-1] > limits.RECALL_TOKENS_MAX:
        hint = f"pass numbers of tokens from {limits.RECALL_TOKENS_MIN} to {limits.RECALL_TOKENS_MAX}"
        raise Invalid(f"invalid --budgets: {', '.join(map(str, budgets))}", hint)
    sample = draw_sample(collection, options)
    variables = _read_model_variables() if options.learn else {}
    with steps.make_temporary_folder(0) as folder, files.create_folder(Path(options.results)) as results:
        (folder / _PLAN_FILE).write_bytes(msgspec.json.encode(QuestionsPlan(sample, budgets, options.learn)))
        described = machine.describe(folder, quick=True)
        task = Task(probe="questions", folder=str(folder), quick=options.quick, seconds=BENCH_APPLICATIONS_SECONDS)
        answer = probe_process.measure(task, variables)
        if answer.failed:
            raise Unavailable(f"no questions were written: {answer.failed}")
        shutil.copytree(folder / _READER_FOLDER, results / _READER_FOLDER)
        gold = [GoldAnswer(item.id, item.text, item.answer, item.category) for item in sample.questions]
        (results / "gold.jsonl").write_bytes(msgspec.json.Encoder().encode_lines(gold))
    seconds = round(time.monotonic() - started, 1)
    return Benchmark(
        suite=options.suite, started_at=started_at, seconds=seconds, machine=described, figures=answer.figures, peers=[]
    )


def draw_sample(collection: Collection, options: Options) -> Collection:
    """Choose the questions by a hash, so that a seed gives the same sample in every version of Python."""
    available = {question.part for question in collection.questions}
    parts = set(map(locomo.name_part, options.conversations)) or available
    if unknown := parts - available:
        raise Invalid(f"{options.data} has no questions about {min(unknown)}", "conversations are numbered from 1")
    ids = [question.id for question in collection.questions if question.part in parts]
    ids.sort(key=lambda question_id: hashlib.sha256(f"{options.seed} {question_id}".encode()).digest())
    chosen = set(ids[: options.sample or _SAMPLE])
    questions = [question for question in collection.questions if question.id in chosen]
    for question in questions:
        if not question.answer:
            raise Invalid(f"the question {question.id} has no gold answer", f"add its `answer` in {options.data}")
    parts = {question.part for question in questions}
    documents = [document for document in collection.documents if document.part in parts]
    return structs.replace(collection, questions=questions, documents=documents)


def _read_model_variables() -> dict[str, str]:
    """Return the user's settings for `learn`. A probe reads no config, and the API key must not be written to disk."""
    loaded = settings.load(accepts_postgres=True)
    if loaded.learn_url is None or loaded.learn_model is None:
        raise Invalid("--learn needs a model", "set learn.url and learn.model")
    variables = {
        "CORTEX_LEARN_URL": loaded.learn_url,
        "CORTEX_LEARN_MODEL": loaded.learn_model,
        "CORTEX_LEARN_TIMEOUT_SECONDS": str(loaded.learn_timeout_seconds),
    }
    if loaded.learn_key is not None:
        variables["CORTEX_LEARN_KEY"] = loaded.learn_key
    return variables


def probe(task: Task) -> list[Figure]:
    plan = msgspec.json.decode((task.path / _PLAN_FILE).read_bytes(), type=QuestionsPlan)
    (task.path / _READER_FOLDER).mkdir()
    write = partial(_write_contexts, task.path / _READER_FOLDER, plan.sample.questions)
    results = [write("whole", partial(_format_conversation, plan.sample))]
    exchanges = conversations.split_exchanges(plan.sample)
    with api.open(task.path / "questions.db", embedder=conversations.open_embedder(task)) as memory:
        product = products.ViewProduct(memory)
        for user, chat in exchanges.items():
            for exchange in chat:
                product.add(user, exchange)
        for name in ("recall", "learn") if plan.learns else ("recall",):
            if name == "learn":
                results += _learn_from_users(memory, list(exchanges))
            if pending := memory.embed().pending:
                raise Unavailable(f"{pending} texts could not be embedded")
            results += [write(f"{name}-{budget}", partial(_recall, memory, budget)) for budget in plan.budgets]
    return results


def _write_contexts(folder: Path, questions: list[Question], name: str, build: Callable[[Question], str]) -> Figure:
    rows = [{"id": question.id, "question": question.text, "context": build(question)} for question in questions]
    (folder / f"{name}.jsonl").write_bytes(msgspec.json.Encoder().encode_lines(rows))
    return figures.make_figure(f"{folder.name}/{name}.jsonl", "characters", [len(row["context"]) for row in rows])


def _recall(memory: SyncCortex, budget: int, question: Question) -> str:
    return memory.for_user(question.part).recall(question.text, max_tokens=budget).text


def _format_conversation(collection: Collection, question: Question) -> str:
    turns = (document for document in collection.documents if document.part == question.part)
    lines = []
    for (thread, date), session in groupby(turns, lambda turn: (turn.thread, turn.date)):
        lines.append(f"# {date[:10] if date else thread}")
        lines += [turn.text for turn in session]
    return "\n".join(lines)


def _learn_from_users(memory: SyncCortex, users: list[str]) -> list[Figure]:
    with ThreadPoolExecutor(_LEARNERS) as threads:
        reports = [report for calls in threads.map(partial(_learn_all, memory), users) for report in calls]
    problems = [problem for report in reports for problem in report.problems]
    note = f"the first is: {problems[0]}" if problems else ""
    return [
        figures.make_figure("learn: messages read", "", [sum(report.messages for report in reports)]),
        figures.make_figure("learn: facts", "", [sum(len(report.learned) for report in reports)]),
        figures.make_figure("learn: rejected facts and other problems", "", [len(problems)], note=note),
    ]


def _learn_all(memory: SyncCortex, user: str) -> list[UserLearnReport]:
    """Call `learn` until it has read every message."""
    reports = []
    while True:
        report = memory.for_user(user).learn()
        reports.append(report)
        if not report.messages_left:
            return reports
        if not report.messages:
            raise Unavailable(f"`learn` left {report.messages_left} messages of {user}: {'; '.join(report.problems)}")
