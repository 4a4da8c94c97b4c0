"""Fact selection for hooks, directly from the databases. For speed, each database gets a single connection."""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import apsw
from msgspec import Struct

from cortex.base import limits, times
from cortex.base.system.files import stat_or_none
from cortex.db.connect import Tx, connect_reader, query_value
from cortex.db.cortex4_file import is_cortex4, make_migration_error
from cortex.db.sqlite_errors import translate
from cortex.memory.lookup import Filters
from cortex.memory.prompts import selection
from cortex.memory.prompts.selection import HookFacts
from cortex.memory.sources import has_private_user_project
from cortex.memory.time_view import compute_effective_now
from cortex.memory.updates import reading
from cortex.memory.updates.reading import Source
from cortex.settings import Settings, project_detection

# The wait for a locked database. It is short because the client is waiting for the hook.
HOOK_BUSY_MS = 200
# A hook has no time to migrate a database that predates clusters and hubs. Temporary tables stand in for missing ones.
_TABLES_OF_SYNC = (
    "CREATE TEMP TABLE member AS SELECT 1 AS id, NULL AS seen; CREATE TEMP TABLE hub_unvouched (name);"
    " CREATE TEMP TABLE hub_verdict (fact, digest, verdict, resolved, sigma_e6, tenths, vouched_sum, objection)"
)


class HookQuery(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A copy of the request for `memory.hook_facts`. Importing that operation is too slow for a hook."""

    project: str
    prompt: str | None = None
    without_documents: tuple[str, ...] = ()
    former_projects: tuple[str, ...] = ()
    max_tokens: int = limits.HOOK_RECALL_TOKENS
    anchored: bool = False
    loosely: bool = False


class HookFiles:
    """The shared and private databases of a memory. Each is opened on first use and read in one snapshot."""

    def __init__(self, settings: Settings, without_tag: str | None = None) -> None:
        self._settings = settings
        self._without_tag = without_tag
        self._opened: dict[Path, Tx] = {}

    def close(self) -> None:
        for tx in self._opened.values():
            tx.close()

    def keeps_user(self) -> bool:
        """Check whether this memory stores its `user` facts in the private database."""
        with self.read_private() as tx:
            return tx is not None and has_private_user_project(tx)

    def is_migrated(self) -> bool:
        """Check whether the databases have the newest schema, so that opening them for writing is fast."""
        from cortex.db import migrate  # only the resident process needs it

        for path in [self._settings.db, *[self._settings.private_db] * self.has_private()]:
            with self._read(path) as tx:
                if migrate.read_version(tx) != len(migrate.load_migrations()):
                    return False
        return True

    def has_private(self) -> bool:
        with self.read_private() as tx:
            return tx is not None

    @contextmanager
    def read_private(self) -> Iterator[Tx | None]:
        """Yield the private database, or None if it is missing or another process is still creating it."""
        if stat_or_none(self._settings.private_db) is None:
            yield None
            return
        with self._read(self._settings.private_db) as tx:
            yield tx if tx.table_exists("main", "hub_state") else None

    def select_facts(
        self, query: HookQuery, *, private: bool = False, hides_user: bool = False, links: bool = True
    ) -> HookFacts:
        """Select facts from one database with full-text search only. Raises quickly if the database is locked.

        Without `links`, newer and duplicate facts are left for `link_files` to add.
        """
        path = self._settings.private_db if private else self._settings.db
        filters = _make_filters(query, self._without_tag if private else None, hides_user=hides_user)
        with self._read(path) as tx:
            if is_cortex4(tx):
                refusal = make_migration_error(str(path))
                if query.prompt is not None:
                    raise refusal
                return HookFacts(facts=[], notes=[f"Tell the user that the memory cannot be used yet: {refusal}"])
            now = compute_effective_now(tx, times.now())
            if query.anchored:
                return selection.select_anchored(tx, filters, now)
            if query.prompt is None:
                return selection.select_for_start(
                    tx, filters, now, query.max_tokens, query.former_projects, links=links
                )
            return selection.select_for_prompt(tx, filters, now, query.prompt, loosely=query.loosely, links=links)

    def link_files(self, found: HookFacts, query: HookQuery, *, hides_user: bool) -> HookFacts:
        """Add cross-database links to a merged result: each fact's duplicates and newer facts in the other database."""
        with self._read(self._settings.db) as shared, self._read(self._settings.private_db) as private:
            if not found.facts or is_cortex4(shared):
                return found
            sources = [
                Source(shared, _make_filters(query, None, hides_user=hides_user)),
                Source(private, _make_filters(query, self._without_tag, hides_user=False)),
            ]
            now = max(compute_effective_now(tx, times.now()) for tx in (shared, private))
            if query.anchored:
                return selection.link_anchored(sources, now, found)
            return selection.add_later(sources, now, found)

    @contextmanager
    def read_sources(self, query: HookQuery) -> Iterator[tuple[list[Source], str] | None]:
        """Yield the local databases and the effective current time, or None if they are missing or not migrated."""
        hides_user, paths = self.keeps_user(), [self._settings.private_db] * self.has_private()
        if self._settings.url is None and stat_or_none(self._settings.db) is not None:
            paths.insert(0, self._settings.db)
        with ExitStack() as stack:
            opened = {path: stack.enter_context(self._read(path)) for path in paths}
            if not opened or not all(tx.table_exists("main", "fact_link") for tx in opened.values()):
                yield None
                return
            sources = [
                Source(tx, _make_filters(query, None, hides_user=hides_user and path == self._settings.db))
                for path, tx in opened.items()
            ]
            yield sources, max(compute_effective_now(tx, times.now()) for tx in opened.values())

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
            raise translate(error, str(self._find_culprit(path, error))) from error

    def _find_culprit(self, path: Path, error: apsw.Error) -> Path:
        """Return the database that caused an error. A read of both databases fails inside the private one's block."""
        if isinstance(error, apsw.CorruptError) and path == self._settings.private_db and len(self._opened) > 1:
            with suppress(apsw.Error):
                if query_value(self._opened[path], "PRAGMA quick_check(1)") == "ok":
                    return self._settings.db
        return path


def keeps_user(settings: Settings) -> bool:
    with closing(HookFiles(settings)) as files:
        return files.keeps_user()


def select_facts(settings: Settings, query: HookQuery, *, hides_user: bool = False) -> HookFacts:
    with closing(HookFiles(settings)) as files:
        return files.select_facts(query, hides_user=hides_user)


def _make_filters(query: HookQuery, without_tag: str | None, *, hides_user: bool) -> Filters:
    names = (query.project,) if hides_user else tuple(dict.fromkeys((query.project, project_detection.USER)))
    return Filters(projects=names, without_documents=query.without_documents, without_tag=without_tag)
