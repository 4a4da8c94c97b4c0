"""Chooses the facts that a model checks, and their order."""

import asyncio
from collections.abc import Collection, Sequence
from typing import NamedTuple

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.db.connect import Tx
from cortex.documents.stored import file_parts
from cortex.errors import Invalid
from cortex.memory.model import TEAM_META_KEY, Fact, is_resolved_false
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.recall import ranks
from cortex.sessions.kept import captured
from cortex.sessions.learning.known_facts import may_send
from cortex.sessions.learning.target import LearnTarget
from cortex.trust.admission.proposals import read_proposed
from cortex.trust.checking.source import BranchFiles
from cortex.trust.ops.votes.check_history import CheckHistory
from cortex.trust.repository.checking import Clone
from cortex.trust.votes.check_results import CheckResult, parse_reason

FACT_CHARS_MAX = 8_000
# Code cannot show whether these are true.
_UNCHECKABLE_TYPES = ("decision", "preference", "task", "episode")
_LABEL_DIGITS = 12


class DueFact(NamedTuple):
    """A fact to check, and the file in the repository that it was imported from, or ""."""

    fact: Fact
    own_file: str

    @property
    def label(self) -> str:
        """Its name in a request. It includes the revision, so a late reply cannot judge another text."""
        return f"{self.fact.id[-_LABEL_DIGITS:]}.{self.fact.revision}"


def find_own_file(clone: Clone, fact: Fact) -> str:
    """Return the file that a fact was imported from. A source that an agent has only cited is good evidence."""
    record = read_proposed(fact.meta)  # it holds a proposal's key
    is_section = ranks.is_document_part(structs.replace(fact, key=record.key) if record else fact)
    is_imported = is_section or file_parts.list_files(fact.meta) or TEAM_META_KEY in (fact.meta or ())
    return clone.find_document(fact) if is_imported else ""


async def select_checkable(target: LearnTarget, facts: Sequence[Fact], notes: list[str]) -> list[Fact]:
    """Return the facts that may be sent to a model and voted on, and add a note about the others."""

    def list_private(tx: Tx) -> set[str]:
        return {fact.id for fact in facts if captured.is_used(tx, fact.id)}

    private = await target.private.database.read(list_private)
    claims = [fact for fact in facts if _is_claim(fact)]
    shared = [fact for fact in claims if fact.id not in private]
    sendable = [fact for fact in shared if len(fact.content) <= FACT_CHARS_MAX and may_send(fact, target.secrets.kinds)]
    if count := len(claims) - len(shared):
        notes.append(f"No model checks {format_count(count, 'private fact')}: a result is a vote, which is shared.")
    if count := len(shared) - len(sendable):
        reasons = f"sensitive data, or more than {FACT_CHARS_MAX:,} characters"
        notes.append(f"No model checks {format_count(count, 'fact')} with {reasons}.")
    return sendable


def _is_claim(fact: Fact) -> bool:
    if (
        is_resolved_false(fact)
        or fact.type == "pattern"
        or (fact.thread is not None and not ranks.is_document_part(fact))
    ):
        return False
    return ranks.is_rule_section(fact) or fact.type not in _UNCHECKABLE_TYPES


async def select_named(target: LearnTarget, checkable: Sequence[Fact], names: Collection[str]) -> list[Fact]:
    by_id = {fact.id: fact for fact in checkable}
    named = {}
    for name in names:
        fact_id = (await target.call(ShowFact(id=name))).id
        if fact_id not in by_id:
            raise Invalid(
                f"cannot check fact {shorten_id(fact_id)}",
                f"name a current, shared fact of {target.project} that is no decision, preference or task",
            )
        named[fact_id] = by_id[fact_id]
    return list(named.values())


async def select_due(files: BranchFiles, checkable: Sequence[Fact], history: CheckHistory) -> list[Fact]:
    """Return the facts that have no result from the caller, or whose evidence has changed, the most urgent first."""

    def is_due(fact: Fact) -> bool:
        if fact.id not in history.reasons:
            # A vote would undo a person's overruling, or replace the tally that admitted the fact.
            return not (fact.resolved or (fact.verdict == "verified" and fact.revision > 1))
        # An API key that is bound to an agent also casts other votes as that agent. A check must not replace those.
        result = parse_reason(history.reasons[fact.id])
        return result is not None and _has_changed(files, result)

    due = await asyncio.to_thread(lambda: list(filter(is_due, checkable)))
    places = {fact_id: place for place, fact_id in enumerate(history.delivered)}
    records = [record for fact in checkable if (record := read_proposed(fact.meta))]
    challenged = {name for record in records for name in (*record.replaces, record.key) if name}

    def rank(fact: Fact) -> tuple[object, ...]:
        if ranks.is_proposed(fact):
            return 0, fact.recorded_at
        if (
            fact.objection
            or fact.verdict in ("contested", "disputed")
            or not challenged.isdisjoint((fact.id, fact.key))
        ):
            return (1,)
        if ranks.is_rule_section(fact):  # clients load these in every session
            document = str(ranks.find_document(fact))
            return 2, document.count("/"), document, ranks.read_line(fact)
        return 3, places.get(fact.id, len(places)), ranks.is_document_part(fact)

    return sorted(due, key=rank)


def _has_changed(files: BranchFiles, result: CheckResult) -> bool:
    if files.commit.startswith(result.commit):
        return False
    return not all(map(files.has_evidence, result.evidence)) or files.has_changed(result.watched, result.commit)
