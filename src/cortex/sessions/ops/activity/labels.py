"""Labels for events and states, shared by the command line and the dashboard."""

from cortex.sessions.ops.activity.model import ActivityEvent, FactDelivery, ToldFact

_EVENTS = {
    "briefing": "Briefing",
    "prompt": "Added to a prompt",
    "edit": "Added after an edit",
    "map": "Map of the code",
    "capture": "Saved by a hook",
}
_STATES = {"current": "", "false": "resolved as false", "unknown": "this revision is no longer stored"}


def describe_event(event: ActivityEvent | FactDelivery) -> str:
    if isinstance(event, ActivityEvent) and event.are_pointers:
        return "Pointers for a prompt"
    return _EVENTS.get(event.kind) or f"Tool {event.tool}"


def describe_state(fact: ToldFact | FactDelivery) -> str:
    """Describe how a fact changed after it was shown. Return an empty string if it did not."""
    return _STATES.get(fact.state, f"since {fact.state}")
