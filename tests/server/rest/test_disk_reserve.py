"""An API key can be revoked while the disk is full."""

from pathlib import Path

import pytest

from cortex.admin import disk_reserve
from cortex.memory.runtime import resource_guard
from web import Web


def test_revoking_frees_the_reserve_and_fills_it_again(web: Web, monkeypatch: pytest.MonkeyPatch) -> None:
    secret = web.key(name="leaver").secret
    reserve = Path(f"{web.memory.app.context.database.path}.reserve")
    before = reserve.read_bytes()
    monkeypatch.setattr(resource_guard, "DISK_FREE_BYTES_MIN", 1 << 62)

    assert web.ask("DELETE", "/v1/keys/leaver").is_success

    assert web.ask("GET", "/v1/facts", key=secret).status_code == 401
    assert before != reserve.read_bytes()
    assert disk_reserve.RESERVE_BYTES == len(before) == reserve.stat().st_size
