"""The steps after a person points a whole machine at a server with the setting `url`."""

from contextlib import closing, suppress

import apsw
from msgspec import structs

from cortex.base.plurals import format_count
from cortex.base.system.invocation import is_ci
from cortex.cli import terminal
from cortex.cli.run import call_operation
from cortex.db.connect import connect_reader, query_integer
from cortex.errors import CortexError, Unavailable
from cortex.memory.activity.enabled_plugins import list_enabled_plugins
from cortex.memory.activity.installed import list_installed
from cortex.memory.projects import private_record
from cortex.ops.node_state import hub_state
from cortex.ops.private.enable import SHARED_FOUND, SHARED_HINT, EnablePrivate
from cortex.server import node_file
from cortex.settings import Settings
from cortex.settings.connections import locate_connections

CONNECT_HINT = (
    "to share only a team's projects, run `cortex config set url --unset`, then `cortex connect URL` in each of them"
)


def has_ai_tools(settings: Settings) -> bool:
    return bool(list_installed(settings) or list_enabled_plugins())


def set_up_client(settings: Settings, *, is_new_person: bool) -> None:
    """Keep a new client's personal facts private, and warn of facts that are shared or hidden."""
    record = private_record.read_record(settings) or private_record.PrivateRecord()
    notes = []
    if not record.keeps_user:
        if is_new_person and not is_ci() and _keep_user_private(settings):
            notes.append(f"note: your `user` facts stay on this machine, in {settings.private_db}")
        else:
            notes.append(f"warning: {SHARED_FOUND}; {SHARED_HINT}")
    if hidden := describe_hidden(settings):
        notes.append(f"warning: {hidden}")
    notes.append(f"note: all projects use {settings.url}, which also gets each prompt from hooks; {CONNECT_HINT}")
    terminal.note(map(terminal.one_line, notes))


def _keep_user_private(settings: Settings) -> bool:
    """Make `user` private, and move its local facts along. Return False if that needs the user's own decision."""
    if private_record.find_loss(settings):
        return False
    try:
        if not private_record.has_content(settings.db):
            call_operation(settings, EnablePrivate())
        elif _is_used_by_others(settings):
            return False
        else:
            call_operation(structs.replace(settings, url=None, key=None), EnablePrivate())
    except (CortexError, apsw.Error) as error:
        raise Unavailable(f"the server is set up, but `user` may still be shared: {error}", SHARED_HINT) from error
    return True


def _is_used_by_others(settings: Settings) -> bool:
    """Check whether the local database is served or synced. Its `user` facts may then be other people's."""
    if settings.has_hub_file or settings.roster_path.exists() or node_file.find_node(settings.db):
        return True
    with closing(connect_reader(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
        # `init` creates one API key in every database.
        has_clients = query_integer(tx, "SELECT count(*) > 1 OR count(last_used_at) FROM api_key")
        return bool(has_clients) or hub_state.has_peers(tx)


def describe_hidden(settings: Settings) -> str | None:
    """Describe the local facts and the connections that are out of use because `url` is set."""
    parts = []
    if count := _count_local_facts(settings):
        parts.append(f"hides {format_count(count, 'fact')} in {settings.db} (not uploaded or deleted)")
    if locate_connections(settings).exists():
        parts.append("overrides your connections, so their projects use this server too")
    return f"`url` {' and '.join(parts)}" if parts else None


def _count_local_facts(settings: Settings) -> int:
    if not private_record.has_content(settings.db) or node_file.find_node(settings.db):
        return 0  # an operator may be a client of this very database
    with (
        suppress(CortexError, apsw.Error),  # a client does not need its local database
        closing(connect_reader(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx,
    ):
        return query_integer(tx, "SELECT count(*) FROM revision WHERE retired_at IS NULL AND content IS NOT NULL")
    return 0
