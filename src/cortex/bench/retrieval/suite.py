"""The runner of the `retrieval` suite, which compares full-text, semantic, hybrid and deep search."""

import ast
import importlib.resources
import importlib.util
import shutil
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Annotated, BinaryIO

import msgspec
from msgspec import Meta, Struct, structs

from cortex.base import limits, times
from cortex.base.plurals import format_count
from cortex.base.progress import Progress
from cortex.base.system import files
from cortex.bench import fixture, machine
from cortex.bench.figures import Machine, Task
from cortex.bench.probe_process import measure
from cortex.bench.retrieval import datasets, locomo, longmemeval, probes, scores
from cortex.bench.retrieval.collection import Collection, Document, Intake, Question, decode_json
from cortex.bench.retrieval.scores import Answered, Judged, Measures, Scores, SessionJudged, SessionScores
from cortex.bench.steps import Options, StepCounter, make_temporary_folder
from cortex.errors import Unavailable
from cortex.memory.embed import choose
from cortex.memory.search.search import Mode

BENCH_RETRIEVAL_SECONDS = 6 * 3_600

MODES: tuple[Mode, ...] = ("text", "semantic", "hybrid", "deep")

DIALOGUES = "dialogues"
TRANSCRIPTS = "transcripts"
_QUICK_HAYSTACKS = 3
_QUICK_QUESTIONS = 40
_QUICK_DOCUMENTS = 200
# Haystacks are stored, searched and deleted in batches. A batch ends when it reaches either limit.
_BATCH_DOCUMENTS = 2_000
_BATCH_HAYSTACKS = 25

NAME = "docstrings"
FORM = "functions"

MODULES = (
    "argparse",
    "bisect",
    "calendar",
    "cmd",
    "codeop",
    "collections",
    "configparser",
    "contextlib",
    "csv",
    "difflib",
    "fnmatch",
    "fractions",
    "functools",
    "getpass",
    "glob",
    "gzip",
    "heapq",
    "inspect",
    "ipaddress",
    "json.decoder",
    "linecache",
    "logging",
    "mimetypes",
    "os",
    "posixpath",
    "pprint",
    "random",
    "sched",
    "shlex",
    "shutil",
    "socket",
    "socketserver",
    "statistics",
    "string",
    "subprocess",
    "tempfile",
    "textwrap",
    "threading",
    "timeit",
    "traceback",
    "types",
    "urllib.parse",
    "uuid",
    "warnings",
    "weakref",
    "zipfile",
)
_SENTENCE_WORDS_MIN = 4
_QUERY_CHARS = 300
_LINES = (3, 60)

_Function = ast.FunctionDef | ast.AsyncFunctionDef


class Measured(Struct, frozen=True, kw_only=True):
    """The results for one dataset. A mode that could not be measured is null, and `notes` gives the reason."""

    data: str
    format: str
    facts: int
    questions: int
    left_out: Annotated[dict[str, int], Meta(description="Counts of the skipped items, by reason.")]
    embedder: str | None
    text: Scores | None
    semantic: Scores | None
    hybrid: Scores | None
    deep: Scores | None = None
    hybrid_minus_text: Measures | None
    hybrid_minus_semantic: Measures | None
    notes: list[str]
    sessions: Annotated[
        dict[Mode, SessionScores] | None, Meta(description="Session-level measures, if the data names answer sessions.")
    ] = None


class Retrieval(Measured, frozen=True, kw_only=True):
    """The result for a dataset passed with --data."""

    suite: str
    started_at: str
    seconds: float
    machine: Machine


class RetrievalSets(Struct, frozen=True, kw_only=True):
    """The results for the bundled datasets."""

    suite: str
    started_at: str
    seconds: float
    machine: Machine
    sets: list[Measured]


class Row(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A line of the results file: one question in one mode."""

    data: str
    id: str
    part: str
    query: str
    category: int | str | None
    mode: Mode
    relevant: dict[str, float]
    found: list[str]
    ms: float
    scores: Judged | None
    answer_sessions: list[str] = []
    found_sessions: list[str] = []
    session_scores: SessionJudged | None = None


@dataclass
class _DataSet:
    """A dataset to measure. `read_batches` yields its collections in the groups that are stored together."""

    name: str
    form: str
    read_batches: Callable[[], Iterable[list[Collection]]]
    left_out: Counter[str] = field(default_factory=Counter)
    questions: list[Question] = field(default_factory=list)
    batch_sizes: list[int] = field(default_factory=list)

    def count(self, batch: list[Collection]) -> None:
        self.batch_sizes.append(sum(len(collection.documents) for collection in batch))
        for collection in batch:
            self.questions += collection.questions
            self.left_out.update(collection.left_out)


def run(options: Options, progress: Progress) -> Retrieval | RetrievalSets:
    started_at = times.now()
    started = time.monotonic()
    sets = _read_sets(options)
    needed = limits.BENCH_FACT_BYTES * max(size for one in sets for size in one.batch_sizes)
    # Deep search takes ten times as long as the other modes together.
    modes = [mode for mode in MODES if mode != "deep" or not options.quick]
    counter = StepCounter(progress, sum(len(one.batch_sizes) for one in sets) * (2 + len(modes)))
    with (
        files.create_file(Path(options.results)) if options.results else nullcontext() as out,
        make_temporary_folder(needed) as folder,
    ):
        described = machine.describe(folder, quick=options.quick)
        results = [_measure_set(one, folder / "batch", counter, out, modes) for one in sets]
    result = RetrievalSets(
        suite=options.suite,
        started_at=started_at,
        seconds=round(time.monotonic() - started, 1),
        machine=described,
        sets=results,
    )
    return _flatten_result(result) if options.data else result


def _flatten_result(result: RetrievalSets) -> Retrieval:
    return Retrieval(
        suite=result.suite,
        started_at=result.started_at,
        seconds=result.seconds,
        machine=result.machine,
        **structs.asdict(result.sets[0]),
    )


def read_bundled_sets() -> Iterator[Collection]:
    yield _read_bundled(DIALOGUES)
    yield read_docstrings()
    yield _read_bundled(TRANSCRIPTS)


def _read_bundled(name: str) -> Collection:
    data = importlib.resources.files("cortex.bench").joinpath("data", f"{name}.json").read_bytes()
    return locomo.read(name, decode_json(data))


def _read_sets(options: Options) -> list[_DataSet]:
    """Read all data up front, so that a malformed file fails before hours of embedding."""
    path = Path(options.data)
    if options.data and longmemeval.has_format(path):
        sets = [_DataSet(path.name, longmemeval.FORM, lambda: _batch_haystacks(path, quick=options.quick))]
    else:
        collections = [datasets.read(path)] if options.data else read_bundled_sets()
        sets = [_wrap_collection(shorten_collection(dataset) if options.quick else dataset) for dataset in collections]
    for dataset in sets:
        for batch in dataset.read_batches():
            dataset.count(batch)
        if not dataset.questions:
            reasons = ", ".join(f"{count} {what}" for what, count in dataset.left_out.items())
            raise Intake(dataset.name).make_error("whole dataset", f"no question can be measured (left out: {reasons})")
    return sets


def _wrap_collection(collection: Collection) -> _DataSet:
    return _DataSet(collection.name, collection.form, lambda: [[collection]])


def _batch_haystacks(path: Path, *, quick: bool) -> Iterator[list[Collection]]:
    haystacks = longmemeval.read_haystacks(path)
    if quick:
        haystacks = map(shorten_collection, islice((one for one in haystacks if one.questions), _QUICK_HAYSTACKS))
    batch: list[Collection] = []
    for haystack in haystacks:
        batch.append(haystack)
        if len(batch) >= _BATCH_HAYSTACKS or sum(len(one.documents) for one in batch) >= _BATCH_DOCUMENTS:
            yield batch
            batch = []
    if batch:
        yield batch


def shorten_collection(collection: Collection) -> Collection:
    """Reduce a collection to a few questions, their relevant documents, and some other documents."""
    questions = collection.questions[:_QUICK_QUESTIONS]
    needed = {(question.part, name) for question in questions for name in question.relevant}
    parts = {question.part for question in questions}
    within = [document for document in collection.documents if document.part in parts]
    documents = [
        document
        for number, document in enumerate(within)
        if number < _QUICK_DOCUMENTS or (document.part, document.id) in needed
    ]
    return structs.replace(collection, questions=questions, documents=documents)


def _measure_set(
    data: _DataSet, folder: Path, counter: StepCounter, out: BinaryIO | None, modes: list[Mode]
) -> Measured:
    notes: list[str] = []
    answers, embedder = _collect_answers(data, folder, counter, modes, notes)
    rows = {
        mode: [_judge(data.name, mode, *pair) for pair in zip(data.questions, found, strict=True)]
        for mode, found in answers.items()
    }
    if out is not None:
        out.writelines(msgspec.json.encode(row) + b"\n" for of_mode in rows.values() for row in of_mode)
    judged = {mode: [row.scores for row in of_mode if row.scores] for mode, of_mode in rows.items()}
    by_session = {mode: [row.session_scores for row in of_mode if row.session_scores] for mode, of_mode in rows.items()}
    if unmarked := sum(not question.relevant for question in data.questions):
        notes.append(f"measured by session only, since no turn has `has_answer`: {format_count(unmarked, 'question')}")
    totals = {mode: scores.score(judged[mode], answers[mode]) if judged.get(mode) else None for mode in MODES}
    gains = {
        other: scores.compute_gain(judged["hybrid"], judged[other])
        if judged.get("hybrid") and judged.get(other)
        else None
        for other in MODES[:2]
    }
    return Measured(
        data=data.name,
        format=data.form,
        facts=sum(data.batch_sizes),
        questions=len(data.questions),
        left_out=dict(data.left_out),
        embedder=embedder,
        **totals,
        hybrid_minus_text=gains["text"],
        hybrid_minus_semantic=gains["semantic"],
        notes=notes,
        sessions={mode: scores.score_sessions(found) for mode, found in by_session.items() if found} or None,
    )


def _collect_answers(
    data: _DataSet, folder: Path, counter: StepCounter, modes: list[Mode], notes: list[str]
) -> tuple[dict[Mode, list[Answered]], str | None]:
    """Return the results of each mode that worked for all batches, and the embedder's name."""
    answers: dict[Mode, list[Answered]] = {mode: [] for mode in modes}
    embedder = None
    for batch in data.read_batches():
        folder.mkdir()
        for number, collection in enumerate(one for one in batch if one.questions):
            (folder / str(number)).mkdir()
            (folder / str(number) / probes.COLLECTION).write_bytes(msgspec.json.encode(collection))
        _run_step("store questions", folder, counter)
        if len(answers) > 1 and not (embedder := _embed_batch(folder, counter, notes)):
            answers = {"text": answers["text"]}
        for mode in list(answers):
            if (batch_answers := _ask_batch(mode, folder, counter, notes)) is None:
                del answers[mode]
            else:
                answers[mode] += batch_answers
        shutil.rmtree(folder)
    return answers, embedder


def _embed_batch(folder: Path, counter: StepCounter, notes: list[str]) -> str | None:
    """Embed a batch and return the embedder's name. If that fails, add a note and return None."""
    settings = fixture.load_settings(folder / "none.db", {})
    why = choose.explain_unavailable(settings)
    if why is None:
        try:
            _run_step("embed questions", folder, counter)
            return choose.get_embedder_name(settings)
        except Unavailable as error:
            why = error.message
    notes.append(f"only full-text search was measured: {why}")
    return None


def _ask_batch(mode: Mode, folder: Path, counter: StepCounter, notes: list[str]) -> list[Answered] | None:
    """Ask a batch's questions in one mode and return the results. If that fails, add a note and return None."""
    try:
        _run_step("ask questions", folder, counter, mode)
    except Unavailable as error:
        if mode == "text":
            raise
        notes.append(f"{mode} was not measured: {error.message}")
        return None
    return msgspec.json.decode(probes.locate_answers_file(folder, mode).read_bytes(), type=list[Answered])


def _run_step(probe: str, folder: Path, counter: StepCounter, mode: str = "") -> None:
    seconds = BENCH_RETRIEVAL_SECONDS
    answer = measure(Task(probe=probe, folder=str(folder), quick=False, mode=mode, seconds=seconds))
    if answer.failed:
        raise Unavailable(answer.failed)
    counter.step()


def _judge(data: str, mode: Mode, question: Question, answered: Answered) -> Row:
    return Row(
        data=data,
        id=question.id,
        part=question.part,
        query=question.text,
        category=question.category,
        mode=mode,
        relevant=question.relevant,
        found=answered.found,
        ms=answered.ms,
        scores=scores.judge(question, answered) if question.relevant else None,
        answer_sessions=question.sessions,
        found_sessions=answered.sessions,
        session_scores=scores.judge_sessions(question, answered) if question.sessions else None,
    )


# A dataset of standard library functions, each queried by the first sentence of its docstring. The functions are parsed
# from the running interpreter's sources, without importing them. The dataset changes with the Python version, so
# compare scores only within one version.


def read_docstrings() -> Collection:
    """Build the dataset for the running interpreter. Raises Unavailable if it has no sources."""
    intake = Intake(f"{NAME}, Python {sys.version_info[0]}.{sys.version_info[1]}")
    candidates: list[tuple[str, str]] = []
    for module in MODULES:
        for name, node, lines in _list_functions(module):
            if ast.get_docstring(node) is None:
                continue
            intake.add(name, Document(name, f"{name}\n{_strip_docstring(node, lines)}"))
            sentence = _extract_first_sentence(ast.get_docstring(node) or "")
            if len(sentence.split()) >= _SENTENCE_WORDS_MIN:
                candidates.append((name, sentence))
    if not candidates:
        raise Unavailable("the standard library's sources are not installed", "use an interpreter that has them")
    repeated = Counter(sentence for _, sentence in candidates)
    for name, sentence in candidates:
        # A sentence that several functions share identifies none of them.
        if repeated[sentence] == 1:
            intake.add_question(name, Question(name, sentence, {name: 1.0}))
    return intake.build_collection(FORM)


def _list_functions(module: str) -> Iterator[tuple[str, _Function, list[str]]]:
    """Yield the name, AST node and module source lines of each function and method in a module."""
    source = _read_source(module)
    lines = source.splitlines()
    named: dict[str, _Function] = {}
    for prefix, body in _list_bodies(module, ast.parse(source)):
        for node in body:
            if isinstance(node, _Function) and _LINES[0] <= _count_lines(node) <= _LINES[1]:
                # If several share a name, such as a property and its setter, use the first.
                named.setdefault(f"{prefix}.{node.name}", node)
    for name, node in named.items():
        yield name, node, lines


def _list_bodies(module: str, tree: ast.Module) -> Iterator[tuple[str, list[ast.stmt]]]:
    yield module, tree.body
    for node in tree.body:
        if isinstance(node, ast.ClassDef):
            yield f"{module}.{node.name}", node.body


def _read_source(module: str) -> str:
    spec = importlib.util.find_spec(module)
    path = Path(spec.origin) if spec and spec.origin else None
    if path is None or path.suffix != ".py" or not path.is_file():
        return ""
    return path.read_text(encoding="utf-8", errors="replace")


def _count_lines(node: _Function) -> int:
    return (node.end_lineno or node.lineno) - node.lineno + 1


def _strip_docstring(node: _Function, lines: list[str]) -> str:
    """Return the function's source without its docstring, so that the document does not contain the query."""
    first = min([node.lineno, *(one.lineno for one in node.decorator_list)])
    function_lines = range(first, (node.end_lineno or first) + 1)
    docstring = node.body[0]
    docstring_lines = range(docstring.lineno, (docstring.end_lineno or 0) + 1)
    indent = len(lines[first - 1]) - len(lines[first - 1].lstrip())
    return "\n".join(lines[number - 1][indent:].rstrip() for number in function_lines if number not in docstring_lines)


def _extract_first_sentence(text: str) -> str:
    paragraph = " ".join(text.strip().split("\n\n")[0].split())
    return paragraph.split(". ")[0][:_QUERY_CHARS]
