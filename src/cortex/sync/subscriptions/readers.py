"""The publisher's record of the API keys that keep copies of its projects.

The record is a mark, so all members of a cluster have it. It is renewed at most once a day.
"""

from collections.abc import Collection
from typing import Annotated, Any

from msgspec import Meta

from cortex.base import ids, times
from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import COPY_KEPT, is_of_kind_sql
from cortex.memory.facts import marks
from cortex.memory.projects import projects

RENEW_SECONDS = 24 * 60 * 60
_ACTOR_PREFIX = "subscriber:"
_LIST = f"SELECT m.project, m.actor, max(m.ts) FROM transactions AS m WHERE {is_of_kind_sql(COPY_KEPT)} GROUP BY 1, 2"


class Subscriber(Result, frozen=True, kw_only=True):
    """The holder of an API key who has copied a project. The publisher is not told when they unsubscribe."""

    project: str
    key: Annotated[str, Meta(description="The name of the API key.")]
    seen_at: Annotated[str, Meta(description="The time of a refresh, at most a day before their last one.")]

    def describe(self) -> str:
        return f"{self.key} (last seen on {self.seen_at[:10]})"


def name_actor(key_name: str) -> str:
    return _ACTOR_PREFIX + key_name


def is_due(tx: Tx, project: str, key_name: str, now: str) -> bool:
    subject = COPY_KEPT + _identify(project, name_actor(key_name))[8:]
    last = query_value(tx, "SELECT max(ts) FROM transactions WHERE subject = ?", (subject,))
    return last is None or times.add_seconds(str(last), seconds=RENEW_SECONDS) < now


def record_subscriber(tx: Tx, log: LogAppender, project: str) -> None:
    marks.write_mark(tx, log, COPY_KEPT, _identify(project, log.actor), project, 1)


def list_subscribers(tx: Tx, names: Collection[str] | None = None) -> list[Subscriber]:
    """List the subscribers of these projects, or of all, under the projects' present names."""
    latest: dict[tuple[str, str], str] = {}
    rows: Any = tx.execute(_LIST).fetchall()
    for project, actor, at in rows:
        reader = (projects.follow_renames(tx, project), actor.removeprefix(_ACTOR_PREFIX))
        latest[reader] = max(at, latest.get(reader, at))
    return [
        Subscriber(project=project, key=key, seen_at=at)
        for (project, key), at in sorted(latest.items())
        if names is None or project in names
    ]


def _identify(project: str, actor: str) -> str:
    return ids.uuid8(f"{actor}\n{project}")
