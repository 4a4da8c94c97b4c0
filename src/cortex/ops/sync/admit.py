"""`cortex hub admit`: letting a device's refused entries in."""

from typing import Annotated, Any, ClassVar

from msgspec import Meta, Struct, structs

from cortex.db.connect import Tx
from cortex.errors import Conflict, NotFound
from cortex.ledger.chain import LogAppender
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory import lookup
from cortex.memory.changes import facts
from cortex.memory.model import RevisionContent
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Cli, Order, Request, operation
from cortex.ops.sync import devices

_REVISIONS = f"SELECT rev, retired_at, {lookup.SAID}, salt FROM revision AS r WHERE fact_id = ? ORDER BY number DESC"


class AdmittedEntries(Struct, frozen=True, kw_only=True):
    """How many entries the hub accepts at the device's next sync."""

    device: str
    admitted: int = 0
    skipped: int = 0


class AdmitEntries(Request[AdmittedEntries], frozen=True, kw_only=True):
    """Admit a device's refused entries."""

    device: Annotated[str, Meta(description="The name of its API key.", min_length=1, max_length=256)]
    skip: Annotated[bool, Meta(description="Let its log go on, but undo the refused stores and revisions.")] = False


@operation(
    "hub.admit",
    effect="write",
    order="local",
    file="needed",
    method="admit_entries",
    cli=(Cli("hub admit DEVICE", group="Cluster"),),
    http=("POST /v1/hub/admit",),
    scope="admin",
)
async def admit_entries(ctx: Context, request: AdmitEntries) -> AdmittedEntries:
    """On a hub: accept the entries of a device that were refused so far, at its next sync."""

    def admit(tx: Tx) -> int:
        record = devices.read_record(tx, request.device)
        entries = [entry for refusal in record.refusals.values() for entry in refusal.entries]
        if not entries:
            raise NotFound(f"no entry of {request.device!r} can be admitted", "`cortex hub status` lists the devices")
        revs = [rev for refusal in record.refusals.values() for rev in refusal.revisions] if request.skip else []
        if request.skip and len(revs) < len(entries):
            raise Conflict(
                "cannot skip: the refused entries include a retraction, an erasure, a rename or personal data",
                "admit them without --skip, or revoke the device's API key",
            )
        record = structs.replace(record, skipped=sorted({*record.skipped, *revs}))
        admitted = sorted({*record.admitted, *entries})
        devices.write_record(tx, request.device, structs.replace(record, admitted=admitted))
        return len(entries)

    count = await ctx.database.write(admit)
    return AdmittedEntries(
        device=request.device, admitted=0 if request.skip else count, skipped=count if request.skip else 0
    )


async def undo_skipped(ctx: Context, device: str) -> None:
    """Reverse the skipped revisions that have arrived. Their entries stay in the log, so every node can verify it."""
    if await ctx.database.read(lambda tx: _find_arrived(tx, devices.read_record(tx, device).skipped)):
        await ctx.journal.commit(SkipsUndone(actor="hub", at=ctx.now(), device=device))


class SkipsUndone(Command[None], frozen=True, kw_only=True, tag="skips_undone"):
    """Each fact whose current revision was skipped gets its earlier text back, or is retracted if it had none."""

    order: ClassVar[Order] = "gossip"

    device: str

    def apply(self, tx: Tx, log: LogAppender) -> None:
        record = devices.read_record(tx, self.device)
        arrived = _find_arrived(tx, record.skipped)
        for fact_id in sorted(set(arrived.values())):
            rows: list[Any] = tx.execute(_REVISIONS, (fact_id,)).fetchall()
            if rows[0][0] not in arrived or rows[0][1] is not None:
                continue
            if (earlier := next((row for row in rows if row[0] not in arrived), None)) is None:
                facts.retract(tx, log, fact_id, None)
            else:
                fields = dict(zip((*FACT_FIELDS, "salt"), earlier[2:], strict=True))
                facts.revise(tx, log, RevisionContent(id=fact_id, project="", dated=True, **fields), None)
        waiting = [rev for rev in record.skipped if rev not in arrived]
        devices.write_record(tx, self.device, structs.replace(record, skipped=waiting))


def _find_arrived(tx: Tx, revs: list[str]) -> dict[str, str]:
    """The fact of each of these revisions that the file holds."""
    query = "SELECT fact_id FROM revision WHERE rev = ?"
    return {rev: str(fact_id) for rev in revs for (fact_id,) in tx.execute(query, (rev,))}
