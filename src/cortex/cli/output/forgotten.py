"""The preview and the outcome of erasing or retracting many facts."""

from collections.abc import Iterator

from cortex.base.plurals import counted
from cortex.cli.output import facts
from cortex.cli.terminal import Screen, one_line
from cortex.ops.facts.forget_many import ForgottenFacts
from cortex.ops.facts.retract_many import RetractedFacts

_PREVIEW_CHARS = 300


def render_removed(result: ForgottenFacts | RetractedFacts, screen: Screen) -> Iterator[str]:
    """List the newest selected facts, unless they were erased, and the number removed."""
    for fact in result.newest:
        yield from facts.wrap_fact(fact, screen, _PREVIEW_CHARS)
    if result.newest and (more := result.facts - len(result.newest)):
        yield f"and {more:,} more"
    if not result.facts:
        yield "no matching facts"
    elif result.state == "retracted":
        yield f"{counted(result.facts, 'fact')} retracted"
    elif isinstance(result, ForgottenFacts) and result.state != "preview":
        yield f"{counted(result.facts, 'fact')} forgotten ({result.state})"
    if result.note:
        yield one_line(result.note)
