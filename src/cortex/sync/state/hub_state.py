"""A device's stored state about its hub. Also rejects writes early if the hub would refuse them."""

from cortex.base.sensitive import personal
from cortex.db.backup import UNSCRUBBED
from cortex.db.connect import Tx
from cortex.errors import Forbidden
from cortex.ledger.chain import LogAppender
from cortex.memory.facts import change_order
from cortex.memory.state_records import DEVICES, HUB_INFO, HubInfo
from cortex.settings import Settings


def drop_forgotten(tx: Tx) -> None:
    """Delete queued votes and verdicts for facts that were just erased. Their reasons may quote the erased text."""
    for table in ("hub_ballot", "hub_verdict"):
        tx.execute(f"DELETE FROM {table} WHERE fact IN (SELECT id FROM fact WHERE {UNSCRUBBED})")


def list_devices(tx: Tx) -> list[str]:
    return [str(name) for (name,) in tx.execute("SELECT DISTINCT key_name FROM sync_origin ORDER BY 1")]


def has_peers(tx: Tx) -> bool:
    """Check whether other nodes have synced with this database. A device that has only read has merged nothing."""
    return change_order.is_merged(tx) or DEVICES.exists(tx)


def read_limits(tx: Tx, settings: Settings) -> HubInfo | None:
    """Return the hub's report, which restricts writes, if this is a device."""
    info = HUB_INFO.read(tx)
    return None if info is None or not settings.hub_file.exists() else info


def check_actor(key: HubInfo, actor: str) -> None:
    """Raise Forbidden if the hub would refuse an entry by `actor`. A refused entry blocks all later ones."""
    fault = f"cannot write as {actor!r} on this device"
    if key.agent is not None and actor != key.agent:
        raise Forbidden(f"{fault}: its API key for the hub acts as {key.agent!r}", f"set CORTEX_AGENT={key.agent}")
    if actor.lower() in key.taken:
        raise Forbidden(f"{fault}: that agent has its own API key on the hub", "set CORTEX_AGENT to another name")


def check_texts(tx: Tx, key: HubInfo, log: LogAppender) -> None:
    """Raise Forbidden if the command that was just applied wrote personal data that the hub refuses."""
    query = "SELECT content, meta, source, key, thread, tags, type FROM revision WHERE rev = ?"
    for entry in log.list_command_entries() if key.refuses_personal else ():
        if any(personal.find(str(text)) for row in tx.execute(query, (entry.placed.rev,)) for text in row if text):
            raise Forbidden("cannot store personal data on this device: its hub refuses it", "leave that data out")
