"""Publishing a run updates the results page and the service targets."""

import importlib
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest
from msgspec import structs

from cortex.bench.figures import Benchmark, Machine, PeerProduct, Target, at_least, at_most, below, make_figure

ROOT = Path(__file__).parents[2]


@pytest.fixture
def tables() -> dict[str, list[list[str]]]:
    return {
        "Runs": [
            ["Suite", "Command", "Date", "Loop"],
            ["`memory`", "`cortex benchmark`", "", ""],
            ["`edge`", "`cortex benchmark --suite edge`", "", ""],
        ],
        "Figures": [
            ["", "Figure", "Target"],
            ["**memory**", "", ""],
            ["search: p50", "", ""],
            ["gone", "3 ms", ""],
            ["**edge**", "", ""],
            ["search: p50", "7 ms", ""],
        ],
        "Comparison": [
            ["", "Cortex", "chromadb", "usearch"],
            ["**memory**", "", "", ""],
            ["search: p50", "", "", "5 ms"],
        ],
    }


@pytest.fixture
def publish_script(monkeypatch: pytest.MonkeyPatch) -> Iterator[ModuleType]:
    monkeypatch.syspath_prepend(str(ROOT / "scripts" / "measure"))
    yield importlib.import_module("publish_run")
    sys.modules.pop("publish_run")


def run_of(*peers: PeerProduct) -> Benchmark:
    speed = make_figure("a loop", "ms", [41.42])
    machine = Machine(cortex="0.1.0", python="3.13.1", sqlite="3", system="Linux", cpus=2, sync=speed, loop=speed)
    return Benchmark(
        suite="memory",
        started_at="2026-12-24T00:00:00Z",
        seconds=27.31,
        machine=machine,
        figures=[make_figure("search: p50", "ms", [1.2345], below(5))],
        peers=list(peers),
    )


def test_run_fills_its_rows_and_reports_missing_ones(publish_script: ModuleType, tables: dict) -> None:
    chroma = PeerProduct(name="chromadb", version="1", figures=[make_figure("search: p50", "ms", [2.0])], ratios=[])
    before = publish_script.render_page(tables).splitlines()

    lacking = publish_script.fill_tables(tables, "memory", publish_script.collect_cells(run_of(chroma)))

    changed = [line for line in publish_script.render_page(tables).splitlines() if line not in before]
    assert changed == [
        "| `memory` | `cortex benchmark` | 2026-12-24 | 41.4 ms |",
        "| search: p50 | 1.23 ms | below 5 |",
        "| search: p50 | 1.23 ms | 2 ms | 5 ms |",
    ]
    assert lacking == ["gone"]


def test_only_runs_with_peers_list_peer_versions(publish_script: ModuleType, tables: dict) -> None:
    tables["Comparison"].append(["version", "", "", ""])
    chroma = PeerProduct(name="chromadb", version="1.5", figures=[], ratios=[])

    publish_script.fill_tables(tables, "memory", publish_script.collect_cells(run_of(chroma)))
    lacking = publish_script.fill_tables(tables, "memory", publish_script.collect_cells(run_of()))

    assert publish_script.render_page(tables).endswith("| version | 0.1.0 | 1.5 | |\n")
    assert "version" not in lacking


def test_run_without_peers_preserves_peer_comparisons(publish_script: ModuleType, tables: dict) -> None:
    publish_script.fill_tables(tables, "memory", publish_script.collect_cells(run_of()))

    assert publish_script.render_page(tables).endswith("| search: p50 | | | 5 ms |\n")


def test_command_measurements_share_a_row(publish_script: ModuleType) -> None:
    figures = [
        make_figure("cortex list, 5,000 facts, with resident: CPU", "times", [2.54], at_most(4)),
        make_figure("cortex list, 5,000 facts, with resident: wall", "ms", [41]),
        make_figure("cortex list, 5,000 facts, without resident: CPU", "times", [27], at_most(26)),
        make_figure("cortex list, 5,000 facts, without resident: wall", "ms", [420]),
        make_figure("cortex list, 200 facts, with resident: CPU", "times", [1]),
    ]
    cells = publish_script.collect_cells(structs.replace(run_of(), suite="commands", figures=figures))
    tables = json.loads(publish_script.FIGURES.read_text())

    publish_script.fill_tables(tables, "commands", cells)

    page = publish_script.render_page(tables)
    assert "| cortex list | 2.5 | 4 | **27.0** | 26 | 41 ms | 420 ms |\n" in page


def test_application_figures_fill_columns_and_misses_are_bold(publish_script: ModuleType) -> None:
    figures = [
        make_figure("for_user: recall@10", "", [0.5]),
        make_figure("for_user: search", "ms", [12], at_most(10)),
    ]
    result = structs.replace(run_of(), suite="applications", figures=figures)
    tables = {"Chats": [["", "Recall@10", "Search"], ["**applications --data**", "", ""], ["for_user", "", ""]]}

    publish_script.fill_tables(tables, publish_script.name_section(result), publish_script.collect_cells(result))

    assert publish_script.render_page(tables).endswith("| for_user | 0.500 | **12 ms** |\n")


def test_the_results_page_is_up_to_date(publish_script: ModuleType) -> None:
    page = publish_script.render_page(json.loads(publish_script.FIGURES.read_text()))

    assert page == publish_script.PAGE.read_text(), "run scripts/measure/publish_run.py"


@pytest.mark.parametrize(("share", "cell"), [(99.96, "99.96 %"), (99.89, "**99.89 %**")])
def test_a_miss_is_bold_and_not_rounded_away(publish_script, share, cell):
    result = structs.replace(run_of(), figures=[make_figure("succeeded", "%", [share], at_least(99.9))])

    assert cell == publish_script.collect_cells(result)["succeeded"]["figure"]


@pytest.mark.parametrize(("rounds", "cell"), [([12.54, 20, 612.4], "12.5 to 612"), ([20], "")])
def test_range_spans_the_rounds(publish_script, rounds, cell):
    result = structs.replace(run_of(), figures=[make_figure("p99", "ms", rounds)])

    assert publish_script.collect_cells(result)["p99"]["range"] == cell


def test_every_published_miss_is_marked(publish_script):
    tables = json.loads(publish_script.FIGURES.read_text())
    rows = [row[:3] for row in tables["Figures"][1:] + tables["Servers under load"][1:] if row[2]]

    assert rows
    for name, figure, target in rows:
        bound, _, limit = target.rpartition(" ")
        limit = publish_script.parse_number(limit)
        value = publish_script.parse_number(figure)
        if value != limit:  # A rounded figure that equals its bound can be on either side.
            assert figure.startswith("**") != Target(bound=bound, value=limit).is_met_by(value), name


def test_a_slower_run_turns_a_service_target_into_a_miss(publish_script):
    page = "| next acknowledged vote after the leader's death: p99 | **6 s** | below 5 |"

    updated = publish_script.update_service_targets("| Failover under 5 s | 2 s | Yes | | Three nodes |", page)

    assert updated == "| Failover under 5 s | 6 s | **No** | | Three nodes |"


def test_a_missed_service_target_has_its_floor(publish_script):
    page = "| integrity of 10,000 votes: CPU | **150 ms** | |\n| hashing alone of 10,000 votes: CPU | 30 ms | |"

    updated = publish_script.update_service_targets("| Verify 10,000 votes in 100 ms | | | | Hashes |", page)

    assert updated == "| Verify 10,000 votes in 100 ms | 150 ms | **No** | 30 ms | Hashes |"


def test_service_targets_match_the_results_page(publish_script):
    methods = publish_script.METHODS.read_text()
    section = methods.partition("## Service targets")[2].partition("\n#")[0]
    labels = [line.split(" | ")[0].removeprefix("| ") for line in section.splitlines() if line.startswith("| ")]
    missed = {line.split(" | ")[0].removeprefix("| ") for line in section.splitlines() if "| **No** |" in line}

    assert missed <= publish_script.FLOORS.keys()
    assert ["Target", *publish_script.SERVICE_TARGETS] == labels
    assert methods == publish_script.update_service_targets(methods, publish_script.PAGE.read_text())
