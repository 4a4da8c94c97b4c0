"""Shortening of prompts and answers to the size that is sent."""

from cortex.base import token_count
from cortex.sessions.learning.transcripts.pastes import PromptPart

DIGEST_PROMPT_CHARS = 600
DIGEST_ANSWER_CHARS = 160
DIGEST_ANSWER_TOKENS = 40
PASTE_MARKER = "[pasted]"
# Doubtful text next to a paste is usually more of that paste.
_BESIDE_PASTE_CHARS = 240
_EDGE_PARTS = 6
_WORD_CHARS = 30
_CUT = "…"


def shorten_prompt(parts: list[PromptPart]) -> tuple[str, tuple[str, ...]]:
    """Return the prompt as one line, and its typed pieces. Doubtful text gets the room that typed text leaves."""
    if len(parts) > 2 * _EDGE_PARTS + 1:
        middle = "".join(part.text or f" {PASTE_MARKER} " for part in parts[_EDGE_PARTS:-_EDGE_PARTS])
        parts = [*parts[:_EDGE_PARTS], PromptPart("doubtful", middle), *parts[-_EDGE_PARTS:]]
    texts = [" ".join(part.text.split()) for part in parts]
    pieces = [[PASTE_MARKER] for _ in parts]
    pastes = sum(part.kind == "pasted" for part in parts)
    room = DIGEST_PROMPT_CHARS - pastes * len(PASTE_MARKER) - 2 * (len(parts) - 1)
    for kind in ("typed", "doubtful"):
        waiting = sorted((len(texts[number]), number) for number, part in enumerate(parts) if part.kind == kind)
        for done, (length, number) in enumerate(waiting):
            share = min(length, room // (len(waiting) - done))
            pieces[number] = _keep_ends(texts[number], share)
            room -= share
        if pastes:
            room = min(room, _BESIDE_PASTE_CHARS)
    prompt = ""
    typed: list[str] = []
    for part, kept in zip(parts, pieces, strict=True):
        # Parts that touched in the prompt must touch here, so that a quote is exact.
        before = "" if part.text[:1].strip() else " "
        after = "" if part.text[-1:].strip() else " "
        prompt += before + f" {_CUT} ".join(kept) + after
        if part.kind == "typed":
            typed += filter(None, kept)
    return " ".join(prompt.split()), tuple(typed)


def shorten_answer(answer: str) -> str:
    room = min(DIGEST_ANSWER_CHARS, len(token_count.cut(answer, DIGEST_ANSWER_TOKENS)))
    return answer if len(answer) <= room else _keep_start(answer, room - len(_CUT)) + _CUT


def _keep_ends(text: str, max_chars: int) -> list[str]:
    if len(text) <= max_chars:
        return [text]
    half = max(0, max_chars - len(f" {_CUT} ")) // 2
    return [_keep_start(text, half), _keep_start(text[::-1], half)[::-1]]


def _keep_start(text: str, max_chars: int) -> str:
    space = text.rfind(" ", max(0, max_chars - _WORD_CHARS), max_chars + 1)
    return text[: space if space >= 0 else max_chars]
