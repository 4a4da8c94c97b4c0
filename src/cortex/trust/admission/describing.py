"""The sentence that says who admitted a fact, or what a proposal waits for."""

from typing import Any

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx
from cortex.ledger.mark_entries import ADMITTED
from cortex.memory.gate import audience
from cortex.memory.model import HOW_TO_VOTE, Fact
from cortex.trust.admission import checker, disputes, proposals, writers

_LATEST_MARK = (
    "SELECT actor, ts, substr(digest, 25) > zeroblob(8) FROM transactions WHERE subject = ? ORDER BY digest DESC"
)


def describe_admission(tx: Tx, fact: Fact, now: str) -> str | None:
    record = proposals.read_proposed(fact.meta)
    if record is None:
        mark: Any = tx.execute(_LATEST_MARK, (ADMITTED + fact.id[8:],)).fetchone()
        return _describe_mark(tx, fact, mark[0], mark[1]) if mark and mark[2] else None
    author = f"Proposed by {audience.describe_person(tx, record.by)}."
    if fact.retired_at is not None or (fact.valid_until or "~") <= now:
        return f"{author} It was not admitted."
    if record.wants_pin:
        return f"{author} Only a maintainer can admit it, because it needs a pin."
    if not proposals.needs_decision(fact.type, fact.project):
        return f"{author} It is personal, so only that person's agents get it."
    if checker.find_result(tx, fact, "confirmed") and (reason := checker.explain_obstacle(tx, fact, record, now)):
        return f"{author} The checker has confirmed it, but cannot admit it, because {reason}."
    if reason := explain_need_of_maintainer(tx, fact, now):
        return f"{author} Only a maintainer can admit it, because {reason}."
    return f"{author} {HOW_TO_VOTE}"


def _describe_mark(tx: Tx, fact: Fact, actor: str, at: str) -> str:
    """Later votes begin a new tally, so this sentence keeps the evidence on which a checker admitted the fact."""
    sentence = f"Admitted by {writers.describe_admitter(actor)} on {at[:10]}."
    key_name = writers.read_checker_name(actor)
    if key_name is not None and (result := checker.read_admitting_result(tx, fact, key_name, at)):
        return f"{sentence} Evidence at commit {result.commit}: {'; '.join(each.cite() for each in result.evidence)}"
    return sentence


def explain_need_of_maintainer(tx: Tx, proposal: Fact, now: str) -> str | None:
    """Say why votes cannot admit a proposal. They never end a fact that is in force."""
    if not proposals.needs_decision(proposal.type, proposal.project):
        return "it is personal"
    if proposal.valid_from > now:
        return "it begins in the future"
    in_force = [old for old in proposals.list_displaced(tx, proposal, now) if not disputes.is_disputed(tx, old)]
    return f"it replaces {', '.join(shorten_id(old.id) for old in in_force)}" if in_force else None
