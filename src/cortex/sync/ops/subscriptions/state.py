"""The state of this machine's subscriptions, as `status` and `doctor` report it."""

from datetime import datetime
from typing import Annotated

from msgspec import Meta

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.memory.recall.fact_lines import format_age

# A copy's facts are marked once it has not been refreshed for this long.
OUTDATED_SECONDS = 24 * 60 * 60


class SubscriptionState(Result, frozen=True, kw_only=True):
    """A subscription. `name` is the copy's project, and `facts` counts its current facts."""

    name: str
    url: str | None = None
    project: Annotated[str | None, Meta(description="The project's name at the source server.")] = None
    key: Annotated[str | None, Meta(description="The source server's verifier key.")] = None
    facts: int = 0
    refreshed_at: Annotated[str | None, Meta(description="The start of the last complete refresh.")] = None
    stopped: Annotated[bool, Meta(description="Whether the source server's history has failed its check.")] = False
    error: Annotated[str | None, Meta(description="Why the last refresh failed.")] = None
    hint: str = ""

    def is_old(self, now: str) -> bool:
        return self.refreshed_at is None or times.add_seconds(self.refreshed_at, seconds=OUTDATED_SECONDS) < now

    def describe(self, now: datetime) -> str:
        if self.refreshed_at is not None:
            age = f"refreshed {format_age(self.refreshed_at, now)} ago"
        elif self.url is None:
            age = "age unknown"
        else:
            age = "never refreshed in full"
        problem = "" if self.error is None else f"; {'stopped' if self.stopped else 'failing'}: {self.error}"
        return f"{format_count(self.facts, 'fact')}, {age}{problem}"
