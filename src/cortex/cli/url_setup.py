"""The steps after a person points a whole machine at a server with the setting `url`."""

from contextlib import closing, suppress

import apsw
from msgspec import structs

from cortex.base.plurals import format_count
from cortex.cli import terminal
from cortex.cli.run import call_operation
from cortex.db.connect import connect_reader, query_integer
from cortex.errors import CortexError
from cortex.memory.ops.facts.projects import ListProjects
from cortex.memory.projects import private_record
from cortex.server import node_file
from cortex.settings import Settings
from cortex.settings.connections import locate_connections

CONNECT_HINT = (
    "to share only a team's projects, run `cortex config set url --unset`, then `cortex connect URL` in each of them"
)


def set_up_client(settings: Settings) -> None:
    """Say what the server gets, and warn of facts that are hidden."""
    if private_record.has_content(settings.db):
        # Only a request to the local database moves the personal facts of an earlier release out of it.
        call_operation(structs.replace(settings, url=None, key=None), ListProjects())
    notes = []
    if hidden := describe_hidden(settings):
        notes.append(f"warning: {hidden}")
    notes.append(f"note: all projects use {settings.url}, which also gets each prompt from hooks; {CONNECT_HINT}")
    terminal.note(map(terminal.one_line, notes))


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
