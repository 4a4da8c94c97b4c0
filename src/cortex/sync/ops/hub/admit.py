"""`cortex hub admit`, which accepts a device's refused entries."""

from typing import Annotated

from msgspec import Meta, structs

from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Conflict, NotFound
from cortex.memory.state_records import DEVICES
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Request, operation
from cortex.sync.state import devices


class AdmittedEntries(Result, frozen=True, kw_only=True):
    """The number of entries that the hub will admit or skip at the device's next sync.

    `unreviewed` counts the admitted entries that change a reviewed project. They take effect without review.
    """

    device: str
    admitted: int = 0
    skipped: int = 0
    unreviewed: int = 0


class AdmitEntries(Request[AdmittedEntries], frozen=True, kw_only=True):
    """Admit a device's refused entries."""

    device: Annotated[str, Meta(description="The name of the device's API key.", min_length=1, max_length=256)]
    skip: Annotated[
        bool, Meta(description="Resume the device's sync, but undo the changes in the refused entries.")
    ] = False


@operation(
    "hub.admit",
    effect="write",
    runs_on="server",
    order="local",
    file="needed",
    method="admit_entries",
    cli=(Cli("hub admit DEVICE"),),
    http=("POST /v1/hub/admit",),
    access=Access(scope="admin", allows_tokens=False),
)
async def admit_entries(ctx: Context, request: AdmitEntries) -> AdmittedEntries:
    """Accept a device's refused entries at its next sync.

    Run this on the hub. Without `--skip`, changes to a reviewed project are admitted without review, in your name.
    """
    from cortex.trust.ops.admission import project_policy  # a device's commands import this module too

    def admit(tx: Tx) -> AdmittedEntries:
        record = devices.read_record(tx, request.device)
        entries = [entry for refusal in record.refusals.values() for entry in refusal.entries]
        if not entries:
            raise NotFound(f"no entry of {request.device!r} can be admitted", "`cortex hub status` lists the devices")
        skips = dict.fromkeys(one for refusal in record.refusals.values() for one in refusal.skippable)
        if request.skip and len(skips) < len(entries):
            raise Conflict(
                "cannot skip: the refused entries include personal data, an admission, or an irreversible rename",
                "admit them without --skip, or revoke the device's API key",
            )
        reviewed = dict.fromkeys(entry for refusal in record.refusals.values() for entry in refusal.reviewed)
        if reviewed:
            project_policy.require_maintainer(ctx, "admit or skip a device's changes to a reviewed project")
        # The last decision wins: admitting cancels an earlier `--skip` of the same entries.
        others = [one for one in record.skipped if one not in skips]
        record = structs.replace(record, skipped=[*others, *skips] if request.skip else others)
        unmarked = [(entry, admitter) for entry, admitter in record.unmarked if entry not in reviewed]
        if not request.skip:
            unmarked += [(entry, project_policy.name_maintainer(ctx)) for entry in reviewed]
        admitted = sorted({*record.admitted, *entries})
        DEVICES.write(tx, request.device, structs.replace(record, admitted=admitted, unmarked=unmarked))
        if request.skip:
            return AdmittedEntries(device=request.device, skipped=len(entries))
        return AdmittedEntries(device=request.device, admitted=len(entries), unreviewed=len(reviewed))

    return await ctx.database.write(admit)
