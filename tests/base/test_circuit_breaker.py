"""The circuit breaker, with a clock that the test moves."""

from collections.abc import Callable

from hypothesis import given
from hypothesis import strategies as st

from cortex.base import limits
from cortex.base.system import circuit_breaker
from cortex.base.system.circuit_breaker import Breaker


class Seconds:
    """A clock that stands still until it is moved."""

    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


def record_failures(breaker: Breaker, times: int) -> None:
    for _ in range(times):
        breaker.record_failure()


def test_only_consecutive_failures_open_the_breaker() -> None:
    breaker = Breaker(failures=3, clock=Seconds())

    record_failures(breaker, 2)
    breaker.record_success()
    record_failures(breaker, 2)
    before = breaker.state, breaker.allow_request()
    breaker.record_failure()

    assert before == ("closed", True)
    assert breaker.state == "open"
    assert not breaker.allow_request()


def test_successful_trial_after_the_pause_closes_the_breaker() -> None:
    clock = Seconds()
    breaker = Breaker(clock=clock)
    record_failures(breaker, circuit_breaker.BREAKER_FAILURES)

    clock.now += limits.BREAKER_PAUSE_SECONDS
    trials = [breaker.allow_request() for _ in range(3)]
    breaker.record_success()

    assert trials == [True, False, False]
    assert [breaker.allow_request() for _ in range(3)] == [True] * 3


def test_failed_trial_doubles_the_pause_up_to_a_limit() -> None:
    clock = Seconds()
    breaker = Breaker(failures=1, pause_seconds=1, pause_seconds_max=3, clock=clock)
    pauses = []

    for _ in range(4):
        breaker.record_failure()
        pauses.append(breaker.left_ms)
        clock.now += breaker.left_ms / 1000
        assert breaker.allow_request()

    assert pauses == [1000, 2000, 3000, 3000]


def test_trial_without_an_outcome_times_out() -> None:
    clock = Seconds()
    breaker = Breaker(failures=1, clock=clock)
    breaker.record_failure()
    clock.now += limits.BREAKER_PAUSE_SECONDS
    assert breaker.allow_request()

    early = breaker.allow_request()
    clock.now += circuit_breaker.BREAKER_TRIAL_SECONDS

    assert early is False
    assert breaker.allow_request()


@given(st.lists(st.sampled_from(["allow_request", "record_success", "record_failure", "wait"]), max_size=60))
def test_breaker_always_recovers_when_calls_succeed(steps: list[str]) -> None:
    clock = Seconds()
    breaker = Breaker(clock=clock)
    for step in steps:
        if step == "wait":
            clock.now += 1
        else:
            act: Callable[[], object] = getattr(breaker, step)
            act()

    clock.now += limits.BREAKER_PAUSE_SECONDS + circuit_breaker.BREAKER_TRIAL_SECONDS
    assert breaker.allow_request()
    breaker.record_success()

    assert breaker.state == "closed"
