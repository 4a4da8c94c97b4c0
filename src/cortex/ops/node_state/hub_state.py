"""What a device remembers of its hub between rounds, and the checks of writes that the hub would refuse."""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from cortex.base.sensitive import personal
from cortex.db.connect import Tx, value
from cortex.errors import Forbidden
from cortex.ledger.chain import LogAppender
from cortex.memory.erasure import UNSCRUBBED
from cortex.settings import Settings

# The name in `hub_state` of the hub's last refusal. It is deleted by the next complete round.
REFUSAL = "refusal"


class HubInfo(Struct, frozen=True, kw_only=True):
    """What a hub says of itself and of the caller's key."""

    route: Annotated[list[str], Meta(description="The files that a vote passes, up to the one that counts it.")]
    have: Annotated[dict[str, str], Meta(description="Size and head of each log, as in a sync message.")]
    votes_log: str | None
    votes_head: str | None
    admin: Annotated[bool, Meta(description="Whether the key has the scope admin.")]
    agent: Annotated[str | None, Meta(description="The one agent that the key acts as.")]
    taken: Annotated[list[str], Meta(description="Agents that have other API keys, in lower case.")] = []
    expires_at: Annotated[str | None, Meta(description="When the key expires.")] = None
    refuses_personal: Annotated[bool, Meta(description="Whether personal data from this key is refused.")] = False


def read_value(tx: Tx, name: str) -> str | None:
    """A remembered value; None if there is none."""
    stored = value(tx, "SELECT value FROM hub_state WHERE name = ?", (name,))
    return None if stored is None else str(stored)


def write_value(tx: Tx, name: str, text: str) -> None:
    """Remember a value."""
    tx.execute("INSERT OR REPLACE INTO hub_state VALUES (?, ?)", (name, text))


def read_info(tx: Tx) -> HubInfo | None:
    """What the hub said last; None before it was first reached."""
    stored = read_value(tx, "info")
    return None if stored is None else msgspec.json.decode(stored, type=HubInfo)


def write_info(tx: Tx, info: HubInfo) -> None:
    """Remember what the hub said."""
    write_value(tx, "info", msgspec.json.encode(info).decode())


def drop_forgotten(tx: Tx) -> None:
    """Delete the waiting votes and the verdicts of facts that were just erased: their reasons may quote the text."""
    for table in ("hub_ballot", "hub_verdict"):
        tx.execute(f"DELETE FROM {table} WHERE fact IN (SELECT id FROM fact WHERE {UNSCRUBBED})")


def list_devices(tx: Tx) -> list[str]:
    """On a hub: the names of the API keys with which devices have brought their logs."""
    return [str(name) for (name,) in tx.execute("SELECT DISTINCT key_name FROM sync_origin ORDER BY 1")]


class KeyLimits(Struct, frozen=True):
    """The fields of `HubInfo` that restrict writes."""

    agent: str | None = None
    taken: list[str] = []
    expires_at: str | None = None
    refuses_personal: bool = False


def read_limits(tx: Tx, settings: Settings) -> KeyLimits | None:
    """The limits that the hub last reported. None without a hub."""
    stored = read_value(tx, "info")
    return None if stored is None or not settings.hub_file.exists() else msgspec.json.decode(stored, type=KeyLimits)


def check_actor(key: KeyLimits, actor: str) -> None:
    """Raise Forbidden if the hub would refuse an entry by `actor`, which would hold back all later entries."""
    fault = f"cannot write as {actor!r} on this device"
    if key.agent is not None and actor != key.agent:
        raise Forbidden(f"{fault}: its API key for the hub acts as {key.agent!r}", f"set CORTEX_AGENT={key.agent}")
    if actor.lower() in key.taken:
        raise Forbidden(f"{fault}: that agent has its own API key on the hub", "set CORTEX_AGENT to another name")


def check_texts(tx: Tx, key: KeyLimits, log: LogAppender) -> None:
    """Raise Forbidden if the command that was just applied wrote personal data that the hub refuses."""
    query = "SELECT content, meta, source, key, thread, tags, type FROM revision WHERE rev = ?"
    for entry in log.entries if key.refuses_personal else ():
        if any(personal.find(str(text)) for row in tx.execute(query, (entry.placed.rev,)) for text in row if text):
            raise Forbidden("cannot store personal data on this device: its hub refuses it", "leave that data out")
