"""Registers `cortex benchmark` and the demonstrations of `cortex quickstart` with the core."""

from cortex.cli.extra_commands import BENCH_EXTRAS, ExtraCommand
from cortex.parts import RUN_DEMO


def register(group: str) -> None:
    if group == "demos":
        from cortex.bench.demos.launch import run_demo  # slow to import, and the list of commands does not need it

        RUN_DEMO.fill(run_demo)
    BENCH_EXTRAS.fill(
        [ExtraCommand("benchmark", "cortex.bench.command:benchmark", runs_on="machine", names_target=False)]
    )
