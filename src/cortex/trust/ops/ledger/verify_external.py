"""The operation that checks an export of either log with the offline verifier."""

import asyncio
import os
from itertools import islice
from typing import Annotated, Literal, cast

from msgspec import Meta, structs

from cortex.base.result import Result
from cortex.errors import Invalid
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, Serving, operation

VERIFY_JOBS_MAX = 4
EARLIER_FINDINGS_MAX = 100


class ExternalReport(Result, frozen=True, kw_only=True):
    """The offline verifier's report. `reason` says why the export could not be checked, if so."""

    status: Literal["valid", "tampered", "unchecked"]
    origin: str
    entries: int
    checked: list[str]
    findings: list[dict[str, str]]
    reason: str

    @property
    def exit_code(self) -> int:
        return {"valid": 0, "tampered": 1}.get(self.status, 3)


class VerifyExternal(Request[ExternalReport], frozen=True, kw_only=True):
    """Check an exported ledger or a proof."""

    path: Annotated[fields.FilePath, Meta(description="Exported folder, .zip or .json, or a proof.")]
    trust: Annotated[fields.FilePath, Meta(description="File of trusted keys, one `log <vkey>` per line.")] | None = (
        None
    )
    checkpoint: Annotated[
        list[fields.FilePath], Meta(description="Files with checkpoints that you saved.", max_length=100)
    ] = []
    receipts: Annotated[
        list[fields.FilePath], Meta(description="Files with vote receipts that you saved.", max_length=100)
    ] = []
    fact: Annotated[str, Meta(description="List who wrote, admitted or voted on this fact.", max_length=36)] | None = (
        None
    )


@operation(
    "ledger.verify_external",
    effect="read",
    runs_on="machine",
    file="unused",
    method="verify_external",
    cli=(Cli("ledger verify-external PATH"), Cli("vote-ledger verify-external PATH")),
    serving=Serving(heavy=True),
)
async def verify_external(ctx: Context, request: VerifyExternal) -> ExternalReport:
    """Verify an exported ledger, vote ledger or proof.

    This needs only the export and a trusted key, not the database.
    """
    if (earlier := await asyncio.to_thread(_verify_earlier_log, request)) is not None:
        return earlier
    from cortex.verify import verify_path  # imported late for fast start-up

    # A CLI command may use several cores. A server uses one, so that other requests are not delayed.
    jobs = min(VERIFY_JOBS_MAX, os.cpu_count() or 1) if ctx.caller.face == "cli" else 1
    report = await asyncio.to_thread(
        verify_path,
        fields.parse_path(request.path),
        fields.parse_path(request.trust) if request.trust is not None else None,
        [fields.parse_path(name) for name in request.checkpoint],
        receipts=[fields.parse_path(name) for name in request.receipts],
        jobs=jobs,
        fact=request.fact,
    )
    status = {0: "valid", 1: "tampered"}.get(report.exit_code, "unchecked")
    return ExternalReport(
        status=cast("Literal['valid', 'tampered', 'unchecked']", status),
        origin=report.origin,
        entries=report.leaves,
        checked=report.notes,
        findings=report.findings,
        reason=report.error,
    )


def _verify_earlier_log(request: VerifyExternal) -> ExternalReport | None:
    from cortex.documents.formats.cortex4 import votes_export  # imported late for fast start-up

    path = fields.parse_path(request.path)
    report = ExternalReport(status="unchecked", origin="CORTEX 4", entries=0, checked=[], findings=[], reason="")
    try:
        log = votes_export.read_log(path)
    except Invalid as error:
        return structs.replace(report, reason=error.message)
    if log is None:
        return None
    report = structs.replace(report, entries=len(log.votes))
    faults = islice(votes_export.find_faults(log), EARLIER_FINDINGS_MAX)
    if findings := [{"code": code, "id": place, "what": what} for code, place, what in faults]:
        return structs.replace(report, status="tampered", findings=findings)
    report = structs.replace(report, checked=list(votes_export.describe_checks(log)))
    if request.trust is not None or request.checkpoint or request.receipts:
        # Anyone can forge this format, so it must not pass as the signed log that the caller expects.
        return structs.replace(report, reason="this format is unsigned, so keys, checkpoints and receipts do not apply")
    return structs.replace(report, status="valid")
