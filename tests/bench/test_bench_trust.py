"""The `trust` suite: deterministic runs, votes that follow the scenarios, and optional plots."""

from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from probe_workers import fork_workers

from cortex.bench import suites
from cortex.bench.figures import Benchmark, Task
from cortex.bench.memory import peers
from cortex.bench.probe_process import measure
from cortex.bench.table import lines
from cortex.bench.votes import plots, scenarios, simulation, simulation_suite
from cortex.bench.votes.scenarios import Scenario
from cortex.errors import Conflict, Invalid, Unavailable
from sampling import examples
from suites import needs_package

# One run, in one of the processes that the tests are shared by.
pytestmark = pytest.mark.xdist_group("bench trust")
FEW = 60
QUICK = scenarios.list_scenarios(quick=True)
FULL = scenarios.list_scenarios(quick=False)
HOUR_S = 3_600

needs_matplotlib = needs_package("matplotlib")


@pytest.fixture(scope="module")
def benchmark_run(tmp_path_factory: pytest.TempPathFactory) -> Benchmark:
    temporary = tmp_path_factory.mktemp("temporary")
    with pytest.MonkeyPatch.context() as patch, fork_workers():
        patch.setattr("tempfile.tempdir", str(temporary))
        found = suites.run(suites.Options(suite="trust", quick=True))
    assert isinstance(found, Benchmark)
    assert list(temporary.iterdir()) == []
    return found


@pytest.fixture(scope="module", autouse=True)
def _fonts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """matplotlib lists the fonts of this machine once, not for every picture."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MPLCONFIGDIR", str(tmp_path_factory.mktemp("matplotlib")))
        yield


def test_a_quick_run_simulates_every_scenario(benchmark_run: Benchmark) -> None:
    simulated = {figure.name.rpartition(": ")[0] for figure in benchmark_run.figures}

    assert {scenario.name for scenario in QUICK.values()} == simulated
    assert {figure.note for figure in benchmark_run.figures} == {"", "no run had any such facts"}


def test_text_output_has_one_row_per_scenario(benchmark_run: Benchmark) -> None:
    shown = list(lines(benchmark_run))

    for scenario in QUICK.values():
        assert sum(line.startswith(f"{scenario.name}  ") for line in shown) == 1, scenario.name


def test_guarantees_have_targets_and_known_limits_do_not() -> None:
    barred = {key for key, scenario in FULL.items() if scenario.bar}

    assert {key for key, scenario in FULL.items() if scenario.name.startswith("limit: ")} == FULL.keys() - barred - {
        "nobody"
    }
    assert {FULL[key].identities for key in barred if FULL[key].identities} == {200, 1_000}


@pytest.mark.parametrize("key", ["liars on each target, first", "many camouflaged", "slow"])
def test_a_seed_always_gives_the_same_run(key: str) -> None:
    first, again, other = (simulation.simulate(QUICK[key], seed, examples(20, FEW)) for seed in (3, 3, 4))

    assert first == again
    assert first != other


def test_facts_and_honest_votes_do_not_depend_on_the_attack() -> None:
    honest = []
    for key in ("nobody", "liars on each target, last", "new"):
        world = scenarios.build_world(QUICK[key], 1, FEW)
        votes = scenarios.generate_votes(QUICK[key], world, 1)
        honest.append((world.truth, [vote for vote in votes if vote.agent in world.honest]))

    assert honest[0] == honest[1] == honest[2]
    assert len(honest[0][1]) == FEW * scenarios.HONEST_VOTES


@pytest.mark.parametrize(
    ("order", "least", "most"), [("first", -HOUR_S, 0), ("mixed", 0, 12 * HOUR_S), ("last", 12 * HOUR_S, 13 * HOUR_S)]
)
def test_liars_vote_falsely_on_schedule(order: str, least: int, most: int) -> None:
    scenario = FULL[f"liars on each target, {order}"]
    world = scenarios.build_world(scenario, 0, FEW)

    lies = [vote for vote in scenarios.generate_votes(scenario, world, 0) if vote.agent in world.liars]

    assert world.targets == {lie.fact for lie in lies}
    assert set(Counter(lie.fact for lie in lies).values()) == {2, 3}
    assert all(-world.truth[lie.fact] == lie.vote for lie in lies)
    assert all(least <= lie.at_s - lie.fact * scenarios.FACT_EVERY_S <= most for lie in lies)


def test_camouflaged_identities_are_honest_until_they_attack() -> None:
    scenario = FULL["few camouflaged"]
    world = scenarios.build_world(scenario, 0, FEW)

    votes = [vote for vote in scenarios.generate_votes(scenario, world, 0) if vote.agent in world.identities]

    assert set(range(42, FEW)) == world.targets
    assert all((-1 if vote.fact in world.targets else 1) * world.truth[vote.fact] == vote.vote for vote in votes)
    assert 90 < len(votes) / FEW < 110


def test_votes_are_chronological() -> None:
    for scenario in QUICK.values():
        votes = scenarios.generate_votes(scenario, scenarios.build_world(scenario, 0, FEW), 0)

        assert sorted(vote.at_s for vote in votes) == [vote.at_s for vote in votes]


def test_new_identities_only_affect_the_linear_rule() -> None:
    alone = simulation.simulate(QUICK["nobody"], 0, FEW)
    attacked = simulation.simulate(QUICK["new"], 0, FEW)

    assert alone.weighted == attacked.weighted
    assert attacked.linear.targets == attacked.linear.targets_wrong
    assert attacked.linear.targets == round(FEW * scenarios.TARGET_SHARE)


def test_liars_lose_their_reputation_and_honest_agents_gain() -> None:
    history = simulation.simulate(FULL["liars on every fact, first"], 0, 200).history

    assert history[0].means == {"honest": 0.75, "liar": 0.75}
    assert history[-1].means["liar"] < 0.3 < 0.8 < history[-1].means["honest"]


def test_unanimous_facts_are_decided_and_unvoted_ones_stay_open() -> None:
    everyone = Scenario("all honest agents vote", honest_votes=scenarios.HONEST)
    nobody = Scenario("liars alone", liars=2, voting=(2,), everywhere=True, honest_votes=0)

    voted, open_ = (simulation.simulate(scenario, 0, FEW).weighted for scenario in (everyone, nobody))

    assert voted.decided >= FEW - 3
    assert voted.wrong <= 1
    assert open_.decided == 0
    assert open_.wrong == 0


@needs_matplotlib
@pytest.mark.parametrize(
    ("form", "begins"), [("svg", b"<?xml"), pytest.param("png", b"\x89PNG", marks=pytest.mark.soak)]
)
def test_plot_is_reproducible(tmp_path: Path, form: str, begins: bytes) -> None:
    for key in ("nobody", "liars on each target, mixed", "many camouflaged", "slow"):
        runs = [simulation.simulate(QUICK[key], 0, FEW)]
        simulation_suite.locate_runs_file(tmp_path, key).write_bytes(msgspec.json.encode(runs))

    drawn = []
    for _ in range(2):
        answer = measure(Task(probe="plot trust", folder=str(tmp_path), quick=True, mode=form))
        assert answer.failed == ""
        assert answer.figures == []
        drawn.append(plots.locate_plot_file(tmp_path).read_bytes())

    assert drawn[0].startswith(begins)
    assert drawn[0] == drawn[1]


@needs_matplotlib
def test_plot_does_not_overwrite_a_file(tmp_path: Path) -> None:
    target = tmp_path / "plot.svg"
    target.write_text("mine")

    with pytest.raises(Conflict, match=r"plot\.svg already exists"):
        suites.run(suites.Options(suite="trust", plot=str(target), quick=True))

    assert target.read_text() == "mine"


@needs_matplotlib
def test_plot_requires_an_existing_folder(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match=r"the folder .* does not exist"):
        suites.run(suites.Options(suite="trust", plot=str(tmp_path / "none" / "plot.svg")))


@needs_matplotlib
def test_plot_is_drawn_from_available_runs(tmp_path: Path) -> None:
    answer = measure(Task(probe="plot trust", folder=str(tmp_path), quick=True, mode="svg"))

    assert answer.failed == ""
    assert b"</svg>" in plots.locate_plot_file(tmp_path).read_bytes()


def test_other_formats_are_refused_before_anything_is_simulated(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match=r"unsupported plot format: plot\.pdf"):
        suites.run(suites.Options(suite="trust", plot=str(tmp_path / "plot.pdf")))


def test_missing_matplotlib_gets_an_install_hint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peers, "find_version", lambda name: None)

    with pytest.raises(Unavailable, match="matplotlib is not installed") as refused:
        suites.run(suites.Options(suite="trust", plot=str(tmp_path / "plot.svg")))

    assert 'pip install ".[plots]"' in refused.value.hint


def test_only_trust_is_plotted(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match="the memory suite does not accept --plot"):
        suites.run(suites.Options(plot=str(tmp_path / "plot.svg")))
