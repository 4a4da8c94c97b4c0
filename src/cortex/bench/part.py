"""Registers `cortex benchmark` with the core."""

from cortex.cli.extra_commands import BENCH_EXTRAS, ExtraCommand


def register(_group: str) -> None:
    BENCH_EXTRAS.fill(
        [ExtraCommand("benchmark", "cortex.bench.command:benchmark", runs_on="machine", names_target=False)]
    )
