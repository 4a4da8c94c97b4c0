"""The start hook's reminder about the review queue. That of a long queue appears at most once a week."""

import time
from contextlib import suppress
from pathlib import Path

from cortex import settings
from cortex.base import ids, limits
from cortex.base.plurals import format_count
from cortex.base.system import machine
from cortex.db.connect import query_integer
from cortex.errors import CortexError
from cortex.hooks import folders
from cortex.hooks.recall_from_file import HookFiles
from cortex.memory.facts.lookup import FROM
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import UNSHARED_KEY
from cortex.memory.prompts.hook_query import HookQuery
from cortex.memory.updates.reading import Source

MENTION_SECONDS = 7 * 86_400
# Querying a server delays the session start. If its review queue was short, wait this long before asking again.
NODE_ASKED_SECONDS = 86_400
# The number of revisions to check in a quick first count. Most sessions find a short queue and stop there.
QUICK_REVISIONS = 200
# Within this time, a short queue is recounted only if enough facts were stored to make it long.
RECOUNT_SECONDS = 3_600


def describe_queue(files: HookFiles, project: str) -> str | None:
    config = files.settings
    path = settings.home() / "hooks" / "review" / ids.uuid8(config.place.name)
    if 0 < _read_due(path) - time.time() <= MENTION_SECONDS:
        return None
    count = _count_waiting(files, project)
    is_long = count >= limits.REVIEW_MENTION_ITEMS
    if is_long or config.url is not None:
        try:
            folders.make_folder(settings.home(), "review")
            path.write_text(str(time.time() + (MENTION_SECONDS if is_long else NODE_ASKED_SECONDS)), encoding="ascii")
        except OSError:  # if the time cannot be recorded, every session would show the line
            return None
    if is_long:
        return f"Cortex: {count} items are waiting for `cortex review`."
    if config.url is not None and (unshared := _count_unshared(files, project)):
        return f"Cortex: `cortex review` has {format_count(unshared, 'fact')} that your team does not have yet."
    return None


def _count_unshared(files: HookFiles, project: str) -> int:
    """Count the private facts that wait to be shared. Even one deserves a reminder, because nothing else sends it."""
    with files.read_sources(HookQuery(project=project)) as reading:
        if reading is None:
            return 0
        sources, now = reading
        visible, bindings = build_system_filters((project,)).to_visible_sql(TimeView(now))
        query = f"""SELECT count(*) {FROM} WHERE {visible} AND instr(r.meta, '"{UNSHARED_KEY}"')"""
        return query_integer(sources[-1].tx, query, bindings)


def _read_due(path: Path) -> float:
    try:
        return float(path.read_bytes())
    except OSError, ValueError:
        return 0.0


def _count_waiting(files: HookFiles, project: str) -> int:
    config = files.settings
    count = 0
    if config.url is not None:
        from cortex.hooks import recall_from_node  # importing it takes longer than reading a database

        with suppress(CortexError):  # the server is slow or away
            count = recall_from_node.count_review(config, project)
    with files.read_sources(HookQuery(project=project)) as reading:
        if reading is None:
            return count
        sources, now = reading
        record = settings.home() / "hooks" / "review-counts" / ids.uuid8(f"{config.db} {project}")
        revisions = sum(query_integer(source.tx, "SELECT coalesce(max(id), 0) FROM revision") for source in sources)
        if config.url is None and _is_still_short(record, revisions):
            return 0
        count += _count_in_files(sources, now, config.agent or machine.get_user_name(), count)
    with suppress(OSError):  # the next session counts again
        folders.make_folder(settings.home(), "review-counts")
        record.write_text(f"{time.time():.0f} {count} {revisions}", encoding="ascii")
    return count


def _is_still_short(record: Path, revisions: int) -> bool:
    try:
        counted_at, count, earlier_revisions = map(int, record.read_bytes().split())
    except OSError, ValueError:
        return False
    is_recent = abs(time.time() - counted_at) < RECOUNT_SECONDS
    return is_recent and 0 <= revisions - earlier_revisions < limits.REVIEW_MENTION_ITEMS - count


def _count_in_files(sources: list[Source], now: str, reviewer: str, on_node: int) -> int:
    from cortex.memory.review import waiting  # most sessions do not count
    from cortex.memory.review.rows import REVIEW_REVISIONS_MAX

    count = waiting.count_cases(sources, now, reviewer=reviewer, size=QUICK_REVISIONS).pending
    if on_node + count < limits.REVIEW_MENTION_ITEMS:
        return count
    return waiting.count_cases(sources, now, reviewer=reviewer, size=REVIEW_REVISIONS_MAX).pending
