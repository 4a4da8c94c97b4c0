"""The requests about a user's own signed chain, and their responses. Only PostgreSQL keeps such chains."""

from typing import Annotated

from msgspec import Meta

from cortex.base.formats import LEDGER_FORMAT
from cortex.base.result import Result
from cortex.ledger.findings import Finding
from cortex.memory.ops.users.requests import UserRequest

_NOTE_CHARS_MAX = 10_000


class UserCheckpoint(Result, frozen=True, kw_only=True):
    """A signed `note` that covers the first `size` entries of a chain. `trust` is the offline verifier's trust file."""

    note: str
    size: int
    trust: str


class GetUserCheckpoint(UserRequest[UserCheckpoint], frozen=True, kw_only=True):
    """Get the latest checkpoint of a user's chain."""


class UserVerification(Result, frozen=True, kw_only=True):
    """The result of checking a user's chain and texts. `ok` is true if there are no findings."""

    ok: bool
    findings: list[Finding]
    more_findings: int
    entries: int


class VerifyUser(UserRequest[UserVerification], frozen=True, kw_only=True):
    """Verify a user's chain and texts."""

    checkpoint: (
        Annotated[str, Meta(description="The `note` of an earlier checkpoint.", max_length=_NOTE_CHARS_MAX)] | None
    ) = None


class UserLedger(Result, frozen=True, kw_only=True):
    """A user's chain, without any text. The offline verifier reads it as a JSON file."""

    format: str = LEDGER_FORMAT
    log: str = "transactions"
    leaves: list[str]
    checkpoints: list[str]


class ExportUserLedger(UserRequest[UserLedger], frozen=True, kw_only=True):
    """Export a user's chain."""
