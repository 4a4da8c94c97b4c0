"""A device's stored state about its hub. Also rejects writes early if the hub would refuse them."""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from cortex.base.result import Result
from cortex.base.sensitive import personal
from cortex.db.connect import Tx, query_value
from cortex.errors import Forbidden
from cortex.ledger.chain import LogAppender
from cortex.memory import change_order
from cortex.memory.erasure import UNSCRUBBED
from cortex.settings import Settings

# The `hub_state` row that holds the hub's last refusal. The next successful sync deletes it.
REFUSAL = "refusal"
# The row that a restore writes on a device. It is deleted once the device has received the hub's newer facts.
RESTORED = "restored"
# The row that a received erasure writes. It is deleted once the private episodes no longer quote the erased facts.
UNCHECKED_QUOTES = "unchecked quotes"


class HubInfo(Result, frozen=True, kw_only=True):
    """The hub's report on its own state and on the caller's API key."""

    route: Annotated[
        list[str], Meta(description="The databases that a vote passes through, ending with the one that counts it.")
    ]
    have: Annotated[dict[str, str], Meta(description="Size and head of each log, as in a sync message.")]
    votes_log: str | None
    votes_head: str | None
    admin: Annotated[bool, Meta(description="Whether the API key has the scope admin.")]
    agent: Annotated[str | None, Meta(description="The agent that the API key is bound to, if any.")]
    taken: Annotated[list[str], Meta(description="The agents that are bound to other API keys, in lowercase.")] = []
    expires_at: Annotated[str | None, Meta(description="When the API key expires.")] = None
    refuses_personal: Annotated[bool, Meta(description="Whether the hub refuses personal data from this API key.")] = (
        False
    )


def read_value(tx: Tx, name: str) -> str | None:
    stored = query_value(tx, "SELECT value FROM hub_state WHERE name = ?", (name,))
    return None if stored is None else str(stored)


def write_value(tx: Tx, name: str, text: str) -> None:
    tx.execute("INSERT OR REPLACE INTO hub_state VALUES (?, ?)", (name, text))


def delete_value(tx: Tx, name: str) -> None:
    tx.execute("DELETE FROM hub_state WHERE name = ?", (name,))


def read_info(tx: Tx) -> HubInfo | None:
    stored = read_value(tx, "info")
    return None if stored is None else msgspec.json.decode(stored, type=HubInfo)


def write_info(tx: Tx, info: HubInfo) -> None:
    write_value(tx, "info", msgspec.json.encode(info).decode())


def drop_forgotten(tx: Tx) -> None:
    """Delete queued votes and verdicts for facts that were just erased. Their reasons may quote the erased text."""
    for table in ("hub_ballot", "hub_verdict"):
        tx.execute(f"DELETE FROM {table} WHERE fact IN (SELECT id FROM fact WHERE {UNSCRUBBED})")


def list_devices(tx: Tx) -> list[str]:
    return [str(name) for (name,) in tx.execute("SELECT DISTINCT key_name FROM sync_origin ORDER BY 1")]


def has_peers(tx: Tx) -> bool:
    """Check whether other nodes have synced with this database. A device that has only read has merged nothing."""
    return change_order.is_merged(tx) or bool(query_value(tx, "SELECT 1 FROM hub_state WHERE name GLOB 'device *'"))


class KeyLimits(Struct, frozen=True):
    """The fields of `HubInfo` that restrict writes."""

    agent: str | None = None
    taken: list[str] = []
    expires_at: str | None = None
    refuses_personal: bool = False


def read_limits(tx: Tx, settings: Settings) -> KeyLimits | None:
    stored = read_value(tx, "info")
    return None if stored is None or not settings.hub_file.exists() else msgspec.json.decode(stored, type=KeyLimits)


def check_actor(key: KeyLimits, actor: str) -> None:
    """Raise Forbidden if the hub would refuse an entry by `actor`. A refused entry blocks all later ones."""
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
