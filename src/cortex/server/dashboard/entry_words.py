"""The phrases that say what a ledger entry records. Each follows the name of the actor."""

from itertools import groupby

from cortex.ledger import mark_entries
from cortex.trust.admission.proposals import read_proposed
from cortex.trust.ops.ledger.browse import ChangeEntry, VoteEntry

_CHANGES = {
    "origin": "started this log",
    "fact": "stored",
    "revise": "revised",
    "retract": "retracted",
    "restore": "brought back",
    "settle": "resolved a conflict of",
    "erase": "erased",
    "rename": "renamed a project",
    "import": "recorded an import",
}
# The phrases for setting a mark and for removing it.
_MARKS = {
    mark_entries.PIN: ("pinned", "unpinned"),
    mark_entries.DECISION: ("reviewed", "undid the review of"),
    mark_entries.PROPOSAL: ("suggested a decision on", "withdrew a suggestion on"),
    mark_entries.UNDO_STEP: ("saved a step to undo a decision on", "undid a decision on"),
    mark_entries.TEAM_LINK: ("linked a team file to", "unlinked a team file from"),
    mark_entries.ADMITTED: ("admitted", "withdrew the admission of"),
    mark_entries.POLICY_SET: ("required review of new facts", "stopped requiring review"),
    mark_entries.FOLLOWED: ("began to follow a file", "stopped following a file"),
    mark_entries.REPEATED: ("repeated", "repeated"),
    mark_entries.MOVED: ("moved", "undid the move of"),
    mark_entries.USER_ERASED: ("erased a user", "erased a user"),
}
_OTHER_MARK = ("set an internal mark", "removed an internal mark")
_VOTES = {1: "voted for", -1: "voted against", 0: "withdrew a vote on"}
_RESOLUTIONS = {1: "An admin resolved as true", -1: "An admin resolved as false", 0: "An admin reopened"}
_EVENTS = {
    "genesis": "The vote ledger was started",
    "agent": "was registered",
    "key": "had a signing key changed",
    "admin": "The admin key was replaced",
    "policy": "The voting rules were set",
    "restored": "The vote ledger was restored from a backup",
}


def describe_change(entry: ChangeEntry) -> str:
    if entry.mark is not None:
        when_set, when_removed = _MARKS.get(entry.mark, _OTHER_MARK)
        return when_set if entry.is_set else when_removed
    fact = entry.subject and entry.subject.fact
    if entry.kind == "fact" and fact and read_proposed(fact.meta):
        return "proposed"
    return _CHANGES.get(entry.kind, entry.kind)


def fold_user_entries(entries: list[ChangeEntry]) -> list[tuple[ChangeEntry, int]]:
    """Return each entry with a count. Consecutive ones about users would read the same, so the first stands for all."""

    def identify(entry: ChangeEntry) -> object:
        is_of_user = entry.subject is not None and entry.subject.withheld == "user"
        return (entry.actor, entry.api_key, describe_change(entry)) if is_of_user else entry.idx

    runs = [list(run) for _, run in groupby(entries, identify)]
    return [(run[0], len(run)) for run in runs]


def describe_vote(entry: VoteEntry) -> str:
    """Describe an entry of the vote ledger. One without an agent gets a complete sentence."""
    if entry.kind == "trust":
        return f"got the trust level {entry.value}"
    if isinstance(entry.value, int):
        return (_VOTES if entry.kind == "vote" else _RESOLUTIONS).get(entry.value, entry.kind)
    return _EVENTS.get(entry.kind, entry.kind)
