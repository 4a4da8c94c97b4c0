"""Text output of review items, each with its facts and its evidence."""

import shlex
from collections.abc import Iterator
from itertools import zip_longest

from cortex.base.ids import shorten_id
from cortex.cli import terminal
from cortex.cli.output.facts import format_evidence
from cortex.cli.terminal import Screen
from cortex.memory.gate import labels, scopes
from cortex.memory.recall.fact_lines import format_age
from cortex.ops.review.model import NO_ITEMS_BUT_INCOMPLETE, ReviewFact, ReviewItem, ReviewOutcome, ReviewQueue

# Limits for the compact layout, which shows several items per page.
FACT_LINES_MAX = 5
DIFF_LINES_MAX = 12
# At this width or more, an older and a newer fact are shown side by side.
COLUMNS_WIDTH_MIN = 76
_PIPE_WIDTH = 1 << 20
_GAP = " │ "


def format_item(item: ReviewItem, screen: Screen, width: int, *, in_full: bool = False) -> list[str]:
    roles = {one.role for one in item.facts}
    if roles in ({"older", "newer"}, {"before", "now"}) and (screen.width or 0) >= COLUMNS_WIDTH_MIN:
        half = (width - len(_GAP)) // 2
        sides = [[one for one in item.facts if (one.role in ("newer", "now")) == is_new] for is_new in (False, True)]
        left, right = ([line for one in side for line in _format_fact(one, screen, half, in_full)] for side in sides)
        pairs = zip_longest(left, right, fillvalue="")
        lines = [f"{one}{' ' * (half - terminal.count_cells(one))}{_GAP}{other}".rstrip() for one, other in pairs]
    else:
        lines = [line for one in item.facts for line in _format_fact(one, screen, width, in_full)]
    for remark in _list_remarks(item):
        lines += terminal.wrap(terminal.one_line(remark), width)
    diff = [
        line
        for anchor in item.facts[0].fact.anchors
        if anchor.diff
        for line in terminal.format_block(anchor.diff, "| ")
    ]
    fitted = ["".join(text for text, _ in terminal.cut([(line, False)], width)) for line in diff]
    return lines + (diff if in_full else _truncate_lines(fitted, DIFF_LINES_MAX))


def _format_fact(shown: ReviewFact, screen: Screen, width: int, in_full: bool) -> list[str]:
    fact = shown.fact
    label = "" if shown.role == "fact" else f"{shown.role}: "
    text = terminal.wrap(label + terminal.one_line(fact.content), width)
    flags = {"private": shown.private, "pinned": fact.pinned, fact.verdict: fact.verdict != "none"}
    flags |= dict.fromkeys(labels.list_doubts(fact), True)
    key = [] if fact.key is None else [f"key {fact.key}"]
    details = [shorten_id(fact.id), fact.project, *key, fact.actor, format_age(fact.valid_from, screen.now)]
    details += filter(None, [scopes.describe_scope(fact)])
    about = terminal.one_line(", ".join([*details, *(name for name, is_set in flags.items() if is_set)]))
    lines = text if in_full else _truncate_lines(text, FACT_LINES_MAX)
    if terminal.count_cells(joined := f"{lines[-1]}  ({about})") <= width:
        lines = [*lines[:-1], joined]
    else:
        lines += terminal.wrap(f"({about})", width)
    return lines + [
        line for one in format_evidence(shown.quote, shown.user_repeats) for line in terminal.wrap(one, width)
    ]


def _list_remarks(item: ReviewItem) -> Iterator[str]:
    if item.why:
        yield item.why
    if item.wording is not None:
        yield f"Proposed wording: “{item.wording}”"
    if (objection := item.facts[0].fact.objection) is not None:
        yield f"{objection.name_voters(objection.agent)}: “{objection.reason}”"
    if item.proposal is not None:
        label = next(action.label for action in item.actions if action.name == item.proposal.action)
        yield f"{item.proposal.agent} proposes: {label}"


def _truncate_lines(lines: list[str], limit: int) -> list[str]:
    return lines if len(lines) <= limit else [*lines[: limit - 1], f"… {len(lines) - limit + 1} more lines (Space)"]


def format_queue(queue: ReviewQueue, screen: Screen) -> Iterator[str]:
    titles = {group.kind: f"{group.title} ({group.count})" for group in queue.groups}
    for item in queue.items:
        if item.kind in titles:
            yield titles.pop(item.kind)
        yield f"  {item.id}  {' | '.join(action.name for action in item.actions)}{'  (optional)' * item.optional}"
        yield from (
            f"    {line}" for line in format_item(item, screen, (screen.width or _PIPE_WIDTH) - 4, in_full=True)
        )
    if not queue.waiting:
        yield NO_ITEMS_BUT_INCOMPLETE if queue.incomplete else "Nothing to review."
    else:
        yield (
            f"{queue.describe_counts()}; {len(queue.items)} listed. To decide, run `cortex review ITEM "
            "--decide ACTION`, or `cortex review` at a terminal."
        )
    if queue.older is not None:
        yield f"For older facts add --before={shlex.quote(terminal.one_line(queue.older))}"
    yield from map(terminal.one_line, queue.notes)


def format_outcome(result: ReviewOutcome, _screen: Screen) -> Iterator[str]:
    for outcome in result.outcomes:
        yield terminal.one_line(f"{outcome.item} failed: {outcome.summary}" if outcome.error else outcome.summary)
    yield from map(terminal.one_line, result.notes)
