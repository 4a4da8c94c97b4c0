"""Text output of the facts that a hook would add to a prompt."""

from collections.abc import Iterator

from cortex.base.ids import short
from cortex.cli.terminal import Screen, one_line
from cortex.memory.prompts.selection import HookFacts


def render_hook_facts(selected: HookFacts, screen: Screen) -> Iterator[str]:
    for fact in selected.facts:
        yield f"{short(fact.id)}  {one_line(selected.passages.get(fact.id, fact.content))}"
    if not selected.facts:
        yield "a hook would add nothing"
    for note in selected.notes:
        yield f"note: {one_line(note)}"
