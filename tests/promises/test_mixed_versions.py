"""If an earlier release takes part in `forget`, the current one erases what is left or says that something is."""

from pathlib import Path
from typing import Any

import pytest
from msgspec import structs
from tests.cli.conftest import home as home  # noqa: PLC0414 - a fixture
from tests.cli.teams import Teammate

from cortex.client.client import Client
from cortex.ops.sync import exchange
from nodes import Node, run_server


@pytest.fixture
def ana(tmp_path: Path) -> Teammate:
    mate = Teammate(tmp_path / "ana", tmp_path / "ana/shop")
    mate.clone.mkdir(parents=True)
    return mate


def create_key(mate: Teammate, node: Node) -> str:
    return mate.ask("key", "create", "--name", "laptop", "--scopes", "admin", "--db", str(node.db))["secret"]


def test_client_says_what_an_older_server_may_keep(ana: Teammate, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    send = Client.send_request

    async def send_to_older(*arguments: Any, **options: Any) -> Any:
        result = await send(*arguments, **options)
        return structs.replace(result, erased=[]) if hasattr(result, "kept") else result

    monkeypatch.setattr(Client, "send_request", send_to_older)
    with run_server(home) as node:
        ana.variables |= {"CORTEX_KEY": create_key(ana, node), "CORTEX_URL": node.url}
        independent = ana.store("Orlo is ill. The office opens at 8.", "--key", "office")
        receipt = ana.ask("forget", ana.store("Orlo is ill. The office opens at 9.", "--key", "office"))
        assert set(receipt["copies"]) == {independent}
        for result in (receipt, ana.ask("forget-many", independent, "--yes")):
            assert result["state"] == "erased"
            assert "older Cortex" in result["note"]


@pytest.mark.parametrize("is_older", [True, False])
def test_hub_reports_a_forget_that_it_cannot_complete(
    ana: Teammate, home: Path, monkeypatch: pytest.MonkeyPatch, *, is_older: bool
) -> None:
    compose = exchange.ExchangeSide.compose

    async def compose_as_older(*arguments: Any) -> Any:
        return structs.replace(await compose(*arguments), erases_histories=False)

    if is_older:
        monkeypatch.setattr(exchange.ExchangeSide, "compose", compose_as_older)
    (ana.clone / "office.md").write_text("Orlo is ill.\n")
    ana.run("import", "office.md")
    ana.run("forget", ana.list_facts()[0]["id"])
    with run_server(home) as node:
        key = create_key(ana, node)
        ana.run("hub", "set", node.url, "--key", key)
        ana.run("hub", "sync")
        ana.variables |= {"CORTEX_KEY": key, "CORTEX_URL": node.url}
        assert ("earlier versions may remain: laptop" in ana.run("doctor")) == is_older
