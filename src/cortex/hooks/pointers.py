"""Pointers: one line for each long text that may concern a prompt. The agent opens those that matter."""

import zlib
from collections.abc import Callable, Iterable
from typing import NamedTuple

from cortex import settings
from cortex.base import token_count
from cortex.base.quoting import escape_tags
from cortex.hooks import activity, sessions
from cortex.hooks.conversation import Conversation
from cortex.hooks.events import Event
from cortex.memory.model import Fact
from cortex.settings import Settings

# An agent opens most of what it is offered, so a prompt gets few pointers of each kind.
POINTERS_MAX = 2
LABEL_CHARS = 90


class Pointer(NamedTuple):
    """A fact and its line. `target` names the text that it leads to."""

    fact: Fact
    line: str
    target: str


def describe_show(config: Settings) -> str:
    has_tool = not {"memory", "all"}.isdisjoint(config.mcp_tools)
    return "the tool cortex_show" if has_tool else "`cortex show ID`"


def offer_pointers(
    config: Settings,
    event: Event,
    project: str,
    pointers: Iterable[Pointer],
    *,
    heading: str,
    max_tokens: int,
    is_known: Callable[[Conversation, Fact], bool],
) -> list[str]:
    """Return a reply with the first pointers that fit, except those that the session was offered or does not need."""
    text = heading
    offered: list[Fact] = []
    with sessions.open_session_state(settings.home(), event.context) as state:
        conversation = Conversation(event, state)
        for pointer in pointers:
            longer = f"{text}\n{pointer.line}"
            if token_count.count(escape_tags(longer)) > max_tokens:
                break
            checksum = zlib.crc32(f"pointer {pointer.target}".encode())
            if checksum not in state.told and not is_known(conversation, pointer.fact):
                sessions.mark_shown(state, [checksum])
                offered.append(pointer.fact)
                text = longer
            if len(offered) == POINTERS_MAX:
                break
    if not offered:
        return []
    activity.record_reply(config, event, project, "prompt", text, offered, are_pointers=True)
    return [text]
