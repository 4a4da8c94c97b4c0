"""The CORTEX 4 vote route, and `value` as another name for `vote`."""

from pathlib import Path
from typing import Any

import httpx2
import pytest

from cortex.engine import CortexEngine
from nodes import run_server
from web import Web


@pytest.fixture
def path(web: Web) -> str:
    return f"/facts/{web.memory.store('Invoices leave on the 3rd').id}/vote"


def test_a_server_takes_a_vote_by_the_engines_number(tmp_path: Path) -> None:
    with run_server(tmp_path) as node, CortexEngine(node.db, auto_embed=False) as engine:
        number = engine.store("shop", "Invoices leave on the 3rd")
        headers = {"authorization": f"Bearer {node.key}"}

        response = httpx2.post(f"{node.url}/facts/{number}/vote", json={"value": -1}, headers=headers, timeout=60)

        assert response.raise_for_status().json()["vote"] == -1
        for route in (f"vote-ledger/history/{number}", f"facts/{number}", f"facts/{number}/votes"):
            assert httpx2.get(f"{node.url}/v1/{route}", headers=headers, timeout=60).status_code == 200


@pytest.mark.parametrize(
    ("grant", "status"),
    [
        (None, 401),
        ({"scopes": ["read"]}, 403),
        ({"scopes": ["write"], "agent": "bob"}, 403),
        ({"scopes": ["write"], "agent": "ana", "projects": ["other"]}, 404),
    ],
)
def test_both_paths_need_the_same_permissions(web: Web, path: str, grant: Any, status: int) -> None:
    key = grant and web.key(name="limited", **grant).secret

    old, new = (web.ask("POST", one, json={"value": 1, "agent": "ana"}, key=key) for one in (path, f"/v1{path}"))

    assert status == old.status_code
    assert new.json()["detail"] == old.json()["detail"]


def test_a_retry_on_the_other_path_counts_once(web: Web, path: str) -> None:
    headers = {"idempotency-key": "one"}

    first = web.ask("POST", path, json={"value": 1}, headers=headers).raise_for_status()
    again = web.ask("POST", f"/v1{path}", json={"vote": 1}, headers=headers)

    assert first.json()["vote_id"] == again.json()["vote_id"]
    assert web.ask("GET", "/v1/status").json()["votes_log"]["votes"] == 1


@pytest.mark.parametrize("body", [{"value": 1, "vote": 1}, {"value": 1, "vote": None}, {"value": None, "vote": 1}])
def test_both_names_are_accepted_if_they_agree(web: Web, path: str, body: dict[str, Any]) -> None:
    assert web.ask("POST", path, json=body).json()["vote"] == 1


@pytest.mark.parametrize("body", [{"value": 1, "vote": 0}, {"value": 0, "vote": -1}, {"value": 2}, {"value": None}])
def test_a_conflicting_or_invalid_value_is_refused(web: Web, path: str, body: dict[str, Any]) -> None:
    assert web.ask("POST", path, json={}).status_code == web.ask("POST", path, json=body).status_code
    assert web.ask("GET", "/v1/status").json()["votes_log"] is None


def test_a_batch_accepts_value(web: Web) -> None:
    votes = [{"id": web.memory.store("Invoices leave on the 3rd").id, "value": -1}]

    assert web.ask("POST", "/v1/votes/batch", json={"votes": votes}).json()["votes"][0]["vote"] == -1
