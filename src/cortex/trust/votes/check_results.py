"""The result of `cortex check` for one fact. It is stored as the reason of a vote, in a form that people can read.

Votes already sync, are backed up and are erased with their fact, and a CI job that has no disk finds them again.
Anyone can write such a reason, so it proves nothing without its voter. docs/reference/stored-formats.md has the form.
"""

import re
from typing import Annotated, Literal

from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.result import Result

CheckVerdict = Literal["confirmed", "contradicted", "unclear"]

CHECK_AGENT = "cortex-check"
VOTES: dict[CheckVerdict, Literal[1, -1, 0]] = {"confirmed": 1, "contradicted": -1, "unclear": 0}

_CONTRADICTED = "Contradicted: "
_VERDICTS: dict[str, CheckVerdict] = {"Confirmed.": "confirmed", "Cannot tell.": "unclear"}
_EVIDENCE = re.compile(
    rf"(?:^{_CONTRADICTED}(.+)\n)?^Evidence: (.+?):(\d{{1,9}}): (.+)\n(?:Why: (.+)\n)?(?:Fix: (.+)\n)?", re.MULTILINE
)
_WATCHED = re.compile(r"^Watching: (.+)$", re.MULTILINE)
_COMMIT = re.compile(r"\nCommit: ([0-9a-f]{12})\Z")


class Evidence(Result, frozen=True, kw_only=True):
    """A line of the repository. If it contradicts a fact, `statement` is the false part of the fact."""

    path: str
    line: int
    quote: str
    statement: str = ""
    why: Annotated[str, Meta(description="The model's explanation, which Cortex cannot verify.")] = ""
    fix: Annotated[str, Meta(description="The file and line that the statement was imported from.")] = ""

    def cite(self) -> str:
        return f"{self.path}:{self.line}: {self.quote}"

    def describe(self) -> str:
        """Describe a contradiction in full."""
        fix = f"Fix {self.fix}." if self.fix else ""
        return f"It says “{self.statement}”, but {self.path}:{self.line} has “{self.quote}”. {self.why} {fix}".strip()


class CheckResult(Result, frozen=True, kw_only=True):
    """A verdict at a commit. An unclear fact is checked again once a commit touches one of the `watched` texts."""

    verdict: CheckVerdict
    commit: str
    evidence: list[Evidence] = []
    watched: list[str] = []


def format_reason(result: CheckResult) -> str:
    """Write a result as a vote's reason. An objection shows only its beginning, so the false statement comes first."""
    lines = [heading for heading, verdict in _VERDICTS.items() if verdict == result.verdict]
    for evidence in result.evidence:
        if evidence.statement:
            lines.append(_CONTRADICTED + evidence.statement)
        lines.append(f"Evidence: {evidence.cite()}")
        if evidence.why:
            lines.append(f"Why: {evidence.why}")
        if evidence.fix:
            lines.append(f"Fix: {evidence.fix}")
    lines += [f"Watching: {text}" for text in result.watched]
    return "\n".join([*lines, f"Commit: {result.commit[:12]}"])


def fit_reason(result: CheckResult) -> CheckResult:
    """Drop the evidence for which a reason has no room. A later check finds it, once the rest is fixed."""
    while result.evidence[1:] and len(format_reason(result).encode()) > limits.REASON_BYTES_MAX:
        result = structs.replace(result, evidence=result.evidence[:-1])
    return result


def parse_reason(reason: str | None) -> CheckResult | None:
    """Return the result in a vote's reason, or None for any other reason."""
    if reason is None or (commit := _COMMIT.search(reason)) is None:
        return None
    verdict = "contradicted" if reason.startswith(_CONTRADICTED) else _VERDICTS.get(reason.partition("\n")[0])
    evidence = [
        Evidence(statement=statement, path=path, line=int(line), quote=quote, why=why, fix=fix)
        for statement, path, line, quote, why, fix in _EVIDENCE.findall(reason)
    ]
    if verdict is None or (verdict != "unclear" and not evidence):
        return None
    return CheckResult(verdict=verdict, commit=commit[1], evidence=evidence, watched=_WATCHED.findall(reason))
