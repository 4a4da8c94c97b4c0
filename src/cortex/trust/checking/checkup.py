"""One use of `cortex check`: the facts, the repository and the report that its steps share."""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import ExitStack
from pathlib import Path

from cortex.base import rule_scopes, times
from cortex.base.ids import shorten_id
from cortex.errors import Conflict, Invalid, NotFound
from cortex.memory.model import Fact, is_resolved_false
from cortex.memory.ops.facts.read import ListFacts, ShowFact
from cortex.memory.recall import ranks
from cortex.sessions.learning.known_facts import KNOWN_FACTS_MAX, list_all_facts, read_secrets
from cortex.sessions.learning.planning import DEFAULT_DAYS
from cortex.sessions.learning.target import LearnTarget
from cortex.trust.checking import selection
from cortex.trust.checking.model import CheckedFact, CheckReport, Contradiction, GoneName, make_contradiction
from cortex.trust.checking.selection import DueFact, find_own_file
from cortex.trust.checking.session_errors import find_recurring_errors
from cortex.trust.checking.source import FETCH_HINT, BranchFiles
from cortex.trust.ops.votes.ballots import ADVICE, CastVote
from cortex.trust.ops.votes.check_history import CheckHistory, ReadCheckHistory
from cortex.trust.repository import is_checkable
from cortex.trust.repository.checking import Clone, find_clone
from cortex.trust.repository.refresh import refresh_removals
from cortex.trust.votes.check_results import VOTES, CheckResult, format_reason, parse_reason

_NAMED_FILES_MAX = 3

HISTORY_SECONDS = 120


class Checkup:
    """The state of a check. It holds no database, so it outlives the event loop that ends before consent is asked."""

    def __init__(self, clone: Clone, files: BranchFiles, facts: list[Fact], report: CheckReport) -> None:
        self.clone = clone
        self.files = files
        self.facts = facts
        self.report = report
        self.due: list[DueFact] = []
        self.history: CheckHistory | None = None

    async def find_without_model(self, target: LearnTarget, folder: Path, since: str | None) -> None:
        start = times.read_span(since or f"{DEFAULT_DAYS}d", target.private.now())[0]
        await asyncio.to_thread(_add_gone_names, self.clone, self.facts, start, self.report)
        self.report.sessions = await find_recurring_errors(target, folder, since)
        self.report.problems += self.report.sessions.problems
        self.report.notes += self.report.sessions.notes
        imported = {selection.find_own_file(self.clone, fact) for fact in self.facts}
        checked_out = [path for path in self.files.rule_files if (self.clone.root / path).exists()]
        missing = [path for path in checked_out if not any(self.files.are_copies(path, each) for each in imported)]
        if missing:
            names = ", ".join(missing[:_NAMED_FILES_MAX]) + (", …" if missing[_NAMED_FILES_MAX:] else "")
            self.report.notes.append(
                f"Not checked, because the memory lacks it: {names}. Run `cortex import --discover`."
            )

    async def select_facts(self, target: LearnTarget, names: Collection[str] = ()) -> None:
        """Choose the facts for a model: the named ones, or else all that are due."""
        self.history = await target.call(ReadCheckHistory(project=target.project))
        self.report.may_admit = self.history.may_admit
        if self.history.may_admit and target.settings.has_hub_file:
            raise Conflict("a device cannot be a project's checker", "use its API key with CORTEX_URL and CORTEX_KEY")
        if self.history.may_admit and not self.files.is_declared_default():
            raise Conflict(
                f"a checker needs the remote's default branch, and git does not say that it is {self.files.branch}",
                FETCH_HINT,
            )
        checkable = await selection.select_checkable(target, self.facts, self.report.notes)
        if names:
            facts = await selection.select_named(target, checkable, names)
        else:
            facts = await selection.select_due(self.files, checkable, self.history)
        self.due = [DueFact(fact, selection.find_own_file(self.clone, fact)) for fact in facts]
        self.report.facts_left = len(self.due)

    async def record_result(self, target: LearnTarget, item: DueFact, result: CheckResult) -> None:
        """Cast the vote for a verified result. An unclear one is a vote of 0, which also withdraws an earlier one."""
        assert self.history is not None, "the facts were selected"
        fact = item.fact
        vote = CastVote(
            id=fact.id,
            revision=fact.revision,
            vote=VOTES[result.verdict],
            reason=format_reason(result),
            agent=self.history.agent,
        )
        try:
            counted = await target.call(vote)
        except (Conflict, Invalid, NotFound) as error:
            self.report.problems.append(f"cannot record the result for {shorten_id(fact.id)}: {error.message}")
            return
        # A first vote may create the admin key, and says so. The notes on a proposal are about other people's votes.
        if not (self.history.reasons or self.report.checked or ranks.is_proposed(fact)):
            self.report.notes += [note for note in counted.notes if note not in ADVICE]
        self.report.checked.append(
            CheckedFact(
                id=fact.id, verdict=result.verdict, evidence=result.evidence, is_proposal=ranks.is_proposed(fact)
            )
        )
        self.report.facts_left = len(self.due) - len(self.report.checked)
        self._update_contradictions(fact, result)

    async def read_admissions(self, target: LearnTarget) -> None:
        """Report the admitted proposals. A correction is admitted only with the vote on the fact that it replaces."""
        for fact in self.report.checked:
            is_candidate = fact.is_proposal and fact.verdict == "confirmed"
            if is_candidate and not ranks.is_proposed(await target.call(ShowFact(id=fact.id))):
                self.report.admitted.append(fact.id)

    def _update_contradictions(self, fact: Fact, result: CheckResult) -> None:
        """A model may copy more or less of a statement than last time, so any overlap makes it a known one."""
        earlier = parse_reason(self.history.reasons.get(fact.id)) if self.history else None
        known = [each.statement for each in earlier.evidence if each.statement] if earlier else []
        self.report.contradictions = [each for each in self.report.contradictions if each.fact != fact.id]
        for evidence in result.evidence:
            if evidence.statement:
                is_new = not any(evidence.statement in old or old in evidence.statement for old in known)
                self.report.contradictions.append(make_contradiction(fact, evidence, is_new=is_new))


async def open_checkup(target: LearnTarget, folder: Path, cleanup: ExitStack) -> Checkup:
    """Read the project's facts and its repository. `cleanup` ends the git process that reads the files."""
    clone = find_clone(target.settings, target.project, folder, target.project)
    if clone is None:
        raise NotFound(f"cannot find the git repository of {target.project}", "run `cortex check` in its folder")
    listed = await list_all_facts(target, ListFacts(project=target.project))
    facts = [fact for fact in listed if not ranks.is_included(fact)]
    is_shared = target.shared is None or target.settings.place.is_replicated()
    files = await asyncio.to_thread(BranchFiles, clone.git_dir, await read_secrets(target), is_shared=is_shared)
    cleanup.callback(files.close)
    report = CheckReport(project=target.project, branch=files.branch, commit=files.commit)
    report.contradictions = await _list_contradictions(target, files, facts)
    if len(listed) >= KNOWN_FACTS_MAX:
        report.problems.append(f"only the newest {KNOWN_FACTS_MAX:,} facts were checked")
    return Checkup(clone, files, facts, report)


def _add_gone_names(clone: Clone, facts: Sequence[Fact], since: str, report: CheckReport) -> None:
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


async def _list_contradictions(target: LearnTarget, files: BranchFiles, facts: Sequence[Fact]) -> list[Contradiction]:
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
