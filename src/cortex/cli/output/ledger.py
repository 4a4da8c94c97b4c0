"""Text output of operations on the facts ledger and the vote ledger."""

import shlex
from collections.abc import Iterable, Iterator

from msgspec import structs

from cortex.admin.database_file import Initialized
from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.cli import terminal
from cortex.cli.output.plain import format_pairs
from cortex.cli.terminal import Screen, one_line
from cortex.ledger.findings import LogChecked, Verification
from cortex.memory.recall.fact_lines import format_age
from cortex.trust.ops.ledger.ledger import ExportedLedger, LedgerHead, LedgerHistory, ProofOfFact
from cortex.trust.ops.ledger.verify_external import ExternalReport
from cortex.trust.ops.verification import run
from cortex.trust.ops.verification.run import VotesReport, format_entry_count
from cortex.trust.ops.verification.witnesses import StampedNote, WitnessResult
from cortex.trust.ops.votes import tally
from cortex.trust.ops.votes.exports import ExportedVotes, VoteExports
from cortex.trust.ops.votes.history_and_proofs import ProofOfVote, VoteHistory, VoteLogEntry
from cortex.trust.ops.votes.log import VoteLogHead
from cortex.trust.ops.votes.resubmit import LeftBallot, Resubmitted

_OUTCOMES = {"cosigned": "✓ cosigned by", "kept": "✓ stored by", "seen": "✗ refused by", "failed": "– failed:"}


def render_verification(report: Verification, screen: Screen) -> Iterator[str]:
    """Render each log's checks, the findings and the verdict. The verdict covers only what was checked."""
    own_nodes = {log.origin.rpartition("/")[0] for log in report.logs if log.active}
    for log in report.logs:
        owner = "earlier" if log.origin.rpartition("/")[0] in own_nodes else "from another node"
        yield from _describe_log(one_line(log.origin) + ("" if log.active else f"  ({owner})"), log, log.signatures)
        yield f"     compared with an earlier run: {log.memory}"
    yield from _list_findings(report)
    yield _format_verdict(report)


def _describe_log(name: str, log: LogChecked | VotesReport, checkpoint_key: str) -> Iterator[str]:
    yield f"log  {name}"
    yield f"     {run.describe_extent(log.size, log.checked_from)}, root {(log.root or '')[:16]}…"
    yield f"     {format_count(log.checkpoints, 'checkpoint')}, checked against {checkpoint_key}"


def _list_findings(report: Verification | VotesReport) -> Iterator[str]:
    yield from (f"     {line}" for line in run.list_outside_notes(report, one_line))
    yield from run.list_clone_checks(report, one_line)
    yield from run.list_findings(report, one_line)


def _format_verdict(report: Verification) -> str:
    texts = (
        f", {format_count(report.revisions, 'text')}, {report.erased:,} forgotten" if "text" in report.passes else ""
    )
    totals = f"{format_entry_count(report.entries)}{texts}"
    earlier = sum(log.checked_from for log in report.logs)
    if report.clone is not None and not report.passes:
        return _format_clone_verdict(report)
    if not report.ok:
        return f"✗ {run.describe_failure(report)} ({totals} checked)"
    if not report.logs:
        return "nothing was checked: this database has no ledger yet"
    if report.unchecked:
        return run.describe_unchecked(report, totals, one_line)
    if earlier:
        return f"✓ new entries valid ({totals}); {format_entry_count(earlier)} from earlier runs not checked again"
    roots = sum(log.checkpoints for log in report.logs)
    unread = "" if "text" in report.passes else "; the texts were not checked"
    return f"✓ chain valid ({totals}, {format_count(roots, 'checkpoint')}{unread})"


def _format_clone_verdict(report: Verification) -> str:
    """Format the verdict of a clone that has no report from its server."""
    if not report.ok:
        return f"✗ {run.describe_failure(report)}"
    return one_line("; ".join(report.unchecked)) or "✓ the server's history agrees with what this clone remembers"


def render_initialized(result: Initialized, screen: Screen) -> Iterator[str]:
    """Render the file locations, the lines for a verifier's trust file, and finally the first API key."""
    excluded = {"trust", "api_key", "vkey", "votes_vkey"}  # the trust lines hold both vkeys
    shown = {name.replace("_", " "): value for name, value in structs.asdict(result).items() if name not in excluded}
    yield from format_pairs(shown.items())
    yield ""
    yield "Anyone who verifies an export or a proof needs these lines. Send them through a separate channel:"
    yield from result.trust
    yield ""
    if result.api_key is None:
        yield "An API key already exists, so none was created. For another, run `cortex key create --name NAME`."
        return
    yield "Your first API key, shown only once. Use it to call `cortex serve` or to sign in to its dashboard:"
    yield result.api_key


def render_head(result: LedgerHead | VoteLogHead, screen: Screen) -> Iterator[str]:
    """Print only the signed checkpoint, so that it can be saved to a file. The rest goes to standard error."""
    yield from result.note.splitlines()
    notes = list(_list_attestations(result.witnesses, result.timestamp))
    trust = [f"log {result.vkey}"]
    if isinstance(result, VoteLogHead):
        trust.append(f"genesis {result.genesis}")
        if result.restored:
            notes.insert(0, f"the log was resumed after a restore, by {one_line(result.by or 'the admin key')}")
    advice = (
        f"Store this checkpoint elsewhere to detect a rewritten history. The {_pluralize_line(trust)} for a verifier's "
        "trust file:"
    )
    terminal.note([*notes, advice, *trust])


def _pluralize_line(trust: list[str]) -> str:
    return "line" if len(trust) == 1 else "lines"


def render_proof(result: ProofOfFact | ProofOfVote, screen: Screen) -> Iterator[str]:
    """Render the path of the proof file, or the proof itself if no file was written."""
    if result.path is not None:
        yield f"wrote the proof to {one_line(result.path)}; send the log's public key through a separate channel"
        return
    yield from result.proof.splitlines()
    yield ""
    yield f"entry  {one_line(result.leaf)}"
    if isinstance(result, ProofOfFact):
        command = "ledger"
        content = "with the fact's text and salt" if result.disclosure else "without the fact's text"
    else:
        command = "vote-ledger"
        content = "with the reason and its salt" if result.disclosure else "without a reason"
    yield f"       {content}; use `--output FILE` or `--json` to get the input for `cortex {command} verify-external`"


def render_export(result: ExportedLedger | ExportedVotes, screen: Screen) -> Iterator[str]:
    trust = [result.trust] if isinstance(result, ExportedLedger) else result.trust
    yield from format_pairs(
        [
            ("exported", f"{result.path} ({result.format})"),
            ("holds", f"{format_entry_count(result.entries)}, {format_count(result.checkpoints, 'checkpoint')}"),
            ("sha256", result.digest),
            *(("trust", line) for line in trust),
            ("verifier", result.verifier),
        ]
    )
    yield f"Send the trust {_pluralize_line(trust)} through a different channel than the export."
    if isinstance(result, ExportedLedger) and result.others:
        yield (
            f"This export omits {format_count(len(result.others), 'other log')}: the entries of devices and other "
            "nodes, or of this one before a restore or its first sync. To export them, run:"
        )
        for number, origin in enumerate(result.others, 2):
            yield one_line(f"  cortex ledger export ledger-{number}.zip --origin {shlex.quote(origin)}")


def render_history(result: LedgerHistory, screen: Screen) -> Iterator[str]:
    for entry in result.entries:
        ago = format_age(entry.at, screen.now)
        # A retraction with a digest only resolves a sync conflict. The fact stays current.
        kind = "settle" if entry.kind == "retract" and entry.digest else entry.kind
        author = entry.actor if entry.api_key is None else f"{entry.actor}, {entry.api_key.describe()}"
        yield f"{entry.idx:>8}  {kind:<7}  {entry.at}  {one_line(author)} ({ago})  {entry.hash[:16]}…"


def render_external_report(report: ExternalReport, screen: Screen) -> Iterator[str]:
    for checked in report.checked:
        yield one_line(checked)
    for finding in report.findings:
        yield one_line("FAIL {code} id={id} {what}".format(**finding))
    ends = {"valid": "✓ valid, for the checks listed above", "tampered": "✗ NOT valid"}
    yield ends.get(report.status, "not checked") + (f": {one_line(report.reason)}" if report.reason else "")


def render_votes_verification(report: VotesReport, screen: Screen) -> Iterator[str]:
    """Render the vote ledger's checks, the findings and the verdict. The verdict covers only what was checked."""
    if report.origin is not None:
        yield from _describe_log(one_line(report.origin), report, report.checkpoint_key)
        if report.merkle_roots:
            roots = format_count(report.merkle_roots, "Merkle root")
            yield f"     {roots}, one for each batch of {limits.VOTE_BATCH_LEAVES:,} votes"
        signed = f"{report.signatures:,} checked" if "signatures" in report.passes else "not checked"
        yield f"     signatures of agents and admins: {signed}"
        yield f"     weights and verdicts: {'recomputed' if 'policy' in report.passes else 'not recomputed'}"
        if report.reused:
            reused = format_entry_count(report.reused)
            yield f"     both skipped for {reused} verified earlier and unchanged since; pass --full to check again"
        if "text" in report.passes:
            reasons = f"{report.reasons:,} of {report.reasons_given:,} available"
            yield f"     fact texts: {report.texts:,}; reasons: {reasons}"
        if report.texts_absent:
            absent = format_count(report.texts_absent, "text")
            yield f"     not compared: {absent} voted on at another node, not synced yet or lost with that node"
    yield f"     compared with an earlier run: {report.memory}"
    if report.pass_ms:
        yield "     time: " + ", ".join(f"{name} {ms:,.0f} ms" for name, ms in report.pass_ms.items())
    yield from _list_findings(report)
    yield {0: "✓ ", 1: "✗ "}.get(report.exit_code, "") + run.describe_votes_outcome(report, one_line)


def _list_attestations(witnesses: Iterable[WitnessResult], stamp: StampedNote | None) -> Iterator[str]:
    for result in witnesses:
        detail = "" if result.told is None else f" ({one_line(result.told)})"
        yield f"{_OUTCOMES[result.outcome]} {one_line(result.witness)}{detail}"
    if stamp is not None and stamp.at is not None:
        yield f"✓ timestamp of {stamp.at} by {one_line(stamp.by or '')}"
    elif stamp is not None:
        yield f"– timestamp of {stamp.bytes:,} bytes stored; {one_line(stamp.told or '')}"


def render_vote_exports(result: VoteExports, screen: Screen) -> Iterator[str]:
    for export in result.exports:
        digest = "not finished" if export.digest is None else f"{export.digest[:16]}…"
        yield (
            f"{export.id:>4}  {export.at}  {one_line(export.actor)}  {format_entry_count(export.entries)}  "
            f"{export.format}"
            f"  {digest}  {one_line(export.path)}"
        )
    if not result.exports:
        yield "the vote ledger has never been exported from this database"
    if result.more:
        yield f"{result.more:,} more: raise --limit"


def render_vote_history(result: VoteHistory, screen: Screen) -> Iterator[str]:
    for entry in result.entries:
        ago = format_age(entry.at, screen.now)
        yield f"{entry.entry:>8}  {_describe_entry(entry)}  {entry.at} ({ago})  {entry.hash[:16]}…"
        if entry.reason is not None:
            yield f"          {one_line(entry.reason)}"
    if not result.entries:
        yield "no votes"
    if result.next is not None:
        yield f"more: --cursor {result.next}"


def _describe_entry(entry: VoteLogEntry) -> str:
    if entry.kind == "vote":
        custody = "  signed by the server" if entry.custody == "server" else ""
        voter = f"{one_line(entry.agent or '')}{_format_revision(entry)}"
        if not entry.vote:
            return f"withdrawn by {voter}{custody}"
        return f"{entry.vote:+d} by {voter}  weight {entry.weight or 0:.3f}{custody}"
    return f"{tally.describe_resolution(entry.truth)} by the admin key{_format_revision(entry)}"


def _format_revision(entry: VoteLogEntry) -> str:
    return "" if entry.revision is None else f"  on r{entry.revision}"


def render_resubmitted(result: Resubmitted, screen: Screen) -> Iterator[str]:
    yield f"resubmitted: {format_count(result.taken, 'vote')}; already in the log: {result.present:,}"
    if result.without_reason:
        yield (
            "resubmitted without a reason, because receipts do not contain it: "
            f"{format_count(result.without_reason, 'vote')}"
        )
    yield from _format_skipped_ballots("outdated", result.outdated)
    yield from _format_skipped_ballots("refused", result.refused)
    if result.more:
        yield f"and {result.more:,} more that were not counted"
    if not result.receipts:
        yield "no vote receipts found on this machine: pass their files with --receipts"


def _format_skipped_ballots(label: str, ballots: list[LeftBallot]) -> Iterator[str]:
    for ballot in ballots:
        yield f"{label}  {one_line(ballot.vote_id)}  by {one_line(ballot.agent)}: {one_line(ballot.told)}"
