"""The start hook's line about the review queue, at most once a week for each memory."""

import time
from contextlib import closing, suppress
from pathlib import Path

from cortex import ids, settings
from cortex.errors import CortexError, Forbidden
from cortex.integrations.hooks import folders
from cortex.integrations.hooks.events import Event
from cortex.integrations.hooks.recall_from_file import HookFiles, HookQuery
from cortex.memory.project_location import locate_project
from cortex.memory.review import waiting
from cortex.memory.review.rows import REVIEW_REVISIONS_MAX
from cortex.settings import Settings
from cortex.system import machine

MENTION_SECONDS = 7 * 86_400
# Asking a node delays the session, so a short queue is not asked for again at once.
NODE_ASKED_SECONDS = 86_400
# Most sessions find a short queue, and they look no further than this.
QUICK_REVISIONS = 200


def describe_queue(event: Event, flags: dict[str, str]) -> str | None:
    """The line, if enough items wait and it was not shown this week."""
    try:
        chosen = settings.load(flags=flags, cwd=event.folder)
    except Forbidden:  # the briefing has said why
        return None
    path = settings.home() / "hooks" / "review" / ids.uuid8(chosen.url or str(chosen.db))
    if 0 < _read_due(path) - time.time() <= MENTION_SECONDS:
        return None
    count = _count_waiting(chosen, locate_project(chosen, event.folder).name)
    is_long = count >= waiting.MENTION_FROM_ITEMS
    if is_long or chosen.url is not None:
        try:
            folders.make_folder(settings.home(), "review")
            path.write_text(str(time.time() + (MENTION_SECONDS if is_long else NODE_ASKED_SECONDS)), encoding="ascii")
        except OSError:  # without a place to remember it, every session would show it
            return None
    return f"Cortex: {count} items wait for `cortex review`." if is_long else None


def _read_due(path: Path) -> float:
    try:
        return float(path.read_bytes())
    except (OSError, ValueError):
        return 0.0


def _count_waiting(chosen: Settings, project: str) -> int:
    count = 0
    if chosen.url is not None:
        from cortex.integrations.hooks import recall_from_node  # takes longer to import than a file takes to read

        with suppress(CortexError):  # the node is slow, or of a version without the review
            count = recall_from_node.count_review(chosen, project)
    with closing(HookFiles(chosen)) as files, files.read_sources(HookQuery(project=project)) as reading:
        if reading is None:
            return count
        for size in (QUICK_REVISIONS, REVIEW_REVISIONS_MAX):
            own = waiting.count_cases(*reading, reviewer=chosen.agent or machine.user_name(), size=size)
            if count + own < waiting.MENTION_FROM_ITEMS:
                break
    return count + own
