"""The one filter for secrets and private text, through which every text of a session passes before it is used."""

from collections.abc import Iterable, Mapping
from functools import cached_property

from cortex.base.sentences import find_sentence_spans
from cortex.importers.transcripts.model import Session
from cortex.importers.transcripts.private_text import PrivateWords, list_words, split_private, strip_client_text
from cortex.importers.transcripts.secret_text import SessionSecrets

REMOVED = "[…]"
# For text that leaves the machine, only the start of a prompt makes a word public. The rest is often a paste.
_OPEN_PROMPT_CHARS = 1_000


class SessionScreen:
    """Removes the secrets and the private text of sessions that share a context, and the texts that may quote them.

    It learns them from every prompt, because the agent has seen the undone ones too, and may have left them in files.
    `known_secrets` has the kind of each secret that is known from elsewhere.
    """

    def __init__(self, sessions: Iterable[Session], known_secrets: Mapping[str, str] | None = None) -> None:
        self.secrets = SessionSecrets(known=known_secrets)
        self.private_parts: list[str] = []
        # If prompts are missing, any text of the agent may quote them.
        self.is_blind = False
        # The public and the private part of each prompt. The words of an undone prompt do not count as public.
        self._prompts: list[tuple[str, str]] = []
        for session in sessions:
            self.is_blind |= session.lacks_history
            for turn in session.turns:
                if turn.prompt is not None:
                    self._add_prompt(turn.prompt.text, is_public=not turn.is_undone and turn.prompt.sender != "client")
            for text in session.damaged_lines:
                self._add_prompt(text.replace("\\u003c", "<").replace("\\u003e", ">"), is_public=False)

    def _add_prompt(self, text: str, *, is_public: bool) -> None:
        public, private = split_private(text)
        if private.strip():
            self.private_parts.append(private)
            self.secrets.collect(private)
        self.secrets.collect(public)
        self._prompts.append((public if is_public else "", private))

    @cached_property
    def _private(self) -> PrivateWords:
        """The words of private parts that the user never wrote outside of one."""
        public = (strip_client_text(text) for text, _ in self._prompts if self.private_parts)
        return PrivateWords(self.private_parts, public)

    @cached_property
    def _first_private(self) -> PrivateWords:
        """The words that the user first wrote in a private part, even if a later prompt repeats them."""
        public_words: set[str] = set()
        private_words: set[str] = set()
        for public, private in self._prompts:
            private_words |= list_words(private) - public_words
            public_words |= list_words(public[:_OPEN_PROMPT_CHARS]) - private_words
        return PrivateWords(private_words, ())

    def remove_secrets(self, text: str) -> str:
        return self.secrets.remove_from(text)

    def may_quote(self, text: str) -> bool:
        """Check whether a text of the agent, such as a file's name, may reveal private text."""
        return self.is_blind or self._private.occur_in(text)

    def remove_quotes(self, text: str) -> str:
        """Remove from a text of the agent or of a tool the sentences that may quote private text."""
        return "" if self.is_blind else self._private.remove_sentences(text)

    def read_prompt(self, text: str, gap: str = " ") -> str:
        """Return a prompt without its private parts and its secrets."""
        return self.remove_secrets(split_private(text, gap)[0])

    def mask_repetitions(self, text: str) -> str:
        """Replace the sentences in which a later prompt repeats private text. Text for a model needs this too."""
        sentences = (text[start:end] for start, end in find_sentence_spans(text))
        return "".join(f" {REMOVED} " if self._first_private.occur_in(one) else one for one in sentences)
