"""Every clone notices when its server loses or rewrites history. CONTRIBUTING.md describes this test."""

import pytest
from tests.model.runs import check_fresh_seeds, check_seed
from tests.model.sequences import replay
from tests.model.team.history.machine import HistoryMachine, HistorySequence, build_machine

from suites import needs_program

QUICK_SEEDS = range(3)
QUICK_STEPS = 50
SOAK_ACTIONS = 5_000
HONEST_SOAK_ACTIONS = 1_000
HONEST_SERVERS = ["thread", "workers", pytest.param("cluster", marks=needs_program("etcd"))]

# Each script ends with two sessions in every clone, which then accepts the server's history and reads its review.
SCRIPTS = {
    "a lost revision is not offered if the server has returned to the erasure of its fact": """
        start(uploads=2); back_up(); forget(at='bo'); take_snapshot(); lose_disk(); revise(at='bo'); return_to_snapshot()
    """,
    "a return to a snapshot raises the alarm of the clones that saw later entries": """
        start(); take_snapshot(); store(); search(at='bo'); return_to_snapshot(); connect(at='cy')
    """,
    "a rewritten log raises the alarm although the clone has worked with it since": """
        start(); store(); take_snapshot(); revise(at='bo'); return_to_snapshot(rewrite='longer'); store(at='bo')
        start_session(at='bo'); search(at='bo'); restart(); start_session(at='bo', is_away=True)
    """,
    "a rollback of only the votes raises the alarm": """
        start(); store(); vote(); take_snapshot(); vote(at='bo'); resolve_as_false(); roll_back_votes()
    """,
    "a forged text marks the server's facts": """
        start(); store(); store(); forge_text(); start_session(at='bo'); start_session(at='bo'); send_prompt(at='bo')
    """,
    "a new signing key is no alarm, but does not excuse a rollback": """
        start(); store(); take_snapshot(); store(at='bo'); return_to_snapshot(); replace_signing_key()
    """,
    "a restore keeps recalled and erased facts out, and offers the lost ones again": """
        start(uploads=2); back_up(); revise(at='bo'); replace(recent=1); resolve_as_false(recent=2); forget(recent=3)
        store(way='agent'); store(at='bo'); retract(); store(at='bo'); forget(); restore(); accept(); share_offer()
    """,
    "a lost disk is announced to a clone that has lost nothing": """
        start(); store(); back_up(is_encrypted=True); store_in_outage(); share_offer(); lose_disk()
    """,
    "a lost disk without the signing key is no alarm": """
        start(); store(); vote(); back_up(); store(way='batch'); lose_disk(has_key=False)
    """,
    "an erasure reaches the offer of a fact that a newer backup has brought back": """
        start(); back_up(); store(at='bo'); back_up(); restore(pick=1); accept(at='bo'); restore(); forget()
    """,
    "a fact is offered again after its text was forged": """
        start(); back_up(); store(at='bo'); forge_text(); start_session(at='bo'); restore()
    """,
    "a restore does not carry over a forged correction": """
        start(); store(); back_up(); revise(at='bo'); forge_text(); restore()
    """,
    "a second restore from a newer backup keeps an edited text out": """
        start(); back_up(); store(); back_up(); revise(at='bo'); restore(pick=1); restore()
    """,
    "a correction that was carried over and then recalled is not offered": """
        start(); back_up(); store(at='bo'); back_up(); revise(); restore(); resolve_as_false(); restore(pick=1)
    """,
    "a correction that was carried over and then edited is not offered": """
        start(); store(); back_up(); revise(); restore(); revise(at='bo')
    """,
    "the check of an acceptance erases an offer too": """
        start(); store(); take_snapshot(); revise(at='bo'); return_to_snapshot(); accept(at='bo'); forget()
        accept(at='bo')
    """,
    "several workers raise no alarm until their server is rolled back": """
        start(server='workers', uploads=1); take_snapshot(); store(); vote(at='bo'); start_session(); store(at='bo')
        start_session(); check_now(at='bo'); return_to_snapshot()
    """,
}


@pytest.mark.parametrize("seed", QUICK_SEEDS)
def test_seeded_losses_are_announced(seed: int) -> None:
    check_seed(seed, build_machine("thread", steps=QUICK_STEPS))


@pytest.mark.parametrize("name", SCRIPTS)
def test_history_script_keeps_the_promises(name: str) -> None:
    replay(SCRIPTS[name], HistorySequence)


@needs_program("etcd")
def test_failover_to_a_lagging_member_raises_no_alarm() -> None:
    script = """
        start(server='cluster', is_honest=True); store(); vote(); start_session(); stop_member(); store()
        vote(at='bo'); fail_over(); start_session(); fail_over_to_lagging(); start_session(); start_session()
        store(at='bo'); check_now(at='bo')
    """
    replay(script, HistorySequence)


def run_soak(machine: type[HistoryMachine], operations: int) -> None:
    try:
        check_fresh_seeds(machine, operations)
    finally:
        for name, count in machine.sum_figures().items():
            print(f"model: {name}: {count:,}")


@pytest.mark.soak
@pytest.mark.timeout(0)
def test_fresh_losses_are_announced(capsys: pytest.CaptureFixture[str]) -> None:
    with capsys.disabled():
        run_soak(build_machine("thread"), SOAK_ACTIONS)


@pytest.mark.soak
@pytest.mark.timeout(0)
@pytest.mark.parametrize("server", HONEST_SERVERS)
def test_honest_server_raises_no_alarm(server: str, capsys: pytest.CaptureFixture[str]) -> None:
    with capsys.disabled():
        run_soak(build_machine(server, is_honest=True), HONEST_SOAK_ACTIONS)
