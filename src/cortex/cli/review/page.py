"""The layout of a review page."""

from cortex.cli import terminal
from cortex.cli.output.review import format_item
from cortex.cli.review.session import DIGITS, SHARE, ReviewSession
from cortex.cli.terminal import Screen
from cortex.memory.ops.review.model import ReviewItem

# The lines used by the heading, the key legend, two messages, and the blank lines between them.
_FRAME_LINES = 7
_MARGIN = 4
_WIDTH_MIN = 20

HELP = (
    "A letter decides the selected item. A capital letter decides the whole page.",
    "It replaces no possibly related pair, and accepts no proposal with a vote against it.",
    "",
    "1-9, 0, arrows  select another item",
    "Enter           accept the agent's proposal",
    "Space           show the selected item in full",
    "g, G            share the item or the page through git (`cortex share`); undo it with git",
    "s, S            skip the item or the page until the next review",
    "u               undo the last decision",
    "q               quit; your decisions are already saved",
    "",
    "Keeping, confirming, editing or pinning a fact also counts as your vote for it.",
)


def count_fitting(items: list[ReviewItem], screen: Screen, height: int) -> int:
    """Count the items that fit on the screen. A bulk action must never affect an item that the user cannot see."""
    used = _FRAME_LINES
    for count, item in enumerate(items):
        used += len(format_item(item, screen, _measure_width(screen)))
        if used > height:
            return max(count, 1)
    return len(items)


def draw_page(session: ReviewSession, screen: Screen) -> list[str]:
    width = _measure_width(screen)
    queue = session.queue
    if not session.page:
        return _wrap([*session.messages, "", "You have reached the end. u undo · q quit"], width)
    current = session.page[session.current]
    group = next(group for group in queue.groups if group.kind == current.kind)
    heading = f"{group.title}: {group.count}  ({queue.describe_counts()}{', and older facts' * bool(queue.older)})"
    lines = [screen.line([(heading, True)]), "This item needs no decision." if current.optional else ""]
    for position, item in enumerate(session.page):
        is_current = position == session.current
        result = None if is_current else session.results.get(position)
        body = format_item(item, screen, width) if result is None else [terminal.one_line(result)]
        margins = [f"{'>' if is_current else ' '}{DIGITS[position]}  ", *[" " * _MARGIN] * (len(body) - 1)]
        lines += [screen.line([(margin + line, is_current)]) for margin, line in zip(margins, body, strict=True)]
    keys = [f"{action.key} {action.label}" for action in current.actions] + ["Enter accept"] * bool(current.proposal)
    keys += [f"{SHARE} share"] * session.can_share(current)
    footer = [" · ".join(keys), "Shift: whole page · 1-0 select · s skip · u undo · q quit · ? help"]
    return [*lines, "", *_wrap([*session.messages, *queue.notes, *footer], width + _MARGIN)]


def draw_item(item: ReviewItem, screen: Screen) -> list[str]:
    return format_item(item, screen, _measure_width(screen), in_full=True)


def _measure_width(screen: Screen) -> int:
    return max(_WIDTH_MIN, (screen.width or 0) - _MARGIN)


def _wrap(texts: list[str], width: int) -> list[str]:
    return [line for text in texts for line in terminal.wrap(terminal.one_line(text), width) or [""]]
