"""Notices that report an action's result. They stay in memory until the page after the redirect shows them."""

import secrets
from dataclasses import dataclass, field

from cortex.base.system import server_state

NOTICES_MAX = 200


@dataclass(frozen=True)
class ActionFailure:
    """The part of an action that failed. `fact` is the id of the fact concerned."""

    message: str
    fact: str | None = None


@dataclass(frozen=True)
class ActionNotice:
    """A report on one action. `undo` holds the tokens for undoing review decisions."""

    summary: str
    notes: list[str] = field(default_factory=list)
    failures: list[ActionFailure] = field(default_factory=list)
    undo: list[str] = field(default_factory=list)


class NoticeStore:
    """Notices keyed by random token, so that a crafted link cannot inject text. Use it on one event loop."""

    def __init__(self) -> None:
        self._notices = server_state.current.open_table("notices", ActionNotice)

    def add(self, api_key: str | None, notice: ActionNotice) -> str:
        token = secrets.token_urlsafe(12)
        with self._notices.edit() as notices:
            notices[f"{api_key} {token}"] = notice
            server_state.trim_oldest(notices, NOTICES_MAX)
        return token

    def pop(self, api_key: str | None, token: str) -> ActionNotice | None:
        """Remove and return a notice. A reload therefore does not report the action again."""
        with self._notices.edit() as notices:
            return notices.pop(f"{api_key} {token}", None)
