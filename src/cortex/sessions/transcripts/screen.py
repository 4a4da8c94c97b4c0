"""The one filter for secrets and private text, through which every text of a session passes before it is used."""

from collections.abc import Iterable, Mapping
from functools import cached_property

from cortex.base.sensitive import credentials
from cortex.base.sensitive.secret_text import SessionSecrets
from cortex.base.sentences import find_sentence_spans
from cortex.documents.formats.private_text import PrivateWords, list_words, split_private, strip_client_text
from cortex.sessions.transcripts.model import REMOVED, ParsedSession, Prompt

# For text that leaves the machine, only the start of a prompt makes a word public. The rest is often a paste.
_OPEN_PROMPT_CHARS = 1_000
_REPLY_WORDS_MAX = 100
# After this much private text, the agent's words are withheld, because each private word slows the screen down.
PRIVATE_CHARS_MAX = 100_000


class SessionScreen:
    """Removes the secrets and the private text of sessions that share a context, and the texts that may quote them.

    It learns them from every prompt, because the agent has seen the undone ones too, and may have left them in files.
    `known_secrets` has the kind of each secret that is known from elsewhere.
    """

    def __init__(self, sessions: Iterable[ParsedSession] = (), known_secrets: Mapping[str, str] | None = None) -> None:
        self.secrets = SessionSecrets(known=known_secrets)
        self.private_parts: list[str] = []
        # If prompts are missing, any text of the agent may quote them.
        self.is_blind = False
        # The public and the private part of each prompt. Only the user's own, surviving words are public.
        self._prompts: list[tuple[str, str]] = []
        for session in sessions:
            self.is_blind |= session.lacks_history
            for turn in session.turns:
                if turn.prompt is not None:
                    self._add_prompt(turn.prompt, is_undone=bool(turn.withheld))
            for prompt in session.ancestors_prompts:
                self._add_prompt(prompt, is_undone=True)
            for text in session.damaged_lines:
                self._add_text(text.replace("\\u003c", "<").replace("\\u003e", ">"), own_words="")
        self.is_blind |= sum(map(len, self.private_parts)) > PRIVATE_CHARS_MAX

    def add_screen(self, other: SessionScreen) -> None:
        """Also screen for another session. Call it before any text is screened."""
        self.secrets.kinds |= other.secrets.kinds
        self.secrets.is_incomplete |= other.secrets.is_incomplete
        self.private_parts += other.private_parts
        self.is_blind |= other.is_blind
        self._prompts += other._prompts

    def _add_prompt(self, prompt: Prompt, *, is_undone: bool) -> None:
        own_words = prompt.own_words if prompt.is_reply or prompt.is_handover else prompt.text
        self._add_text(prompt.text, "" if is_undone or prompt.sender == "client" else own_words)
        if prompt.is_reply and credentials.mentions_credential(prompt.text):
            # The cue for a password is in the agent's question, too far from the value.
            for word in own_words.split()[:_REPLY_WORDS_MAX]:
                self.secrets.collect(f"password: {word}")

    def _add_text(self, text: str, own_words: str) -> None:
        public, private = split_private(text)
        if private.strip():
            self.private_parts.append(private)
            self.secrets.collect(private)
        self.secrets.collect(public)
        self._prompts.append((public if own_words == text else split_private(own_words)[0], private))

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

    def mask_private(self, text: str) -> str:
        """Replace the sentences that may quote private text, and keep the layout of the others."""
        if not (self.private_parts and self._private.occur_in(text)):
            return text
        sentences = (text[start:end] for start, end in find_sentence_spans(text))
        return "".join(f" {REMOVED} " if self._private.occur_in(one) else one for one in sentences)

    def remove_relayed(self, prompt: str) -> str:
        """Remove the private text that an agent put into a prompt, as in a plan."""
        return self._private.remove_sentences(prompt) if self._private.are_words_of(prompt) else prompt

    def read_prompt(self, text: str, gap: str = " ") -> str:
        """Return a prompt without its private parts and its secrets."""
        return self.remove_secrets(split_private(text, gap)[0])

    def mask_repetitions(self, text: str) -> str:
        """Replace the sentences in which a later prompt repeats private text. Text for a model needs this too."""
        sentences = (text[start:end] for start, end in find_sentence_spans(text))
        return "".join(f" {REMOVED} " if self._first_private.occur_in(one) else one for one in sentences)
