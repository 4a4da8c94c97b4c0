"""The growth of a cost from the smallest measured database to the largest."""

from collections.abc import Mapping

import msgspec

from cortex.bench import figures
from cortex.bench.figures import Figure, Task
from cortex.errors import Unavailable

_GROWTH_MAX = 3


def save_medians(task: Task, subject: str, results: Mapping[str, Figure]) -> None:
    medians = {case: figure.value for case, figure in results.items()}
    (task.path / f"{subject}-{task.size}.json").write_bytes(msgspec.json.encode(medians))


def compare_medians(task: Task, subject: str) -> list[Figure]:
    runs = {
        int(path.stem.removeprefix(f"{subject}-")): msgspec.json.decode(path.read_bytes(), type=dict[str, float])
        for path in task.path.glob(f"{subject}-*.json")
    }
    if len(runs) < 2:
        raise Unavailable("fewer than two sizes were measured")
    small = runs[min(runs)]
    large = runs[max(runs)]
    label = f"{subject} {max(runs):,} against {min(runs):,} facts"
    target = figures.at_most(_GROWTH_MAX)
    return [figures.make_ratio_figure(f"{label}, {case}", [large[case]], [small[case]], target) for case in small]
