"""The state of this machine's subscriptions, as `status` and `doctor` report it."""

from datetime import datetime
from typing import Annotated

from msgspec import Meta

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Unavailable
from cortex.memory.recall.fact_lines import format_age
from cortex.memory.subscriptions import copies
from cortex.ops.subscriptions import records
from cortex.ops.subscriptions.records import OUTDATED_SECONDS, SubscriptionRecord
from cortex.settings import Settings

_LOST = "this machine has the copy, but not its subscription, as after a restore on a new machine"
_LOST_HINT = "run `cortex project subscribe` again, or `cortex project unsubscribe`"


class SubscriptionState(Result, frozen=True, kw_only=True):
    """A subscription. `name` is the copy's project, and `facts` counts its current facts."""

    name: str
    url: str | None = None
    project: Annotated[str | None, Meta(description="The project's name at the publisher.")] = None
    key: Annotated[str | None, Meta(description="The publisher's verifier key.")] = None
    facts: int = 0
    refreshed_at: Annotated[str | None, Meta(description="The start of the last complete refresh.")] = None
    stopped: Annotated[bool, Meta(description="Whether the publisher's history has failed its check.")] = False
    error: Annotated[str | None, Meta(description="Why the last refresh failed.")] = None
    hint: str = ""

    def is_old(self, now: str) -> bool:
        return self.refreshed_at is None or times.add_seconds(self.refreshed_at, seconds=OUTDATED_SECONDS) < now

    def describe(self, now: datetime) -> str:
        age = "never refreshed in full"
        if self.refreshed_at is not None:
            age = f"refreshed {format_age(self.refreshed_at, now)} ago"
        problem = "" if self.error is None else f"; {'stopped' if self.stopped else 'failing'}: {self.error}"
        return f"{format_count(self.facts, 'fact')}, {age}{problem}"


def describe_record(tx: Tx, record: SubscriptionRecord) -> SubscriptionState:
    return SubscriptionState(
        name=record.name,
        url=record.url,
        project=record.project,
        key=record.history.key if record.history else None,
        facts=copies.count_current(tx, record.name),
        refreshed_at=record.refreshed_at,
        stopped=record.is_stopped,
        error=record.error,
        hint=record.hint,
    )


def list_states(tx: Tx, settings: Settings) -> list[SubscriptionState]:
    states = {}
    for path in records.list_paths(settings):
        try:
            if record := records.read_record(path):
                states[record.name] = describe_record(tx, record)
        except Unavailable as error:
            states[path.name] = SubscriptionState(name=path.name, error=error.message, hint=error.hint)
    for name in set(copies.list_copies(tx)) - states.keys():
        states[name] = SubscriptionState(name=name, facts=copies.count_current(tx, name), error=_LOST, hint=_LOST_HINT)
    return [states[name] for name in sorted(states)]
