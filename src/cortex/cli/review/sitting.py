"""The main loop of an interactive review, and the layout of its page."""

import os
import shutil
from typing import Any

from cortex.base.plurals import format_count
from cortex.base.system.invocation import get_current_folder
from cortex.cli import exit_codes, terminal
from cortex.cli.output.review import format_item
from cortex.cli.review import keyboard
from cortex.cli.review.session import DIGITS, SHARE, ReviewSession
from cortex.cli.run import call_operation
from cortex.cli.terminal import Screen
from cortex.memory.ops.review.model import NO_ITEMS_BUT_INCOMPLETE, REVIEW_ITEMS_MAX, ListReview, ReviewItem
from cortex.ops.operation import Request
from cortex.sessions.learning.model import MAY_BE_ERASED
from cortex.settings import Settings, known_folders

_ALTERNATE_SCREEN = b"\x1b[?1049h"
_NORMAL_SCREEN = b"\x1b[?1049l"
_CLEAR = b"\x1b[H\x1b[2J"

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


def review_at_terminal(settings: Settings, request: ListReview) -> int:

    def call(review_request: Request[Any]) -> Any:
        return call_operation(settings, review_request)

    def fit(items: list[ReviewItem]) -> int:
        return count_fitting(items, terminal.detect_screen(), shutil.get_terminal_size().lines)

    shared: list[str] = []

    def share(ids: list[str]) -> list[str]:
        from cortex.cli import team  # few reviews share a fact

        result = team.share_facts(settings, ids)
        lines = team.format_shared(result)
        warnings = list(team.list_warnings(result))
        shared.extend([*lines, *warnings])
        return [*(lines if len(lines) == 1 else [f"Shared {format_count(len(lines), 'fact')}."]), *warnings]

    checkout = known_folders.find_checkout(get_current_folder())
    session = ReviewSession(call, request, keyboard.edit_text, fit, share if checkout and checkout.git_dir else None)
    session.load_page()
    if _has_held_facts(session):
        from cortex.cli.review.held import ask_about_held  # few reviews need the learning package

        ask_about_held(settings)
        session.load_page()
    if not session.page and session.unchecked:
        terminal.say([NO_ITEMS_BUT_INCOMPLETE, *map(terminal.one_line, session.unchecked)])
        return exit_codes.REFUSED
    if not session.page:
        terminal.say(["Nothing to review.", *map(terminal.one_line, session.queue.notes)])
        return exit_codes.DONE
    if not session.queue.may_decide:
        session.messages = ["On shared facts, you can only propose decisions. An admin must confirm them."]
    _emit_control(_ALTERNATE_SCREEN)
    try:
        with keyboard.switch_line_mode(by_line=False):
            _read_keys(session)
    finally:
        _emit_control(_NORMAL_SCREEN)
        if session.decided or not session.proposed:
            terminal.say([f"Decided {format_count(session.decided, 'item')}."])
        if session.proposed:
            terminal.say([f"Proposed an action for {format_count(session.proposed, 'item')}."])
        terminal.note(map(terminal.one_line, dict.fromkeys([*shared, *session.failures, *session.unchecked])))
    return exit_codes.REFUSED if session.failures or session.unchecked else exit_codes.DONE


def _has_held_facts(session: ReviewSession) -> bool:
    has_candidates = any(group.kind == "unconfirmed" and group.pending for group in session.queue.groups)
    if session.request.kinds or not has_candidates:
        return False
    items = session.call(ListReview(kinds=["unconfirmed"], limit=REVIEW_ITEMS_MAX)).items
    return any(shown.quote and shown.quote.doubt == MAY_BE_ERASED for item in items for shown in item.facts)


def _read_keys(session: ReviewSession) -> None:
    while True:
        _show(_draw_page(session, terminal.detect_screen()))
        key = keyboard.read_key()
        if key.lower() == keyboard.QUIT or (key == keyboard.ENTER and not session.page):
            return
        if key == "?":
            _show([*HELP, "", "Press any key."])
            keyboard.read_key()
        elif key == " " and session.page:
            _show_paged(_draw_item(session.page[session.current], terminal.detect_screen()))
        else:
            session.press(key)


def _show_paged(lines: list[str]) -> None:
    step = max(1, shutil.get_terminal_size().lines - 3)
    for start in range(0, len(lines), step):
        _show([*lines[start : start + step], "", "Space: more · other keys: back"])
        if keyboard.read_key() != " ":
            return


def _show(lines: list[str]) -> None:
    _emit_control(_CLEAR)
    terminal.say(lines)


def _emit_control(sequence: bytes) -> None:
    """Write a control sequence if the terminal supports them. Otherwise pages are printed one after another."""
    if os.environ.get("TERM") != "dumb" and (os.name != "nt" or "WT_SESSION" in os.environ):
        terminal.emit(sequence)


def count_fitting(items: list[ReviewItem], screen: Screen, height: int) -> int:
    """Count the items that fit on the screen. A bulk action must never affect an item that the user cannot see."""
    used = _FRAME_LINES
    for count, item in enumerate(items):
        used += len(format_item(item, screen, _measure_width(screen)))
        if used > height:
            return max(count, 1)
    return len(items)


def _draw_page(session: ReviewSession, screen: Screen) -> list[str]:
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


def _draw_item(item: ReviewItem, screen: Screen) -> list[str]:
    return format_item(item, screen, _measure_width(screen), in_full=True)


def _measure_width(screen: Screen) -> int:
    return max(_WIDTH_MIN, (screen.width or 0) - _MARGIN)


def _wrap(texts: list[str], width: int) -> list[str]:
    return [line for text in texts for line in terminal.wrap(terminal.one_line(text), width) or [""]]
