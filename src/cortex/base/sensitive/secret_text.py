"""Removal of secrets from the texts of an agent session."""

from collections.abc import Callable, Iterable, Mapping

from cortex.base.sensitive import credentials, personal
from cortex.base.sensitive.match import Match, find_exhaustively, redact

# A secret from a prompt is also removed wherever it is repeated. These limit the number and length of such secrets.
REPEATED_SECRETS_MAX = 100
REPEATED_SECRET_CHARS_MIN = 6
# Shorter words are exempt, since the password of a local database is often "postgres".
REPEATED_SECRET_LETTERS_MIN = 12

type Find = Callable[[str], tuple[Match, ...]]


class SessionSecrets:
    """The secrets found in a session's prompts. Elsewhere they may appear without a cue such as "password"."""

    def __init__(self, prompts: Iterable[str] = (), known: Mapping[str, str] | None = None) -> None:
        # The kind of each secret. Those that are `known` from elsewhere do not count towards the limit.
        self.kinds: dict[str, str] = {}
        self._known = known or {}
        # True if there were too many secrets to remember them all.
        self.is_incomplete = False
        for prompt in prompts:
            self.collect(prompt)

    def collect(self, prompt: str, find: Find = credentials.find) -> str:
        """Remember the secrets of a prompt, and return it without any known secret."""
        return self._replace_known(self.remember(prompt, find(prompt)), find)

    def remember(self, text: str, matches: tuple[Match, ...]) -> str:
        """Remember these secrets of a text, and return it without them."""
        for match in matches:
            secret = text[match.start : match.end]
            if is_distinctive(secret):
                self.kinds[secret] = match.kind
            if len(self.kinds) > REPEATED_SECRETS_MAX:
                del self.kinds[next(iter(self.kinds))]
                self.is_incomplete = True
        return redact(text, matches)

    def remove_from(self, text: str, find: Find = credentials.find) -> str:
        if not (self.kinds or self._known):
            return text
        # Remove complete credentials first. Once a part is replaced, the rest would not be detected.
        return self._replace_known(redact(text, find(text)), find)

    def _replace_known(self, text: str, find: Find) -> str:
        kinds = {**self._known, **self.kinds}
        for secret in sorted(kinds, key=len, reverse=True):
            text = text.replace(secret, f"[{kinds[secret]} removed]")
        return redact(text, find(text)) if kinds else text  # the notes may uncover another secret


def is_distinctive(secret: str) -> bool:
    """Check that a secret is unlikely to occur in other text by chance."""
    size = len(secret.encode(errors="replace"))  # a Chinese or Korean letter says as much as three Latin ones
    return size >= (REPEATED_SECRET_LETTERS_MIN if secret.isalpha() else REPEATED_SECRET_CHARS_MIN)


def remove_sensitive(text: str) -> str:
    return redact(text, find_exhaustively(text, lambda rest: credentials.find(rest) or personal.find(rest)))


def shorten(text: str, max_chars: int) -> str:
    """Return a text on one line and without sensitive data. Truncate a long text at a word boundary.

    Only complete credentials are detected, so remove them before truncating. Remove them again after each step, because
    a step may create text that looks like a credential.
    """
    flat = remove_sensitive(" ".join(remove_sensitive(text).split()))
    if len(flat) <= max_chars:
        return flat
    cut = flat[: max_chars - 1]
    return remove_sensitive((cut.rpartition(" ")[0] or cut) + "…")
