"""Formatting of benchmark results as text tables."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import groupby

from cortex.bench.applications.verdicts import AnswerRate, AnswerScore
from cortex.bench.figures import AttackRow, Benchmark, Figure, Machine, PeerProduct
from cortex.bench.month.suite import MonthResult, MonthScore
from cortex.bench.node.node_process import LOAD_MEASURES
from cortex.bench.retrieval.scores import MEASURES, NAMES, SESSION_NAMES, Measures, Scores, Spread
from cortex.bench.retrieval.suite import MODES, Measured, Retrieval, RetrievalSets
from cortex.bench.sessions.suite import LabelScore, SessionsResult
from cortex.bench.votes.simulation_suite import COLUMNS
from cortex.cli import terminal

_GAP = "  "
_HEAD = ("", "median", "low to high", "n", "target", "")
_MONTH_HEAD = (
    "agent", "right", "pointed", "only outdated", "outdated alone", "lines", "noise", "captured", "start tokens",
    "prompt tokens",
)  # fmt: skip


def lines(
    result: Benchmark | Retrieval | RetrievalSets | MonthResult | SessionsResult | LabelScore | AnswerScore,
) -> Iterator[str]:
    if isinstance(result, AnswerScore):
        yield from _format_table([("", "right", "rate", "95% interval"), *map(_format_rate, result.rates)], {1, 2})
        return
    if isinstance(result, LabelScore):
        share = f"{result.relevant} of {result.labelled} labelled lines ({result.relevant / result.labelled:.0%})"
        yield f"Relevant: {share}. Not labelled: {result.lines - result.labelled}."
        return
    yield f"Suite {result.suite}, {result.started_at[:10]}, {result.seconds:g} s"
    yield _format_machine(result.machine)
    match result:
        case Benchmark():
            yield from _format_figures(result)
        case Retrieval():
            yield from _format_dataset(result)
        case RetrievalSets():
            for one in result.sets:
                yield from _format_dataset(one)
        case MonthResult():
            for _, runs in groupby(result.runs, key=lambda run: run.story):
                yield from format_month(list(runs))
        case SessionsResult():
            yield from _format_sessions(result)


def _format_rate(rate: AnswerRate) -> tuple[str, ...]:
    interval = f"{rate.low:.1%} to {rate.high:.1%}"
    return terminal.printable(rate.name), f"{rate.right} of {rate.questions}", f"{rate.rate:.1%}", interval


def _format_sessions(result: SessionsResult) -> Iterator[str]:
    pointed = result.prompts_with_pointers
    pointer_tokens = result.pointer_tokens
    rows: list[tuple[str, ...]] = [
        ("sessions", f"{result.sessions:,}", ""),
        ("prompts", f"{result.prompts:,}", ""),
        ("prompts with lines", f"{result.prompts_with_lines:,}", f"{result.prompts_with_lines / result.prompts:.0%}"),
        ("prompts with pointers", f"{pointed:,}", f"{pointed / result.prompts:.0%}"),
        ("lines", f"{result.lines:,}", ""),
        ("lines from the same session, before a compaction", f"{result.own_lines:,}", ""),
        ("tokens with prompts", f"{result.prompt_tokens:,}", f"{result.prompt_tokens / result.prompts:.0f} a prompt"),
        ("of those, in pointers", f"{pointer_tokens:,}", f"{pointer_tokens / result.sessions:.0f} a session"),
        ("tokens in briefings", f"{result.briefing_tokens:,}", f"median {result.briefing_tokens_p50:,.0f}"),
        ("prompt hook, median", f"{result.hook_ms_p50:.0f} ms", f"p95 {result.hook_ms_p95:.0f} ms"),
    ]
    yield ""
    yield from _format_table(rows, right={1})
    if result.skipped:
        yield f"Transcripts that were skipped, since they have no prompt in Claude Code's format: {result.skipped}."
    if result.embedder is None:
        yield "Replayed without an embedding model. `cortex model pull` installs one."
    yield from (f"A hook failed: {terminal.printable(problem)}" for problem in result.problems)


def format_month(runs: Sequence[MonthScore]) -> Iterator[str]:
    first = runs[0]
    yield ""
    yield f"{first.story}: {first.sessions} sessions, {first.questions} questions. {terminal.printable(first.origin)}"
    rows = [
        (
            run.agent,
            *map(str, (run.right, run.pointed, run.only_outdated, run.outdated_alone, run.lines)),
            *(f"{count / run.lines:.0%}" if run.lines else "-" for count in (run.noise_lines, run.captured_lines)),
            *(f"{tokens:.0f}" for tokens in (run.start_tokens, run.prompt_tokens)),
        )
        for run in runs
    ]
    yield from _format_table([_MONTH_HEAD, *rows], right=range(1, len(_MONTH_HEAD)))
    for review in filter(None, (run.review for run in runs)):
        yield f"Noisy, reviewed: {review.items} items in {review.keystrokes} keystrokes, then {review.right} right."
        yield f"Questions with any outdated fact: {review.any_outdated_before} before, {review.any_outdated} after."
        yield f"Repeats in the briefing: {review.briefing_repeats_before} before, {review.briefing_repeats} after."
    if first.embedder is None:
        yield "Played without an embedding model. `cortex model pull` installs one."
    for run in runs:
        yield from (f"{run.agent}: {terminal.printable(problem)}" for problem in run.problems)


def _format_figures(result: Benchmark) -> Iterator[str]:
    yield ""
    if result.suite == "trust":
        yield from _format_simulation(result.figures)
        return
    if result.suite == "notes":
        yield from _format_table([("", "result", "count", "target", ""), *map(_format_share, result.figures)], {1, 2})
        yield from _format_notes(result.figures)
        return
    rates, others = _group_load_figures(result.figures) if result.suite == "edge" else ([], result.figures)
    if rates:
        yield from _format_table(rates, right=set(range(1, len(LOAD_MEASURES) + 1)))
        yield ""
    yield from _format_table([_HEAD, *(_format_row(figure) for figure in others)])
    yield from _format_notes(result.figures)
    yield from _format_attacks(result.attacks)
    for peer in result.peers:
        yield ""
        yield from _format_peer(peer)


def _format_attacks(rows: Sequence[AttackRow]) -> Iterator[str]:
    """Format one row per attack and level. Add a row for each kind of evidence that changes the findings."""
    if not rows:
        return
    yield ""
    yield "Attacks on a vote ledger: the findings of its owner, and of an outsider with the exported bundle"
    table_rows: list[tuple[str, ...]] = [("", "attack", "level", "memory", "owner", "outsider")]
    baseline: AttackRow | None = None
    for row in rows:
        is_first = baseline is None or (row.attack, row.level) != (baseline.attack, baseline.level)
        if is_first:
            baseline = row
        elif baseline is not None and row.owner == baseline.owner and row.outsider in (None, baseline.outsider):
            continue
        owner = [*row.owner, *(f"{code} (facts)" for code in row.facts)]
        names = (row.row, row.attack, row.level) if is_first else ("", "", "")
        outsider = "" if row.outsider is None else " ".join(row.outsider) or "nothing"
        table_rows.append((*names, row.memory, " ".join(owner) or "nothing", outsider))
    yield from _format_table(table_rows, right=())


def _group_load_figures(figures: Sequence[Figure]) -> tuple[list[tuple[str, ...]], list[Figure]]:
    """Return a table with one row per server load, and the remaining figures."""
    loads: dict[str, dict[str, Figure]] = {}
    others = []
    for figure in figures:
        load, _, measure = figure.name.rpartition(": ")
        if measure in LOAD_MEASURES:
            loads.setdefault(load, {})[measure] = figure
        else:
            others.append(figure)
    rows = [
        (
            load,
            *(_format_value(found.get(measure)) for measure in LOAD_MEASURES),
            "; ".join(_format_targets(found.values())),
        )
        for load, found in loads.items()
    ]
    return [("", *LOAD_MEASURES, "target"), *rows], others


def _format_value(figure: Figure | None) -> str:
    return "" if figure is None else f"{_format_number(figure.value)} {figure.unit}"


def _format_targets(figures: Iterable[Figure]) -> Iterator[str]:
    for figure in figures:
        if figure.target is not None:
            measure = figure.name.rpartition(": ")[2]
            yield f"{measure} {figure.target.bound} {_format_number(figure.target.value)}: {figure.verdict}"


def _format_simulation(figures: Sequence[Figure]) -> Iterator[str]:
    """Format one row per scenario, followed by the notes of other figures, such as a failed plot."""
    scenarios: dict[str, dict[str, Figure]] = {}
    others = []
    for figure in figures:
        scenario, _, measure = figure.name.rpartition(": ")
        if measure in COLUMNS:
            scenarios.setdefault(scenario, {})[measure] = figure
        else:
            others.append(figure)
    yield "Wrong verdicts as a percentage of each column's facts: mean of the runs (lowest to highest)"
    head = ("", *COLUMNS.values(), "target", "")
    rows = [
        (scenario, *(_format_mean(found.get(measure)) for measure in COLUMNS), *_format_scenario_target(found))
        for scenario, found in scenarios.items()
    ]
    yield from _format_table([head, *rows], right=set(range(1, len(COLUMNS) + 1)))
    yield from _format_notes(others)


def _format_mean(figure: Figure | None) -> str:
    if figure is None or figure.value is None:
        return "" if figure is None else "-"
    if figure.unit != "%":
        return f"{_format_number(figure.value)} {figure.unit}"
    value = f"{figure.value:.2f}"
    if figure.target is None or figure.low is None or figure.high is None:
        return value
    return f"{value} ({figure.low:.2f} to {figure.high:.2f})"


def _format_scenario_target(figures: dict[str, Figure]) -> tuple[str, str]:
    for measure, figure in figures.items():
        if figure.target is not None:
            return f"{COLUMNS[measure]} {figure.target.bound} {_format_number(figure.target.value)}", figure.verdict
    return "", ""


def _format_machine(machine: Machine) -> str:
    speeds = (
        f"{speed.name}: {_format_number(speed.value)} ms ({_format_range(speed)})"
        for speed in (machine.loop, machine.sync)
    )
    return (
        f"Cortex {machine.cortex}, Python {machine.python}, SQLite {machine.sqlite}, {machine.system}, "
        f"{machine.cpus} CPUs, {', '.join(speeds)}"
    )


def _format_peer(peer: PeerProduct) -> Iterator[str]:
    if peer.version is None:
        yield f"{peer.name}: {peer.note}"
        return
    if not peer.figures:
        yield f"{peer.name} {peer.version}"
        return
    yield f"{peer.name} {peer.version}, with each result as a multiple of Cortex's"
    ratios = {
        ratio.name: (f"{_format_number(ratio.value)} times", _format_ratio_target(ratio)) for ratio in peer.ratios
    }
    rows = [(*_format_row(figure)[:4], *ratios.get(figure.name, ("", figure.verdict))) for figure in peer.figures]
    yield from _format_table([(*_HEAD[:4], "", _HEAD[5]), *rows])
    yield from _format_notes(peer.figures)


def _format_ratio_target(ratio: Figure) -> str:
    if ratio.target is None:
        return ""
    return f"{ratio.target.bound} {_format_number(ratio.target.value)}: {ratio.verdict}"


def _format_dataset(dataset: Measured) -> Iterator[str]:
    yield ""
    size = f"{dataset.questions:,} questions about {dataset.facts:,} facts"
    yield f"{terminal.printable(dataset.data)} ({dataset.format}): {size}"
    if dataset.left_out:
        yield f"left out: {', '.join(f'{count} {what}' for what, count in dataset.left_out.items())}"
    scores = {mode: getattr(dataset, mode) for mode in MODES}
    gains = {"hybrid - text": dataset.hybrid_minus_text, "hybrid - semantic": dataset.hybrid_minus_semantic}
    rows = [_format_scores(name, one) for name, one in (scores | gains).items() if one is not None]
    if rows:
        yield from _format_table([("", *NAMES, "p50", "p95"), *rows], right={6, 7})
    if dataset.sessions:
        yield ""
        rows = [(mode, *map(_format_spread, spreads.values())) for mode, spreads in dataset.sessions.items()]
        yield from _format_table([("by session", *SESSION_NAMES), *rows], right=())
    yield from dataset.notes


def _format_spread(spread: Spread) -> str:
    return f"{spread.mean:.3f} ({spread.low:.3f} to {spread.high:.3f})"


def _format_scores(name: str, measures: Measures) -> tuple[str, ...]:
    spreads: list[Spread] = [getattr(measures, measure) for measure in MEASURES]
    shown = map(_format_spread, spreads)
    if not isinstance(measures, Scores):
        return (name, *shown, "", "")
    return (
        name,
        *shown,
        f"{_format_number(measures.latency_ms.p50)} ms",
        f"{_format_number(measures.latency_ms.p95)} ms",
    )


def _format_row(figure: Figure) -> tuple[str, ...]:
    target = "" if figure.target is None else f"{figure.target.bound} {_format_number(figure.target.value)}"
    if figure.value is None:
        return figure.name, "-", "", "", target, figure.verdict
    value = f"{_format_number(figure.value)} {figure.unit}"
    return figure.name, value, _format_range(figure), str(figure.samples), target, figure.verdict


def _format_share(figure: Figure) -> tuple[str, ...]:
    name, value, _, _, target, verdict = _format_row(figure)
    count = "" if figure.count is None else f"{figure.count:,} of {figure.samples:,}"
    return name, value, count, target, verdict


def _format_notes(figures: Sequence[Figure]) -> Iterator[str]:
    for figure in figures:
        if figure.note:
            yield f"{figure.name}: {figure.note}"


def _format_range(figure: Figure) -> str:
    return "" if figure.samples < 2 else f"{_format_number(figure.low)} to {_format_number(figure.high)}"


def _format_number(value: float | None) -> str:
    if value is None:
        return "-"
    return f"{value:,.0f}" if abs(value) >= 1_000 else f"{value:g}"


def _format_table(rows: list[tuple[str, ...]], right: Collection[int] = frozenset({1, 3})) -> Iterator[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        cells = [cell.rjust(width) if column in right else cell.ljust(width)
                 for column, (cell, width) in enumerate(zip(row, widths, strict=True))]  # fmt: skip
        yield _GAP.join(cells).rstrip()
