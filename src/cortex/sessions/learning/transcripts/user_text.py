"""Separation of the user's own words from the other text that clients record in the user's name."""

import re

from cortex.documents.formats.json_fields import join_text
from cortex.documents.formats.private_text import REQUEST_HEADING, strip_client_text
from cortex.sessions.learning.transcripts.paste_records import mark_paste_elements
from cortex.sessions.transcripts.model import ToolCall

# Gemini CLI puts files after this.
_REFERENCED_FILES = "--- Content from referenced files ---"
_LEADING_WRAPPERS = re.compile(r"\A(?:\s*<(skill|[a-z]+[_-][\w-]+)(?: [^<>]{0,500})?>.*?</\1>)+", re.DOTALL)
# Claude Code puts the message first for a skill or custom command, and the name first for a command of its own.
_CUSTOM_COMMAND = re.compile(r"\s*<command-message>[^<]*</command-message>\s*<command-name>/?([\w:.-]+)</command-name>")
_BARE_COMMAND = re.compile(r"\A/[\w:-]+\Z")
_IMAGE = re.compile(r"\[Image(?: #\d+|: [^\]\n]{1,500})\]")

_LEARN_PROMPT = re.compile(r"(?:\A\[?|<command-name>)[/$][\w:]*cortex[-:_]+learn\b")
_LEARN_COMMAND = re.compile(
    r"""(?:^|[;&|(]|\b(?:run|uvx|cmd"?:)| -m) *(?:\w+=\S* )*(?:["'][^"'\n]{0,300}[/\\]|["']|\S{0,300}[/\\])?"""
    r"""cortex(?:-memory)?(?:\.exe)?["']?(?: --?\w\S*(?: [^\s-]\S*)?){0,6} learn\b""",
    re.MULTILINE,
)


def strip_additions(text: str) -> str:
    """Return what the user entered, with a marker for each paste that the client wrapped."""
    # `strip_client_text` takes these elements for the whole prompt, even if they are part of a paste.
    text = mark_paste_elements(text).replace("<user_query>", "<user_query >")
    if not text.lstrip().startswith("<command-"):
        text = text.replace("<command-args>", "<command-args >")
    command = _CUSTOM_COMMAND.match(text)
    text = _BARE_COMMAND.sub("", _LEADING_WRAPPERS.sub("", strip_client_text(text)).strip())
    if command and not text:
        return f"/{command[1]}"
    text = REQUEST_HEADING().sub("", text.partition(_REFERENCED_FILES)[0])
    return _IMAGE.sub("", text).strip()


def asks_to_learn(text: str) -> bool:
    return "learn" in text and _LEARN_PROMPT.search(text) is not None


def runs_learn(call: ToolCall) -> bool:
    # Codex's script is the call's only argument, and so is a patch.
    script = "" if call.tool == "apply_patch" else call.arguments.get("")
    command = join_text(call.arguments.get("command", call.arguments.get("cmd", script)))
    return " learn" in command and _LEARN_COMMAND.search(command) is not None
