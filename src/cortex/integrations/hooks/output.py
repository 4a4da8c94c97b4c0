"""The format in which each client accepts a hook's text for its model."""

import msgspec

from cortex.base.quoting import escape_tags
from cortex.integrations.hooks.events import Event, action_for

# The clients that show a hook's notice to the user.
NOTICE_HOSTS = frozenset({"claude-code", "gemini", "vscode"})


def format_reply(event: Event, text: str, notice: str = "") -> str:
    """Format a reply that passes `text` to the model, at the start of a session, with a prompt or after a tool.

    `notice` is for the user, in the clients that can show one.
    """
    text = escape_tags(text)  # escaped here to cover every field of every hook
    if event.host == "codex" and action_for(event.name) != "edit":
        return text  # some Codex versions reject the JSON that other clients accept
    if event.host == "cursor":
        proceed = {"continue": True} if action_for(event.name) == "prompt" else {}
        return _encode_json({**proceed, "additional_context": text})
    reply: dict[str, object] = {"hookSpecificOutput": {"hookEventName": event.name, "additionalContext": text}}
    if notice and event.host in NOTICE_HOSTS:
        reply["systemMessage"] = notice
    if event.host == "vscode":
        reply["additionalContext"] = text  # VS Code has two kinds of agents, and each reads one of these fields
    return _encode_json(reply)


def _encode_json(reply: dict[str, object]) -> str:
    return msgspec.json.encode(reply).decode()
