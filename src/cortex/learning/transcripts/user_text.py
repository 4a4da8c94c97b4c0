"""Separation of the user's own words from the other text that clients record in the user's name."""

import re
from collections import deque

from cortex.importers.chats.turns import get_object, join_text
from cortex.importers.transcripts.messages import (
    TranscriptMessage,
    get_text,
    list_feedback,
    list_objects,
    list_tool_calls,
)
from cortex.importers.transcripts.private_text import CLIENT_MESSAGES, REQUEST_HEADING, strip_client_text
from cortex.learning.transcripts.paste_records import mark_paste_elements
from cortex.learning.transcripts.streaming import Line

QUEUED_PROMPTS_MAX = 50

# The starts of messages in which an agent hands its work over to a new context.
_HANDOVERS = (
    "Implement the following plan:\n",
    "This session is being continued from a previous conversation",
    "PLEASE IMPLEMENT THIS PLAN:",
    "A previous agent produced the plan below",
)
_PLAN_FEEDBACK = "\nUser feedback on this plan: "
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


def read_user_text(line: Line, message: TranscriptMessage) -> str:
    """Return a message's text, with the feedback on rejected tools and the free-text answers to questions."""
    if any("functionResponse" in part for part in list_objects(message.content)):
        return ""
    return join_text([*list_feedback(message.content), *_list_typed_answers(line), join_text(message.content)])


def _list_typed_answers(line: Line) -> list[str]:
    """Return the answers and notes that the user wrote. The agent wrote the options, which commas join in an answer."""
    result = get_object(line, "toolUseResult")
    questions = list_objects(result.get("questions"))
    labels = [get_text(option, "label") for one in questions for option in list_objects(one.get("options"))]
    if not labels:
        return []
    options = "|".join(map(re.escape, sorted(labels, key=len, reverse=True)))
    answers = [text for text in get_object(result, "answers").values() if isinstance(text, str)]
    answers += [get_text(note, "notes") for note in list_objects(list(get_object(result, "annotations").values()))]
    return list(dict.fromkeys(re.sub(rf"\A(?:(?:{options})(?:, |\Z))+", "", text) for text in answers))


def is_handover(line: Line, text: str) -> bool:
    return "planContent" in line or bool(line.get("isCompactSummary")) or text.startswith(_HANDOVERS)


def is_from_client(line: Line, text: str) -> bool:
    sender = get_object(line, "origin").get("kind", "human")
    return sender != "human" or line.get("promptSource") == "system" or text.lstrip().startswith(CLIENT_MESSAGES)


def strip_additions(line: Line, text: str) -> str:
    """Return what the user entered, with a marker for each paste that the client wrapped."""
    if is_handover(line, text):
        has_feedback = "planContent" in line and _PLAN_FEEDBACK not in get_text(line, "planContent")
        text = text.partition(_PLAN_FEEDBACK)[2] if has_feedback else ""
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


def runs_learn(line: Line) -> bool:
    """Check whether the agent runs `cortex learn` in a line."""
    for _, tool, arguments in list_tool_calls(line):
        if isinstance(arguments, dict):
            command = join_text(arguments.get("command", arguments.get("cmd")))
        else:
            command = "" if tool == "apply_patch" else join_text(arguments)
        if " learn" in command and _LEARN_COMMAND.search(command):
            return True
    return False


class PromptQueue:
    """Prompts typed while Claude Code was busy. Older versions record them only as operations on this queue."""

    def __init__(self) -> None:
        self._waiting: deque[Line] = deque(maxlen=QUEUED_PROMPTS_MAX)
        self._delivered: deque[Line] = deque(maxlen=QUEUED_PROMPTS_MAX)

    def apply(self, line: Line) -> None:
        operation = line.get("operation")
        text = join_text(line.get("content"))
        if operation == "enqueue":
            self._waiting.append({"type": "user", "timestamp": line.get("timestamp"), "content": text})
        elif operation == "popAll":  # the user took the prompts back to edit them
            self._waiting.clear()
        elif self._waiting:
            queued = next((one for one in self._waiting if one["content"] == text), self._waiting[0])
            self._waiting.remove(queued)
            if operation == "remove":
                self._delivered.append(queued)

    def discard(self, text: str) -> None:
        """Ignore a queued prompt that was also recorded as a message."""
        for queued in (*self._delivered, *self._waiting):
            if queued["content"].strip() in text:
                queued["content"] = ""

    def take_delivered(self) -> list[Line]:
        delivered = list(self._delivered)
        self._delivered.clear()
        return delivered
