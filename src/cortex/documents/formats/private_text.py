"""Removal of text that must not be stored: `<private>…</private>`, quotes from it, and text the client added."""

import re
import zlib
from collections.abc import Iterable

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sensitive.private_tags import list_tags
from cortex.base.sentences import split_sentences
from cortex.memory.index import full_text

# Codex's editor extension puts open files and selections before this.
REQUEST_HEADING = compile_lazily(r"\A\s*# .*\n## My request(?: for Codex)?:", re.DOTALL)
# Elements that clients wrap around a prompt or add to it. They are matched by exact name, because a user may ask about
# custom elements, which also contain a dash. A match stops at the next opening tag of the same name, so that unclosed
# elements do not take quadratic time.
_QUERY = compile_lazily(r"<user_query>((?:(?!<user_query>).)*?)</user_query>", re.DOTALL)
_COMMAND = compile_lazily(r"<command-name>\s*/?([^<>\s]{1,200})\s*</command-name>")
_ARGUMENTS = compile_lazily(r"<command-args>((?:(?!<command-args>).)*?)</command-args>", re.DOTALL)
# Claude Code records this when the user interrupts it. The user's next words may follow in the same message.
_INTERRUPTION = compile_lazily(r"\A\s*\[Request interrupted[^\]\n]{0,80}\]")
_TAGS = (
    "system-reminder|task-notification|user-prompt-submit-hook|command-(?:name|message|args|contents)"
    "|local-command-(?:caveat|stdout|stderr)|bash-(?:input|stdout|stderr)|ide_(?:opened_file|selection|diagnostics)"
    "|environment_context|(?:user|skills|plugins|apps)_instructions|recommended_plugins|collaboration_mode|turn_aborted"
    "|session_context|hook_context|system[_-]instruction"
)
_ADDED = compile_lazily(rf"<({_TAGS})>(?:(?!<\1>).)*?</\1>", re.DOTALL)
# Clients that are not listed above also put their text in elements with compound names, on lines of their own.
_WRAPPER = compile_lazily(
    r"^<([a-z]{1,20}[_-][\w-]{1,40})(?: [^<>]{0,500})?>(?:(?!<\1).)*?</\1>", re.DOTALL | re.MULTILINE
)
_SLASH_COMMAND = compile_lazily(r"\A[/$][a-z][\w:-]*(?: +--?[\w-]+)*(?:\s+|\Z)")

_WORD = compile_lazily(r"[^\W_]{2,}")
# A private word of at least this length also matches inside a longer word, such as a file name.
_WITHIN_CHARS = 4


def strip_client_text(prompt: str) -> str:
    """Return the words that the user typed. A slash command is kept only if text follows it."""
    if "[Request" in prompt:
        prompt = _INTERRUPTION().sub("", prompt)
    if "## My request" in prompt:
        prompt = REQUEST_HEADING().sub("", prompt)
    if "</" not in prompt:
        return prompt.strip()
    if queries := _QUERY().findall(prompt):
        return "\n".join(query.strip() for query in queries)
    typed = _ADDED().sub("", prompt).strip()
    if (arguments := _ARGUMENTS().search(prompt)) and arguments[1].strip():
        command = read_command_name(prompt)
        return f"{f'/{command} ' if command else ''}{arguments[1].strip()}\n{typed}".strip()
    return typed


def is_interruption(prompt: str) -> bool:
    return "[Request" in prompt and _INTERRUPTION().match(prompt) is not None


def read_command_name(prompt: str) -> str:
    """Return the name of the slash command that Claude Code recorded in place of a prompt, if any."""
    return command[1] if (command := _COMMAND().search(prompt)) else ""


def strip_wrappers(prompt: str) -> str:
    """Return the part of a prompt that has its subject: no slash command, and nothing that a client may have added."""
    typed = strip_client_text(prompt)
    if "</" in typed:
        typed = _WRAPPER().sub("", typed).strip()
    return _SLASH_COMMAND().sub("", typed)


def split_private(text: str, gap: str = " ") -> tuple[str, str]:
    """Return the prompt with `gap` in place of its private parts, and the private text.

    An unclosed tag makes the rest of the prompt private. An unmatched closing tag makes everything before it private.
    """
    parts: tuple[list[str], list[str]] = ([], [])
    depth = start = 0
    for tag in list_tags(text):
        parts[depth > 0].append(text[start : tag.start()])
        parts[1].append(tag[2] or "")  # what looks like attributes may be private text that ends in ">"
        start = tag.end()
        if not tag[1]:
            depth += 1
        elif depth:
            depth -= 1
        else:
            parts[1].extend(parts[0])
            parts[0].clear()
    parts[depth > 0].append(text[start:])
    return gap.join(parts[0]), " ".join(parts[1])


class PrivateWords:
    """The words that occur only in private text. Any text that contains one may be quoting private text."""

    def __init__(self, private: Iterable[str], written: Iterable[str]) -> None:
        self._words = list_words(" ".join(private)) - list_words(" ".join(written))
        self._long = [word for word in self._words if len(word) >= _WITHIN_CHARS]

    def occur_in(self, text: str) -> bool:
        low = text.casefold()
        return not self._words.isdisjoint(list_words(text)) or any(word in low for word in self._long)

    def are_words_of(self, text: str) -> bool:
        """Like `occur_in`, but ignore a private word inside a longer one."""
        return bool(self._words) and not self._words.isdisjoint(list_words(text))

    def remove_sentences(self, text: str) -> str:
        if not self._words:
            return text
        return " ".join(sentence for sentence in split_sentences(text) if not self.occur_in(sentence))


def list_words(text: str) -> set[str]:
    """Return the words, without stop words. For languages written without spaces, return character pairs."""
    grams = (full_text.build_unspaced_grams(text) or "").casefold().split()
    words = {*_WORD().findall(text.casefold()), *(gram for gram in grams if len(gram) > 1)}
    return words - full_text.STOP_WORDS


def compute_checksum(prompt: str) -> int:
    """Return a checksum that finds a prompt in a transcript, but is too short to confirm a guess of its secret."""
    return zlib.crc32(prompt.strip().encode(errors="replace")) & 0xFFFF
