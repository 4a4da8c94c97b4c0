"""The place of a memory: its local files, its server and its private database.

`resolve_place` decides this once, and `Settings.place` holds the result. An interface chooses its back end by `kind`.
The other fields have a meaning in every kind of place, so code that uses them needs no test of the kind.
"""

import zlib
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from msgspec import Struct

if TYPE_CHECKING:
    from cortex.settings.table import Settings

# "server" is a connection for all projects, made by the setting `url`. "private" is the private database alone.
type PlaceKind = Literal["local", "private", "connection", "server", "postgres"]


class Place(Struct, frozen=True, kw_only=True):
    """Where a request's facts are. The files that it lists need not exist yet."""

    kind: PlaceKind
    # This machine's own shared database. Its other files are next to it, even if a server has the facts.
    db: Path
    # The URL of the server that has the shared facts.
    server: str | None
    # The server's URL, or else the database's path.
    name: str
    # The setting with which another process finds this memory. Connections are stored next to the database.
    flags: dict[str, str]
    # The database with the shared facts, unless they are on a server.
    shared_files: tuple[Path, ...]
    # All databases that the owner reads on this machine, the shared one first.
    local_files: tuple[Path, ...]
    # The start of the path of each file that holds this machine's state about the shared facts.
    state_prefix: str
    # The files that name a device's hub and a cluster's members.
    peer_files: tuple[Path, ...] = ()

    def exists(self) -> bool:
        """Check whether the shared facts can be read without creating a database."""
        return all(path.exists() for path in self.shared_files)

    def is_replicated(self) -> bool:
        """Check whether this is a device or a cluster member. A running process can become either at any time."""
        return any(path.exists() for path in self.peer_files)

    def locate_state(self, suffix: str) -> Path:
        return Path(f"{self.state_prefix}.{suffix}")


def resolve_place(settings: Settings) -> Place:
    if settings.url is not None:
        return _resolve_server(settings, settings.url)
    kind: PlaceKind = "local"
    db = settings.db
    local_files: tuple[Path, ...] = (db, settings.private_db)
    if settings.postgres_url is not None:
        kind = "postgres"
    elif settings.is_private_file:
        kind = "private"
        db = settings.db.with_suffix("")
        local_files = (settings.db,)
    name = str(settings.db)
    return Place(
        kind=kind,
        db=db,
        server=None,
        name=name,
        flags={"db": str(db)},
        shared_files=(settings.db,),
        local_files=local_files,
        state_prefix=name,
        peer_files=(settings.hub_file, settings.roster_path),
    )


def _resolve_server(settings: Settings, url: str) -> Place:
    checksum = zlib.crc32(url.rstrip("/").encode())
    return Place(
        kind="connection" if settings.is_connection else "server",
        db=settings.db,
        server=url,
        name=url,
        flags={"db": str(settings.db)} if settings.is_connection else {"url": url},
        shared_files=(),
        local_files=(settings.private_db,),
        state_prefix=str(settings.home / f"remote-{checksum:08x}"),
    )
