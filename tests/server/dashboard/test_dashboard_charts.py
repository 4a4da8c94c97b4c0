"""Chart geometry, and the statistics behind the charts."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from cortex.base import metrics, times
from cortex.server.dashboard.agent_pages import build_curve
from cortex.server.dashboard.charts import TimeScale, build_line_path
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.trust.votes.reputation_history import Milestone
from memory_harness import Memory

MOMENTS = st.datetimes(timezones=st.just(times.parse(times.LAST).tzinfo)).map(times.to_stored)


@given(st.lists(MOMENTS, min_size=1, max_size=5), st.sampled_from([0.0, 0.02]))
def test_any_time_range_has_a_few_ordered_round_ticks(moments: list[str], margin: float) -> None:
    scale = TimeScale.from_times(moments, margin=margin)

    ticks = scale.ticks()
    places = [scale.place(moment) for moment in sorted(moments)]

    assert len(ticks) <= 7
    assert all(before.at <= after.at for before, after in pairwise(ticks))
    assert all(0 <= tick.at <= 100 for tick in ticks)
    assert sorted(places) == places


def test_single_day_series_is_flat() -> None:
    day = Milestone(
        at="2026-03-01T09:00:00.000000Z", level="untrusted", reputation=0.25, weight=0.0, agreed=0, disagreed=0
    )
    drawn = build_curve([day])

    assert drawn is not None
    assert drawn.path == "M0 75.0L50.0 75.0L100 75.0"


def test_line_needs_two_values_and_has_a_zero_baseline() -> None:
    assert build_line_path([3.0]) == ""
    assert build_line_path([0.0, 3.0]) == "M0.00 100.00L100.00 4.00"


def test_samples_record_latency_and_writes(memory: Memory) -> None:
    load = LoadSampler(memory.app.context.database)
    load.take_sample()
    for seconds in (0.002, 0.002, 0.002, 0.2):
        metrics.REQUEST_SECONDS.labels("/v1/search", "GET").observe(seconds)
    metrics.REQUEST_SECONDS.labels("dashboard", "GET").observe(9)
    memory.store("The sky is blue")

    load.take_sample()

    assert load.within_ms(0.5) == 2.5
    assert load.within_ms(0.99) == 250
    assert load.requests[-1] > 0
    assert load.changes[-1] > 0
