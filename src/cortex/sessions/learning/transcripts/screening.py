"""The last checks of text that is about to be sent to a model."""

from msgspec.structs import replace

from cortex.base.sensitive.secret_text import SessionSecrets, remove_sensitive
from cortex.documents.formats.private_text import split_private
from cortex.sessions.learning.model import UserTurn


def is_sendable(text: str) -> bool:
    """Check that a stored text has no secret and no private part."""
    return split_private(text)[0] == text and remove_sensitive(text) == text


def screen_again(turn: UserTurn, secrets: SessionSecrets) -> UserTurn:
    """Remove secrets that only another session revealed as such, or that joining lines made recognizable."""

    def clean(text: str) -> str:
        return remove_sensitive(secrets.remove_from(text))

    prompt = clean(turn.prompt)
    typed = turn.typed
    if prompt != turn.prompt:
        typed = tuple(text for text in map(clean, typed) if text in prompt)
    return replace(turn, prompt=prompt, typed=typed, answer=clean(turn.answer))
