"""The BEIR format: a folder with corpus.jsonl, queries.jsonl, and relevance judgements in qrels/*.tsv."""

import math
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cortex.base import limits
from cortex.bench.retrieval.collection import Collection, Document, Intake, Question, decoded, shown, text_of
from cortex.importers import files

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
        title, text = text_of(value.get("title")) or "", text_of(value.get("text")) or ""
        intake.add(where, Document(_read_id(intake, where, value), f"{title}\n{text}".strip()))
    judged = _read_judgements(intake, folder)
    for where, value in _read_objects(intake, folder / _QUERIES):
        query_id = _read_id(intake, where, value)
        relevant, query = judged.get(query_id), text_of(value.get("text"))
        if relevant and query is not None:
            itself = query_id if _is_query_itself(query, intake.documents.get(("data", query_id))) else None
            relevant.pop(itself or "", None)
            intake.ask(where, Question(query_id, query, relevant, without=itself))
    return intake.collection(FORM)


def lines(intake: Intake, path: Path) -> Iterator[tuple[str, bytes]]:
    """Yield each non-blank line with its location. Raises Invalid for a line that is too long."""
    bound(intake, path)
    for number, line in files.read_lines(path):
        where = f"{path.name} line {number}"
        if line is None:
            raise intake.wrong(where, f"the line is longer than {limits.IMPORT_LINE_BYTES_MAX} bytes")
        if line.strip():
            yield where, line


def bound(intake: Intake, path: Path) -> None:
    """Raise an error if the path is not a file or is larger than BENCH_DATA_BYTES_MAX."""
    size = files.check_size(path)
    if size > limits.BENCH_DATA_BYTES_MAX:
        raise intake.wrong(path.name, f"the file is too large: {size} bytes (limit {limits.BENCH_DATA_BYTES_MAX})")


def parsed(intake: Intake, where: str, line: bytes) -> dict[str, Any]:
    try:
        value = decoded(line)
    except ValueError as error:
        raise intake.wrong(where, str(error)) from None
    if not isinstance(value, dict):
        raise intake.wrong(where, "expected a JSON object")
    return value


def _read_objects(intake: Intake, path: Path) -> Iterator[tuple[str, dict[str, Any]]]:
    for where, line in lines(intake, path):
        yield where, parsed(intake, where, line)


def _read_id(intake: Intake, where: str, value: dict[str, Any]) -> str:
    record_id = text_of(value.get("_id"))
    if not record_id:
        raise intake.wrong(where, "`_read_id` is missing")
    return record_id


def _is_query_itself(text: str, document: Document | None) -> bool:
    """Check whether the document with the query's id contains the query, which would make it a trivial hit.

    Equal ids alone do not show this.
    """
    return document is not None and " ".join(text.split()) in " ".join(document.text.split())


def _read_judgements(intake: Intake, folder: Path) -> dict[str, dict[str, float]]:
    """Return each question's relevant documents and their scores. A pair judged twice gets its higher score."""
    path = _choose_split(intake, folder / "qrels")
    judged: dict[str, dict[str, float]] = {}
    for number, (where, line) in enumerate(lines(intake, path)):
        cells = [cell.strip() for cell in line.decode(errors="replace").split("\t")]
        if number == 0 and tuple(cells) == _HEAD:
            continue
        score = _parse_score(cells)
        if score is None:
            raise intake.wrong(where, f"expected tab-separated {', '.join(_HEAD)}, found {shown(str(cells))}")
        if score > 0:
            answers = judged.setdefault(cells[0], {})
            answers[cells[1]] = max(score, answers.get(cells[1], 0.0))
    return judged


def _choose_split(intake: Intake, folder: Path) -> Path:
    paths = {path.name: path for path in sorted(folder.glob("*.tsv"))[: limits.IMPORT_FILES_MAX]}
    if not paths:
        raise intake.wrong("qrels", "the folder has no .tsv file")
    return next((paths[name] for name in _SPLITS if name in paths), next(iter(paths.values())))


def _parse_score(cells: list[str]) -> float | None:
    try:
        score = float(cells[2]) if len(cells) == len(_HEAD) and cells[0] and cells[1] else math.nan
    except ValueError:
        return None
    return score if math.isfinite(score) else None
