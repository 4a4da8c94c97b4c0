"""Text output of review items, each with its facts and its evidence."""

import shlex
from collections import Counter
from collections.abc import Iterator
from itertools import zip_longest

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.quoting import abridge
from cortex.cli import terminal
from cortex.cli.output.facts import format_evidence
from cortex.cli.terminal import Screen
from cortex.memory.gate import labels, scopes
from cortex.memory.gate.browsing import find_file, locate_in_file
from cortex.memory.ops.review.model import (
    NO_ITEMS_BUT_INCOMPLETE,
    ReviewFact,
    ReviewItem,
    ReviewOutcome,
    ReviewQueue,
)
from cortex.memory.recall.fact_lines import format_age

# Limits for the compact layout, which shows several items per page.
FACT_LINES_MAX = 5
DIFF_LINES_MAX = 12
# At this width or more, an older and a newer fact are shown side by side.
COLUMNS_WIDTH_MIN = 76
# Without a terminal or --limit, the review lists items in up to this many lines.
SUMMARY_LINES_MAX = 32
_SUMMARY_WIDTH = 96
_SUMMARY_CHARS = 170
_SUMMARY_FACTS = 3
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
    place = locate_in_file(fact) or (fact.key and f"key {fact.key}")
    details = [shorten_id(fact.id), fact.project, *filter(None, [place]), fact.actor]
    details.append(format_age(fact.valid_from, screen.now))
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
    if item.admission is not None and (item.admission.votes_for or item.admission.votes_against):
        yield f"Votes: {item.admission.votes_for} for, {item.admission.votes_against} against"
    if (objection := item.facts[0].fact.objection) is not None:
        reasons = [evidence.describe() for evidence in item.contradictions] or [f"“{objection.reason}”"]
        yield from (f"{objection.name_voters(objection.agent)}: {reason}" for reason in reasons)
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
        yield _format_actions(item)
        yield from (
            f"    {line}" for line in format_item(item, screen, (screen.width or _PIPE_WIDTH) - 4, in_full=True)
        )
    yield from _format_footer(queue, len(queue.items))


def _format_actions(item: ReviewItem) -> str:
    return f"  {item.id}  {' | '.join(action.name for action in item.actions)}{'  (optional)' * item.optional}"


def format_summary(queue: ReviewQueue, items: list[ReviewItem], screen: Screen) -> Iterator[str]:
    """Yield the size of each kind, and the first items in brief. A file gets one item, to leave room for others."""
    for group in sorted(queue.groups, key=lambda group: not group.pending):
        pending = group.pending
        yield f"{group.title} (--kind {group.kind}): {pending:,} pending, {group.count - pending:,} optional"
    subjects = [(item.kind, item.optional, find_file(item.facts[0].fact) or item.id) for item in items]
    counts = Counter(subjects)
    room = SUMMARY_LINES_MAX
    listed = 0
    for subject, count in counts.items():
        lines = ["", *_format_brief_item(items[subjects.index(subject)], screen)]
        if count > 1:
            lines.append(f"    That file has at least {format_count(count - 1, 'more item')} of this kind.")
        room -= len(lines)
        if room < 0 and listed:
            break
        listed += 1
        yield from lines
    if items:
        yield ""
        yield "To list items in full, add --limit N or --json. --kind and --offset select among them."
    if any(kind == "stale" and count > 1 for (kind, _, _), count in counts.items()):
        yield "If a file is only a record of the past, `cortex document end FILE` ends its facts."
    yield from _format_footer(queue, listed)


def _format_brief_item(item: ReviewItem, screen: Screen) -> Iterator[str]:
    yield _format_actions(item)
    facts = []
    for shown in item.facts[:_SUMMARY_FACTS]:
        fact = structs.replace(shown.fact, content=abridge(shown.fact.content, _SUMMARY_CHARS), anchors=[])
        facts.append(structs.replace(shown, fact=fact))
    yield from (f"    {line}" for line in format_item(structs.replace(item, facts=facts), screen, _SUMMARY_WIDTH))
    if more := len(item.facts) - len(facts):
        yield f"    … and {format_count(more, 'more fact')}"


def _format_footer(queue: ReviewQueue, listed: int) -> Iterator[str]:
    if not queue.waiting:
        yield NO_ITEMS_BUT_INCOMPLETE if queue.incomplete else "Nothing to review."
    else:
        yield (
            f"{queue.describe_counts()}; {listed} listed. To decide, run `cortex review ITEM "
            "--decide ACTION`, or `cortex review` at a terminal."
        )
    if queue.older is not None:
        yield f"For older facts add --before={shlex.quote(terminal.one_line(queue.older))}"
    yield from map(terminal.one_line, queue.notes)


def format_outcome(result: ReviewOutcome, _screen: Screen) -> Iterator[str]:
    for outcome in result.outcomes:
        yield terminal.one_line(f"{outcome.item} failed: {outcome.summary}" if outcome.error else outcome.summary)
    yield from map(terminal.one_line, result.notes)
