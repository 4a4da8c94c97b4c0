"""The recorded durations, which decide whether a test belongs to the quick or the slow tier.

`durations.json` lists each file's slow test functions, and the total time of its other tests. A test that is not listed is
quick, so a new test runs in `make test` until it has been measured.
"""

import json
import os
import re
from dataclasses import dataclass, field
from pathlib import Path

RECORD = "tests/tiers/durations.json"
# The latest measurement of each test function in this checkout.
MEASUREMENTS = ".pytest_cache/measured-durations.json"
# A test function is slow if its average case or all its cases together take longer than this.
CASE_SECONDS_MAX = 0.2
FUNCTION_SECONDS_MAX = 1.0
# Durations vary from run to run. A recorded one changes only if it is wrong by more than this factor.
TOLERANCE = 2
# Follows the name of a function, for those of its cases that are system tests. These are never quick.
SYSTEM_CASES = " (system)"
_TEST_FUNCTION = re.compile(r"^(?:async def |def |class )?((?:test_|Test)\w+)", re.MULTILINE)


@dataclass
class Measurement:
    """The time that the cases of one test function took."""

    seconds: float = 0
    cases: int = 0

    @property
    def limit_seconds(self) -> float:
        return min(self.cases * CASE_SECONDS_MAX, FUNCTION_SECONDS_MAX)


@dataclass
class FileRecord:
    """The seconds of a file's quick tests together, and of each slow function."""

    quick: float = 0
    slow: dict[str, float] = field(default_factory=dict)


Measurements = dict[str, dict[str, Measurement]]


def list_test_functions(path: Path) -> set[str]:
    """List a file's test functions and classes without importing it."""
    return set(_TEST_FUNCTION.findall(path.read_text(encoding="utf-8")))


def read_record(root: Path) -> dict[str, FileRecord]:
    return {file: FileRecord(**fields) for file, fields in _read_json(root / RECORD).items()}


def read_measurements(root: Path) -> Measurements:
    return {
        file: {name: Measurement(**fields) for name, fields in functions.items()}
        for file, functions in _read_json(root / MEASUREMENTS).items()
    }


def save_measurements(root: Path, latest: Measurements) -> None:
    measurements = read_measurements(root)
    for file, functions in latest.items():
        measurements.setdefault(file, {}).update(functions)
    write_json(root / MEASUREMENTS, measurements)


def update_record(root: Path) -> tuple[int, int]:
    """Record the latest measurements, and drop deleted tests. Return how many functions became slow and quick."""
    record = read_record(root)
    slower = 0
    quicker = 0
    for file, functions in read_measurements(root).items():
        entry = record.setdefault(file, FileRecord())
        before = set(entry.slow)
        _update_file(entry, functions)
        slower += len(entry.slow.keys() - before)
        quicker += len(before - entry.slow.keys())
    record = {file: entry for file, entry in record.items() if (root / file).exists()}
    for file, entry in record.items():
        existing = list_test_functions(root / file)
        entry.slow = {
            name: seconds for name, seconds in entry.slow.items() if name.removesuffix(SYSTEM_CASES) in existing
        }
    write_json(root / RECORD, record)
    return slower, quicker


def _update_file(entry: FileRecord, functions: dict[str, Measurement]) -> None:
    quick_seconds = 0.0
    for name, measured in functions.items():
        limit_seconds = measured.limit_seconds
        if name in entry.slow:
            limit_seconds /= TOLERANCE  # or a test near the limit would change its tier with every run
        if name.endswith(SYSTEM_CASES) or measured.seconds > limit_seconds:
            entry.slow[name] = _choose_seconds(entry.slow.get(name, 0), measured.seconds)
        else:
            entry.slow.pop(name, None)
            quick_seconds += measured.seconds
    if quick_seconds:
        entry.quick = _choose_seconds(entry.quick, quick_seconds)


def _choose_seconds(recorded: float, measured: float) -> float:
    if recorded / TOLERANCE <= measured <= recorded * TOLERANCE:
        return recorded
    return round(measured, 2)


def _read_json(path: Path) -> dict:
    return json.loads(path.read_bytes()) if path.exists() else {}


def write_json(path: Path, value: object) -> None:
    """Replace the file in one step, because another run may be reading it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_suffix(f".{os.getpid()}")
    draft.write_text(json.dumps(value, default=vars, indent=1, sort_keys=True) + "\n", encoding="utf-8")
    draft.replace(path)
