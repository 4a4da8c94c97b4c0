"""What the ledger's operations answer, as lines for people."""

from collections.abc import Iterator

from msgspec import structs

from cortex.base.plurals import counted
from cortex.cli import terminal
from cortex.cli.output.plain import details
from cortex.cli.output.votes_log import findings, vouched
from cortex.cli.terminal import Screen, one_line
from cortex.ledger.findings import Verification
from cortex.memory.recall.fact_lines import age
from cortex.ops.ledger.ledger import ExportedLedger, LedgerHead, LedgerHistory, ProofOfFact
from cortex.ops.ledger.verify_external import ExternalReport
from cortex.ops.node.database_file import Initialized


def verification(report: Verification, screen: Screen) -> Iterator[str]:
    """What was checked of each log, each finding, and the verdict; never more than was checked."""
    own = {log.origin.rpartition("/")[0] for log in report.logs if log.active}
    for log in report.logs:
        whose = "earlier" if log.origin.rpartition("/")[0] in own else "of another node"
        part = f", from entry {log.checked_from} on" if log.checked_from else ""
        yield f"log  {one_line(log.origin)}{'' if log.active else f'  ({whose})'}"
        yield f"     {_entries(log.size)}{part}, root {log.root[:16]}…"
        yield f"     {counted(log.checkpoints, 'checkpoint')}, checked against {log.signatures}"
        yield f"     remembered outside the file: {log.memory}"
    yield from findings(report)
    yield _verdict(report)


def _verdict(report: Verification) -> str:
    texts = f", {counted(report.revisions, 'text')}, {report.erased:,} forgotten" if "text" in report.passes else ""
    sums = f"{_entries(report.entries)}{texts}"
    earlier = sum(log.checked_from for log in report.logs)
    if not report.ok:
        return f"✗ NOT valid: {counted(len(report.findings) + report.more_findings, 'finding')} ({sums} checked)"
    if not report.logs:
        return "nothing was checked: this file has no ledger yet"
    if report.unchecked:
        missing = one_line("; ".join(report.unchecked))
        return f"could not check everything: nothing wrong in what was read ({sums}), but {missing}"
    if earlier:
        return f"✓ nothing wrong in what is new ({sums}); not checked again: {_entries(earlier)} before"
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


def head(found: LedgerHead, screen: Screen) -> Iterator[str]:
    """The signed checkpoint alone, as it is to be kept in a file; beside it the key to hand to verifiers."""
    yield from found.note.splitlines()
    terminal.note(
        [
            *vouched(found.witnesses, found.timestamp),
            "Keep this elsewhere to detect rewriting. The line for a verifier's trust file:",
            f"log {found.vkey}",
        ]
    )


def proof(found: ProofOfFact, screen: Screen) -> Iterator[str]:
    """Where the proof was written, else the proof as a text that can be sent."""
    if found.path is not None:
        yield f"the proof is in {one_line(found.path)}: hand it over with the log's key, another way"
        return
    yield from found.proof.splitlines()
    yield ""
    yield f"entry  {one_line(found.leaf)}"
    told = "with the fact's text and salt" if found.disclosure is not None else "without the fact's text"
    yield f"       {told}; `--output FILE` or `--json` gives what `cortex ledger verify-external` reads"


def exported(found: ExportedLedger, screen: Screen) -> Iterator[str]:
    """What was written, and what a verifier needs besides."""
    yield from details(
        [
            ("exported", f"{found.path} ({found.format})"),
            ("holds", f"{_entries(found.entries)}, {counted(found.checkpoints, 'checkpoint')}"),
            ("sha256", found.digest),
            ("trust", found.trust),
            ("verifier", found.verifier),
        ]
    )
    yield "Hand the trust line over another way than the export."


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


def _entries(count: int) -> str:
    return counted(count, "entry", "entries")
