"""Finds the facts that a connection hides although no server has them, and the connections that were lost."""

import shlex

from cortex.base.plurals import format_count
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.db.connect import Tx
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.settings import Settings
from cortex.settings.connections import Connection, read_connections, update_connections
from cortex.settings.uploads import ServerUploads, read_uploads

_CURRENT = (
    "SELECT r.fact_id, r.recorded_at FROM revision AS r JOIN project AS p ON p.id = r.project_id WHERE p.name = :name"
)
_PROJECT_OF_FACT = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"


def list_bound_projects(tx: Tx, connection: Connection) -> list[str]:
    """List the local projects that belong on a connection's server. A subscription's copy is never uploaded."""
    names = [str(name) for (name,) in tx.execute("SELECT name FROM project ORDER BY name")]
    return [name for name in names if connection.binds(name) and not is_subscribed_project(name)]


def bind_lost_connections(tx: Tx, settings: Settings) -> None:
    """Bind the projects with uploads again, without an API key. Otherwise their outdated copies would be briefed."""
    connections = read_connections(settings)
    for url, server in read_uploads(settings).items():
        if not server.is_connected or any(connection.url == url for connection in connections):
            continue
        names = {str(name) for fact_id in server.links for (name,) in tx.execute(_PROJECT_OF_FACT, (fact_id,))}
        if unbound := sorted(name for name in names if not any(each.binds(name) for each in connections)):
            connections.append(Connection(url=url, key="", projects=tuple(unbound)))
            update_connections(settings, lambda listed: [*listed, connections[-1]])


def describe_hidden(tx: Tx, settings: Settings, now: str) -> list[str]:
    """Return a warning, with its remedy, for each fault. A restore or an interrupted `connect` can cause them."""
    uploads = read_uploads(settings)
    connections = read_connections(settings)
    connected = {connection.url for connection in connections if connection.key}
    warnings = [
        f"this memory was connected to {url}, but has no API key for it: "
        f"run `cortex connect {url}` in each of its projects, or `cortex disconnect`"
        for url, server in uploads.items()
        if server.is_connected and url not in connected
    ]
    for connection in connections:
        for project in list_bound_projects(tx, connection):
            if count := _count_unlinked(tx, project, uploads.get(connection.url, ServerUploads()), now):
                command = shlex.join(["cortex", "connect", connection.url, "--projects", project])
                warnings.append(
                    f"the connection of {project!r} hides {format_count(count, 'local fact')} "
                    f"that the server may lack: run `{command}`"
                )
    return warnings


def _count_unlinked(tx: Tx, project: str, server: ServerUploads, now: str) -> int:
    visible, bindings = TimeView(compute_effective_now(tx, now)).to_sql()
    count = 0
    for fact_id, recorded_at in tx.execute(f"{_CURRENT} AND {visible}", {**bindings, "name": project}):
        link = server.links.get(str(fact_id))
        count += link is None or link.state == "sending" or link.recorded_at < str(recorded_at)
    return count
