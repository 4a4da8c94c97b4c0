"""Facts that fade out of briefings: status reports, boilerplate, old tasks and patterns without evidence.

Search still finds them.
"""

from collections.abc import Sequence
from datetime import timedelta

from cortex.base import times
from cortex.documents.stored import file_parts
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.recall import ranks
from cortex.memory.updates import reading
from cortex.memory.updates.reading import Source

STATUS_DAYS = 2
TASK_DAYS = 14


def build_lasting_condition(view: TimeView) -> tuple[str, dict[str, str]]:
    is_open_ended = f"r.valid_until IS NULL AND (r.key IS NULL OR {file_parts.HAS_RECORD_KEY})"
    is_old_task = f"r.type = 'task' AND r.valid_from <= :tasks_fade AND {is_open_ended}"
    return f"{reading.LASTING} AND NOT ({is_old_task})", {"tasks_fade": subtract_days(view, TASK_DAYS)}


def split_faded(
    sources: Sequence[Source], view: TimeView, facts: Sequence[Fact], *, is_asked: bool = False
) -> tuple[list[Fact], list[Fact]]:
    """Split facts into lasting facts and fallbacks, and drop faded facts. Fallbacks appear if nothing else matches.

    If the facts were asked for, an old task is a fallback: it may still be open.
    """
    traits = reading.read_traits(sources, facts) if facts else {}
    status_fades = subtract_days(view, STATUS_DAYS)
    tasks_fade = subtract_days(view, TASK_DAYS)
    lasting = []
    passing = []
    for fact in facts:
        if fact.type == "pattern" and not fact.pinned and _is_unsupported(sources, view, fact):
            continue
        trait = traits.get(fact.id)
        is_old_task = fact.type == "task" and fact.stated_at <= tasks_fade and _is_open_ended(fact)
        if fact.pinned or ranks.is_learned(fact) or ranks.is_repeated(fact) or not (trait or is_old_task):
            lasting.append(fact)
        elif (is_asked or not is_old_task) and (trait != reading.STATUS or fact.stated_at > status_fades):
            passing.append(fact)
    return lasting, passing


def keep_as_later(sources: Sequence[Source], view: TimeView, facts: Sequence[Fact]) -> list[Fact]:
    """Return the facts that may be shown as updates. A likely status or old task may be the only record of a change."""
    lasting = split_faded(sources, view, facts)[0]
    lasting_ids = {fact.id for fact in lasting}
    others = [fact for fact in facts if fact.id not in lasting_ids and fact.type != "pattern"]
    if not others:
        return lasting
    from cortex.memory.updates import status  # imported lazily, since few links lead to such facts

    traits = reading.read_traits(sources, others)
    reports = (fact for fact in others if not (fact.type == "task" and status.is_open_task(fact.content)))
    return [*lasting, *(fact for fact in reports if traits.get(fact.id) != reading.STATUS)]


def _is_open_ended(task: Fact) -> bool:
    """Check whether a task has neither an end nor a fact key that its author chose."""
    return task.valid_until is None and (task.key is None or file_parts.is_record_key(task.key, task.meta))


def _is_unsupported(sources: Sequence[Source], view: TimeView, pattern: Fact) -> bool:
    from cortex.sessions.episodes import queries  # imported lazily, since few databases have patterns

    return queries.is_unsupported((source.tx for source in sources), view, pattern)


def subtract_days(view: TimeView, days: int) -> str:
    assert view.as_of is not None, "a briefing is for a point in time"
    try:
        return times.to_stored(times.parse(view.as_of) - timedelta(days=days))
    except OverflowError:
        return ""
