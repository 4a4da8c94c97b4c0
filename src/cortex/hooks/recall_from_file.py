"""Fact selection for hooks, directly from the databases. For speed, each database gets a single connection."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import apsw

from cortex.base import times
from cortex.base.system.files import stat_or_none
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, connect_reader, query_value
from cortex.db.cortex4_file import is_cortex4, make_migration_error
from cortex.db.sqlite_errors import translate
from cortex.errors import CortexError
from cortex.memory.gate.audience import OWNER
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.gate.reader import make_reader
from cortex.memory.gate.sources import (
    FactSource,
    build_sources,
    compute_now,
    has_private_user_project,
    keep_readable,
    list_included,
)
from cortex.memory.gate.time_view import TimeView
from cortex.memory.projects.project_location import ProjectLocation, locate_project
from cortex.memory.prompts import selection
from cortex.memory.prompts.hook_query import NO_FACTS, HookFacts, HookQuery
from cortex.memory.updates import reading
from cortex.sessions.learned.opening import NAMED_FACTS_MAX, open_records
from cortex.settings import Settings, get_default_project, holds_projects, project_detection

if TYPE_CHECKING:
    from cortex.memory.projects.private_record import PrivateRecord
    from cortex.memory.prompts.meaning_match import PromptSearches

# The wait for a locked database. It is short because the client is waiting for the hook.
HOOK_BUSY_MS = 200
TOLD = make_reader("told", OWNER, EVERYWHERE)
# A hook has no time to migrate a database that predates clusters and hubs. Temporary tables stand in for missing ones.
_TABLES_OF_SYNC = (
    "CREATE TEMP TABLE member AS SELECT 1 AS id, NULL AS seen; CREATE TEMP TABLE hub_unvouched (name);"
    " CREATE TEMP TABLE hub_verdict (fact, digest, verdict, resolved, sigma_e6, tenths, vouched_sum, objection)"
)


class HookFiles:
    """The shared and private databases of a memory. Each is opened on first use and read in one snapshot."""

    def __init__(self, settings: Settings, lost: PrivateRecord | None = None) -> None:
        """`lost` is the record of a private database that is damaged, and is therefore left out."""
        self.settings = settings
        self._lost = lost
        self._opened: dict[Path, Tx] = {}

    def close(self) -> None:
        """End the snapshots. A later read opens the databases again."""
        for tx in self._opened.values():
            tx.close()
        self._opened.clear()

    def locate_project(self, folder: Path) -> ProjectLocation:
        """Find a folder's project on the connection that later reads use. Each new connection parses the schema."""
        try:
            with self.read_shared() as tx:
                return locate_project(self.settings, folder, tx)
        except CortexError as error:  # the next read reports the error
            if error.reason == "other_mount":
                raise  # Each further attempt would wait for the other side's answer, until the hook times out.
            return ProjectLocation(get_default_project(self.settings, folder))

    def keeps_user(self) -> bool:
        """Check whether this memory stores its `user` facts in the private database."""
        if self._lost is not None:
            return bool(self._lost.keeps_user)
        with self.read_private() as tx:
            if tx is not None and has_private_user_project(tx):
                return True
        from cortex.memory.projects import private_record  # most clients have a private database

        return private_record.keeps_user(self.settings)

    def has_backlog(self) -> bool:
        """Check whether a local database has facts that are not embedded or indexed yet."""
        for path in filter(stat_or_none, self.settings.place.local_files):
            with suppress(CortexError), self._read(path) as tx:  # the briefing's own read reports the error
                if query_value(tx, "SELECT 1 FROM pending LIMIT 1") is not None:
                    return True
        return False

    @contextmanager
    def read_shared(self) -> Iterator[Tx | None]:
        """Yield the shared database, or None if it is missing or its facts are on a server."""
        path = next(filter(stat_or_none, self.settings.place.shared_files), None)
        if path is None:
            yield None
            return
        with self._read(path) as tx:
            yield tx

    @contextmanager
    def read_private(self) -> Iterator[Tx | None]:
        """Yield the private database, or None if it is missing or another process is still creating it."""
        if self._lost is not None or stat_or_none(self.settings.private_db) is None:
            yield None
            return
        with self._read(self.settings.private_db) as tx:
            yield tx if tx.table_exists("main", "member") else None

    def list_server_ids(self, query: HookQuery, is_sent: Callable[[str], bool] | None) -> tuple[str, ...]:
        """Return the ids of the server's facts that assessments and repeats depend on. `is_sent` filters projects."""
        with self._open_filtered(self._build_filters(query)) as sources:
            if not sources:
                return ()
            records = open_records(sources, TimeView(times.now()), {})
            return tuple(records.list_server_ids(is_sent)[:NAMED_FACTS_MAX]) if records else ()

    def list_included(self, project: str) -> tuple[str, ...]:
        """Return the local projects that a project includes."""
        with self.read_shared() as tx:
            if tx is None:
                return ()
            return keep_readable(list_included(tx, project), TOLD.reach, self.settings)

    def select_facts(
        self, query: HookQuery, remote: HookFacts = NO_FACTS, searches: PromptSearches | None = None
    ) -> HookFacts:
        """Select facts from the databases and from a server's result. Raises quickly if a database is locked."""
        if (remote.facts or remote.named) and self.keeps_user():
            remote = remote.hide_project(project_detection.USER)
        aliases = [name for name in remote.aliases if holds_projects(self.settings, name)]
        included = () if query.anchored else self.list_included(query.project)
        with self._open_filtered(self._build_filters(query, aliases).include(included)) as sources:
            if sources and is_cortex4(sources[0].tx):
                refusal = make_migration_error(str(self.settings.db))
                if query.prompt is not None:
                    raise refusal
                remote = HookFacts(facts=[], notes=[f"Tell the user that the memory cannot be used yet: {refusal}"])
                del sources[0]
            if not sources:
                return remote
            return selection.select_facts(sources, query, compute_now(sources, times.now()), remote, searches)

    @contextmanager
    def read_sources(self, query: HookQuery) -> Iterator[tuple[list[FactSource], str] | None]:
        """Yield the local databases and the effective current time, or None if they are missing or not migrated."""
        with self._open_filtered(self._build_filters(query)) as sources:
            if sources and all(source.tx.table_exists("main", "fact_link") for source in sources):
                with_voted_down = [FactSource(tx, filters.ignore_votes()) for tx, filters in sources]
                yield with_voted_down, compute_now(sources, times.now())
            else:
                yield None

    @contextmanager
    def read_everywhere(self) -> Iterator[tuple[list[FactSource], str]]:
        """Yield the local databases, with a briefing's filters for all projects, and the effective current time."""
        with self._open_filtered(Filters(reader=TOLD, projects=None)) as sources:
            yield sources, compute_now(sources, times.now())

    def _build_filters(self, query: HookQuery, aliases: Sequence[str] = ()) -> Filters:
        names = dict.fromkeys((query.project, *aliases, project_detection.USER))
        if is_user_project(query.project) or (self._lost is not None and self._lost.keeps_user):
            del names[project_detection.USER]
        return query.build_filters(TOLD, tuple(names))

    @contextmanager
    def _open_filtered(self, filters: Filters) -> Iterator[list[FactSource]]:
        with self.read_shared() as shared, self.read_private() as private:
            yield build_sources(shared, private, filters)

    @contextmanager
    def _read(self, path: Path) -> Iterator[Tx]:
        try:
            if path not in self._opened:
                tx = self._opened[path] = connect_reader(path, busy_timeout_ms=HOOK_BUSY_MS)
                tx.execute("BEGIN")
                if query_value(tx, "SELECT 1 FROM sqlite_schema WHERE name = 'hub_verdict'") is None:
                    tx.execute(_TABLES_OF_SYNC)
                reading.add_placeholder_tables(tx)
            yield self._opened[path]
        except apsw.Error as error:
            culprit = self._find_culprit(path, error)
            self.close()  # a connection may lack its temporary tables
            raise translate(error, str(culprit)) from error

    def _find_culprit(self, path: Path, error: apsw.Error) -> Path:
        """Return the database that caused an error. A read of both databases fails inside the private one's block."""
        if isinstance(error, apsw.CorruptError) and path == self.settings.private_db and len(self._opened) > 1:
            with suppress(apsw.Error):
                if query_value(self._opened[path], "PRAGMA quick_check(1)") == "ok":
                    return self.settings.db
        return path


def keeps_user(settings: Settings) -> bool:
    with closing(HookFiles(settings)) as files:
        return files.keeps_user()
