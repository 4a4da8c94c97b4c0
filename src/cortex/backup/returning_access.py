"""The restore step that lists who gets access again if later revocations are unknown."""

from typing import Annotated, Any, Literal

from msgspec import Meta, Struct

from cortex.backup.sides import Side
from cortex.base import times
from cortex.trust.access.api_key_records import IS_API_KEY, VALID

_KEYS = (
    "SELECT 'api_key', name, name, group_concat(DISTINCT scope), max(last_used_at) FROM main.api_key"
    f" WHERE {VALID} AND {IS_API_KEY} GROUP BY name ORDER BY name"
)
_PEOPLE = "SELECT 'person', id, name, NULL, NULL FROM main.person WHERE removed_at IS NULL ORDER BY name, id"


class AccessHolder(Struct, frozen=True):
    """The API keys of one name, or a person who signs in."""

    kind: Literal["api_key", "person"]
    id: Annotated[str, Meta(description="The argument for `cortex people remove`.")]
    name: str
    scope: str | None
    last_used_at: Annotated[str | None, Meta(description="An API key's last use before the backup.")]


def list_returning(side: Side) -> list[AccessHolder]:
    """List those who have access in the backup of a team's database, if they may have lost it since."""
    tx = side.backup
    if tx is None or not (side.is_restored and side.is_for_team):
        return []
    rows: list[Any] = []
    if side.is_gone or "api_key" in side.lost:
        rows += tx.execute(_KEYS, (times.now(),))
    if side.is_gone or "person" in side.lost:
        rows += tx.execute(_PEOPLE)
    return [AccessHolder(*row) for row in rows]
