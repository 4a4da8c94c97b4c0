"""The file that holds a device's hub URL and API key. Only its owner can read it, and backups do not include it."""

import hashlib
import json

import msgspec
from msgspec import Struct

from cortex.base.limits import CA_BYTES_MAX
from cortex.base.system import files, folder_identity, machine, private_files
from cortex.base.system.machine_id import read_machine_id
from cortex.errors import Invalid, Unavailable
from cortex.memory.projects import private_record
from cortex.settings import Settings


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
