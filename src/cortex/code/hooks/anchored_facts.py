"""Anchored facts in hook replies. Anchors are checked on this machine, even if the facts come from a server."""

import time
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path

from cortex.base import limits, times
from cortex.code.hooks.code_questions import HookQuestions
from cortex.hooks.events import Event
from cortex.hooks.recall import ARRANGE_ANCHORS
from cortex.memory.anchors import stored
from cortex.memory.anchors.briefing import BriefingAnchors, choose_nearby
from cortex.memory.anchors.with_later import FactLine, group_lines
from cortex.memory.model import Fact
from cortex.memory.prompts.hook_query import HookFacts
from cortex.memory.recall.arranging import resolve_later
from cortex.settings import Settings

# After this time, the briefing is sent with its anchors unchecked.
CHECK_SECONDS = 0.5 * limits.HOOK_SECONDS
_SHOWN_CHARS_MAX = 300


@ARRANGE_ANCHORS.fill
def arrange_briefing(settings: Settings, event: Event, found: HookFacts, anchored: Sequence[Fact]) -> list[Fact]:
    """Add anchor states to the selected facts, and add the `anchored` facts about the folder's current work."""
    anchors = BriefingAnchors()
    if settings.code_enabled != "off":
        deadline = time.monotonic() + CHECK_SECONDS
        questions = HookQuestions(settings, event.host, event.folder, deadline, may_register=False)
        anchors.nearby = choose_nearby(anchored, questions.select_anchors(stored.collect_records(anchored), []))
        anchors.states = questions.check_anchors(stored.collect_records([*anchors.nearby, *found.facts]))
    return anchors.attach_states(anchors.add_nearby(found.facts, frozenset(found.unvouched)))


def list_edit_lines(
    questions: HookQuestions, anchored: HookFacts, paths: list[Path]
) -> Iterator[tuple[int, list[FactLine]]]:
    """For each fact whose cited code an edit changed, yield a checksum and the lines for it and its newer facts.

    The checksum changes when the fact should be shown again.
    """
    states = questions.select_edited(stored.collect_records(anchored.facts), paths)
    citing = stored.select_citing(anchored.facts, states)
    later = resolve_later(anchored.facts, anchored.later)
    for group in group_lines(citing, later, times.parse(times.now()), _SHOWN_CHARS_MAX):
        versions = [(fact.id, fact.revision, [anchor.state for anchor in fact.anchors]) for fact, _ in group]
        yield zlib.crc32(repr(versions).encode()), group
