"""Admits or skips a device's refused entries. Skipped ones stay in their log, so that every node can verify the log."""

from functools import partial
from typing import Annotated, Any, ClassVar

from msgspec import Meta, structs

from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, NotFound
from cortex.ledger.chain import LogAppender
from cortex.ledger.encoding import REVISION_KINDS, compute_fact_digest
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.mark_entries import PIN
from cortex.memory.changes import facts, merge_projects
from cortex.memory.facts import lookup, marks
from cortex.memory.model import RevisionContent, get_fact_fields
from cortex.memory.projects import projects
from cortex.memory.state_records import DEVICES, SkippableEntry
from cortex.memory.versions import moves
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Access, Cli, Order, Request, operation
from cortex.sync.exchange.messages import LogRange
from cortex.sync.state import devices

ACTOR = "hub"
BATCH_FACTS = 500

_REVISIONS = (
    f"SELECT r.rev, r.retired_at, p.name, {lookup.FIELD_COLUMNS}, r.salt FROM revision AS r JOIN project AS p"
    " ON p.id = r.project_id WHERE r.fact_id = ? ORDER BY r.number DESC"
)
_MARKS = (
    "SELECT l.origin, m.idx, m.digest FROM transactions AS m JOIN ledger_log AS l ON l.id = m.log"
    f" WHERE m.subject = ? AND m.digest IS NOT NULL AND {marks.COUNTS} ORDER BY m.digest DESC"
)


async def rescue_facts(ctx: Context, device: str, ranges: list[LogRange]) -> None:
    """Save copies, under new ids, of the facts that skipped entries will erase. No node can ignore an erasure."""
    ends = {part.origin: part.start + len(part.leaves) for part in ranges}
    skipped = (await ctx.database.read(lambda tx: devices.read_record(tx, device))).skipped if ranges else []
    doomed = [one for one in skipped if one.kind == "erase" and one.idx < ends.get(one.origin, 0)]
    if doomed:
        doomed = await ctx.database.read(partial(_sort_as_recorded, entries=doomed))
    for start in range(0, len(doomed), BATCH_FACTS):
        copies = tuple((one, ctx.new_id(), ctx.new_salt()) for one in doomed[start : start + BATCH_FACTS])
        await ctx.journal.commit(FactsRescued(actor=ACTOR, at=ctx.now(), device=device, copies=copies))


async def undo_skipped(ctx: Context, device: str) -> None:
    """Reverse the skipped entries that are not erasures, once they have arrived."""
    while await ctx.database.read(lambda tx: _find_arrived(tx, device)):
        await ctx.journal.commit(SkipsUndone(actor=ACTOR, at=ctx.now(), device=device))


class FactsRescued(Command[None], frozen=True, kw_only=True, tag="facts_rescued"):
    """The command that stores a copy, with a new id and salt, of each fact that a skipped entry erases."""

    order: ClassVar[Order] = "gossip"

    device: str
    copies: tuple[tuple[SkippableEntry, str, bytes], ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        waiting = set(devices.read_record(tx, self.device).skipped)
        for entry, new_id, salt in self.copies:
            if entry in waiting:
                moves.spare_copies(tx, log, entry.subject)
            row: Any = tx.execute(_REVISIONS, (entry.subject,)).fetchone()
            if entry in waiting and row is not None and row[1] is None:
                facts.retract(tx, log, entry.subject, None)  # Otherwise the copy would be a duplicate.
                facts.insert(tx, log, structs.replace(_to_content(new_id, row), salt=salt))
        _mark_done(tx, self.device, {entry for entry, _, _ in self.copies})


class SkipsUndone(Command[None], frozen=True, kw_only=True, tag="skips_undone"):
    """The command that reverses one batch of skipped stores, revisions, retractions, pins and renames."""

    order: ClassVar[Order] = "gossip"

    device: str

    def apply(self, tx: Tx, log: LogAppender) -> None:
        by_subject: dict[str, list[SkippableEntry]] = {}
        for entry in reversed(_find_arrived(tx, self.device)):
            by_subject.setdefault(entry.subject, []).append(entry)
        batch = list(by_subject.values())[:BATCH_FACTS]
        for entries in batch:
            if entries[0].kind == "rename":
                _undo_rename(tx, log, entries[0])
            elif entries[0].subject.startswith(PIN):
                _undo_pin(tx, log, entries)
            else:
                _undo_changes(tx, log, entries)
        _mark_done(tx, self.device, {entry for entries in batch for entry in entries})


def _sort_as_recorded(tx: Tx, entries: list[SkippableEntry]) -> list[SkippableEntry]:
    """Sort entries oldest first. Among a key's values with the same `valid_from`, the last one recorded is current."""
    query = "SELECT ifnull(min(rev), '') FROM revision WHERE fact_id = ?"
    return sorted(entries, key=lambda entry: str(query_value(tx, query, (entry.subject,))))


def _undo_rename(tx: Tx, log: LogAppender, entry: SkippableEntry) -> None:
    if projects.find_number(tx, entry.target) is not None:
        if projects.find_number(tx, entry.subject) is not None:
            merge_projects.join(tx, entry.target, entry.subject)
        projects.rename(tx, log, entry.target, entry.subject)


def _undo_pin(tx: Tx, log: LogAppender, entries: list[SkippableEntry]) -> None:
    """Give a pin the last value that was not skipped."""
    subject = entries[0].subject
    skipped = {(entry.origin, entry.idx) for entry in entries}
    rows: list[Any] = tx.execute(_MARKS, (subject,)).fetchall()
    earlier = next((digest for origin, idx, digest in rows if (origin, idx) not in skipped), b"")
    if rows:
        fact_id = marks.read_fact_id(rows[0][2])
        marks.write_subject(tx, log, subject, fact_id, entries[0].target, int.from_bytes(earlier[24:]))


def _undo_changes(tx: Tx, log: LogAppender, entries: list[SkippableEntry]) -> None:
    """Restore a fact's last revision that was not skipped, or retract the fact if it has none."""
    fact_id = entries[0].subject
    rows: list[Any] = tx.execute(_REVISIONS, (fact_id,)).fetchall()
    if not rows:
        return
    head = rows[0][0]
    is_retracted = rows[0][1] is not None
    written = {entry.target for entry in entries if entry.kind in REVISION_KINDS}
    retracted = {entry.target for entry in entries if entry.kind == "retract"}
    if head not in (retracted if is_retracted else written):
        return
    earlier = next((row for row in rows if row[0] not in written), None)
    is_undo = any(entry.kind == "restore" for entry in entries)
    if earlier is None or (is_undo and _stays_retracted(tx, earlier[0], retracted)):
        if not is_retracted:
            facts.retract(tx, log, fact_id, None)
        return
    content = _to_content(fact_id, earlier)
    tx.execute("UPDATE revision SET retired_at = NULL WHERE rev = ?", (head,))  # the merge rule retires it again
    facts.revise(tx, log, content, None)
    if is_retracted:  # Record a resolution, so that this is not listed as a conflict.
        digest = compute_fact_digest(content.salt, get_fact_fields(content))
        log.add("retract", subject=fact_id, project=content.project, parent=head, digest=digest)


def _stays_retracted(tx: Tx, rev: str, skipped: set[str]) -> bool:
    """Check whether a revision has a retraction that was not skipped."""
    query = (
        "SELECT 1 FROM revision AS r JOIN transactions AS t ON t.log = r.retired_log AND t.idx = r.retired_idx"
        " WHERE r.rev = ? AND t.kind = 'retract'"
    )
    return rev not in skipped and bool(tx.execute(query, (rev,)).get)


def _to_content(fact_id: str, row: Any) -> RevisionContent:
    fields = dict(zip(("project", *FACT_FIELDS, "salt"), row[2:], strict=True))
    return RevisionContent(id=fact_id, dated=True, **fields)


def _find_arrived(tx: Tx, device: str) -> list[SkippableEntry]:
    return [entry for entry in devices.read_record(tx, device).skipped if devices.has_arrived(tx, entry)]


def _mark_done(tx: Tx, device: str, done: set[SkippableEntry]) -> None:
    record = devices.read_record(tx, device)
    DEVICES.write(tx, device, structs.replace(record, skipped=[e for e in record.skipped if e not in done]))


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
