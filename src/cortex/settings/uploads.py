"""The record of what `cortex connect` has handed over to servers. It holds ids and paths, but no fact's text.

It is a file next to the database, because it describes the servers: restoring an older database must not roll it back.
"""

from pathlib import Path
from typing import Literal

import msgspec
from msgspec import Struct

from cortex.base.ids import shorten_id, to_hex
from cortex.base.system import files
from cortex.errors import Corrupt, TooLarge, Unavailable
from cortex.settings.table import Settings

UPLOADS_BYTES_MAX = 256 << 20


class UploadLink(Struct, frozen=True, array_like=True):
    """The link from the local revision with this `recorded_at` to a server's fact.

    The fact is the `same` statement, or it is the server's version of the same entry of a `file`, if there is one.
    While the state is `sending`, the server may have the text under an unknown id.
    """

    state: Literal["sending", "same", "file"]
    recorded_at: str
    server_id: str | None = None


class HandedSource(Struct, frozen=True):
    """The paths of a followed source's shared documents by name, and the names that the server must not get."""

    paths: dict[str, str] = {}
    withheld: tuple[str, ...] = ()


class ServerUploads(Struct):
    """One server's links by local id, and its sources by kind and path. `is_connected` outlives lost connections."""

    is_connected: bool = False
    links: dict[str, UploadLink] = {}
    sources: dict[str, HandedSource] = {}


def locate_uploads(settings: Settings) -> Path:
    return Path(f"{settings.db}.uploads")


def read_uploads(settings: Settings) -> dict[str, ServerUploads]:
    """Read the record by server URL. Raises Corrupt for a damaged file."""
    path = locate_uploads(settings)
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, ServerUploads])
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise Unavailable(f"cannot read {path} ({error.strerror})", "check the file's permissions") from None
    except ValueError, msgspec.DecodeError:
        raise Corrupt(f"{path} is damaged", "delete it, then run `cortex connect` in each team project") from None


def find_links(settings: Settings, name: str) -> dict[str, UploadLink]:
    """Find the links, by local id, that have this full or short id at either end. A client gets only its server's."""
    digits = to_hex(name)
    return {
        fact_id: link
        for url, server in read_uploads(settings).items()
        if settings.url in (None, url)
        for fact_id, link in server.links.items()
        if any(digits in (to_hex(each), shorten_id(each)) for each in (fact_id, link.server_id) if each)
    }


def write_uploads(settings: Settings, uploads: dict[str, ServerUploads]) -> None:
    """Replace the record. Only `connect` and `disconnect` do so, and they run one at a time."""
    path = locate_uploads(settings)
    content = msgspec.json.encode(uploads)
    if len(content) > UPLOADS_BYTES_MAX:
        raise TooLarge("too many facts to upload", "pass --no-upload, and import an export on the server")
    try:
        files.replace_atomically(path, content)
    except OSError as error:
        raise Unavailable(f"cannot write {path} ({error.strerror})", "check the disk and the permissions") from None
