"""Saved verification state that is damaged, malformed or in an unwritable folder."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from cortex.errors import Unavailable
from cortex.ledger import verified_state

HASH = "0f" * 32
GOOD = {
    "origin": "cortex/transactions/a/b", "size": 5, "root": HASH, "range": HASH * 2, "head": HASH,
    "ts": "2026-01-01T00:00:00.000000Z", "verified_at": "2026-01-01T00:00:00.000000Z", "text_size": 5,
}  # fmt: skip


def _write_state_bytes(home: Path, database: Path, content: bytes) -> None:
    file = verified_state.get_state_path(home, database)
    file.parent.mkdir(parents=True)
    file.write_bytes(content)


def _write_state(home: Path, database: Path, **changes: Any) -> None:
    _write_state_bytes(home, database, msgspec.json.encode({"path": str(database), "logs": [GOOD | changes]}))


def test_saved_state_round_trips(tmp_path: Path) -> None:
    log = msgspec.convert(GOOD, verified_state.VerifiedLog)

    assert verified_state.save(tmp_path / "home", tmp_path / "a.db", [log]) is None

    assert verified_state.load(tmp_path / "home", tmp_path / "a.db").logs == [log]


@pytest.mark.parametrize(
    "content", [b"", b"{", b"\xff" * 10, b"[]", b"{}"], ids=["empty", "cut", "binary", "list", "object"]
)
def test_damaged_state_error_suggests_removing_the_file(tmp_path: Path, content: bytes) -> None:
    _write_state_bytes(tmp_path / "home", tmp_path / "a.db", content)

    with pytest.raises(Unavailable, match=r"cannot read .*, the verified state of") as refused:
        verified_state.load(tmp_path / "home", tmp_path / "a.db")

    assert "remove it" in refused.value.hint


@pytest.mark.parametrize(
    "changes",
    [
        {"size": -1}, {"text_size": -1}, {"root": "0f"}, {"root": "zz" * 32}, {"root": HASH + "\n"}, {"head": HASH * 2},
        {"range": HASH}, {"range": "0f"}, {"range": "z" * 128}, {"size": 7}, {"size": 1 << 60}, {"size": "5"},
    ],
    ids=str,
)  # fmt: skip
def test_malformed_state_is_refused_on_load(tmp_path: Path, changes: dict[str, Any]) -> None:
    _write_state(tmp_path / "home", tmp_path / "a.db", **changes)

    with pytest.raises(Unavailable, match=r"cannot read .*, the verified state of"):
        verified_state.load(tmp_path / "home", tmp_path / "a.db")


def test_unwritable_home_is_reported_without_raising(tmp_path: Path) -> None:
    (tmp_path / "home").write_text("a file in the folder's place")

    told = verified_state.save(tmp_path / "home", tmp_path / "a.db", [])

    assert told is not None
    assert "cannot save the verified state" in told


def test_failed_rename_leaves_no_temporary_file(tmp_path: Path) -> None:
    file = verified_state.get_state_path(tmp_path / "home", tmp_path / "a.db")
    (file / "in the way").mkdir(parents=True)

    told = verified_state.save(tmp_path / "home", tmp_path / "a.db", [])

    assert told is not None
    assert list(file.parent.iterdir()) == [file]
