"""What anchors add to hooks. They are checked on this machine, also where the facts come from a node."""

import time
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path

from msgspec import structs

from cortex import limits, times
from cortex.integrations.hooks.code_questions import HookQuestions
from cortex.integrations.hooks.events import Event
from cortex.memory.anchors import stored
from cortex.memory.anchors.briefing import BriefingAnchors, choose_nearby
from cortex.memory.model import Fact
from cortex.memory.prompts.selection import HookFacts
from cortex.memory.recall.fact_lines import format_line
from cortex.quoting import abridge
from cortex.settings import Settings

# After this a briefing goes out with its anchors unchecked.
CHECK_SECONDS = 0.5 * limits.HOOK_SECONDS
_SHOWN_CHARS_MAX = 300


def arrange_briefing(settings: Settings, event: Event, found: HookFacts, anchored: Sequence[Fact]) -> list[Fact]:
    """The found facts with their anchors' states, and those of `anchored` that are about the work in the folder."""
    anchors = BriefingAnchors()
    if settings.code_enabled != "off":
        deadline = time.monotonic() + CHECK_SECONDS
        questions = HookQuestions(settings, event.host, event.folder, deadline, may_register=False)
        anchors.nearby = choose_nearby(anchored, questions.select_anchors(stored.collect_records(anchored), []))
        anchors.states = questions.check_anchors(stored.collect_records([*anchors.nearby, *found.facts]))
    return anchors.attach_states(anchors.add_nearby(found.facts, frozenset(found.unvouched)))


def list_edit_lines(questions: HookQuestions, anchored: Sequence[Fact], paths: list[Path]) -> Iterator[tuple[int, str]]:
    """A line for each fact about the edited files, with a checksum that changes when the fact is news again."""
    now = times.parse(times.now())
    for fact in stored.select_citing(anchored, questions.select_anchors(stored.collect_records(anchored), paths)):
        checksum = zlib.crc32(repr((fact.id, fact.revision, [anchor.state for anchor in fact.anchors])).encode())
        yield checksum, format_line(structs.replace(fact, content=abridge(fact.content, _SHOWN_CHARS_MAX)), now)
