"""The words for events and states that the command line and the dashboard share."""

from cortex.ops.activity.model import ActivityEvent, ToldFact

_EVENTS = {
    "briefing": "Briefing",
    "prompt": "Added to a prompt",
    "edit": "Added after an edit",
    "map": "Map of the code",
    "capture": "Saved by a hook",
}
_STATES = {"current": "", "false": "resolved as false", "unknown": "this revision is no longer stored"}


def describe_event(event: ActivityEvent) -> str:
    """The heading of an event."""
    return _EVENTS.get(event.kind) or f"Tool {event.tool}"


def describe_state(fact: ToldFact) -> str:
    """The change to a fact since it was shown; empty if there is none."""
    return _STATES.get(fact.state, f"since {fact.state}")
