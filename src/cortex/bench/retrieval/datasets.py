"""Format detection and loading for retrieval datasets."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cortex.base import limits
from cortex.bench.retrieval import beir, jsonl, locomo
from cortex.bench.retrieval.collection import Collection, Intake, decode_json
from cortex.documents.formats import files
from cortex.errors import Invalid

_AT_BYTE = re.compile(r"byte ([0-9]+)")


def read(path: Path) -> Collection:
    """Read a dataset from a file (LoCoMo JSON or JSONL) or a folder (BEIR).

    Raises Invalid with the location and reason for any other format, and NotFound if the path does not exist.
    """
    if path.is_dir():
        if not (path / beir.CORPUS).is_file():
            raise Invalid(f"the folder {path} has no {beir.CORPUS}", "pass a file, or a folder in BEIR format")
        return beir.read(path)
    intake = Intake(path.name)
    beir.check_file_size(intake, path)
    head = files.read_head(path).lstrip()
    if head.startswith(b"["):
        return _read_array(intake, path)
    if not head.startswith(b"{"):
        raise intake.make_error("line 1", "expected JSON")
    sample = _read_single_conversation(path)
    if sample is not None:
        return locomo.read(path.name, [sample])
    return jsonl.read(path.name, _read_json_lines(intake, path))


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
    return jsonl.read(path.name, ((f"item {number}", value) for number, value in enumerate(values, 1)))


def _read_single_conversation(path: Path) -> Any:
    """Read the file as one LoCoMo conversation. Return None if it is not one."""
    try:
        value = decode_json(files.read_whole(path, limits.BENCH_DATA_BYTES_MAX))
    except ValueError:
        return None
    return value if locomo.is_sample(value) else None


def _read_json_lines(intake: Intake, path: Path) -> Iterator[tuple[str, Any]]:
    for where, line in beir.read_lines(intake, path):
        place = where.removeprefix(f"{path.name} ")
        yield place, beir.parse_object(intake, place, line)


def _locate_error(data: bytes, reason: str) -> str:
    """Return the line that a decoder error refers to. For a truncated file, this is the last line."""
    at = _AT_BYTE.search(reason)
    before = data.count(b"\n", 0, int(at[1]) if at else len(data))
    return f"line {before + 1}"
