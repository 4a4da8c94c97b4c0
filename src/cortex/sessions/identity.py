"""The identity of a turn, which is the same in every copy of its transcript."""

from cortex.base import ids, times
from cortex.errors import Invalid
from cortex.importers import private_text
from cortex.sessions.transcripts.model import Prompt

_SUMMARY = "This session is being continued from a previous conversation"


def identify_turn(prompt: Prompt) -> str:
    """Return the id of a prompt's turn. Forgotten turns keep their ids, so this must never change."""
    return ids.uuid8(f"turn\n{prompt.key or read_time(prompt.time)}")


def begins_turn(prompt: Prompt) -> bool:
    is_summary = prompt.is_handover and prompt.text.startswith(_SUMMARY)
    return prompt.sender != "client" and not is_summary and bool(read_typed(prompt.text))


def read_typed(text: str) -> str:
    command = private_text.read_command_name(text)
    return private_text.strip_client_text(text) or (command and f"/{command}")


def read_time(time: str) -> str:
    """Return a step's time in the stored form, or "" if it has no valid one."""
    try:
        return times.to_stored(time)
    except Invalid:
        return ""
