"""The restore step that lists who gets access again if later revocations are unknown, and removes the leavers."""

import shlex
from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Any, Literal, TypeAlias

from msgspec import Meta, Struct

from cortex.backup.sides import Side
from cortex.backup.staged_writes import CarriedChange, find_admin_key, record_event
from cortex.base import ids, times
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.ops import journal
from cortex.ops.agents import persons, vouching
from cortex.ops.node_state.api_key_records import IS_API_KEY, VALID
from cortex.settings import Settings
from cortex.votes import events
from cortex.votes import log as logs
from cortex.votes.policy import VOUCHED

_KEYS = (
    "SELECT 'api_key', name, name, group_concat(DISTINCT scope), max(last_used_at) FROM main.api_key"
    f" WHERE {VALID} AND {IS_API_KEY} GROUP BY name ORDER BY name"
)
_PEOPLE = "SELECT 'person', id, name, NULL, NULL FROM main.person WHERE removed_at IS NULL ORDER BY name, id"


class AccessHolder(Struct, frozen=True):
    """The API keys of one name, or a person who signs in."""

    kind: Literal["api_key", "person"]
    id: Annotated[str, Meta(description="The argument for `cortex key revoke` or `cortex people remove`.")]
    name: str
    scope: str | None
    last_used_at: Annotated[str | None, Meta(description="An API key's last use before the backup.")]


# Selects the leavers. It is called before the restore changes anything, and may raise to cancel it.
ChooseLeavers: TypeAlias = Callable[[list[AccessHolder]], Iterable[AccessHolder]]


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


def remove_leaver(settings: Settings, tx: Tx, leaver: AccessHolder, warnings: list[str]) -> Iterator[CarriedChange]:
    """End a leaver's access and vouching. The restore has already ended all grants."""
    now = times.now()
    if leaver.kind == "person":
        holder = vouching.read_signed_in(tx, leaver.id)
        tx.execute("UPDATE main.person SET removed_at = ? WHERE id = ?", (now, leaver.id))
        yield CarriedChange("person", leaver.id, f"{leaver.name} is removed")
    else:
        key_holder = vouching.read_key_holder(tx, leaver.name)
        assert key_holder is not None, "the leaver is one of the backup's key holders"
        holder = key_holder
        tx.execute(
            f"UPDATE main.api_key SET revoked_at = ? WHERE name = ? AND revoked_at IS NULL AND {IS_API_KEY}",
            (now, leaver.name),
        )
        if journal.read_ordering(tx) != "local":
            tx.execute("UPDATE main.consensus_state SET unshared_keys = 1")
        yield CarriedChange("api_key", leaver.name, f"the API key {leaver.name} is revoked")
    names = [vouching.name_person_record(tx, holder), *vouching.list_agents(tx, holder)]
    if vouched := [name for name in names if persons.read_level(tx, name) in VOUCHED]:
        try:
            is_lowered = _lower_agents(settings, tx, vouched)
        except CortexError:  # a wrong passphrase
            is_lowered = False
        if is_lowered:
            yield CarriedChange("trust", leaver.name, f"the agents of {leaver.name} are untrusted")
        else:
            command = shlex.join(["cortex", "agent", "trust", f"person:{leaver.id}", "untrusted"])
            warnings.append(f"cannot use the admin key, so {leaver.name} is still vouched for; run `{command}`")


def _lower_agents(settings: Settings, tx: Tx, names: list[str]) -> bool:
    """Make agents untrusted, and return whether the admin key was available for that."""
    admin = find_admin_key(settings, tx)
    if admin is None:
        return False
    origin = logs.require_log(tx).origin
    for name in names:
        at = times.now()
        event_id = ids.uuid7(times.to_micros(at))
        event = events.TrustSet(
            agent=name, at=at, id=event_id, key=admin.public, log=origin, trust="untrusted", v=events.VERSION
        )
        record_event(tx, admin, event)
    return True
