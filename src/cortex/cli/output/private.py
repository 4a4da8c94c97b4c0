"""Text output of the commands for private facts."""

from collections.abc import Iterator

from cortex.base.ids import short
from cortex.base.quoting import abridge
from cortex.cli.terminal import Screen, one_line
from cortex.ops.private.sharing import SharedFacts

_SHOWN_CHARS = 70


def format_shared(result: SharedFacts, _screen: Screen) -> Iterator[str]:
    for fact in result.facts:
        yield f"shared  {short(fact.private_id)} as {short(fact.id)}  {one_line(abridge(fact.content, _SHOWN_CHARS))}"
