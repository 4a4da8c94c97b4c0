"""Aliases: the former names that still lead to a renamed project, so that a rename does not split a team.

A shared database derives them from its ledger. A client keeps a copy of its server's, for hooks and outages.
"""

from collections.abc import Iterable, Mapping

import msgspec
from msgspec import structs

from cortex.base.system import files
from cortex.db.connect import Tx, query_value
from cortex.errors import Unavailable
from cortex.memory.facts import change_order
from cortex.memory.projects import projects
from cortex.memory.projects.projects import ProjectRename
from cortex.memory.state_records import DEVICES, LAST_SYNC
from cortex.settings import Settings, holds_projects

ALIASES_BYTES_MAX = 8 << 20


def is_replicated(tx: Tx, settings: Settings) -> bool:
    """Check whether a rename would reach other machines: this is a device, a hub or a cluster member, or was one."""
    if not tx.table_exists("main", "member"):  # an old database is read here before it is migrated
        return False
    if settings.has_hub_file or settings.hub_url or change_order.is_merged(tx):
        return True
    has_synced = LAST_SYNC.exists(tx) or DEVICES.exists(tx)
    return bool(has_synced or query_value(tx, "SELECT cluster FROM member"))


def has_clients(tx: Tx) -> bool:
    has_key_users = query_value(tx, "SELECT 1 FROM api_key WHERE revoked_at IS NULL AND last_used_at IS NOT NULL")
    return bool(has_key_users) or has_sign_ins(tx)


def has_sign_ins(tx: Tx) -> bool:
    """Check whether anyone ever signed in. An ended grant counts, since everyone signs in again after a restore."""
    if not tx.table_exists("main", "person"):  # hooks read an older database without migrating it
        return False
    return query_value(tx, "SELECT 1 FROM oauth_grant UNION ALL SELECT 1 FROM person") is not None


def read_renames(tx: Tx, settings: Settings, *, has_key: bool = False) -> list[ProjectRename]:
    """List the renames, and mark the aliases. One person's memory has none, so a former name is free again.

    `has_key` says that the caller uses an API key, whose first use may not be recorded yet.
    """
    renames = projects.list_renames(tx)
    if not renames or not (has_key or is_replicated(tx, settings) or has_clients(tx)):
        return renames
    latest = {rename.old: rename for rename in renames if projects.find_number(tx, rename.old) is None}
    return [structs.replace(rename, is_alias=latest.get(rename.old) is rename) for rename in renames]


def read_aliases(tx: Tx, settings: Settings, *, has_key: bool = False) -> dict[str, str]:
    """Map a database's aliases to the present names."""
    return map_aliases(settings, read_renames(tx, settings, has_key=has_key))


def map_aliases(settings: Settings, renames: Iterable[ProjectRename]) -> dict[str, str]:
    aliases = (rename for rename in renames if rename.is_alias)
    return {rename.old: rename.new for rename in aliases if holds_projects(settings, rename.old, rename.new)}


def resolve_alias(aliases: Mapping[str, str], name: str) -> str:
    """Return the present name for an alias in any letter case, or else the name itself."""
    if name in aliases:
        return aliases[name]
    return next((new for old, new in aliases.items() if old.lower() == name.lower()), name)


def find_present_name(tx: Tx, settings: Settings, name: str, *, has_key: bool = False) -> str:
    """Return the project that a name leads to in a database."""
    if projects.find_number(tx, name) is not None or not tx.table_exists("main", "member"):
        return name
    return resolve_alias(read_aliases(tx, settings, has_key=has_key), name)


def load_server_aliases(settings: Settings) -> dict[str, str]:
    """Return a client's copy of its server's aliases. A damaged copy counts as empty, and the next read replaces it."""
    try:
        content = files.read_start(settings.place.locate_state("aliases"), ALIASES_BYTES_MAX)
        aliases = msgspec.json.decode(content, type=dict[str, str])
    except OSError, ValueError, msgspec.DecodeError:
        return {}
    return {old: new for old, new in aliases.items() if holds_projects(settings, old, new)}


def save_server_aliases(settings: Settings, aliases: Mapping[str, str]) -> None:
    if aliases == load_server_aliases(settings):
        return
    path = settings.place.locate_state("aliases")
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace_atomically(path, msgspec.json.encode(aliases))
    except OSError as error:
        raise Unavailable(f"cannot write {path} ({error.strerror})", "check the disk and the permissions") from None
