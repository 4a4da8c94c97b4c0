"""Removal of everything that must not be sent to a model: secrets, private text, and text that may quote it."""

from collections import deque
from collections.abc import Mapping

from msgspec.structs import replace

from cortex.base.sentences import find_sentence_spans
from cortex.importers.transcripts.outcomes import extract_prose
from cortex.importers.transcripts.private_text import PrivateWords, split_private
from cortex.importers.transcripts.secret_text import SessionSecrets, remove_sensitive
from cortex.learning.model import UserTurn

# After this much private text, the rest of a session is left out.
SESSION_PRIVATE_CHARS_MAX = 100_000
# Each private part slows every later prompt, so it counts as at least this long.
_PRIVATE_PART_CHARS = 500
REMOVED = "[…]"
# A word is not private if the user wrote it openly in the start of a recent prompt.
_OPEN_PROMPTS = 50
_OPEN_PROMPT_CHARS = 1_000


def is_sendable(text: str) -> bool:
    """Check that a stored text has no secret and no private part."""
    return split_private(text)[0] == text and remove_sensitive(text) == text


def screen_again(turn: UserTurn, secrets: SessionSecrets) -> UserTurn:
    """Remove secrets that only a later prompt revealed as such, or that joining lines made recognizable."""

    def clean(text: str) -> str:
        return remove_sensitive(secrets.remove_from(text))

    prompt = clean(turn.prompt)
    typed = turn.typed
    if prompt != turn.prompt:
        typed = tuple(text for text in map(clean, typed) if text in prompt)
    return replace(turn, prompt=prompt, typed=typed, answer=clean(turn.answer))


class SessionScreen:
    """The filter for one session. It must see every prompt in order, including those that are not sent."""

    def __init__(self, secrets: Mapping[str, str]) -> None:
        self.secrets = SessionSecrets(known=secrets)
        # An agent can paraphrase or translate private text, so no answer is safe once it may have seen any.
        self.hides_answers = False
        self._private: list[PrivateWords] = []
        self._private_chars = 0
        self._open: deque[str] = deque(maxlen=_OPEN_PROMPTS)

    @property
    def is_full(self) -> bool:
        return self._private_chars > SESSION_PRIVATE_CHARS_MAX

    def read_prompt(self, prompt: str) -> str:
        """Remember a prompt's secrets and private parts, and return it without them."""
        text, private = split_private(prompt, REMOVED)
        if private.strip():
            self._private_chars += max(len(private), _PRIVATE_PART_CHARS)
        if self.is_full:
            self.hides_answers = True
            return ""
        if private.strip():
            self.hides_answers = True
            self.secrets.collect(private)
            self._private.append(PrivateWords([private], self._open))
        text = self.secrets.collect(text)
        self._open.append(self.remove_quotes(text[:_OPEN_PROMPT_CHARS]))
        return text

    def remove_quotes(self, text: str) -> str:
        """Replace the sentences that may quote private text."""
        for words in self._private:
            sentences = [text[start:end] for start, end in find_sentence_spans(text)]
            text = "".join(f" {REMOVED} " if words.occur_in(sentence) else sentence for sentence in sentences)
        return text

    def read_answer(self, answer: str) -> str:
        if self.hides_answers or self.secrets.is_incomplete:
            return ""
        text = remove_sensitive(self.secrets.remove_from(split_private(answer, REMOVED)[0]))
        return " ".join(extract_prose(text).split())
