"""Verifies a model's reply, which is untrusted input. A verdict counts only with quotes that are in the repository."""

import posixpath
from collections.abc import Sequence
from typing import NamedTuple

from msgspec import Struct

from cortex.base.quoting import abridge, flatten
from cortex.base.sensitive.secret_text import remove_sensitive, shorten
from cortex.errors import Invalid
from cortex.memory.recall import ranks
from cortex.sessions.learning.replies import convert_item, parse_reply, report_rejection
from cortex.trust.checking.searching import Search
from cortex.trust.checking.selection import DueFact
from cortex.trust.checking.source import QUOTE_CHARS_MAX, BranchFiles
from cortex.trust.votes.check_results import CheckResult, CheckVerdict, Evidence, fit_reason

EVIDENCE_MAX = 12
WATCHED_MAX = 5
_WATCHED_CHARS_MAX = 100
_QUOTE_CHARS_MIN = 3
# A file and its fact may format a long statement differently, so its line is found by its beginning.
_STATEMENT_START_CHARS = 40


class ProposedEvidence(Struct, frozen=True, kw_only=True):
    path: str
    quote: str
    statement: str | None = None
    why: str | None = None


class ProposedVerdict(Struct, frozen=True, kw_only=True):
    fact: str
    verdict: CheckVerdict
    evidence: list[ProposedEvidence] | None = None
    watch: list[str] | None = None


class VerifiedReply(NamedTuple):
    """The results by their facts' labels, the searches to run, and the reasons for which items were rejected."""

    results: dict[str, CheckResult]
    searches: list[Search]
    rejections: list[str]


def verify_reply(files: BranchFiles, asked: Sequence[DueFact], text: str) -> VerifiedReply:
    """Raise UnusableReply if the reply is not in the requested form."""
    searches, verdicts = parse_reply(text).read_lists("searches", "verdicts")
    by_label = {item.label: item for item in asked}
    reply = VerifiedReply({}, [], [])
    for number, search in enumerate(searches, 1):
        with report_rejection(reply.rejections, "searches", number):
            reply.searches.append(convert_item(search, Search))
    for number, verdict in enumerate(verdicts, 1):
        with report_rejection(reply.rejections, "verdicts", number):
            proposed = convert_item(verdict, ProposedVerdict)
            item = by_label.get(proposed.fact.strip())
            if item is None or item.label in reply.results:
                raise Invalid("its fact is unknown, has changed, or already has a verdict")
            reply.results[item.label] = _verify_verdict(files, item, proposed, reply.rejections)
    return reply


def _verify_verdict(files: BranchFiles, item: DueFact, proposed: ProposedVerdict, rejections: list[str]) -> CheckResult:
    if proposed.verdict == "unclear":
        watched = [flatten(text)[:_WATCHED_CHARS_MAX].rstrip() for text in (proposed.watch or ())[:WATCHED_MAX]]
        watched = [text for text in watched if text and remove_sensitive(text) == text]
        return CheckResult(verdict="unclear", commit=files.commit, watched=watched)
    is_contradicted = proposed.verdict == "contradicted"
    evidence = []
    faults = []
    for each in (proposed.evidence or ())[:EVIDENCE_MAX]:
        try:
            evidence.append(_verify_evidence(files, item, each, is_contradicted=is_contradicted))
        except Invalid as error:
            faults.append(f"for fact {item.label}, {error.message}")
    # Each false statement stands by itself, but a confirmation needs all its evidence.
    if not evidence or (faults and not is_contradicted):
        raise Invalid(faults[0] if faults else f"fact {item.label} has no evidence")
    rejections += (f"rejected a part of a verdict in the model's reply: {fault}" for fault in faults)
    return fit_reason(
        CheckResult(verdict=proposed.verdict, commit=files.commit, evidence=list(dict.fromkeys(evidence)))
    )


def _verify_evidence(
    files: BranchFiles, item: DueFact, proposed: ProposedEvidence, *, is_contradicted: bool
) -> Evidence:
    path = posixpath.normpath(proposed.path.strip())
    if path not in files.paths:
        raise Invalid(f"the file is not tracked in {files.branch}, or is a rule file or a secrets file")
    if files.are_copies(path, item.own_file):
        raise Invalid("the quote is from the fact's own file")
    line = files.find_quote(path, proposed.quote) if len(flatten(proposed.quote)) >= _QUOTE_CHARS_MIN else None
    if line is None:
        raise Invalid(f"the quote is not in {path}")
    if not is_contradicted:
        return Evidence(path=path, line=line.number, quote=line.text)
    statement = flatten(proposed.statement or "")
    if not statement or statement not in flatten(item.fact.content):
        raise Invalid("the statement is not a passage of the fact")
    return Evidence(
        path=path,
        line=line.number,
        quote=line.text,
        statement=abridge(statement, QUOTE_CHARS_MAX),
        why=shorten(flatten(proposed.why or ""), QUOTE_CHARS_MAX),
        fix=_locate_statement(files, item, statement),
    )


def _locate_statement(files: BranchFiles, item: DueFact, statement: str) -> str:
    """Return the file and the line to fix. The same words may also be in an earlier section."""
    lines = (files.read_text(item.own_file) or "").split("\n")
    first = max(1, ranks.read_line(item.fact))
    for number in (*range(first, len(lines) + 1), *range(1, min(first, len(lines) + 1))):
        nearby = flatten(" ".join(lines[number - 1 : number + 1]))
        if 0 <= nearby.find(statement[:_STATEMENT_START_CHARS]) < len(flatten(lines[number - 1])):
            return f"{item.own_file}:{number}"
    return item.own_file
