"""The form in which each host takes a text that its model is to see."""

import msgspec

from cortex.base.quoting import escape_tags
from cortex.integrations.hooks.events import Event, action_for

# The clients that show a hook's notice to the user.
NOTICE_HOSTS = frozenset({"claude-code", "gemini", "vscode"})


def format_reply(event: Event, text: str, notice: str = "") -> str:
    """Format a reply that passes `text` to the model, at the start of a session, with a prompt or after a tool.

    `notice` is for the user, in the clients that can show one.
    """
    text = escape_tags(text)  # here, so that it covers every field of every hook
    if event.host == "codex" and action_for(event.name) != "edit":
        return text  # some of its versions refuse the JSON that others take
    if event.host == "cursor":
        proceed = {"continue": True} if action_for(event.name) == "prompt" else {}
        return _json({**proceed, "additional_context": text})
    reply: dict[str, object] = {"hookSpecificOutput": {"hookEventName": event.name, "additionalContext": text}}
    if notice and event.host in NOTICE_HOSTS:
        reply["systemMessage"] = notice
    if event.host == "vscode":
        reply["additionalContext"] = text  # it has two kinds of agents, and each reads one of these
    return _json(reply)


def _json(reply: dict[str, object]) -> str:
    return msgspec.json.encode(reply).decode()
