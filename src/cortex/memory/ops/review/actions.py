"""The heading and actions for each kind of review item. The keys g, s, u, q and the digits are reserved."""

from typing import get_args

from msgspec import structs

from cortex.memory.ops.review.model import ActionName, ReviewAction
from cortex.memory.review.cases import ReviewCase, ReviewKind
from cortex.settings.project_detection import USER

# A stored proposal refers to an action by its index here plus 1, so add new actions at the end.
ACTION_NAMES: tuple[ActionName, ...] = get_args(ActionName)

TITLES: dict[ReviewKind, str] = {
    "disputed": "Disputed facts",
    "update": "Possibly related",
    "stale": "Facts whose code changed",
    "changed": "Changed by an agent or a file",
    "unconfirmed": "Proposals, rules and lessons to confirm",
    "duplicates": "Duplicates",
    "junk": "Junk and old tasks",
    "new": "New facts",
    "unshared": "Not shared with the team",
}

_KEEP = ReviewAction(name="keep", key="k", label="keep")
_EDIT = ReviewAction(name="edit", key="e", label="edit", needs_text=True)
_PIN = ReviewAction(name="pin", key="p", label="pin")
_ACCEPT_AND_PIN = ReviewAction(name="pin", key="p", label="accept and pin")
_RETRACT = ReviewAction(name="retract", key="r", label="retract")
_TRIM = ReviewAction(name="trim", key="t", label="take the wording")
_SHARE = ReviewAction(name="share", key="h", label="accept and share")

ACTIONS: dict[ReviewKind, list[ReviewAction]] = {
    "disputed": [ReviewAction(name="true", key="t", label="true"), ReviewAction(name="false", key="f", label="false")],
    "update": [
        ReviewAction(name="replace", key="r", label="new replaces old"),
        ReviewAction(name="both", key="b", label="both are true"),
    ],
    "stale": [ReviewAction(name="confirm", key="t", label="still true"), _EDIT, _RETRACT],
    "changed": [_KEEP, ReviewAction(name="revert", key="v", label="revert")],
    "unconfirmed": [
        ReviewAction(name="accept", key="a", label="accept"),
        _EDIT,
        ReviewAction(name="discard", key="d", label="discard"),
    ],
    "duplicates": [
        ReviewAction(name="merge", key="o", label="keep one"),
        ReviewAction(name="keep", key="k", label="keep all"),
    ],
    "junk": [_RETRACT, _KEEP, _PIN],
    "new": [_KEEP, _EDIT, _PIN, _RETRACT],
    "unshared": [
        ReviewAction(name="share", key="h", label="share"),
        ReviewAction(name="keep", key="k", label="keep private"),
        _EDIT,
        _RETRACT,
    ],
}


def list_actions(case: ReviewCase) -> list[ReviewAction]:
    actions = list(ACTIONS[case.kind])
    if case.wording is not None:
        actions.insert(0, _TRIM)
    if case.is_proposal:
        actions.insert(1, _ACCEPT_AND_PIN)
    if case.is_learned and case.rows[0].project != USER:
        actions.insert(1, _SHARE)
    return [structs.replace(action, in_bulk=allows_bulk(case, action.name)) for action in actions]


def find_label(kind: ReviewKind, action: str) -> str:
    return next(one.label for one in (*ACTIONS[kind], _TRIM, _SHARE, _ACCEPT_AND_PIN) if one.name == action)


def allows_bulk(case: ReviewCase, action: ActionName) -> bool:
    """Check whether one request may apply an action to this case and to others.

    On real notes no score separates updates from facts that are both true, so a guess ends a fact only one by one.
    """
    if (case.is_overtaken or case.votes_against) and action != "discard":
        return False
    return action not in ("edit", "share") and not (action in ("replace", "merge", "trim") and case.is_guess)
