"""Running the sequences of one seed or of many, and reporting their faults."""

import itertools
import os
import secrets
from collections import Counter

from tests.model.machine import SequenceMachine, run_seed
from tests.model.sequences import shorten

SOAK_FAULTS_MAX = 10


def check_seed(seed: int, machine: type[SequenceMachine]) -> list[str]:
    """Run one sequence and return the names of its actions, or fail with a short script that repeats its fault."""
    steps, error = run_seed(seed, machine)
    if error is not None:
        steps, error = shorten(steps, error, machine.sequence_type)
        script = "\n".join(steps)
        raise AssertionError(f'seed {seed}: {error}\n\nreplay("""\n{script}\n""")') from error
    return [step.partition("(")[0] for step in steps[1:]]


def check_fresh_seeds(machine: type[SequenceMachine], operations: int) -> None:
    """Divide the operations among the roles. A fault is printed at once, and the run continues with the next seed."""
    share = int(os.environ.get("MODEL_OPERATIONS", operations)) / len(machine.roles)
    first = int(os.environ.get("MODEL_SEED", secrets.randbelow(10**9)))
    passed = Counter(dict.fromkeys(machine.roles, 0))
    failed_seeds = []
    print(f"\nmodel: starting with MODEL_SEED={first}", flush=True)
    for seed in itertools.count(first):
        if min(passed.values()) >= share or len(failed_seeds) == SOAK_FAULTS_MAX:
            break
        role = machine.choose_role(seed)
        if passed[role] >= share:
            continue
        try:
            passed[role] += len(check_seed(seed, machine))
        except AssertionError as error:
            failed_seeds.append(seed)
            print(f"model: FAILED {error}")
        by_role = ", ".join(f"{count:,} {name}" for name, count in passed.items())
        print(
            f"model: seeds {first} to {seed}: {passed.total():,} operations passed ({by_role}); "
            f"{len(failed_seeds)} sequences failed; {sum(os.times()[:4]):.0f} s of CPU",
            flush=True,
        )
    assert not failed_seeds, f"these seeds failed: {failed_seeds}"
