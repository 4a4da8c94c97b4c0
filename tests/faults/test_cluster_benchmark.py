"""The cluster benchmark runs, and reports a missing etcd."""

from pathlib import Path

import pytest
from scenario import needs_etcd

from cortex.bench import suites
from suites import needs_program

pytestmark = pytest.mark.soak


@needs_etcd
@needs_program("haproxy")
def test_a_quick_run_measures_everything_and_loses_nothing() -> None:
    figures = suites.run(suites.Options(suite="cluster", quick=True)).figures

    assert [figure.note for figure in figures if figure.value is None] == []
    values = {figure.name: figure.value for figure in figures}
    assert values["leader killed: violations of any kind"] == 0
    assert values["leader killed: acknowledged"]
    assert values["under faults: votes acknowledged"]
    assert values["wiped node rejoined and caught up: slowest"]
    for name in ("votes lost", "votes doubled", "facts doubled", "nodes differ at the end", "invalid ledgers"):
        assert values[f"under faults: {name}"] == 0, name
    assert values["three nodes against one, 32 clients: rate"]


def test_without_etcd_the_device_is_still_measured(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("CORTEX_ETCD_BIN", str(tmp_path / "missing"))

    *clustered, device = suites.run(suites.Options(suite="cluster", quick=True)).figures

    assert [(figure.value, "apt" in figure.note) for figure in clustered] == [(None, True)] * 3, clustered
    assert device.value
