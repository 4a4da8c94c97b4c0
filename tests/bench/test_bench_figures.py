"""Measurements: medians, their spread, and whether targets are met."""

import msgspec
import pytest

from cortex.bench import figures
from cortex.bench.figures import Benchmark, Machine, PeerProduct
from cortex.bench.table import lines


@pytest.mark.parametrize(
    ("target", "value", "verdict"),
    [
        (figures.at_most(5), 5, "met"),
        (figures.at_most(5), 5.1, "missed"),
        (figures.below(5), 4.9, "met"),
        (figures.below(5), 5, "missed"),
        (figures.at_least(5), 5, "met"),
        (figures.at_least(5), 4.9, "missed"),
        (None, 5, ""),
    ],
)
def test_measurement_reports_whether_its_target_is_met(
    target: figures.Target | None, value: float, verdict: figures.Verdict
) -> None:
    figure = figures.make_figure("a", "ms", [value], target)

    assert verdict == figure.verdict


def test_measurement_has_median_minimum_and_maximum() -> None:
    figure = figures.make_figure("a", "ms", [3.0, 1.0, 100.0])

    assert figure.value == 3.0
    assert figure.low == 1.0
    assert figure.high == 100.0
    assert figure.samples == 3


def test_values_are_rounded_to_four_significant_digits() -> None:
    figure = figures.make_figure("a", "ms", [1.234567])

    assert figure.value == 1.235


@pytest.mark.parametrize(("percent", "expected"), [(50, 5), (95, 10), (100, 10), (1, 1)])
def test_percentiles_use_nearest_rank(percent: int, expected: float) -> None:
    assert figures.percentile([10, 9, 8, 7, 6, 5, 4, 3, 2, 1], percent) == expected


def test_skipped_measurement_shows_its_reason() -> None:
    shown = "\n".join(lines(benchmark(figures.skip_figure("a", "ms", "no such thing", figures.below(1)))))

    assert "not measured" in shown
    assert "a: no such thing" in shown


def test_missing_peer_has_no_measurements() -> None:
    shown = list(
        lines(benchmark(peer=PeerProduct(name="other", version=None, figures=[], ratios=[], note="not installed")))
    )

    assert shown[-1] == "other: not installed"


def test_table_shows_every_measurement_and_ratio() -> None:
    own = figures.make_figure("add", "ms", [1_234.0, 2_000.0, 1_000.0], figures.below(2))
    ratio = figures.make_figure("add", "times", [7.5])
    peer = PeerProduct(name="other", version="1", figures=[figures.make_figure("add", "ms", [9.0])], ratios=[ratio])

    shown = [line.split() for line in lines(benchmark(own, peer=peer))]

    assert ["add", "1,234", "ms", "1,000", "to", "2,000", "3", "below", "2", "missed"] in shown
    assert ["add", "9", "ms", "1", "7.5", "times"] in shown


def test_a_result_survives_json() -> None:
    result = benchmark(figures.make_figure("a", "ms", [1.0], figures.below(2)))

    read = msgspec.json.decode(msgspec.json.encode(result), type=Benchmark)

    assert result == read


def benchmark(*found: figures.Figure, peer: PeerProduct | None = None) -> Benchmark:
    sync = figures.make_figure("one sync", "ms", [0.1, 0.2])
    machine = Machine(cortex="1", python="3", sqlite="3", system="S", cpus=2, sync=sync, loop=sync)
    return Benchmark(
        suite="memory", started_at="2026-01-01T00:00:00.000000Z", seconds=1.0, machine=machine, figures=list(found),
        peers=[] if peer is None else [peer],
    )  # fmt: skip
