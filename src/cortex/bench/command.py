"""The `cortex benchmark` command."""

import signal
from typing import Any

import click
import msgspec
from click.core import ParameterSource

from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.progress import show_progress


class _Sizes(click.ParamType[tuple[int, ...]]):
    """A comma-separated list of integers."""

    name = "sizes"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> tuple[int, ...]:
        if isinstance(value, tuple):
            return value
        try:
            return tuple(int(part.replace("_", "")) for part in value.split(",") if part.strip())
        except ValueError:
            self.fail(f"{value!r} is not a comma-separated list of integers", param, ctx)


@click.command(cls=CommandLine)
@click.argument("named_suite", metavar="[SUITE]", required=False)
@click.option(
    "--suite",
    default="memory",
    metavar="NAME",
    help="Suite to run: memory, commands, vectors, retrieval, sessions, notes, month, trust, ledger, edge, cluster,"
    " code, applications.",
)
@click.option(
    "--against",
    default="",
    metavar="LIST",
    help="Products to compare with, if installed: chromadb, lancedb, sqlite-vec, usearch. For applications:"
    " SqliteStore, mem0, mem0-faiss, mem0-pgvector.",
)
@click.option(
    "--baseline",
    default="",
    metavar="FOLDER",
    help="Compare the steady full-text load (edge) with the `cortex` package in this folder, such as another"
    " checkout's src.",
)
@click.option("--facts", type=_Sizes(), default=(), metavar="LIST", help="Numbers of facts or messages: 10000,100000.")
@click.option("--entries", type=_Sizes(), default=(), metavar="LIST", help="Ledger sizes to verify: 10000,100000.")
@click.option(
    "--files", type=_Sizes(), default=(), metavar="LIST", help="Project sizes for the code suite: 1500,15000."
)
@click.option("--users", type=_Sizes(), default=(), metavar="LIST", help="Numbers of users for applications: 100,1000.")
@click.option(
    "--postgres",
    default="",
    metavar="URL",
    help="Run applications in temporary databases on this scratch PostgreSQL server. --users then lists the users'"
    " sizes in messages.",
)
@click.option("--repository", default="", metavar="PATH", help="Run the code suite on a clone of this repository.")
@click.option(
    "--data",
    default="",
    metavar="PATH",
    help="Dataset for the retrieval suite (LoCoMo, LongMemEval, JSONL or a BEIR folder), a story for month,"
    " LoCoMo or LongMemEval for applications, a git clone for notes, or a folder of Claude Code transcripts for"
    " sessions.",
)
@click.option(
    "--questions",
    default="",
    metavar="FILE",
    help="Score whether the notes reach the agent for these prompts (notes), or the gold answers for --labels"
    " (applications).",
)
@click.option(
    "--results",
    default="",
    metavar="PATH",
    help="Write the details to a new file (retrieval, sessions, month, notes), or questions with their recalled texts"
    " to a new folder (applications).",
)
@click.option(
    "--conversations", type=_Sizes(), default=(), metavar="LIST", help="Write questions only about these: 6,7,8."
)
@click.option("--sample", type=click.IntRange(min=1), metavar="N", help="Write N random questions instead of 200.")
@click.option("--seed", type=int, default=0, metavar="N", help="Draw another sample of questions.")
@click.option("--budgets", type=_Sizes(), default=(), metavar="LIST", help="Tokens of the recalled texts: 2000,6000.")
@click.option(
    "--learn", is_flag=True, help="Also recall after `learn`, which sends the data to the model at learn.url."
)
@click.option("--first", type=click.IntRange(min=0), default=0, metavar="N", help="Replay only the N oldest sessions.")
@click.option(
    "--labels",
    default="",
    metavar="FILE",
    help="Score a results file that you have labelled (sessions), or a file of answers and verdicts (applications).",
)
@click.option("--agent", default="", metavar="KIND", help="Run the month suite with one agent: noisy, tidy or silent.")
@click.option("--plot", default="", metavar="FILE", help="Plot the trust suite to a new .svg or .png file.")
@click.option("--only", multiple=True, metavar="TEXT", help="Run only the steps with this text in their name.")
@click.option("--quick", is_flag=True, help="Run a smoke test that takes seconds and measures little.")
@click.pass_context
def benchmark(ctx: click.Context, /, named_suite: str | None, **flags: Any) -> int:
    """Measure Cortex's performance on this machine.

    It runs in a temporary folder and leaves your files and settings alone. Set TMPDIR to choose the disk. Results
    depend on the machine and its current load. SUITE is short for --suite SUITE.
    """
    if named_suite is not None:
        if ctx.get_parameter_source("suite") != ParameterSource.DEFAULT and flags["suite"] != named_suite:
            raise click.UsageError(f"cannot run both {named_suite!r} and --suite {flags['suite']!r}", ctx)
        flags["suite"] = named_suite
    from cortex.bench import figures, steps, suites, table  # slow to import, and the help does not need them
    from cortex.bench.month.suite import MonthResult
    from cortex.bench.sessions.suite import SessionsResult

    names = tuple(name.strip() for name in flags.pop("against").split(",") if name.strip())
    options = steps.Options(against=names, **flags)
    if (
        options.postgres or options.questions or options.learn
    ):  # Drop temporary databases and stop processes, as after Ctrl-C.
        signal.signal(signal.SIGTERM, signal.default_int_handler)
    with show_progress() as progress:
        result = suites.run(options, progress)
    if read_globals(ctx).json:
        terminal.say_json(msgspec.json.encode(result).decode())
    else:
        terminal.say(table.lines(result))
    if isinstance(result, figures.Benchmark):
        return int(any(figure.failed for figure in result.figures))
    if isinstance(result, SessionsResult):
        return int(bool(result.problems))
    return int(isinstance(result, MonthResult) and any(run.problems for run in result.runs))
