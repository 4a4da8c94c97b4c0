"""The servers that projects are connected to, and the settings with which a project reaches its server.

Callers that must start quickly check `Settings.has_connections` before they import this module.
"""

import os
import unicodedata
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Literal

import msgspec
from msgspec import Struct, structs

from cortex.base.project_patterns import match_globs, to_glob
from cortex.base.system import file_lock, files
from cortex.base.user_projects import is_user_project
from cortex.errors import Conflict, Corrupt, Forbidden, TooLarge, Unavailable
from cortex.settings.project_detection import USER
from cortex.settings.table import Settings
from cortex.settings.value_types import Secret

CONNECTIONS_BYTES_MAX = 1 << 20
CONNECTIONS_LOCK_SECONDS = 10.0


class SignInId(Secret):
    """The `key` in the settings of a connection that was made by signing in. It names the tokens, and is never sent."""

    __slots__ = ()


class Connection(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A server, an API key or a sign-in, and the names or `*` patterns of the projects that are bound to it."""

    url: str
    key: str
    projects: tuple[str, ...]
    # The agent name that the API key requires, if it does.
    agent: str | None = None
    # The path of the certificate authority's PEM file, if the server has a private one.
    ca: str | None = None
    # True if `key` is the id of a sign-in. Its tokens are stored apart, so a refresh does not change the connection.
    is_sign_in: bool = False
    person: str | None = None
    # The scope at the time of connecting.
    scope: Literal["read", "write", "admin"] = "write"

    def __repr__(self) -> str:
        return f"Connection({self.url!r}, {self.projects!r})"

    def binds(self, project: str) -> bool:
        """Check whether a project is bound. Letter case is ignored, as it is when a name is looked up."""
        name = _fold(project)
        if name == USER or is_user_project(project):
            return False
        return match_globs((to_glob(_fold(pattern)) for pattern in self.projects), name)

    def binds_prefix(self, prefix: str) -> bool:
        """Check whether a bound project's name may begin with `prefix`. Any other prefix must not reach the server."""
        return self.binds(prefix) or any(_fold(pattern).startswith(_fold(prefix)) for pattern in self.projects)


def _fold(name: str) -> str:
    return unicodedata.normalize("NFC", name).lower()


def locate_connections(settings: Settings) -> Path:
    return Path(f"{settings.db}.connections")


def read_connections(settings: Settings) -> list[Connection]:
    """Read the database's connections, even if these settings ignore them. Raises Corrupt for a damaged file."""
    path = locate_connections(settings)
    try:
        return msgspec.json.decode(files.read_start(path, CONNECTIONS_BYTES_MAX), type=list[Connection])
    except FileNotFoundError:
        return []
    except OSError as error:
        raise Unavailable(f"cannot read {path} ({error.strerror})", "check the file's permissions") from None
    except ValueError, msgspec.DecodeError:
        # Treating the file as empty would silently keep a team's new facts on this machine.
        raise Corrupt(f"{path} is damaged", "delete it, then run `cortex connect` in each team project") from None


def list_connections(settings: Settings) -> list[Connection]:
    """List the connections that these settings follow."""
    return read_connections(settings) if settings.has_connections else []


def find_connection(settings: Settings, project: str) -> Connection | None:
    return next((connection for connection in list_connections(settings) if connection.binds(project)), None)


def update_connections(settings: Settings, change: Callable[[list[Connection]], list[Connection]]) -> None:
    """Change the connections under a lock. The file is removed with the last one."""
    path = locate_connections(settings)
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        lock = os.open(f"{path}.lock", os.O_RDWR | os.O_CREAT, 0o600)
        with os.fdopen(lock, "rb"), file_lock.hold_lock(lock, path, seconds=CONNECTIONS_LOCK_SECONDS):
            _write_connections(path, change(read_connections(settings)))
    except OSError as error:
        raise Unavailable(f"cannot write {path} ({error.strerror})", "check the disk and the permissions") from None


def _write_connections(path: Path, connections: list[Connection]) -> None:
    if not connections:
        path.unlink(missing_ok=True)
        return
    content = msgspec.json.encode(connections)
    if len(content) > CONNECTIONS_BYTES_MAX:
        raise TooLarge("too many projects are connected", "connect a pattern such as 'acme/*' instead")
    files.replace_atomically(path, content)


def apply_connection(settings: Settings, connection: Connection) -> Settings:
    """Return the settings of a client of the connection's server."""
    return structs.replace(
        settings,
        url=connection.url,
        key=SignInId(connection.key) if connection.is_sign_in else Secret(connection.key),
        url_ca=Path(connection.ca) if connection.ca else settings.url_ca,
        agent=connection.agent or settings.agent,
        follows_connections=True,
        is_connection=True,
    )


def bind_settings(settings: Settings, project: str) -> Settings:
    """Return the settings that reach a project's facts: those of a client if it is bound, or else the local ones."""
    local = unbind_settings(settings)
    connection = find_connection(local, project)
    return local if connection is None else apply_connection(local, connection)


def unbind_settings(settings: Settings) -> Settings:
    """Return the local database's settings in place of a connection's. Other settings are returned unchanged."""
    if not settings.is_connection:
        return settings
    return structs.replace(settings, url=None, key=None, is_connection=False)


def ignore_connections(settings: Settings) -> Settings:
    """Return settings with which every project is in the local database, including the copies of uploaded facts."""
    return structs.replace(unbind_settings(settings), follows_connections=False)


def refuse_replication(settings: Settings, action: str) -> None:
    if files.stat_or_none(locate_connections(settings)) is not None:
        raise Conflict(
            f"cannot {action} while projects are connected to a server: other machines would get their local copies",
            "run `cortex disconnect --projects '*'` first",
        )


def refuse_unbound(settings: Settings, projects: Iterable[str]) -> None:
    """Raise Forbidden unless these projects are bound to the server of a connection's settings."""
    connections = [connection for connection in read_connections(settings) if connection.url == settings.url]
    for project in projects:
        if not any(connection.binds(project) for connection in connections):
            raise Forbidden(
                f"nothing was sent: the project {project!r} is not connected to {settings.url}",
                "`cortex status` lists the connected projects",
            )
