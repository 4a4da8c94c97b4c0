"""Undoing a retraction, and moving a fact to another project. Both record a copy of the fact's latest revision.

An undo adds it to the same fact. A move stores it under a new id, since no ledger entry changes a fact's project. A
move may erase its source, so its operation is in `memory/ops/erasure/moving.py`.
"""

from typing import Annotated, ClassVar

from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.ids import shorten_id
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts, team
from cortex.documents.stored.file_parts import FilePart
from cortex.errors import Conflict, Forbidden, Invalid, RevisionConflict
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import MOVED
from cortex.memory.changes import facts
from cortex.memory.facts import lookup, marks
from cortex.memory.gate import audience
from cortex.memory.gate.labels import has_state
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.model import Fact, RevisionContent, StoredFact, is_resolved_false
from cortex.memory.ops.anchor_states import attach_anchors
from cortex.memory.ops.facts import replacing, write_guard
from cortex.memory.ops.facts.commands import FactsStored
from cortex.memory.ops.facts.write import choose_version, refuse_user_facts, resolve_id
from cortex.memory.versions import histories, moves, slots, versions
from cortex.ops import fields, refuse_secrets
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Access, Order, Private, Request, Serving, operation
from cortex.sessions.kept import captured


class FactRestored(Command[StoredFact], frozen=True, kw_only=True, tag="fact_restored"):
    """The command that undoes a retraction. The new revision has the same digest, so its author and votes stay."""

    order: ClassVar[Order] = "gossip"

    fact_id: str
    if_revision: int | None = None

    def apply(self, tx: Tx, log: LogAppender) -> StoredFact:
        old = _read_unmoved(tx, self.fact_id, self.if_revision)
        _refuse_second_copy(tx, old)
        if old.retired_at is None:
            raise Conflict(
                f"nothing to undo: fact {shorten_id(old.id)} is not retracted",
                "`cortex list --retracted` lists those that are; to undo an edit or a replacement, run "
                f"`cortex revise {shorten_id(old.id)} --undo`",
            )
        before = slots.find_current_id(tx, old.project, old.key, log.ts)
        facts.add_revision(tx, log, copy_revision(old, replacing.read_salt(tx, old)), None, may_restore=True)
        return StoredFact(
            **structs.asdict(lookup.get_current(tx, old.id)),
            duplicate=False,
            new_project=False,
            slot_before=before,
            slot_now=slots.find_current_id(tx, old.project, old.key, log.ts),
            notes=[f"Restored {shorten_id(old.id)}."],
        )


class FactMoved(Command[StoredFact], frozen=True, kw_only=True, tag="fact_moved"):
    """The command that retracts a fact, and stores its copy in another project as the next version in its history."""

    order: ClassVar[Order] = "gossip"

    fact_id: str
    new_id: str
    salt: bytes
    project: str
    if_revision: int | None = None
    erases_source: bool = False

    def apply(self, tx: Tx, log: LogAppender) -> StoredFact:
        old = _read_unmoved(tx, self.fact_id, self.if_revision)
        if is_resolved_false(old):  # the copy would lose the verdict
            raise Conflict(f"fact {shorten_id(old.id)} was resolved as false", "store a corrected text instead")
        _check_movable(tx, old, self.project, log.ts)
        notes = _leave_project(tx, log, old, keeps_history=not self.erases_source)
        copy = copy_revision(audience.record_author(tx, old), self.salt)
        copy = structs.replace(copy, id=self.new_id, project=self.project)
        (new,) = FactsStored(actor=self.actor, at=self.at, facts=(copy,)).apply(tx, log)
        histories.join(tx, log, old.id, new.id, new.project)
        file_parts.pass_restated(tx, log, old.id, new.id, new.project)
        marks.pass_pin(tx, log, old.id, new.id, new.project)
        if old.verdict != "none" or old.consensus_score != 1:
            notes.append("Its votes stay with the old id.")
        return structs.replace(new, pinned=marks.is_pinned(tx, log, new.id), notes=[*notes, *new.notes])


def _read_unmoved(tx: Tx, fact_id: str, if_revision: int | None) -> Fact:
    """Read a fact again, since another process may just have changed, moved or forgotten it."""
    fact = lookup.get_current(tx, lookup.resolve(tx, fact_id, EVERYWHERE))
    if if_revision not in (None, fact.revision):
        raise RevisionConflict(
            f"fact {fact.id} is at revision {fact.revision}, not {if_revision}", "read it again, then retry"
        )
    moves.refuse_moved(tx, fact.id, ProjectAccess((fact.project,)))
    return fact


def copy_revision(fact: Fact, salt: bytes) -> RevisionContent:
    return RevisionContent(id=fact.id, project=fact.project, salt=salt, dated=True, **fields.as_stored(fact))


def _refuse_second_copy(tx: Tx, fact: Fact) -> None:
    """Check for the undo of an earlier release. Its copy has the same start, unlike a later edit of a file."""
    query = "SELECT 1 FROM revision WHERE fact_id = ? AND number = 1 AND valid_from = ? AND content = ?"
    later_ids = histories.list_later(tx, fact.id)
    if fact.retired_at and any(query_value(tx, query, (later, fact.valid_from, fact.content)) for later in later_ids):
        latest = shorten_id(histories.list_versions(tx, fact.id)[-1])
        raise Conflict(
            f"nothing to undo: fact {shorten_id(fact.id)} is already back as {latest}", f"run `cortex show {latest}`"
        )


def _check_movable(tx: Tx, fact: Fact, project: str, now: str) -> None:
    fault = f"cannot move fact {shorten_id(fact.id)}"
    by_hand = "store its text in the other project, and retract it here"
    meta = fact.meta or {}
    if fact.project == project:
        raise Conflict(f"{fault}: it is already in {project!r}", "name another project")
    if is_user_project(project) or moves.is_application_data(fact.project, fact.type):
        raise Invalid(f"{fault} into or out of an application's data", by_hand)
    part = FilePart.from_revision(copy_revision(fact, b""))
    if part.list_files() or captured.ORIGIN_KEY in meta or team.is_team_fact(tx, fact.id):
        raise Conflict(f"{fault}: it belongs to a file of {fact.project!r}", by_hand)
    if has_state(fact, "proposed"):
        raise Conflict(f"{fault}: it is a proposal", by_hand)
    if fact.thread is not None or fact.type in ("episode", "pattern") or captured.SESSION_KEY in meta:
        raise Conflict(f"{fault}: it belongs to a conversation or an episode", by_hand)
    if not versions.is_current(tx, fact.id, now):
        raise Conflict(f"{fault}: it is not current", f"`cortex show {shorten_id(fact.id)}` says why")
    values = slots.list_values(tx, SYSTEM_READER, project, fact.key) if fact.key else []
    if any(value.since > fact.valid_from for value in values):
        raise Conflict(
            f"{fault}: {project!r} has a newer value for the fact key {fact.key!r}",
            f"change the key first: `cortex revise {shorten_id(fact.id)} --key NAME`",
        )


def _leave_project(tx: Tx, log: LogAppender, fact: Fact, *, keeps_history: bool) -> list[str]:
    """Retract the original of a move. Return notes for the caller."""
    versions.end_shadowed(tx, log, fact.id)
    facts.retract(tx, log, fact.id, None)
    marks.write_mark(tx, log, MOVED, fact.id, fact.project, 1)
    history = f", where its history stays under the id {shorten_id(fact.id)}" if keeps_history else ""
    notes = [f"Moved from {fact.project}{history}."]
    if holder := slots.find_current_id(tx, fact.project, fact.key, log.ts):
        notes.append(f"There, its key is back to the value of {shorten_id(holder)}: retract that if it is outdated.")
    return notes


class UnretractFact(Request[StoredFact], frozen=True, kw_only=True):
    """Undo a retraction."""

    id: fields.FactId
    if_revision: fields.IfRevision | None = None


@operation(
    "fact.unretract",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="unretract",
    positional=("id",),
    http=("POST /v1/facts/{id}/unretract",),
    access=Access(confined=True),
    serving=Serving(growing=True),
    private=Private(route="unretract", shared_ids="report"),
)
async def unretract(ctx: Context, request: UnretractFact) -> StoredFact:
    """Bring back a retracted fact.

    It keeps its id, author, date, votes and pin.
    """
    copy, notes = await _prepare_copy(ctx, request, None)
    named_id = await resolve_id(ctx, request.id)

    def check_named(tx: Tx) -> None:
        if query_value(tx, histories.IS_KEPT, (copy.id,)):
            _refuse_second_copy(tx, lookup.get_current(tx, named_id))

    if named_id != copy.id:
        await ctx.database.read(check_named)
    await ctx.database.read(lambda tx: _refuse_unvouched_undo(tx, copy.id, ctx.caller.actor))
    command = FactRestored(actor=ctx.caller.actor, at=ctx.now(), fact_id=copy.id, if_revision=request.if_revision)
    return await _commit(ctx, command, notes)


def _refuse_unvouched_undo(tx: Tx, fact_id: str, actor: str) -> None:
    """Let an unvouched agent undo only its own retraction. The fact's earlier votes would vouch for it again."""
    if marks.can_mark(tx, actor):
        return
    query = f"SELECT 1 FROM transactions AS t WHERE subject = ? AND kind = 'retract' AND NOT {facts.IS_UNDONE}"
    if query_value(tx, f"{query} AND actor <> ? COLLATE NOCASE", (fact_id, actor)):
        raise Forbidden(
            f"cannot undo someone else's retraction of {shorten_id(fact_id)} as {actor!r}: that agent is not trusted",
            "ask a trusted agent or a person to undo it",
        )


class MoveFact(Request[StoredFact], frozen=True, kw_only=True):
    """Move a fact to another project."""

    id: fields.FactId
    project: Annotated[str, Meta(description="The new project.", min_length=1, max_length=limits.NAME_CHARS_MAX)]
    if_revision: fields.IfRevision | None = None
    erase_source: Annotated[
        bool, Meta(description="Permanently erase its text and history in the old project, also after an earlier move.")
    ] = False


async def move_to_project(ctx: Context, request: MoveFact, project: str, *, erases_source: bool = False) -> StoredFact:
    copy, notes = await _prepare_copy(ctx, request, project)
    command = FactMoved(
        actor=ctx.caller.actor,
        at=ctx.now(),
        fact_id=copy.id,
        new_id=ctx.new_id(),
        salt=copy.salt,
        project=project,
        if_revision=request.if_revision,
        erases_source=erases_source,
    )
    return await _commit(ctx, command, notes)


async def _prepare_copy(
    ctx: Context, request: MoveFact | UnretractFact, project: str | None
) -> tuple[RevisionContent, list[str]]:
    fact_id, notes = await choose_version(ctx, await resolve_id(ctx, request.id), request.if_revision)
    fact = await ctx.database.read(lambda tx: lookup.get_current(tx, fact_id))
    copy = structs.replace(copy_revision(fact, ctx.new_salt()), project=project or fact.project)
    # Only the names of the project and the agent are new.
    refuse_secrets.check_secrets(ctx, copy, allow_secret=False, names=())
    await refuse_user_facts(ctx, [copy])
    return copy, notes + await write_guard.note_first_shares(ctx, [copy.project])


async def _commit(ctx: Context, command: Command[StoredFact], notes: list[str]) -> StoredFact:
    stored = await write_guard.commit_with_warnings(ctx, command)
    return await attach_anchors(ctx, write_guard.add_notes(stored, notes))
