"""Text output of `cortex project subscribe` and `cortex project unsubscribe`."""

from collections.abc import Iterator

from msgspec import structs

from cortex.base.plurals import format_count
from cortex.cli.output.plain import format_pairs
from cortex.cli.terminal import Screen, one_line
from cortex.sync.ops.subscriptions.operations import Subscribed, Unsubscribed


def render_subscribed(result: Subscribed, screen: Screen) -> Iterator[str]:
    state = result.subscription
    rows = [("copy", state.name), ("source server's key", str(state.key))]
    if result.applied:
        changes = [f"{count:,} {name}" for name, count in structs.asdict(result.changes).items() if count]
        rows += [("changes", ", ".join(changes) or "none"), ("state", state.describe(screen.now))]
    else:
        rows.append(("to be copied", format_count(result.changes.added, "fact")))
    yield from format_pairs((name, one_line(text)) for name, text in rows)
    if state.hint:
        yield f"hint: {one_line(state.hint)}"
    yield from (f"note: {one_line(note)}" for note in result.notes)


def render_unsubscribed(result: Unsubscribed, screen: Screen) -> Iterator[str]:
    verb = "Unsubscribed, and erased" if result.applied else "To be erased:"
    yield f"{verb} {format_count(result.facts, 'fact')} of {one_line(result.name)}"
    yield from (f"note: {one_line(note)}" for note in result.notes)
