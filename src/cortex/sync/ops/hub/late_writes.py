"""Moves the facts that a machine stored under a project's old name before it heard of the rename.

They would recreate the old project, which ends the alias and splits the team. The merge rule moves only facts that are
older than a rename, and all nodes must agree on that rule. The hub therefore repeats the rename.
"""

import logging
from collections.abc import Sequence
from typing import ClassVar

from msgspec import Struct

from cortex.db.connect import Tx, query_value
from cortex.errors import TooLarge
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import merge_projects
from cortex.memory.facts.lookup import PROJECT_OF_FACT
from cortex.memory.projects import project_aliases, projects
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.settings import Settings
from cortex.sync.exchange.messages import LogRange

logger = logging.getLogger("cortex.sync")

_OLDEST_FACT = "SELECT fact_id FROM revision WHERE project_id = ? ORDER BY recorded_at LIMIT 1"
_HAS_FACT_FROM = "SELECT 1 FROM revision AS r JOIN ledger_log AS l ON l.id = r.log WHERE project_id = ? AND origin = ?"
_LAST_RENAME_TO = (
    "SELECT project FROM transactions INDEXED BY transactions_rename WHERE kind = 'rename'"
    " AND ? IN (subject, project) ORDER BY ts DESC LIMIT 1"
)


class WatchedName(Struct, frozen=True):
    """A name in arriving entries, the oldest fact of the project that it means, and the log that renames it."""

    name: str
    fact_id: str
    renamed_by: str | None = None


class RenameRepeated(Command[None], frozen=True, kw_only=True, tag="rename_repeated"):
    """The command that merges late writes into their renamed project."""

    order: ClassVar[Order] = "gossip"

    watched: WatchedName

    def apply(self, tx: Tx, log: LogAppender) -> None:
        name = self.watched.name
        project_id = projects.find_number(tx, name)
        present = query_value(tx, PROJECT_OF_FACT, (self.watched.fact_id,))
        if project_id is None or present in (None, name):
            return
        # The name is reused on purpose if a project was renamed to it, or if the machine that renamed it stores there.
        is_taken = query_value(tx, _LAST_RENAME_TO, (name,)) == name
        if is_taken or query_value(tx, _HAS_FACT_FROM, (project_id, self.watched.renamed_by)):
            return
        merge_projects.join(tx, name, str(present))
        projects.rename(tx, log, name, str(present))


def watch_names(tx: Tx, settings: Settings, ranges: Sequence[LogRange]) -> list[WatchedName]:
    """List the aliases that these entries use, and the projects that they rename. Call it before they are stored."""
    if settings.has_hub_file:  # a device's API key may not allow a rename
        return []
    aliases = project_aliases.read_aliases(tx, settings, has_key=True)
    names: dict[str, str | None] = {}
    for part in ranges:
        for leaf in part.leaves:
            if leaf.kind == "rename":
                names[str(leaf.subject)] = part.origin
            elif leaf.project in aliases:
                names.setdefault(leaf.project, None)
    watched = []
    for name, origin in names.items():
        if fact_id := query_value(tx, _OLDEST_FACT, (projects.find_number(tx, aliases.get(name, name)),)):
            watched.append(WatchedName(name, str(fact_id), origin))
    return watched


async def repeat_renames(ctx: Context, names: Sequence[WatchedName]) -> None:
    for watched in names:
        try:
            await ctx.journal.commit(RenameRepeated(actor=ctx.caller.actor, at=ctx.now(), watched=watched))
        except TooLarge as error:
            logger.warning("facts stay under a project's former name: %s", error.message)
