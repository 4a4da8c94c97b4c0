"""Loading saved verification state from a file with arbitrary content."""

from pathlib import Path

import pytest

from cortex.errors import Unavailable
from cortex.ledger import verified_state


@pytest.mark.parametrize(
    "junk",
    [b"", b"junk", b"\xff", b'{"path": "\xff", "logs": []}', b'{"path": "x", "logs": 1}', b'{"a":' + b"[" * 100_000],
    ids=range(6),
)
def test_unreadable_state_is_an_error_and_not_treated_as_empty(tmp_path: Path, junk: bytes) -> None:
    home = tmp_path / "home"
    database = tmp_path / "memory.db"
    file = verified_state.get_state_path(home, database)
    file.parent.mkdir(parents=True)
    file.write_bytes(junk)

    with pytest.raises(Unavailable, match=r"cannot read .*, the verified state of"):
        verified_state.load(home, database)

    assert verified_state.update(home, database, lambda before: before) is not None
    assert junk == file.read_bytes()
    assert verified_state.save(home, database, []) is None
    assert verified_state.load(home, database).logs == []
