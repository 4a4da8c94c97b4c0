"""Format detection and loading for retrieval datasets."""

import math
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from cortex.base import limits
from cortex.bench.retrieval import locomo
from cortex.bench.retrieval.collection import (
    Collection,
    Document,
    Intake,
    Question,
    decode_json,
    is_readable,
    quote_name,
    to_text,
)
from cortex.documents.formats import files
from cortex.errors import Invalid

_AT_BYTE = re.compile(r"byte ([0-9]+)")

FORM = "BEIR"
CORPUS = "corpus.jsonl"
_QUERIES = "queries.jsonl"
# The splits in order of preference. Published results use the test split.
_SPLITS = ("test.tsv", "dev.tsv", "train.tsv")
_HEAD = ("query-id", "corpus-id", "score")

JSONL_FORM = "JSONL"


def read(path: Path) -> Collection:
    """Read a dataset from a file (LoCoMo JSON or JSONL) or a folder (BEIR).

    Raises Invalid with the location and reason for any other format, and NotFound if the path does not exist.
    """
    if path.is_dir():
        if not (path / CORPUS).is_file():
            raise Invalid(f"the folder {path} has no {CORPUS}", "pass a file, or a folder in BEIR format")
        return _read_beir(path)
    intake = Intake(path.name)
    _check_file_size(intake, path)
    head = files.read_head(path).lstrip()
    if head.startswith(b"["):
        return _read_array(intake, path)
    if not head.startswith(b"{"):
        raise intake.make_error("line 1", "expected JSON")
    sample = _read_single_conversation(path)
    if sample is not None:
        return locomo.read(path.name, [sample])
    return _read_jsonl(path.name, _read_json_lines(intake, path))


def _read_array(intake: Intake, path: Path) -> Collection:
    data = files.read_whole(path, limits.BENCH_DATA_BYTES_MAX)
    try:
        values = decode_json(data)
    except ValueError as error:
        raise intake.make_error(_locate_error(data, str(error)), str(error)) from None
    if not isinstance(values, list) or not values:
        raise intake.make_error("line 1", "expected a list of conversations")
    if locomo.is_sample(values[0]):
        return locomo.read(path.name, values)
    return _read_jsonl(path.name, ((f"item {number}", value) for number, value in enumerate(values, 1)))


def _read_single_conversation(path: Path) -> Any:
    """Read the file as one LoCoMo conversation. Return None if it is not one."""
    try:
        value = decode_json(files.read_whole(path, limits.BENCH_DATA_BYTES_MAX))
    except ValueError:
        return None
    return value if locomo.is_sample(value) else None


def _read_json_lines(intake: Intake, path: Path) -> Iterator[tuple[str, Any]]:
    for where, line in _read_lines(intake, path):
        place = where.removeprefix(f"{path.name} ")
        yield place, _parse_object(intake, place, line)


def _locate_error(data: bytes, reason: str) -> str:
    """Return the line that a decoder error refers to. For a truncated file, this is the last line."""
    at = _AT_BYTE.search(reason)
    before = data.count(b"\n", 0, int(at[1]) if at else len(data))
    return f"line {before + 1}"


def _read_beir(folder: Path) -> Collection:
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


def _read_lines(intake: Intake, path: Path) -> Iterator[tuple[str, bytes]]:
    """Yield each non-blank line with its location. Raises Invalid for a line that is too long."""
    _check_file_size(intake, path)
    for number, line in files.read_lines(path):
        where = f"{path.name} line {number}"
        if line is None:
            raise intake.make_error(where, f"the line is longer than {limits.IMPORT_LINE_BYTES_MAX} bytes")
        if line.strip():
            yield where, line


def _check_file_size(intake: Intake, path: Path) -> None:
    size = files.check_size(path)
    if size > limits.BENCH_DATA_BYTES_MAX:
        raise intake.make_error(path.name, f"the file is too large: {size} bytes (limit {limits.BENCH_DATA_BYTES_MAX})")


def _parse_object(intake: Intake, where: str, line: bytes) -> dict[str, Any]:
    try:
        value = decode_json(line)
    except ValueError as error:
        raise intake.make_error(where, str(error)) from None
    if not isinstance(value, dict):
        raise intake.make_error(where, "expected a JSON object")
    return value


def _read_objects(intake: Intake, path: Path) -> Iterator[tuple[str, dict[str, Any]]]:
    for where, line in _read_lines(intake, path):
        value = _parse_object(intake, where, line)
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
    for number, (where, line) in enumerate(_read_lines(intake, path)):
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


# The JSONL format: lines of `{"query": ..., "relevant": ...}`, and optionally of `{"id": ..., "text": ...}`. `relevant`
# is a string or a list of strings. If the file has `text` lines, they are the documents, and `relevant` gives their ids
# or their exact text. Otherwise the documents are all the `relevant` strings in the file. `content` is accepted for
# `text`, so that a Cortex export works as input. Other keys are ignored, unless they look misspelt.


def _read_jsonl(source: str, objects: Iterable[tuple[str, Any]]) -> Collection:
    """Build a collection from `objects`, which are (location, parsed line) pairs."""
    intake = Intake(source)
    questions: list[tuple[str, str, list[str]]] = []
    ids: dict[str, str] = {}
    for where, value in objects:
        intake.check_spelling(where, value, "query", "relevant", "id", "text")
        if isinstance(value, dict) and "query" in value:
            questions.append((where, *_parse_question(intake, where, value)))
        elif isinstance(value, dict) and ("text" in value or "content" in value):
            _add_document(intake, where, value, ids)
        else:
            raise intake.make_error(where, 'expected {"query", "relevant"} or {"id", "text"}')
    has_documents = bool(intake.documents)
    for number, (where, query, relevant) in enumerate(questions, 1):
        scores = {_resolve_document(intake, where, name, ids, has_documents=has_documents): 1.0 for name in relevant}
        intake.add_question(where, Question(str(number), query, scores))
    return intake.build_collection(JSONL_FORM)


def _parse_question(intake: Intake, where: str, value: dict[str, Any]) -> tuple[str, list[str]]:
    query = value["query"]
    relevant = value.get("relevant")
    names = relevant if isinstance(relevant, list) else [relevant]
    texts = [text for text in map(to_text, names) if text is not None]
    if not isinstance(query, str) or not is_readable(query):
        raise intake.make_error(where, "`query` must be a non-empty string")
    if len(texts) != len(names):
        raise intake.make_error(where, "`relevant` must be a string or a list of strings")
    return query, texts


def _add_document(intake: Intake, where: str, value: dict[str, Any], ids: dict[str, str]) -> None:
    text = value.get("text", value.get("content"))
    document_id = to_text(value.get("id")) if "id" in value else where
    if not isinstance(text, str) or not document_id:
        raise intake.make_error(where, "`text` and `id` must be strings")
    intake.add(where, Document(document_id, text))
    ids.setdefault(text, document_id)


def _resolve_document(intake: Intake, where: str, name: str, ids: dict[str, str], *, has_documents: bool) -> str:
    """Return the id of the document whose id or text is `name`. If the file lists no documents, create one."""
    if ("data", name) in intake.documents and has_documents:
        return name
    if name in ids:
        return ids[name]
    if has_documents:
        raise intake.make_error(
            where, f"`relevant` refers to {quote_name(name)}, which matches no id or text in the file"
        )
    document_id = f"text {len(ids) + 1}"
    intake.add(where, Document(document_id, name))
    ids[name] = document_id
    return document_id
