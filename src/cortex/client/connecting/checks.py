"""The checks before a connection is made: of this machine, of the projects, and of the server and its API key."""

from collections.abc import Sequence
from contextlib import closing

from msgspec import structs

from cortex.base.system.agent_shell import find_shell_agent
from cortex.base.user_projects import is_user_project
from cortex.client.client import Client
from cortex.client.headers import find_sign_in
from cortex.client.sign_in import SavedSignIn
from cortex.db.connect import connect_reader, query_value
from cortex.documents.following.import_counts import FollowedRecord, ReadFollowed
from cortex.errors import Conflict, Forbidden, Invalid, Unavailable
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.projects import private_record
from cortex.ops.permissions import SCOPES
from cortex.settings import Settings
from cortex.settings.connections import Connection, apply_connection, read_connections
from cortex.settings.project_detection import USER
from cortex.sync.state import hub_state
from cortex.trust.ops.people.api_keys import ReadKeyInfo, hash_secret


def check_machine(settings: Settings) -> None:
    """Raise Conflict if the database syncs. Moving a fact out of it would erase that fact on the other machines."""
    if settings.hub_file.exists() or settings.hub_url is not None:
        raise Conflict(
            "cannot connect a project on a device: it syncs all projects with its hub",
            "keep using the hub, or connect with another CORTEX_HOME",
        )
    if settings.roster_path.exists():
        raise Conflict("cannot connect a project on a cluster member", "connect with another CORTEX_HOME")
    private_record.refuse_loss(settings)
    if not settings.db.exists():
        return
    with closing(connect_reader(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
        if tx.table_exists("main", "sync_origin") and hub_state.list_devices(tx):
            raise Conflict("cannot connect a project on a hub that has devices", "connect with another CORTEX_HOME")


def refuse_own_key(settings: Settings, connection: Connection) -> None:
    """Raise Conflict if the server may be this database. Facts that became private would be erased for the team."""
    if not settings.db.exists():
        return
    with closing(connect_reader(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
        if connection.is_sign_in and tx.table_exists("main", "access_token"):
            hashed = hash_secret(open_sign_in(settings, connection).read_tokens().access_token)
            if query_value(tx, "SELECT 1 FROM access_token WHERE hash = ?", (hashed,)):
                raise Conflict(
                    f"cannot connect a database to its own server: {connection.url} serves {settings.db}",
                    "that database needs no connection",
                )
        hashed = hash_secret(connection.key)
        if tx.table_exists("main", "api_key") and query_value(tx, "SELECT 1 FROM api_key WHERE hash = ?", (hashed,)):
            raise Conflict(
                f"cannot connect a database to its own server: this API key was created in {settings.db}",
                "that database needs no connection; if the server only has a copy of it, create a new key there",
            )


def check_projects(settings: Settings, url: str, patterns: Sequence[str]) -> None:
    others = [connection for connection in read_connections(settings) if connection.url != url]
    for pattern in patterns:
        if pattern.lower() == USER or is_user_project(pattern):
            raise Invalid(
                f"cannot connect the project {pattern!r}: it is personal, and stays on this machine",
                "run this in a team's repository, or pass --projects",
            )
        for other in others:
            if taken := next((each for each in other.projects if may_overlap(pattern, each)), None):
                raise Conflict(
                    f"cannot connect {pattern!r} to a second server: {taken!r} is connected to {other.url}",
                    f"run `cortex disconnect --projects '{taken}'` first, or name other projects",
                )


def lowers_scope(new: Connection, old: Connection, *, drops_admin: bool) -> bool:
    """Check whether a new sign-in has a lower scope than an old connection, and the user did not ask for that."""
    if drops_admin and new.scope == "write":
        return False
    return new.is_sign_in and new.key != old.key and SCOPES.index(new.scope) < SCOPES.index(old.scope)


def refuse_mixed_scopes(settings: Settings, connection: Connection, *, drops_admin: bool) -> None:
    """Raise Conflict if a sign-in, which has the scope of its first project, would restrict another project."""
    first, *others = connection.projects
    hint = "connect the projects one at a time"
    if connection.is_sign_in and connection.scope == "read" and others:
        raise Conflict(f"you may only read {first!r}, so {others[0]!r} would be read-only too", hint)
    for old in read_connections(settings):
        for name in old.projects:
            if name != first and connection.binds(name) and lowers_scope(connection, old, drops_admin=drops_admin):
                raise Conflict(
                    f"this sign-in would lower your scope in {name!r} from {old.scope} to {connection.scope}",
                    f"{hint}, or run `cortex disconnect --projects '{name}'` first",
                )


def is_covered(name: str, pattern: str) -> bool:
    """Check whether a pattern includes a project, or all projects of another pattern."""
    return Connection(url="", key="", projects=(pattern,)).binds(name)


def may_overlap(one: str, other: str) -> bool:
    if "*" not in one or "*" not in other:
        return is_covered(one, other) or is_covered(other, one)
    # A name can contain the middle parts of both patterns, so only their ends can exclude each other.
    parts = [pattern.lower().split("*") for pattern in (one, other)]
    short_start, long_start = sorted((each[0] for each in parts), key=len)
    short_end, long_end = sorted((each[-1] for each in parts), key=len)
    return long_start.startswith(short_start) and long_end.endswith(short_end)


def open_client(settings: Settings, connection: Connection, project: str) -> Client:
    """Open a client for a project that may not be bound yet. The current folder may be another's, so it is not used."""
    bound = apply_connection(settings, connection)
    uploading = structs.replace(bound, is_connection=False, is_connecting=True, project=project)
    return Client(uploading, settings.home, face="cli", shell_agent=find_shell_agent())


def open_sign_in(settings: Settings, connection: Connection) -> SavedSignIn:
    sign_in = find_sign_in(apply_connection(settings, connection))
    assert sign_in is not None, "the connection was made by signing in"
    return sign_in


async def check_key(settings: Settings, connection: Connection) -> Connection:
    """Raise an error unless the API key reaches all the projects. Return the connection with its holder and scope."""
    connection = await _identify_holder(settings, connection)
    async with open_client(settings, connection, connection.projects[0]) as client:
        for pattern in connection.projects:
            await client.send_request(ListFacts(project=pattern, limit=1))
            # An admin's sign-in only reads the projects in which the person has `write`, so those need another.
            is_admin_sign_in = connection.is_sign_in and connection.scope == "admin"
            if is_admin_sign_in and (await read_rights(client, pattern)).is_read_only:
                raise Forbidden(f"this sign-in has the scope admin, which you do not have in {pattern!r}")
    return connection


async def _identify_holder(settings: Settings, connection: Connection) -> Connection:
    project = connection.projects[0]
    try:
        async with open_client(structs.replace(settings, agent=None), connection, project) as client:
            key = await client.send_request(ReadKeyInfo())
            return structs.replace(connection, agent=key.agent, person=key.person, scope=key.scope)
    except Unavailable as error:
        if connection.url.startswith("https:") and connection.ca is None:
            error.hint = f"{error.hint}; if it has a private CA, pass --ca FILE"
        raise


async def read_rights(client: Client, project: str) -> FollowedRecord:
    """Ask whether the caller may publish files, and whether it only proposes."""
    return await client.send_request(ReadFollowed(detail="stamp", project=project))
