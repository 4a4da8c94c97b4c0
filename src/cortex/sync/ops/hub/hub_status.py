"""A device's hub: the file with its address, and the sync status that the database records."""

import hashlib
import json
from collections.abc import Iterator
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from cortex.base.limits import CA_BYTES_MAX
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.base.system import files, folder_identity, machine, private_files
from cortex.base.system.machine_id import read_machine_id
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Invalid, Unavailable
from cortex.memory.projects import private_record
from cortex.memory.state_records import HUB_INFO, LAST_SYNC
from cortex.ops.context import Context
from cortex.settings import Settings
from cortex.sync.exchange import heads
from cortex.sync.state import hub_state
from cortex.sync.state.devices import DeviceState, list_states

# The hub's name in `sync_log`, in metrics and in messages.
HUB = "hub"
REFUSED_VOTES_MAX = 100


# The file that holds a device's hub URL and API key. Only its owner can read it, and backups do not include it.


class HubAddress(Struct, frozen=True, kw_only=True):
    """A hub's URL and API key. `ca` holds PEM certificates to trust instead of the system's."""

    url: str
    key: str
    ca: str | None = None


def read_address(settings: Settings) -> HubAddress | None:
    """Read the hub's address, if any. Raises Unavailable if the file is damaged or readable by other users."""
    if files.stat_or_none(settings.hub_file) is None:
        return None
    hint = "run `cortex hub set URL --key KEY` again, or `cortex hub unset`"
    try:
        address = msgspec.json.decode(private_files.read(settings.hub_file, hint), type=HubAddress)
        ca = address.ca and files.read_start(settings.hub_folder / address.ca, CA_BYTES_MAX).decode("ascii")
    except msgspec.DecodeError, UnicodeError, OSError, Invalid:
        raise Unavailable(f"the files in {settings.hub_folder} are damaged", hint) from None
    return msgspec.structs.replace(address, ca=ca)


def write_address(settings: Settings, address: HubAddress) -> None:
    """Save the hub's address, which makes this database a device."""
    if files.stat_or_none(settings.hub_file) is None:
        private_record.update_record(settings)  # a device without a record is taken for one of an earlier release
    private_files.make_folder(settings.hub_folder)
    if address.ca is not None:
        private_files.replace(settings.hub_folder / "ca.pem", address.ca)
    stored = {"url": address.url, "key": address.key, "ca": address.ca and "ca.pem"}
    private_files.replace(settings.hub_file, json.dumps(stored))


def remove_address(settings: Settings) -> None:
    """Delete the hub's address, which stops syncing."""
    try:
        settings.hub_file.unlink(missing_ok=True)
    except OSError as error:
        raise Unavailable(f"cannot remove {settings.hub_file} ({error.strerror})", "check who owns it") from None


def identify_database(settings: Settings) -> str:
    """Return an id for this database file on this machine. A copy gets a different id."""
    file = folder_identity.identify_folder(settings.db)
    machine_id = read_machine_id()
    if not (machine_id or (file and file.created_ns)):  # an inode alone is easily the same on two machines
        return identify_by_host_name(settings)
    return _hash_place(machine_id, file)


def identify_by_host_name(settings: Settings) -> str:
    """Return the id in the form that earlier releases stored. It changes with the host name."""
    return _hash_place(machine.get_machine_name(), folder_identity.identify_folder(settings.db))


def _hash_place(*place: object) -> str:
    return hashlib.sha256(json.dumps(place).encode()).hexdigest()[:16]


class RefusedVote(Result, frozen=True):
    """A vote that was queued on this device and that the hub refused."""

    vote_id: str
    fact: str
    agent: str
    why: str


class HubStatus(Result, frozen=True, kw_only=True):
    """The sync status. `url` is null if no hub is set.

    `to_send` and `to_receive` count ledger entries, based on the hub's last known state.
    """

    url: str | None = None
    reachable: Annotated[bool | None, Meta(description="Whether the hub responded; null if it was not contacted.")] = (
        None
    )
    in_step: bool = False
    to_send: int = 0
    to_receive: int = 0
    votes_waiting: int = 0
    votes_refused: list[RefusedVote] = []
    synced_at: str | None = None
    last_error: str | None = None
    forked: Annotated[list[str], Meta(description="The logs whose history differs on the hub.")] = []
    clock_ahead: Annotated[list[str], Meta(description="The logs with entries dated in the future.")] = []
    devices: Annotated[
        list[str], Meta(description="The names of the API keys with which devices sync to this server.")
    ] = []
    device_states: list[DeviceState] = []
    leaving: Annotated[
        dict[str, int], Meta(description="From `hub set`: the facts that the hub will receive, by project.")
    ] = {}
    notes: list[str] = []


def read_device_status(tx: Tx, ctx: Context, have: dict[str, str] | None = None) -> HubStatus | None:
    """Return the sync status, or None if there is no hub. `have` holds the hub's log heads, if just fetched."""
    try:
        address = read_address(ctx.settings)
    except Unavailable as error:
        return HubStatus(last_error=str(error))
    if address is None:
        return None
    if have is None and (info := HUB_INFO.read(tx)) is not None:
        have = info.have
    forks = {fork.origin for fork in heads.list_forks(tx) if fork.node == HUB}
    lag = heads.compare_heads(tx, have or {}, forks)
    waiting = query_integer(tx, "SELECT count(*) FROM hub_ballot WHERE error IS NULL")
    refused: Any = tx.execute(
        "SELECT vote_id, fact, agent, error FROM hub_ballot WHERE error IS NOT NULL ORDER BY id DESC LIMIT ?",
        (REFUSED_VOTES_MAX,),
    ).fetchall()
    last_error = query_value(tx, "SELECT error FROM sync_log WHERE node = ? ORDER BY id DESC LIMIT 1", (HUB,))
    return HubStatus(
        url=address.url,
        in_step=have is not None and not (lag.to_send or lag.to_receive or waiting or forks or lag.forks),
        to_send=lag.to_send,
        to_receive=lag.to_receive,
        votes_waiting=waiting,
        votes_refused=[RefusedVote(row[0], row[1], row[2], msgspec.json.decode(row[3])["detail"]) for row in refused],
        synced_at=LAST_SYNC.read(tx),
        last_error=None if last_error is None else str(last_error),
        forked=sorted({*forks, *lag.forks}),
        clock_ahead=list(heads.find_clocks_ahead(tx, ctx.now())),
        devices=hub_state.list_devices(tx),
        device_states=list_states(tx, ctx.now()),
    )


def describe_problems(forked: list[str], clock_ahead: list[str], votes_refused: int = 0) -> Iterator[str]:
    """Describe the problems that a sync found, each with its remedy."""
    if votes_refused:
        yield f"the hub rejected {format_count(votes_refused, 'vote')}: see `cortex hub status` for the reasons"
    for origin in forked:
        yield f"SPLIT_VIEW: the hub has a different history of {origin}; run `cortex cluster rejoin` here"
    for origin in clock_ahead:
        yield f"CLOCK_AHEAD: {origin} has entries dated in the future; check the clocks on both machines"


def describe_lag(status: HubStatus) -> str:
    parts = (
        (status.to_send, f"{format_count(status.to_send, 'entry', 'entries')} to send"),
        (status.to_receive, f"{format_count(status.to_receive, 'entry', 'entries')} to receive"),
        (status.votes_waiting, f"{format_count(status.votes_waiting, 'vote')} waiting"),
        (len(status.forked), f"SPLIT_VIEW in {format_count(len(status.forked), 'log')}"),
    )
    return ", ".join(text for count, text in parts if count) or ("in sync" if status.in_step else "nothing to send")
