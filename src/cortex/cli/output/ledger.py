"""Render the results of operations on the facts ledger and the votes log."""

from collections.abc import Iterable, Iterator

from msgspec import structs

from cortex.base.plurals import counted
from cortex.cli import terminal
from cortex.cli.output.plain import details
from cortex.cli.terminal import Screen, one_line
from cortex.ledger.findings import LogChecked, Verification
from cortex.memory.recall.fact_lines import age
from cortex.ops.ledger.ledger import ExportedLedger, LedgerHead, LedgerHistory, ProofOfFact
from cortex.ops.ledger.verify_external import ExternalReport
from cortex.ops.node.database_file import Initialized
from cortex.ops.verification import lines
from cortex.ops.verification.lines import count_entries
from cortex.ops.verification.run import VotesReport
from cortex.ops.verification.witnesses import StampedNote, WitnessResult
from cortex.ops.votes import last_resolution
from cortex.ops.votes.exports import ExportedVotes, VoteExports
from cortex.ops.votes.history_and_proofs import ProofOfVote, VoteHistory, VoteLogEntry
from cortex.ops.votes.log import VoteLogHead
from cortex.ops.votes.resubmit import LeftBallot, Resubmitted

_OUTCOMES = {"cosigned": "✓ cosigned by", "kept": "✓ kept by", "seen": "✗ refused by", "failed": "– not had:"}


def verification(report: Verification, screen: Screen) -> Iterator[str]:
    """What was checked of each log, each finding, and the verdict; never more than was checked."""
    own = {log.origin.rpartition("/")[0] for log in report.logs if log.active}
    for log in report.logs:
        whose = "earlier" if log.origin.rpartition("/")[0] in own else "of another node"
        yield from _describe_log(one_line(log.origin) + ("" if log.active else f"  ({whose})"), log, log.signatures)
        yield f"     remembered outside the file: {log.memory}"
    yield from _list_findings(report)
    yield _verdict(report)


def _describe_log(name: str, log: LogChecked | VotesReport, checkpoint_key: str) -> Iterator[str]:
    yield f"log  {name}"
    yield f"     {lines.describe_extent(log.size, log.checked_from)}, root {(log.root or '')[:16]}…"
    yield f"     {counted(log.checkpoints, 'checkpoint')}, checked against {checkpoint_key}"


def _list_findings(report: Verification | VotesReport) -> Iterator[str]:
    yield from (f"     {line}" for line in lines.list_outside_notes(report, one_line))
    yield from lines.list_findings(report, one_line)


def _verdict(report: Verification) -> str:
    texts = f", {counted(report.revisions, 'text')}, {report.erased:,} forgotten" if "text" in report.passes else ""
    sums = f"{count_entries(report.entries)}{texts}"
    earlier = sum(log.checked_from for log in report.logs)
    if not report.ok:
        return f"✗ {lines.describe_failure(report)} ({sums} checked)"
    if not report.logs:
        return "nothing was checked: this file has no ledger yet"
    if report.unchecked:
        return lines.describe_unchecked(report, sums, one_line)
    if earlier:
        return f"✓ nothing wrong in what is new ({sums}); not checked again: {count_entries(earlier)} before"
    roots = sum(log.checkpoints for log in report.logs)
    unread = "" if "text" in report.passes else "; the texts were not checked"
    return f"✓ chain valid ({sums}, {counted(roots, 'checkpoint')}{unread})"


def initialized(found: Initialized, screen: Screen) -> Iterator[str]:
    """Where everything is, the lines for whoever is to verify it, and last the key that is shown once."""
    own = {"trust", "api_key", "vkey", "votes_vkey"}  # the trust lines hold both vkeys
    shown = {name.replace("_", " "): value for name, value in structs.asdict(found).items() if name not in own}
    yield from details(shown.items())
    yield ""
    yield "For whoever is to check an export or a proof; hand it over another way than that:"
    yield from found.trust
    yield ""
    if found.api_key is None:
        yield "No API key was made, since there was one before: `cortex key create --name N` makes another."
        return
    yield "The first API key, shown this once: programs send it to `cortex serve`, people sign in with it."
    yield found.api_key


def head(found: LedgerHead | VoteLogHead, screen: Screen) -> Iterator[str]:
    """Print only the signed checkpoint, so that it can be saved to a file. The rest goes to standard error."""
    yield from found.note.splitlines()
    notes, trust = list(_list_attestations(found.witnesses, found.timestamp)), [f"log {found.vkey}"]
    if isinstance(found, VoteLogHead):
        trust.append(f"genesis {found.genesis}")
        if found.restored:
            notes.insert(0, f"the log goes on, by {one_line(found.by or 'the admin key')}")
    advice = f"Keep this elsewhere to detect rewriting. The {_name_lines(trust)} for a verifier's trust file:"
    terminal.note([*notes, advice, *trust])


def _name_lines(trust: list[str]) -> str:
    return "line" if len(trust) == 1 else "lines"


def proof(found: ProofOfFact | ProofOfVote, screen: Screen) -> Iterator[str]:
    """Where the proof was written, else the proof as a text that can be sent."""
    if found.path is not None:
        yield f"the proof is in {one_line(found.path)}: hand it over with the log's key, another way"
        return
    yield from found.proof.splitlines()
    yield ""
    yield f"entry  {one_line(found.leaf)}"
    if isinstance(found, ProofOfFact):
        command, content = "ledger", "with the fact's text and salt" if found.disclosure else "without the fact's text"
    else:
        command, content = "vote-ledger", "with the reason and its salt" if found.disclosure else "without a reason"
    yield f"       {content}; `--output FILE` or `--json` gives what `cortex {command} verify-external` reads"


def exported(found: ExportedLedger | ExportedVotes, screen: Screen) -> Iterator[str]:
    """What was written, and what a verifier needs besides."""
    trust = [found.trust] if isinstance(found, ExportedLedger) else found.trust
    yield from details(
        [
            ("exported", f"{found.path} ({found.format})"),
            ("holds", f"{count_entries(found.entries)}, {counted(found.checkpoints, 'checkpoint')}"),
            ("sha256", found.digest),
            *(("trust", line) for line in trust),
            ("verifier", found.verifier),
        ]
    )
    yield f"Hand the trust {_name_lines(trust)} over another way than the export."


def history(found: LedgerHistory, screen: Screen) -> Iterator[str]:
    """One line an entry."""
    for entry in found.entries:
        ago = age(entry.at, screen.now)
        # A retraction with a digest settles a conflict; the fact stays believed.
        kind = "settle" if entry.kind == "retract" and entry.digest else entry.kind
        author = entry.actor if entry.api_key is None else f"{entry.actor}, {entry.api_key.describe()}"
        yield f"{entry.idx:>8}  {kind:<7}  {entry.at}  {one_line(author)} ({ago})  {entry.hash[:16]}…"


def external(report: ExternalReport, screen: Screen) -> Iterator[str]:
    """What the offline verifier checked and found."""
    for checked in report.checked:
        yield one_line(checked)
    for finding in report.findings:
        yield one_line("FAIL {code} id={id} {what}".format(**finding))
    ends = {"valid": "✓ valid, as far as the lines above go", "tampered": "✗ NOT valid"}
    yield ends.get(report.status, "not checked") + (f": {one_line(report.reason)}" if report.reason else "")


def render_votes_verification(report: VotesReport, screen: Screen) -> Iterator[str]:
    """What was checked, what it was held against, each finding, and the verdict; never more than was checked."""
    if report.origin is not None:
        yield from _describe_log(one_line(report.origin), report, report.checkpoint_key)
        signed = f"{report.signatures:,} checked" if "signatures" in report.passes else "not checked"
        yield f"     signatures of agents and admins: {signed}"
        yield f"     weights and verdicts: {'computed anew' if 'policy' in report.passes else 'not computed anew'}"
        if report.reused:
            reused = count_entries(report.reused)
            yield f"     both as verified before for {reused} with unchanged hashes; --full repeats it"
        if "text" in report.passes:
            held = f"{report.reasons:,} of {report.reasons_given:,} held"
            yield f"     texts: {report.texts:,} of facts; reasons: {held}"
        if report.texts_absent:
            absent = counted(report.texts_absent, "text")
            yield f"     not compared: {absent} voted on at another node, not synced yet or lost with that node"
    yield f"     remembered outside the file: {report.memory}"
    if report.pass_ms:
        yield "     time: " + ", ".join(f"{name} {ms:,.0f} ms" for name, ms in report.pass_ms.items())
    yield from _list_findings(report)
    yield {0: "✓ ", 1: "✗ "}.get(report.exit_code, "") + lines.describe_votes_outcome(report, one_line)


def _list_attestations(witnesses: Iterable[WitnessResult], stamp: StampedNote | None) -> Iterator[str]:
    """A line for each witness, and one for the timestamp."""
    for each in witnesses:
        told = "" if each.told is None else f" ({one_line(each.told)})"
        yield f"{_OUTCOMES[each.outcome]} {one_line(each.witness)}{told}"
    if stamp is not None and stamp.at is not None:
        yield f"✓ timestamp of {stamp.at} by {one_line(stamp.by or '')}"
    elif stamp is not None:
        yield f"– timestamp of {stamp.bytes:,} bytes kept; {one_line(stamp.told or '')}"


def render_vote_exports(found: VoteExports, screen: Screen) -> Iterator[str]:
    """One line an export."""
    for each in found.exports:
        digest = "not finished" if each.digest is None else f"{each.digest[:16]}…"
        yield (
            f"{each.id:>4}  {each.at}  {one_line(each.actor)}  {count_entries(each.entries)}  {each.format}"
            f"  {digest}  {one_line(each.path)}"
        )
    if not found.exports:
        yield "the votes log was not exported from this file"
    if found.more:
        yield f"{found.more:,} more: raise --limit"


def render_vote_history(found: VoteHistory, screen: Screen) -> Iterator[str]:
    """One line an entry, and its reason below."""
    for entry in found.entries:
        yield f"{entry.entry:>8}  {_said(entry)}  {entry.at} ({age(entry.at, screen.now)})  {entry.hash[:16]}…"
        if entry.reason is not None:
            yield f"          {one_line(entry.reason)}"
    if not found.entries:
        yield "nobody voted on it"
    if found.next is not None:
        yield f"more: --cursor {found.next}"


def _said(entry: VoteLogEntry) -> str:
    if entry.kind == "vote":
        held = "  the server signed" if entry.custody == "server" else ""
        who = f"{one_line(entry.agent or '')}{_on(entry)}"
        if not entry.vote:
            return f"withdrew: {who}{held}"
        return f"{entry.vote:+d} by {who}  weight {entry.weight or 0:.3f}{held}"
    return f"{last_resolution.resolution_text(entry.truth)} by the admin key{_on(entry)}"


def _on(entry: VoteLogEntry) -> str:
    return "" if entry.revision is None else f"  on r{entry.revision}"


def resubmitted(found: Resubmitted, screen: Screen) -> Iterator[str]:
    """What was taken, and what was not and why."""
    yield f"handed in again: {counted(found.taken, 'vote')}; there already: {found.present:,}"
    if found.without_reason:
        yield f"without the text of the reason, which no receipt holds: {counted(found.without_reason, 'vote')}"
    yield from _left("outdated", found.outdated)
    yield from _left("refused", found.refused)
    if found.more:
        yield f"and {found.more:,} more that were not counted"
    if not found.receipts:
        yield "no agent has receipts here: give their files with --receipts"


def _left(why: str, ballots: list[LeftBallot]) -> Iterator[str]:
    for each in ballots:
        yield f"{why}  {one_line(each.vote_id)}  by {one_line(each.agent)}: {one_line(each.told)}"
