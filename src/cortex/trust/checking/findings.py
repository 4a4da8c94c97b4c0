"""The findings that need no model: names that are gone, and the contradictions of earlier checks."""

from collections import defaultdict
from collections.abc import Sequence

from cortex.base import rule_scopes, times
from cortex.memory.model import Fact, is_resolved_false
from cortex.memory.ops.facts.read import ShowFact
from cortex.sessions.learning.target import LearnTarget
from cortex.trust.checking.model import CheckReport, Contradiction, GoneName, make_contradiction
from cortex.trust.checking.selection import find_own_file
from cortex.trust.checking.source import BranchFiles
from cortex.trust.repository import is_checkable
from cortex.trust.repository.checking import Clone
from cortex.trust.repository.refresh import refresh_removals
from cortex.trust.votes.check_results import parse_reason

HISTORY_SECONDS = 120


def add_gone_names(clone: Clone, facts: Sequence[Fact], since: str, report: CheckReport) -> None:
    """List the paths and scripts that facts name in vain, those of rule files first. Those after `since` are new."""
    facts = [fact for fact in facts if is_checkable(fact) and not is_resolved_false(fact)]
    clone.removals = refresh_removals(clone.removals, clone.git_dir, clone.cache, (), HISTORY_SECONDS)
    names, undated = clone.check_facts(facts)
    if undated and not clone.removals.problem:
        clone.removals = refresh_removals(clone.removals, clone.git_dir, clone.cache, undated, HISTORY_SECONDS)
        names, _ = clone.check_facts(facts)
    if clone.removals.problem:
        report.problems.append(f"paths and scripts were not checked: {clone.removals.problem}")
    if (clone.git_dir / "shallow").exists():
        report.problems.append("a shallow clone may not know what was removed; run `git fetch --unshallow`")
    by_name = defaultdict(list)
    for fact in facts:
        for name in names.get(fact.id, ()):
            by_name[name].append(fact)
    for name, naming in by_name.items():
        removed_at = _find_removal_time(clone, naming[0], name)
        files = sorted({find_own_file(clone, fact) for fact in naming} - {""})
        ids = [fact.id for fact in naming]
        report.gone.append(
            GoneName(name=name, removed_at=removed_at, facts=ids, files=files, is_new=removed_at >= since)
        )
    report.gone.sort(key=lambda gone: gone.removed_at, reverse=True)
    # Other documents come last, because old plans and logs name many removed files.
    report.gone.sort(key=lambda gone: (not any(map(rule_scopes.is_binding, gone.files)), bool(gone.files)))


def _find_removal_time(clone: Clone, fact: Fact, name: str) -> str:
    ends = [
        match.lifetimes[-1][1]
        for mention, matches in clone.find_removed(fact)
        for match in matches
        if mention.text == name
    ]
    return times.from_micros(int(max(ends) * 1_000_000))


async def list_contradictions(target: LearnTarget, files: BranchFiles, facts: Sequence[Fact]) -> list[Contradiction]:
    """List what anyone's checks have contradicted, while the quote exists and no person has overruled it."""
    contradictions = {}
    for fact in facts:
        if fact.objection is None or is_resolved_false(fact):
            continue
        for vote in (await target.call(ShowFact(id=fact.id))).votes:
            result = parse_reason(vote.reason) if vote.vote < 0 else None
            for evidence in filter(files.has_evidence, result.evidence if result else ()):
                contradiction = make_contradiction(fact, evidence, is_new=False)
                contradictions[fact.id, evidence.statement, evidence.cite()] = contradiction
    return list(contradictions.values())
