"""Facts for a hook, read from the file on one connection, since the client waits."""

import apsw
from msgspec import Struct

from cortex import limits, times
from cortex.db.connect import connect, value
from cortex.db.cortex4_file import is_cortex4, migration_needed
from cortex.db.sqlite_errors import translate
from cortex.memory import private_facts
from cortex.memory.lookup import Filters
from cortex.memory.prompts import selection
from cortex.memory.prompts.selection import HookFacts
from cortex.memory.time_view import effective_now
from cortex.settings import Settings, project_detection

# How long a hook waits for a locked file, while its host waits for the hook.
HOOK_BUSY_MS = 200
# A hook has no time to migrate a file from before clusters and hubs. Empty tables stand in for those that it lacks.
_TABLES_OF_SYNC = (
    "CREATE TEMP TABLE member AS SELECT 1 AS id, NULL AS seen; CREATE TEMP TABLE hub_unvouched (name);"
    " CREATE TEMP TABLE hub_verdict (fact, digest, verdict, resolved, sigma_e6, tenths, vouched_sum, objection)"
)


class HookQuery(Struct, frozen=True, kw_only=True):
    """The request of the operation `memory.hook_facts`, which a hook has no time to import."""

    project: str
    prompt: str | None = None
    without_documents: tuple[str, ...] = ()
    former_projects: tuple[str, ...] = ()
    max_tokens: int = limits.HOOK_RECALL_TOKENS
    anchored: bool = False


def keeps_user(settings: Settings) -> bool:
    """Whether this memory keeps its `user` facts in the private file."""
    if not settings.private_db.exists():
        return False
    tx = connect(settings.private_db, busy_timeout_ms=HOOK_BUSY_MS)
    try:
        return private_facts.keeps_user(tx)
    except apsw.Error as error:
        raise translate(error, str(settings.private_db)) from error
    finally:
        tx.close()


def select_facts(settings: Settings, query: HookQuery, *, hides_user: bool = False) -> HookFacts:
    """Select by words alone. Raises as opening and reading a file does, soon where it is locked."""
    names = (query.project,) if hides_user else tuple(dict.fromkeys((query.project, project_detection.USER)))
    filters = Filters(projects=names, without_documents=query.without_documents)
    tx = connect(settings.db, busy_timeout_ms=HOOK_BUSY_MS)
    try:
        tx.execute("BEGIN")
        if is_cortex4(tx):
            refusal = migration_needed(str(settings.db))
            if query.prompt is not None:
                raise refusal
            return HookFacts(facts=[], notes=[f"Tell the user that the memory cannot be used yet: {refusal}"])
        if value(tx, "SELECT 1 FROM sqlite_schema WHERE name = 'hub_verdict'") is None:
            tx.execute(_TABLES_OF_SYNC)
        now = effective_now(tx, times.now())
        if query.anchored:
            return selection.select_anchored(tx, filters, now)
        if query.prompt is None:
            return selection.select_for_start(tx, filters, now, query.max_tokens, query.former_projects)
        return selection.select_for_prompt(tx, filters, now, query.prompt)
    except apsw.Error as error:
        raise translate(error, str(settings.db)) from error
    finally:
        tx.close()
