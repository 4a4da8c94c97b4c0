"""The guard of reviewed projects. It judges a command by its ledger entries, so no operation can pass it by."""

from collections.abc import Sequence
from functools import cache
from typing import Any

import msgspec

from cortex.base import limits
from cortex.base.ids import shorten_id
from cortex.db.connect import Tx
from cortex.documents.stored import team
from cortex.documents.stored.file_parts import FilePart
from cortex.errors import Forbidden
from cortex.ledger.chain import LogAppender, PendingEntry
from cortex.ledger.encoding import REVISION_KINDS
from cortex.ledger.mark_entries import ADMITTED, FOLLOWS_MOVES, PIN, PROPOSAL, SHARED_AGAIN
from cortex.memory.facts import lookup, marks
from cortex.memory.gate import audience
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.model import GIT_META_KEY, PROPOSAL_KEY, Fact
from cortex.memory.versions import replacements, versions
from cortex.trust.admission import policy, proposals
from cortex.trust.admission.writers import ProjectWriter

# A suggestion for the review changes no fact, and the other marks only extend an erasure.
_HARMLESS_MARKS = (PROPOSAL, FOLLOWS_MOVES, SHARED_AGAIN)
# A check is a vote, so its admissions need no value of their own.
_STATES = {"maintainer": 1, "publisher": 2, "server": 3, "checker": 3}
_WRITTEN = (
    f"SELECT {audience.IS_PROPOSAL}, r.salt = old.salt, {audience.IS_PROPOSAL.replace('r.meta', 'old.meta')}"
    " FROM revision AS r LEFT JOIN revision AS old ON old.rev = r.parent WHERE r.rev = ?"
)
_TO_OBJECT = "vote against it with a reason, or propose a correction that `replaces` it; a maintainer then decides"


def guard_command(tx: Tx, log: LogAppender, writer: ProjectWriter) -> None:
    """Raise Forbidden for a change that the caller may not make. Otherwise record the admissions among the changes."""
    is_reviewed = cache(lambda project: policy.is_reviewed(tx, project))
    name_admitter = cache(lambda project: writer.name_admitter(tx, project))
    admissions = []
    for entry in log.list_command_entries():
        names = (entry.project, entry.subject if entry.kind == "rename" else None)
        project = next((name for name in names if name is not None and is_reviewed(name)), None)
        if project is None:
            continue
        admitter = name_admitter(project)
        if admitter is None:
            _check_entry(tx, log, entry, project, writer.person)
        elif entry.kind in REVISION_KINDS:
            admissions.append((entry, admitter))
    _record_admissions(tx, log, admissions)


def _record_admissions(tx: Tx, log: LogAppender, written: Sequence[tuple[PendingEntry, str]]) -> None:
    """Mark each new admitted text, and each admitted fact that became a proposal again."""
    for entry, admitter in written:
        row: Any = tx.execute(_WRITTEN, (entry.placed.rev,)).fetchone()
        is_proposal, is_same_statement, was_proposal = row
        is_withdrawn = is_proposal and entry.kind == "revise" and not was_proposal
        is_admitted = not is_proposal and (was_proposal or not is_same_statement or entry.kind == "restore")
        if not (is_admitted or is_withdrawn):
            continue
        if log.actor != admitter or len(log.entries) == limits.LEDGER_BATCH_MAX:
            log.split_batch(admitter)
        state = _STATES[admitter.partition(":")[0]] if is_admitted else 0
        marks.write_mark(tx, log, ADMITTED, str(entry.subject), str(entry.project), state)


def _check_entry(tx: Tx, log: LogAppender, entry: PendingEntry, project: str, person: str) -> None:
    subject = str(entry.subject)
    if entry.kind == "fact":
        if not _is_proposal_by(_read_revision(tx, entry.placed.rev), person, set()):
            raise _refuse("add a fact in this way", project, "store its text there, which makes it a proposal")
    elif entry.kind in ("revise", "retract"):
        # The revision that the command has retired no longer shows the pin.
        if marks.is_pinned(tx, log, subject) or not _may_change(tx, entry, person):
            verb = "change" if entry.kind == "revise" else "retract or move"
            raise _refuse(f"{verb} fact {shorten_id(subject)}", project, _TO_OBJECT)
    elif entry.kind == "erase":
        # `require_erasable` has checked the texts, which are now gone.
        if audience.find_first_writer(tx, subject) != person:
            raise _refuse(f"erase fact {shorten_id(subject)}", project, _TO_OBJECT)
    elif entry.kind != "import" or not subject.startswith(_HARMLESS_MARKS):
        action = "pin or unpin a fact" if subject.startswith(PIN) else "make this change"
        raise _refuse(action, project, "ask a maintainer")


def _may_change(tx: Tx, entry: PendingEntry, person: str) -> bool:
    before = _read_revision(tx, entry.parent)
    if not proposals.is_private_to(tx, before, person):
        return False
    if entry.kind == "retract":
        return True
    after = _read_revision(tx, entry.placed.rev)
    is_replaced_preference = after.valid_until is not None and proposals.is_private_to(tx, after, person)
    if is_replaced_preference and proposals.read_proposed(after.meta) is None:
        return bool(tx.execute(_WRITTEN, (entry.placed.rev,)).get[1])
    return _is_proposal_by(after, person, {replacements.REPLACED_BY, *(before.meta or ())})


def _is_proposal_by(fact: Fact, person: str, allowed_keys: set[str]) -> bool:
    """Check for a well-formed proposal. An import can write any `meta`, such as the claim to come from a file."""
    if any(map(proposals.is_reserved_key, set(fact.meta or ()) - allowed_keys - {PROPOSAL_KEY})):
        return False
    record = proposals.read_proposed(fact.meta)
    return record is not None and record.by == person and fact.key is None and fact.thread is None


def _read_revision(tx: Tx, rev: str | None) -> Fact:
    return lookup.get_revision(tx, tx.execute("SELECT id FROM revision WHERE rev = ?", (rev,)).get)


def require_erasable(tx: Tx, writer: ProjectWriter, fact_ids: Sequence[str], now: str) -> None:
    """Raise Forbidden unless the caller may erase these facts. Authors may erase their own text, even if admitted."""
    if writer.is_maintainer:
        return
    person = writer.person
    for fact_id in fact_ids:
        history = lookup.read_history(tx, fact_id)
        if not (history and policy.is_reviewed(tx, history[-1].project)):
            continue
        action = f"erase fact {shorten_id(fact_id)}"
        is_from_file = team.is_team_fact(tx, fact_id) or any(map(_is_from_file, history))
        if is_from_file or any(audience.find_author(tx, fact) != person for fact in history):
            raise _refuse(f"{action}, whose text is not only yours", history[-1].project, _TO_OBJECT)
        is_admitted = not proposals.is_private_to(tx, history[-1], person)
        olds = versions.list_outdated(tx, [fact_id], now) or replacements.list_predecessors(tx, history[-1], EVERYWHERE)
        if is_admitted and olds and versions.is_current(tx, fact_id, now):  # the project would have neither rule
            raise _refuse(f"{action}, which has replaced another", history[-1].project, _TO_OBJECT)
        if writer.is_model and is_admitted:
            raise _refuse(action, history[-1].project, "its author can run `cortex forget` in a terminal")


def _is_from_file(fact: Fact) -> bool:
    """Check for a text that its first writer only imported."""
    if proposals.read_proposed(fact.meta) is not None:
        return False
    meta = msgspec.json.encode(fact.meta or {}).decode()
    part = FilePart(fact.content, fact.key, fact.source, meta, fact.thread, fact.seq)
    return GIT_META_KEY in (fact.meta or ()) or bool(part.list_files())


def _refuse(action: str, project: str, hint: str) -> Forbidden:
    return Forbidden(f"cannot {action}: the project {project} is reviewed, and this needs a maintainer", hint)
