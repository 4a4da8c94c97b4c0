"""The identity of a turn, which is the same in every copy of its transcript."""

from cortex.base import ids, times
from cortex.documents.formats import private_text
from cortex.errors import Invalid
from cortex.sessions.kept import captured
from cortex.sessions.transcripts.model import ParsedSession, Prompt
from cortex.sessions.withdrawn import read_database
from cortex.settings import Settings

_SUMMARY = "This session is being continued from a previous conversation"


def identify_turn(prompt: Prompt) -> str:
    """Return the id of a prompt's turn. Forgotten turns keep their ids, so this must never change."""
    return _identify_key(prompt.key or read_time(prompt.time))


def adopt_stored_keys(settings: Settings, session: ParsedSession) -> None:
    """Give each prompt the key of its latest copy under which it was stored or forgotten. Raises a CortexError.

    Cortex 0.4.0 took a copy for a new turn, and erased the original.
    """
    prompts = [turn.prompt for turn in session.turns if turn.prompt and turn.prompt.copy_keys]
    if not prompts:
        return
    with read_database(settings, settings.private_db) as tx:
        if tx is None:
            return
        for prompt in prompts:
            used = (key for key in reversed(prompt.copy_keys) if captured.is_used(tx, _identify_key(key)))
            prompt.key = next(used, prompt.key)


def _identify_key(key: str) -> str:
    return ids.uuid8(f"turn\n{key}")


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
