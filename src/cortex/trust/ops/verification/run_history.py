"""The history of verification runs. Runs are stored in the database, and alarm times outside it.

Anyone who can write to the database can forge this history. It is therefore read as raw bytes, and never trusted by
itself.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import apsw
import msgspec
from msgspec import Meta, Struct

from cortex.base import limits, times
from cortex.base.result import Result
from cortex.base.system import files, private_files
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.ledger import verified_state
from cortex.ledger.findings import Finding
from cortex.sync.state import restores
from cortex.trust.ops.verification import facts_log, votes_log

# This code is not a fault in the log. It means that a witness or receipt could not be read and compared.
UNCHECKED = "UNCHECKED"

INTEGRITY_CHECKS_MAX = 10_000

# These findings say nothing about the database. Any caller can supply receipts.
_NOT_TAMPERING = {UNCHECKED, "UNFINISHED", "RECEIPT_MISSING", "PROMISE_BROKEN"}
# Witnesses report these for good after a restore, which the clones know of. The vote ledger keeps its origin.
_AFTER_RESTORE = {"transactions": {"ROLLBACK"}, "votes": {"ROLLBACK", "HISTORY_REWRITTEN", "SPLIT_VIEW"}}

# The passes of a complete verification of each log.
PASSES = {"transactions": facts_log.PASSES, "votes": votes_log.PASSES}


class VerificationRun(Struct, frozen=True, kw_only=True):
    """A finished verification, as it is recorded. `log` is transactions or votes, and times are the node's."""

    log: str
    started_at: str
    finished_at: str
    incremental: bool
    size: int
    votes: int
    ok: bool
    passes: list[str]
    findings: list[Finding]


def record_run(tx: Tx, run: VerificationRun) -> None:
    # Only a forged row has an id this large. It would stay the newest forever, and could use up the ids for new runs.
    tx.execute("DELETE FROM vote_integrity_checks WHERE id > ?", (limits.SEQ_MAX,))
    tx.execute(
        "INSERT INTO vote_integrity_checks (log, started_at, finished_at, ok, incremental, size, votes, passes,"
        " findings) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
        (
            run.log, run.started_at, run.finished_at, run.ok, run.incremental, run.size, run.votes,
            msgspec.json.encode(run.passes).decode(), msgspec.json.encode(run.findings).decode(),
        ),
    )  # fmt: skip
    tx.execute(
        "DELETE FROM vote_integrity_checks WHERE id <= (SELECT max(id) FROM vote_integrity_checks) - ?",
        (INTEGRITY_CHECKS_MAX,),
    )


class EndedRun(Struct, frozen=True, kw_only=True):
    """The fields of a recorded run that decide when the next is due. `at` is not validated."""

    at: str
    ok: bool
    unchecked: bool


class LastRun(Result, frozen=True, kw_only=True):
    """The last recorded verification of a log, with the codes of its findings."""

    log: str
    at: str
    ok: bool
    incremental: bool
    codes: list[str]
    unchecked: Annotated[list[str], Meta(description="The witnesses and receipts that could not be read.")] = []
    damaged: Annotated[str | None, Meta(description="Why this record cannot have been written by a verification.")] = (
        None
    )


class AlarmsGiven(Struct, frozen=True, kw_only=True):
    """When the last run with findings ended, and when the last full run with findings did, by the local clock."""

    some_at: str = ""
    whole_at: str = ""


def iter_complete_runs(tx: Tx, log: str, *, full: bool) -> Iterator[EndedRun]:
    """Yield a log's runs that skipped no pass, newest first. With `full`, omit incremental runs."""
    rows: Any = tx.execute(
        "SELECT CAST(finished_at AS BLOB), ok, CAST(passes AS BLOB), CAST(findings AS BLOB) FROM vote_integrity_checks"
        " WHERE log = ? AND incremental <= ? ORDER BY id DESC",
        (log, 0 if full else 1),
    )
    for at, ok, passes, findings in rows:
        decoded = _decode_json(findings, list[Finding])
        if is_complete(log, _decode_json(passes, list[str]) or []) and _is_consistent(ok, decoded):
            yield EndedRun(at=_decode_text(at), ok=bool(ok), unchecked=UNCHECKED in {each.code for each in decoded})


def has_found_tampering(tx: Tx, home: Path, database: Path) -> bool:
    """Check whether a verification has found tampering that no full verification has cleared since."""
    is_restored = restores.find_restore(tx) is not None
    if any(_has_failed(tx, log, _NOT_TAMPERING | (_AFTER_RESTORE[log] if is_restored else set())) for log in PASSES):
        return True
    # An attacker who edited the database may have deleted the failed run too.
    alarmed_at = load_alarm_times(home, database, "transactions").some_at
    if not alarmed_at or _has_failed(tx, "transactions", _NOT_TAMPERING):
        return False
    return all(log.whole_at < alarmed_at for log in verified_state.load(home, database).logs)


def _has_failed(tx: Tx, log: str, ignored: set[str]) -> bool:
    rows: Any = tx.execute(
        "SELECT incremental, CAST(passes AS BLOB), CAST(findings AS BLOB) FROM vote_integrity_checks WHERE log = ?"
        " ORDER BY id DESC",
        (log,),
    )
    for incremental, passes, findings in rows:
        decoded = _decode_json(findings, list[Finding])
        if decoded is None or any(finding.code not in ignored for finding in decoded):
            return True
        if not incremental and is_complete(log, _decode_json(passes, list[str]) or []):
            break
    return False


def is_complete(log: str, passes: list[str]) -> bool:
    """Check whether a run included every pass. A run that stopped at a schema finding also counts as complete."""
    return set(passes) == {"schema"} or set(passes) >= PASSES[log]


def list_last_runs(tx: Tx) -> list[LastRun]:
    """Return each log's last run, by any process. Also return the last forged run (unknown log name), if any."""
    try:
        runs = [
            _decode_last_run(log, row)
            for log in PASSES
            for row in tx.execute(f"{_RUNS} WHERE log = ? {_NEWEST}", (log,))
        ]
        stray = [
            _decode_last_run(None, row) for row in tx.execute(f"{_RUNS} WHERE log NOT IN (?, ?) {_NEWEST}", (*PASSES,))
        ]
    except apsw.SQLError as error:
        # The table was altered. A verification will report that.
        return [_make_damaged_run(log, f"its table cannot be read: {error}") for log in PASSES]
    return runs + stray


_RUNS = (
    "SELECT CAST(log AS BLOB), CAST(finished_at AS BLOB), ok, incremental, CAST(findings AS BLOB)"
    " FROM vote_integrity_checks"
)
_NEWEST = "ORDER BY id DESC LIMIT 1"


def _decode_last_run(log: str | None, row: Any) -> LastRun:
    log_name, at, ok, incremental, findings = row
    decoded = _decode_json(findings, list[Finding])
    return LastRun(
        log=_decode_text(log_name),
        at=_decode_text(at),
        ok=bool(ok),
        incremental=bool(incremental),
        codes=list(dict.fromkeys(each.code for each in decoded or [] if each.code != UNCHECKED)),
        unchecked=[each.what for each in decoded or [] if each.code == UNCHECKED],
        damaged=_describe_damage(log, _decode_text(at), ok, decoded),
    )


def _describe_damage(log: str | None, at: str, ok: Any, findings: list[Finding] | None) -> str | None:
    if log is None:
        return "it names an unknown log"
    if findings is None:
        return "its findings are malformed"
    if not times.is_stored(at):
        return "its time is invalid"
    return None if _is_consistent(ok, findings) else "its ok flag contradicts its findings"


def _is_consistent(ok: Any, findings: list[Finding] | None) -> bool:
    return findings is not None and ok == (0 if any(each.code != UNCHECKED for each in findings) else 1)


def _make_damaged_run(log: str, why: str) -> LastRun:
    return LastRun(log=log, at="", ok=False, incremental=False, codes=[], damaged=why)


def _decode_text(cell: Any) -> str:
    return bytes(cell).decode(errors="replace") if isinstance(cell, bytes) else ""


def _decode_json(cell: Any, kind: Any) -> Any:
    try:
        return msgspec.json.decode(cell, type=kind)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError, TypeError:
        return None


def remember_alarm(home: Path, database: Path, run: VerificationRun) -> str | None:
    """Save the time of a run with findings outside the database. Return None, or the reason why saving failed.

    The scheduler does not trust the runs in the database, so without this it would repeat the alarm at every check.
    """
    path = _get_alarm_path(home, database, run.log)
    now = times.now()
    whole_at = load_alarm_times(home, database, run.log).whole_at if run.incremental else now
    try:
        private_files.make_folder(path.parent)
        files.replace_atomically(path, msgspec.json.encode(AlarmsGiven(some_at=now, whole_at=whole_at)))
    except OSError as error:
        return f"cannot save the alarm in {path.parent}: {error.strerror}"
    except CortexError as error:
        return f"cannot save the alarm: {error.message}"
    return None


def load_alarm_times(home: Path, database: Path, log: str) -> AlarmsGiven:
    try:
        return msgspec.json.decode(
            files.read_start(_get_alarm_path(home, database, log), limits.REMEMBERED_FILE_BYTES_MAX), type=AlarmsGiven
        )
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError, OSError:
        return AlarmsGiven()


def _get_alarm_path(home: Path, database: Path, log: str) -> Path:
    return verified_state.get_state_path(home, database).with_suffix(f".alarm-{log}")
