"""The finding codes and the report of a verification."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated

import apsw
from msgspec import Meta, MsgspecError
from nacl.exceptions import CryptoError

from cortex.base import limits
from cortex.base.result import Result
from cortex.errors import CortexError, Unavailable

# The dashboard and docs/reference/findings.md show these descriptions. Run `make lists` after editing them.
CODES = {
    "SCHEMA": "a table, index, view or trigger was changed, or an index does not match its table",
    "GAP": "an entry is missing, or a batch is incomplete",
    "LEAF_FORM": "an entry is malformed, or its version or kind is not allowed at its position",
    "LEAF_HASH": "an entry's contents do not match its hash",
    "CHAIN_LINK": "an entry does not contain the hash of the previous entry",
    "TIME_ORDER": "an entry is older than the previous one, or the vote ledger has an unconfirmed jump in time",
    "ORIGIN": "the first entry does not name the log's origin and signing key",
    "TREE_STATE": "the stored state of the Merkle tree does not match the entries",
    "TREE_NODE": "a stored node of the Merkle tree does not match the entries",
    "CHECKPOINT_SEQ": "a checkpoint is missing or out of order",
    "CHECKPOINT_SIG": "a checkpoint is not signed by the log's key, or does not match its database row",
    "TRUNCATED": "a signed checkpoint covers more entries than the log contains",
    "HISTORY_REWRITTEN": "the entries do not produce the root hash that was signed or verified earlier",
    "SPLIT_VIEW": "two signed checkpoints of the same size have different root hashes",
    "ROLLBACK": "the log is missing, or is shorter than an earlier verification or a witness saw it",
    "FACT_CHANGED": "a fact differs from the version that was recorded or voted on",
    "FACT_MISSING": "a recorded fact is missing, although it was never erased",
    "KEY_RECORD": "a record of which API key made a change was added, changed or removed",
    "WEIGHT_MIRROR": "the display column vote_weight does not match the recorded weight, weight_e6",
    "WEIGHT_POLICY": "a vote's weight does not follow the rules that applied when it was cast",
    "STATE_POLICY": "a stored tally, agent or signing key does not match the entries of the vote ledger",
    "BATCH_ROOT": "the root hash of a batch of votes is missing, unexpected or wrong",
    "AGENT_SIG": "a ballot is not signed by the key that it names",
    "EVENT_SIG": "an event other than a vote is not signed by the keys that it names",
    "KEY_NOT_VALID": "an entry was signed with a key that was unknown, rotated, revoked or another agent's",
    "EVENT_TWICE": "the same event id appears in the log more than once",
    "REASON_CHANGED": "a vote's reason differs from the recorded one, has no entry, or should have been erased",
    "RECEIPT_MISSING": "an agent has a receipt for an entry that is missing from the log",
    "PROMISE_BROKEN": "an entry is not at the position that its receipt promised",
    "UNFINISHED": "a scheduled verification ended without a result",
}

# Additional codes, which only the offline verifier, a connected clone or an alert reports.
EXTERNAL_CODES = {
    "REFUSED": "offline verifier: the export includes its own trust file, or content that cannot be checked",
    "PROOF": "offline verifier: a proof is malformed or does not lead to its checkpoint",
    "UNSIGNED": "offline verifier: some entries are not covered by a trusted checkpoint",
    "OTHER_KEY": "connected clone: the server does not sign with the key that the clone has pinned",
    "SERVER_FAILED": "connected clone: the server's own last verification found tampering",
    "UNCHECKED": "alerts and the verification history: receipts or a witness could not be read",
}

# UNFORESEEN errors come from malformed content that no check anticipated. They become findings. PASSING errors are
# transient (locks, disk, memory) and say nothing about the log, so they are re-raised.
UNFORESEEN = (
    TypeError, ValueError, ArithmeticError, AssertionError, LookupError, AttributeError, RecursionError,
    MsgspecError, CryptoError, CortexError, apsw.Error,
)  # fmt: skip
PASSING = (
    Unavailable, apsw.BusyError, apsw.LockedError, apsw.FullError, apsw.IOError, apsw.NoMemError, apsw.InterruptError,
    apsw.CantOpenError, apsw.ReadOnlyError, apsw.SchemaChangeError,
)  # fmt: skip


class Finding(Result, frozen=True, kw_only=True):
    """One problem that a verification found: a stable code, its location and a description."""

    code: str
    origin: str | None
    entry: int | None
    what: str


class Findings:
    """Collects findings. Each code is limited to FINDINGS_PER_CODE_MAX, so that it cannot crowd out the others.

    `more` counts the findings that were dropped.
    """

    def __init__(self) -> None:
        self.list: list[Finding] = []
        self.more = 0
        self._of_code: Counter[str] = Counter()

    def add(self, code: str, what: str, *, origin: str | None = None, entry: int | None = None) -> None:
        assert code in CODES, code
        self._of_code[code] += 1
        if self._of_code[code] > limits.FINDINGS_PER_CODE_MAX:
            self.more += 1
            return
        self.list.append(Finding(code=code, origin=origin, entry=entry, what=what))

    def take(self, others: Findings) -> None:
        for finding in others.list:
            self.add(finding.code, finding.what, origin=finding.origin, entry=finding.entry)
        self.more += others.more


@contextmanager
def report_unexpected_errors(
    findings: Findings, what: str, code: str = "LEAF_FORM", *, origin: str | None = None
) -> Iterator[None]:
    """Turn an unexpected exception in a verification pass into a finding.

    Otherwise an attacker could edit the database so that verification crashes instead of reporting the tampering.
    """
    try:
        yield
    except PASSING:
        raise
    except UNFORESEEN as error:
        message = error.message if isinstance(error, CortexError) else str(error)
        excerpt = ascii(f"{type(error).__name__}: {message}"[: limits.FINDING_SAID_CHARS])[1:-1]
        findings.add(code, f"{what} could not be checked completely ({excerpt})", origin=origin)


class LogChecked(Result, frozen=True, kw_only=True):
    """A summary of what was checked in one log."""

    origin: str
    active: bool
    size: int
    root: str
    checked_from: int
    checkpoints: int
    signatures: Annotated[str, Meta(description="The key that the checkpoints were checked against.")]
    memory: Annotated[str, Meta(description="The earlier verification, saved outside the database, that was compared.")]


class CloneReport(Result, frozen=True, kw_only=True):
    """A connected clone's own check of the server at `url`. The rest of the report is the server's."""

    url: str
    state: Annotated[str, Meta(description="The state of the server's history, as in `cortex status`.")]
    checked: Annotated[list[str], Meta(description="The checks that the clone made itself.")]
    taken: Annotated[str, Meta(description="The results that it took from the server.")]
    done: Annotated[list[str], Meta(description="The changes that `ledger accept` made.")] = []


class Verification(Result, frozen=True, kw_only=True):
    """The report of a verification. `ok` is true if the checks that ran found no problem."""

    ok: bool
    findings: list[Finding]
    more_findings: int
    logs: list[LogChecked]
    passes: list[str]
    entries: int
    revisions: int
    erased: int
    not_remembered: Annotated[str | None, Meta(description="Why the result could not be saved outside the database.")]
    outside: Annotated[
        list[str], Meta(description="The witnesses' checkpoints, and how they compare with the logs.")
    ] = []
    unchecked: Annotated[list[str], Meta(description="The witnesses and receipts that could not be read.")] = []
    clone: CloneReport | None = None

    @property
    def exit_code(self) -> int:
        """0 if valid, 1 if tampered with, 3 if no ledger exists or a witness could not be read."""
        if not self.ok:
            return 1
        return 3 if not (self.logs or self.clone) or self.unchecked else 0
