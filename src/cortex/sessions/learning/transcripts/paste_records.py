"""Claude Code's own records of what was pasted. Codex and Gemini CLI keep none."""

import re
from collections import defaultdict
from collections.abc import Container, Iterable
from pathlib import Path

from cortex.documents.formats.json_fields import get_text
from cortex.sessions.learning.transcripts.pastes import RECORDED_PASTE
from cortex.sessions.transcripts.lines import read_lines

_INLINE_PASTE_CHARS = 800
_PLACEHOLDER = re.compile(r"\[(?:Pasted|\.\.\.Truncated) text #\d+[^\]]{0,40}\]")
# The closing tag repeats a random id, so a paste cannot close its own element.
_ELEMENT = re.compile(r"<(pasted_content(?: [^<>]{0,200})?)>.*?(?:</\1>|\Z)", re.DOTALL)


def read_paste_history(path: Path, sessions: Container[str]) -> dict[str, list[tuple[int, str]]]:
    """Return each session's prompts that were displayed with a placeholder, with their Unix time in milliseconds."""
    history = defaultdict(list)
    if path.is_file():
        for line in read_lines(path):
            if get_text(line, "sessionId") in sessions:
                display = get_text(line, "display")
                if _PLACEHOLDER.search(display) and isinstance(line.get("timestamp"), int):
                    history[line["sessionId"]].append((line["timestamp"], display))
    return history


def mark_paste_elements(prompt: str) -> str:
    """Replace the elements in which newer versions wrap a paste."""
    return _ELEMENT.sub(RECORDED_PASTE, prompt.replace(RECORDED_PASTE, " "))


def mark_displayed_pastes(prompt: str, displays: Iterable[str]) -> str:
    """Replace the pastes of a prompt, if it is the expanded form of one of the displayed prompts."""
    for display in displays:
        typed = [part.strip() for part in _PLACEHOLDER.split(display)]
        # Only a long paste or one with several lines gets a placeholder.
        is_longer = prompt.count("\n") > display.count("\n") or len(prompt) > _INLINE_PASTE_CHARS
        if is_longer and prompt.startswith(typed[0]) and prompt.endswith(typed[-1]):
            return RECORDED_PASTE.join(part for part in typed if part in prompt)
    return prompt
