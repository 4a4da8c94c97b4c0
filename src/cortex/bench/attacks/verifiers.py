"""The verifiers that check an attacked ledger, each with a different kind of saved evidence."""

import shutil
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path

from cortex import verify
from cortex.bench import fixture
from cortex.bench.attacks.fixture import BuiltLedger
from cortex.errors import CortexError
from cortex.ledger import verified_state
from cortex.trust.ops.ledger.ledger import VerifyLedger
from cortex.trust.ops.votes.exports import ExportVotes
from cortex.trust.ops.votes.log import VerifyVotes
from cortex.trust.votes.keys import agent_keys
from cortex.trust.witnesses import file_witness

# The evidence (called a "memory") that a verifier has outside the database: none, the saved state of its last
# verification, a checkpoint from a user or witness, or the agents' receipts.
NOTHING = "none"
REMEMBERED = "remembered"
CHECKPOINT = "checkpoint"
RECEIPTS = "receipts"
MEMORIES = (NOTHING, REMEMBERED, CHECKPOINT, RECEIPTS)

# Shown instead of finding codes if nothing can be exported or no log is left to check.
UNCHECKED = "-"
_NEVER = 1_000_000


@dataclass(frozen=True)
class AttackFindings:
    """The finding codes after an attack.

    `owner` and `outsider` hold the codes for the vote ledger by kind of evidence. `facts` holds the owner's codes for
    the transaction log. An outsider has the exported bundle and a trust file, but no saved verification state.
    """

    owner: dict[str, frozenset[str]]
    facts: frozenset[str]
    outsider: dict[str, frozenset[str]]


def report_attack(
    built: BuiltLedger,
    path: Path,
    receipts: list[Path],
    change: Callable[[Path], None] | None = None,
    memories: Collection[str] = MEMORIES,
) -> AttackFindings:
    """Verify the attacked database at `path` with each kind of evidence in `memories`, and return the findings.

    `change` modifies the exported bundle before the outsider verifies it.
    """
    folder = path.parent
    owner = {name: _verify_as_owner(built, path, name, receipts) for name in memories}
    report = fixture.run(path, lambda app: app.call(VerifyLedger()), home=folder / NOTHING)
    bundle = export_bundle(path, folder / "bundle")
    outsider = {name: frozenset({UNCHECKED}) for name in memories if name != REMEMBERED}
    if bundle is not None:
        if change is not None:
            change(bundle)
        outsider = {name: verify_as_outsider(built, bundle, name, receipts) for name in outsider}
    return AttackFindings(owner, frozenset(finding.code for finding in report.findings), outsider)


def _verify_as_owner(built: BuiltLedger, path: Path, name: str, receipts: list[Path]) -> frozenset[str]:
    home = path.parent / name.replace(" ", "-")
    flags = dict[str, object]()
    home.mkdir(exist_ok=True)
    if name == REMEMBERED:
        verified_state.update(home, path, lambda _: built.kept)
    if name == CHECKPOINT:
        witness = home / "witness.jsonl"
        file_witness.store_note(witness, built.origin, built.saved, lambda last: last is None)
        flags["witnesses"] = (f"file:{witness}",)
    if name == RECEIPTS:
        place = home / "agents" / agent_keys.get_log_folder(built.origin)
        place.mkdir(parents=True, exist_ok=True)
        for file in receipts:
            shutil.copy(file, place)
    report = fixture.run(path, lambda app: app.call(VerifyVotes()), home=home, **flags)
    assert (report.exit_code == 1) == bool(report.findings), "findings must give exit code 1"
    codes = frozenset(finding.code for finding in report.findings)
    return codes if report.origin is not None else codes | {UNCHECKED}


def export_bundle(path: Path, target: Path) -> Path | None:
    never = {"checkpoint_leaves": _NEVER, "checkpoint_seconds": _NEVER, "home": path.parent / NOTHING}
    try:
        fixture.run(path, lambda app: app.call(ExportVotes(path=str(target))), **never)
    except CortexError:
        return None
    return target


def verify_as_outsider(built: BuiltLedger, bundle: Path, name: str, receipts: list[Path]) -> frozenset[str]:
    trust = bundle.with_name("trust.txt")
    saved = bundle.with_name("saved.txt")
    trust.write_text(built.trust)
    saved.write_text(built.saved)
    report = verify.verify_path(
        bundle, trust, [saved] if name == CHECKPOINT else [], receipts=receipts if name == RECEIPTS else []
    )
    assert report.exit_code != 3, f"the exported bundle must be readable: {report.error}"
    return frozenset(finding["code"] for finding in report.findings)
