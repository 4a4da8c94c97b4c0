"""Applies a review action to one case. It uses the normal operations, which check permissions and revisions."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx
from cortex.documents import old_texts
from cortex.errors import Conflict, CortexError, Sensitive
from cortex.ledger.mark_entries import DECISION
from cortex.memory.anchors import gone
from cortex.memory.facts import lookup
from cortex.memory.model import UNSHARED_KEY, Fact, WrittenFact
from cortex.memory.ops.facts import replacing
from cortex.memory.ops.facts.pin import PinFact, explain_absence
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.share_request import SharedFact, SharePrivate
from cortex.memory.ops.facts.write import RetractFact, ReviseFact
from cortex.memory.ops.review.commands import NewMark, ReviewRecorded, RevisionRepeated
from cortex.memory.ops.review.files import ReviewFiles
from cortex.memory.ops.review.model import ActionName
from cortex.memory.review import decisions
from cortex.memory.review.cases import ReviewCase
from cortex.memory.review.rows import FactRow
from cortex.memory.review.undo_log import ReviewStep, StepKind
from cortex.memory.versions import slots
from cortex.ops.operation import Request
from cortex.ops.refuse_secrets import TO_ALLOW
from cortex.sessions.kept import captured
from cortex.sessions.learned.protection import make_server_salt
from cortex.trust.ops.admission.admitting import ProposalAdmitted
from cortex.trust.ops.votes.resolve import ResolveFact

STAMP_BITS = 32
# The actions that create a new revision, each with the verb used in its summary.
REVISING = {"confirm": "Confirmed", "accept": "Accepted", "edit": "Edited", "trim": "Shortened"}
_UNCONFIRMED_TAGS = (captured.LESSON_TAG, captured.CANDIDATE_TAG)


def read_stamp(tx: Tx, fact_id: str) -> int:
    fact = lookup.get_current(tx, fact_id)
    return decisions.stamp_revision(replacing.read_salt(tx, fact), fact.valid_until)


def compute_server_stamp(fact: Fact) -> int:
    return decisions.stamp_revision(make_server_salt(fact), fact.valid_until)


def read_truth(fact: Fact) -> int:
    """Return 1 or -1 if a person resolved the fact as true or false, and 0 otherwise."""
    return fact.resolved * (1 if fact.verdict == "verified" else -1)


def read_text_stamp(tx: Tx, fact_id: str) -> int:
    """Return the low bits of a stamp of the fact's text. Like its votes, the stamp survives replacing the fact."""
    return decisions.stamp_revision(replacing.read_salt(tx, lookup.get_current(tx, fact_id)), None) % (1 << STAMP_BITS)


def list_endorsed(case: ReviewCase, action: ActionName) -> Sequence[FactRow]:
    if case.is_proposal:
        return ()  # The ledger records the admission. A vote would begin a new tally, without its supporters.
    if action == "keep":
        return [row for row in case.rows if row.holds]
    return case.rows[:1] if action in ("merge", "pin", *REVISING) else ()


@dataclass
class CaseChanges:
    """The undo steps and marks for one case, each with its database index. Each step's name starts with `name`."""

    files: ReviewFiles
    case: ReviewCase
    name: str
    steps: list[tuple[int, ReviewStep]] = field(default_factory=list)
    marks: list[tuple[int, NewMark]] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    async def apply(self, action: ActionName, text: str | None) -> str:
        """Change the facts, and return a summary. Votes and marks are written for all cases together."""
        case = self.case
        first = self.case.rows[0]
        if action in ("true", "false"):
            return await self._resolve(first, is_true=action == "true")
        if case.kind == "update":
            return await self._decide_update(action)
        if action == "share":
            return await self._share(first)
        if action in ("retract", "discard"):
            await self._retract(first)
            return f"Retracted {shorten_id(first.id)}."
        if case.is_proposal:
            return await self._admit(first, text, pin=action == "pin" or case.wants_pin)
        if action == "keep" and first.awaits_sharing and case.kind == "unshared":
            return await self._keep_private(first)
        if action in ("keep", "pin"):
            return await self._keep(case.rows, pin=action == "pin")
        if action in REVISING:
            await self._revise(first, text)
            return f"{REVISING[action]} {shorten_id(first.id)}."
        return await (self._merge(first, case.rows[1:]) if action == "merge" else self._revert(first))

    def add_step(self, row: FactRow, kind: StepKind, argument: int = 0) -> None:
        self._add_step(row.file, kind, row.id, row.project, argument)

    async def note_vote(self, row: FactRow, previous: int) -> None:
        stamp = await self.files.contexts[row.file].database.read(partial(read_text_stamp, fact_id=row.id))
        self.add_step(row, StepKind.VOTED, (previous + 1) << STAMP_BITS | stamp)

    async def _resolve(self, row: FactRow, *, is_true: bool) -> str:
        before = await self._read(row)
        resolution = await self._call(ResolveFact(id=row.id, truth=is_true, revision=row.revision))
        self.add_step(row, StepKind.RESOLVED, 3 * is_true + 1 + read_truth(before))
        await self._mark_reviewed(row)
        if not is_true:
            self.notes += await old_texts.describe_endings(self.files.ctx, [row.id])
        return f"Resolved {shorten_id(row.id)} as {resolution.truth}."

    async def _decide_update(self, action: ActionName) -> str:
        *older, newer = self.case.rows
        if action == "replace":
            return await self._replace(older, newer)
        if not self.case.is_assessed:
            return self._dismiss_link()
        marked = older[0]
        if action == "trim":
            await self._revise(marked, self.case.wording)
            summary = f"{REVISING[action]} {shorten_id(marked.id)}."
        else:
            await self._keep([marked], pin=False)
            summary = f"Both {shorten_id(marked.id)} and {shorten_id(newer.id)} stay current."
        # Cortex may have guessed the same pair. A link between the two databases is stored in the private one.
        self._mark(max(marked.file, newer.file), newer.id, newer.project, marked.id[-decisions.ENDING_DIGITS :])
        return summary

    async def _admit(self, row: FactRow, text: str | None, *, pin: bool) -> str:
        ctx = self.files.contexts[row.file]
        revision = row.revision
        if text is not None:
            revision = (await self.files.ctx.call(ReviseFact(id=row.id, if_revision=revision, content=text))).revision
        olds = self.case.displaced
        displaced = frozenset((old.id, old.revision) for old in olds)
        fact = await ctx.journal.commit(
            ProposalAdmitted(
                actor=ctx.caller.actor, at=ctx.now(), fact_id=row.id, if_revision=revision, displaced=displaced
            )
        )
        await self._note_revision(row)
        await self._mark_reviewed(row)
        for old in olds:
            if (await self._read(old)).revision != old.revision:  # the earlier value of a key needs no revision
                await self._note_revision(old)
                await self._mark_reviewed(old)
        if (pin and (await self._call(PinFact(id=row.id))).changed) or (await self._read(row)).pinned:
            self.add_step(row, StepKind.PINNED)
        if reason := await ctx.database.read(lambda tx: explain_absence(tx, fact, fact.id, ctx.now())):
            self.notes.append(f"{shorten_id(fact.id)} is not in briefings yet: {reason}.")
        replaced = f" It replaces {', '.join(shorten_id(old.id) for old in olds)}." if olds else ""
        return f"Admitted {shorten_id(fact.id)}.{replaced}"

    async def _share(self, row: FactRow) -> str:
        """Move a fact to the shared database. That erases it here, so no undo step remains."""
        if self.case.is_learned:
            return await self._share_learned(row)
        [shared] = (await self.files.ctx.call(SharePrivate(ids=[row.id]))).facts
        self.notes += shared.notes
        return f"{_describe_share(shared)}. Undo cannot take it back."

    async def _keep_private(self, row: FactRow) -> str:
        """Remove the mark, so that later values of the fact are not offered either."""
        meta = {name: value for name, value in ((await self._read(row)).meta or {}).items() if name != UNSHARED_KEY}
        await self._call(
            ReviseFact(id=row.id, if_revision=row.revision, meta=meta or None, clear=[] if meta else ["meta"])
        )
        await self._note_revision(row)
        await self._mark_reviewed(row)
        return f"Kept {shorten_id(row.id)} private."

    async def _share_learned(self, row: FactRow) -> str:
        await self._revise(row, None)
        ctx = self.files.contexts[row.file]
        # Sharing copies only the marks that are already written.
        marks = tuple(mark for _, mark in self.marks)
        await ctx.journal.commit(ReviewRecorded(actor=ctx.caller.actor, at=ctx.now(), marks=marks))
        try:
            [shared] = (await self.files.ctx.call(SharePrivate(ids=[row.id]))).facts
        except CortexError as error:
            error.message = f"the fact was accepted, but is still private: {error.message}"
            raise
        self.steps.clear()
        self.notes += shared.notes
        return f"{_describe_share(shared)}, without your quote. Undo cannot take it back."

    async def _replace(self, older: Sequence[FactRow], newer: FactRow) -> str:
        # An earlier item in the same request may have ended one of these facts.
        holding = [row for row in older if row.holds and (await self._read(row)).valid_until == row.valid_until]
        if not holding:
            return f"{shorten_id(older[0].id)} was already replaced."
        before = await self._read(newer)
        written: WrittenFact = await self._call(ReviseFact(id=newer.id, replaces=[row.id for row in holding]))
        if written.revision != before.revision:  # it inherited anchors
            await self._note_revision(newer)
        if written.pinned and not newer.is_pinned:
            self.add_step(newer, StepKind.PINNED)
        for row in holding:
            await self._note_revision(row)
            await self._mark_reviewed(row)  # Otherwise other reviewers would see it as an agent's change.
        return f"{shorten_id(newer.id)} replaces {', '.join(shorten_id(row.id) for row in holding)}."

    def _dismiss_link(self) -> str:
        older = self.case.rows[0]
        newer = self.case.rows[-1]
        if older.successor == newer.id and not older.holds:
            raise Conflict(
                f"{shorten_id(newer.id)} has already replaced {shorten_id(older.id)}", "undo that decision first"
            )
        # The displayed facts may be rewordings of the linked facts. They can have a link of their own.
        pairs = [
            (self.case.subject, self.case.topic),
            *((newer.id, row.id[-decisions.ENDING_DIGITS :]) for row in self.case.rows[:-1]),
        ]
        for later, topic in dict.fromkeys(pairs):
            self._mark(self.case.file, later, newer.project, topic)
        if not older.holds:
            return f"{shorten_id(older.id)} was already replaced by another fact."
        return f"Both {shorten_id(older.id)} and {shorten_id(newer.id)} stay current."

    async def _merge(self, survivor: FactRow, repeats: Sequence[FactRow]) -> str:
        await self._keep([survivor], pin=any(row.is_pinned for row in repeats))
        for row in repeats:
            await self._retract(row)
        return f"Kept {shorten_id(survivor.id)} and retracted {', '.join(shorten_id(row.id) for row in repeats)}."

    async def _keep(self, rows: Sequence[FactRow], *, pin: bool) -> str:
        for row in rows:
            if pin and (await self._call(PinFact(id=row.id))).changed:
                self.add_step(row, StepKind.PINNED)
            if len(rows) > 1:
                self._mark(row.file, row.id, row.project, decisions.KEPT_REPEAT)
            self._mark(row.file, row.id, row.project, decisions.REVIEWED, _compute_stamp(row))
        names = ", ".join(shorten_id(row.id) for row in rows)
        if self.case.kind == "changed":
            return f"Kept the change to {names}."
        is_faded = self.case.kind == "junk" and not pin and (rows[0].trait is not None or rows[0].type == "task")
        return f"{'Pinned' if pin else 'Kept'} {names}." + " Briefings show it only if you pin it." * is_faded

    async def _retract(self, row: FactRow) -> None:
        await self._call(RetractFact(id=row.id, if_revision=row.revision))
        self.add_step(row, StepKind.RETRACTED)

    async def _revert(self, row: FactRow) -> str:
        ctx = self.files.contexts[row.file]
        await ctx.journal.commit(
            RevisionRepeated(
                actor=ctx.caller.actor, at=ctx.now(), fact_id=row.id, number=self.case.base, if_revision=row.revision
            )
        )
        await self._note_revision(row)
        await self._mark_reviewed(row)
        holder = await ctx.database.read(
            partial(slots.find_current_id, project=row.project, key=row.key, now=ctx.now())
        )
        if holder not in (None, row.id):
            self.notes.append(
                f"Its key still has a newer value. If that is wrong, run `cortex retract {shorten_id(holder)}`."
            )
        self.notes += await old_texts.describe_revision(ctx, await self._read(row))
        return f"Reverted {shorten_id(row.id)} to revision {self.case.base}."

    async def _revise(self, row: FactRow, text: str | None) -> None:
        changes: dict[str, Any] = {"content": text, "confirm": self.case.kind == "stale" and text is None}
        if self.case.gone:
            changes["meta"] = gone.keep_names(await self._read(row), self.case.gone, text)
        if self.case.kind == "unconfirmed":
            tags = [tag for tag in (await self._read(row)).tags if tag not in _UNCONFIRMED_TAGS]
            changes |= {"tags": tags, "confidence": "stated"}
            if row.is_candidate:
                changes["clear"] = ["valid_until"]
            if row.is_candidate and not self.case.is_learned:
                changes["tags"] = [*tags, captured.RULE_TAG]
        try:
            written: WrittenFact = await self._call(ReviseFact(id=row.id, if_revision=row.revision, **changes))
        except Sensitive as error:
            # A review decision has no `allow_secret` option, so suggest `revise`.
            command = f"cortex revise {shorten_id(row.id)} TEXT --allow-secret"
            error.hint = error.hint.replace(TO_ALLOW, f"; if it is not a secret, or may be stored, run `{command}`")
            raise
        if written.revision != row.revision:
            await self._note_revision(row)
        if self.case.kind != "unshared":  # an edit does not decide whether to share it
            await self._mark_reviewed(row)

    async def _note_revision(self, before: FactRow) -> None:
        stamp = await self._read_stamp(before)
        self.add_step(before, StepKind.REVISED, before.revision << STAMP_BITS | stamp % (1 << STAMP_BITS))

    async def _mark_reviewed(self, row: FactRow) -> None:
        self._mark(row.file, row.id, row.project, decisions.REVIEWED, await self._read_stamp(row))

    def _mark(self, file: int, fact_id: str, project: str, topic: str, state: int = 1) -> None:
        self.marks.append((file, NewMark(DECISION, fact_id, project, topic, state)))
        self._add_step(file, StepKind.MARKED, fact_id, project, int(topic, 16))

    def _add_step(self, file: int, kind: StepKind, fact_id: str, project: str, argument: int) -> None:
        self.steps.append((file, ReviewStep(f"{self.name}{len(self.steps):04x}", kind, fact_id, project, argument)))

    async def _call(self, request: Request[Any]) -> Any:
        response = await self.files.ctx.call(request)
        self.notes += response.notes
        return response

    async def _read(self, row: FactRow) -> Fact:
        if row.is_on_server:
            return await self.files.ctx.call(ShowFact(id=row.id))
        return await self.files.contexts[row.file].database.read(partial(lookup.get_current, fact_id=row.id))

    async def _read_stamp(self, row: FactRow) -> int:
        if row.is_on_server:
            return compute_server_stamp(await self._read(row))
        return await self.files.contexts[row.file].database.read(partial(read_stamp, fact_id=row.id))


def _describe_share(shared: SharedFact) -> str:
    verb = "Shared and pinned" if shared.pinned else "Shared"
    return f"{verb} {shorten_id(shared.private_id)} as {shorten_id(shared.id)}"


def _compute_stamp(row: FactRow) -> int:
    return decisions.stamp_revision(row.salt, row.valid_until)
