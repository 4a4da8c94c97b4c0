"""The rate of right answers, from a judge's verdicts on the questions that `questions.py` wrote."""

import csv
import io
import json
import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base import limits
from cortex.bench import input_fields
from cortex.bench.retrieval.collection import quote_name
from cortex.documents.formats import files
from cortex.documents.formats.records import csv_notes
from cortex.errors import Invalid

_HINT = "docs/reference/accuracy.md describes the files under 'Score your own reader'"
_Z_95 = 1.96
_IDS_SHOWN = 5
# Files that were joined with `cat` have a byte order mark at the start of each part.
_JSON_START = re.compile(r"[^\s\ufeff]")
# A model that judges often puts its reply into a Markdown code block.
_FENCED = re.compile(r"```\w*\s(.*)```", re.DOTALL)


class GoldAnswer(Struct, frozen=True, forbid_unknown_fields=True):
    """A question with the data set's answer."""

    id: str
    question: str
    gold: str
    category: int | str | None


class _JudgedAnswer(Struct, frozen=True, forbid_unknown_fields=True):
    id: str
    answer: str | float
    correct: bool
    # The judge's reason, and the fields of the files that a verdict may have been added to. They are not scored.
    reason: object = None
    question: object = None
    context: object = None
    gold: object = None
    category: object = None


class AnswerRate(Struct, frozen=True):
    """The right answers among some questions. `low` and `high` are Wilson's 95% interval for `rate`."""

    name: str
    right: int
    questions: int
    rate: float
    low: float
    high: float


class AnswerScore(Struct, frozen=True):
    """The rate for all questions, followed by that of each category."""

    suite: str
    rates: list[AnswerRate]


def score_verdicts(gold_path: Path, verdicts_path: Path) -> AnswerScore:
    """Raises Invalid unless each question has exactly one verdict, because a rate must not skip the hard ones."""
    gold = _read_rows(gold_path, GoldAnswer)
    judged = _read_rows(verdicts_path, _JudgedAnswer)
    expected = Counter(row.id for row in gold)
    counts = Counter(row.id for row in judged)
    faults = {
        f"repeated in {gold_path.name}": [name for name, count in expected.items() if count > 1],
        "missing": [name for name in expected if name not in counts],
        "repeated": [name for name, count in counts.items() if count > 1],
        "unknown": [name for name in counts if name not in expected],
    }
    if described := [_describe_ids(fault, ids) for fault, ids in faults.items() if ids]:
        hint = "pass one verdict for each question, and mark an unanswered one as wrong"
        raise Invalid(f"the ids in {verdicts_path} do not match the questions: {'; '.join(described)}", hint)
    is_correct = {row.id: row.correct for row in judged}
    groups = defaultdict(list)
    for row in gold:
        groups["all"].append(is_correct[row.id])
        groups["no category" if row.category is None else f"category {row.category}"].append(is_correct[row.id])
    return AnswerScore("applications", [_compute_rate(name, groups[name]) for name in sorted(groups)])


def _describe_ids(fault: str, ids: list[str]) -> str:
    more = ", …" if len(ids) > _IDS_SHOWN else ""
    return f"{len(ids)} {fault} ({', '.join(map(quote_name, ids[:_IDS_SHOWN]))}{more})"


def _compute_rate(name: str, verdicts: list[bool]) -> AnswerRate:
    count = len(verdicts)
    right = sum(verdicts)
    centre = (right + _Z_95**2 / 2) / (count + _Z_95**2)
    margin = _Z_95 * math.sqrt(right * (count - right) / count + _Z_95**2 / 4) / (count + _Z_95**2)
    low = max(0.0, centre - margin)
    return AnswerRate(name, right, count, round(right / count, 4), round(low, 4), round(centre + margin, 4))


def _read_rows[T](path: Path, row_type: type[T]) -> list[T]:
    """Read JSON Lines, JSON arrays or a CSV table, in any usual encoding."""
    files.check_size(path)
    try:
        text = files.read_text(path, limits.BENCH_DATA_BYTES_MAX).strip()
        if fenced := _FENCED.fullmatch(text):
            text = fenced[1].lstrip()
        parse = _parse_json if text.startswith(("{", "[")) else _parse_table
        values = list(parse(text))
    except (OSError, ValueError, RecursionError, csv.Error) as error:
        raise Invalid(f"cannot read {path}: {error}", _HINT) from None
    rows = []
    for number, value in enumerate(values, 1):
        try:
            rows.append(input_fields.convert(value, row_type, "it", strict=False))
        except (msgspec.ValidationError, UnicodeError) as error:
            raise Invalid(f"invalid row {number} in {path}: {error}", _HINT) from None
    if not rows:
        raise Invalid(f"{path} has no rows", _HINT)
    return rows


def _parse_json(text: str) -> Iterator[object]:
    end = 0
    while start := _JSON_START.search(text, end):
        value, end = json.JSONDecoder().raw_decode(text, start.start())
        yield from value if isinstance(value, list) else [value]


def _parse_table(text: str) -> Iterator[object]:
    delimiter, text = csv_notes.take_separator(text)
    lines = io.StringIO(text.lstrip("\n"))
    rows = csv.DictReader(lines, delimiter=delimiter, restkey="", skipinitialspace=True, strict=True)
    rows.fieldnames = [name.strip().lower() for name in rows.fieldnames or ()]
    # A spreadsheet may save empty rows and columns.
    return ({name: cell for name, cell in row.items() if name or any(cell or "")} for row in rows if any(row.values()))
