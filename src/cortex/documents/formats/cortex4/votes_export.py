"""Verification of a vote ledger exported by CORTEX 4, which is a JSON object with `export` and `votes`."""

import re
from collections.abc import Iterator
from pathlib import Path

import msgspec
from msgspec import UNSET, Struct, UnsetType

from cortex.base.system.files import BOM, read_start
from cortex.documents.formats.cortex4 import hash_chains
from cortex.errors import Invalid

EXPORT_BYTES_MAX = 256 << 20

_OPENING = re.compile(rb'\s*\{\s*"(?:export|votes)"\s*:')


class _Summary(Struct, frozen=True):
    start_id: int = 1
    end_id: int | UnsetType = UNSET
    vote_count: int | UnsetType = UNSET
    merkle_root: str | UnsetType | None = UNSET


class _Vote(Struct, frozen=True, gc=False):
    fact_id: int | str
    agent_id: int | str
    vote: int | str
    vote_weight: int | float
    timestamp: str
    prev_hash: str | None
    hash: str
    id: int | None = None
    tenant_id: str | None = None
    fact_hash: str | None = None
    signature: str | None = None


class EarlierVotesLog(Struct, frozen=True):
    """An exported vote ledger: its summary and its votes in order."""

    export: _Summary
    votes: list[_Vote]


def read_log(path: Path) -> EarlierVotesLog | None:
    """Read a CORTEX 4 vote ledger, or return None for any other file. Raises Invalid if the log is unreadable."""
    try:
        if not _OPENING.match(read_start(path, 1024).removeprefix(BOM)):
            return None
        if (size := path.stat().st_size) > EXPORT_BYTES_MAX:
            raise Invalid(f"the CORTEX 4 vote ledger is too large: {size} bytes, and the limit is {EXPORT_BYTES_MAX}")
        return msgspec.json.decode(read_start(path, size).removeprefix(BOM), type=EarlierVotesLog)
    except OSError:
        return None  # the path is a folder or is unreadable, and the offline verifier reports that
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Invalid(f"the CORTEX 4 vote ledger is damaged or truncated: {error}") from None


def find_faults(log: EarlierVotesLog) -> Iterator[tuple[str, str, str]]:
    """Yield the code, location and description of each problem."""
    summary = log.export
    votes = log.votes
    rows = (
        {name: part.encode() if isinstance(part, str) else part for name, part in msgspec.structs.asdict(vote).items()}
        for vote in votes
    )
    for index, fault in hash_chains.check_votes(rows, from_start=summary.start_id <= 1):
        yield "CHAIN_LINK", str(votes[index].id or summary.start_id + index), fault
    if summary.vote_count not in (UNSET, len(votes)):
        yield "BATCH_ROOT", "-", f"the export claims {summary.vote_count} votes but contains {len(votes)}"
    if votes and votes[-1].id is not None and summary.end_id not in (UNSET, votes[-1].id):
        yield "BATCH_ROOT", "-", f"the export should end with vote {summary.end_id} and ends with {votes[-1].id}"
    if summary.merkle_root not in (UNSET, hash_chains.compute_root(vote.hash for vote in votes)):
        yield "BATCH_ROOT", "-", "merkle_root does not match these votes"


def describe_checks(log: EarlierVotesLog) -> Iterator[str]:
    """Describe which checks a valid log did and did not get. Use the offline verifier's output format."""
    yield "ok  CORTEX 4 vote ledger: every vote matches its hash and links to the previous vote"
    if log.export.merkle_root is UNSET:
        yield "--  no merkle_root: votes may be missing at the end"
    elif log.votes:
        yield f"ok  merkle_root {log.export.merkle_root}"
    if log.export.start_id > 1:
        yield f"--  it begins with vote {log.export.start_id}; earlier ones are not checked"
    yield "--  this format is unsigned: compare the root with a copy that you saved"
