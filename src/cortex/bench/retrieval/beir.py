"""The BEIR format: a folder with corpus.jsonl, queries.jsonl, and relevance judgements in qrels/*.tsv."""

import math
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cortex.base import limits
from cortex.bench.retrieval.collection import Collection, Document, Intake, Question, decode_json, quote_name, to_text
from cortex.documents.formats import files

FORM = "BEIR"
CORPUS = "corpus.jsonl"
_QUERIES = "queries.jsonl"
# The splits in order of preference. Published results use the test split.
_SPLITS = ("test.tsv", "dev.tsv", "train.tsv")
_HEAD = ("query-id", "corpus-id", "score")


def read(folder: Path) -> Collection:
    """Read the whole corpus, and the questions that have relevance judgements."""
    intake = Intake(folder.name or str(folder))
    for where, value in _read_objects(intake, folder / CORPUS):
        title = to_text(value.get("title")) or ""
        text = to_text(value.get("text")) or ""
        intake.add(where, Document(_read_id(intake, where, value), f"{title}\n{text}".strip()))
    judged = _read_judgements(intake, folder)
    for where, value in _read_objects(intake, folder / _QUERIES):
        query_id = _read_id(intake, where, value)
        relevant = judged.get(query_id)
        query = to_text(value.get("text"))
        if relevant and query is not None:
            itself = query_id if _is_query_itself(query, intake.documents.get(("data", query_id))) else None
            relevant.pop(itself or "", None)
            intake.add_question(where, Question(query_id, query, relevant, without=itself))
    return intake.build_collection(FORM)


def read_lines(intake: Intake, path: Path) -> Iterator[tuple[str, bytes]]:
    """Yield each non-blank line with its location. Raises Invalid for a line that is too long."""
    check_file_size(intake, path)
    for number, line in files.read_lines(path):
        where = f"{path.name} line {number}"
        if line is None:
            raise intake.make_error(where, f"the line is longer than {limits.IMPORT_LINE_BYTES_MAX} bytes")
        if line.strip():
            yield where, line


def check_file_size(intake: Intake, path: Path) -> None:
    size = files.check_size(path)
    if size > limits.BENCH_DATA_BYTES_MAX:
        raise intake.make_error(path.name, f"the file is too large: {size} bytes (limit {limits.BENCH_DATA_BYTES_MAX})")


def parse_object(intake: Intake, where: str, line: bytes) -> dict[str, Any]:
    try:
        value = decode_json(line)
    except ValueError as error:
        raise intake.make_error(where, str(error)) from None
    if not isinstance(value, dict):
        raise intake.make_error(where, "expected a JSON object")
    return value


def _read_objects(intake: Intake, path: Path) -> Iterator[tuple[str, dict[str, Any]]]:
    for where, line in read_lines(intake, path):
        value = parse_object(intake, where, line)
        intake.check_spelling(where, value, "_id", "title", "text")
        yield where, value


def _read_id(intake: Intake, where: str, value: dict[str, Any]) -> str:
    record_id = to_text(value.get("_id"))
    if not record_id:
        raise intake.make_error(where, "`_id` is missing")
    return record_id


def _is_query_itself(text: str, document: Document | None) -> bool:
    """Check whether the document with the query's id contains the query text, which would make it a trivial hit.

    A shared id alone is not enough.
    """
    return document is not None and " ".join(text.split()) in " ".join(document.text.split())


def _read_judgements(intake: Intake, folder: Path) -> dict[str, dict[str, float]]:
    """Return each question's relevant documents and their scores. A pair judged twice gets its higher score."""
    path = _choose_split(intake, folder / "qrels")
    judged: dict[str, dict[str, float]] = {}
    for number, (where, line) in enumerate(read_lines(intake, path)):
        cells = [cell.strip() for cell in line.decode(errors="replace").split("\t")]
        if number == 0 and tuple(cells) == _HEAD:
            continue
        score = _parse_score(cells)
        if score is None:
            raise intake.make_error(where, f"expected tab-separated {', '.join(_HEAD)}, found {quote_name(str(cells))}")
        if score > 0:
            answers = judged.setdefault(cells[0], {})
            answers[cells[1]] = max(score, answers.get(cells[1], 0.0))
    return judged


def _choose_split(intake: Intake, folder: Path) -> Path:
    paths = {path.name: path for path in sorted(folder.glob("*.tsv"))[: limits.IMPORT_FILES_MAX]}
    if not paths:
        raise intake.make_error("qrels", "the folder has no .tsv file")
    return next((paths[name] for name in _SPLITS if name in paths), next(iter(paths.values())))


def _parse_score(cells: list[str]) -> float | None:
    try:
        score = float(cells[2]) if len(cells) == len(_HEAD) and cells[0] and cells[1] else math.nan
    except ValueError:
        return None
    return score if math.isfinite(score) else None
