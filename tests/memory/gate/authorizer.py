"""An SQLite authorizer that lets a read get at the text of facts only through the gate."""

import inspect
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest import mock

import apsw

from cortex.memory.gate.reader import Reader

# The code that reads facts' text without a reader's condition, each with its reason. A name covers all that is below it.
EXCEPTIONS = {
    # Indexes cover every fact. Their readers apply the gate.
    "memory.background": "builds the vectors and the other indexes",
    "memory.graph.tables": "builds the graph's tables",
    "memory.updates.texts": "links new facts to those that they may update, and stores only ids",
    "memory.search.near_duplicates": "indexes and compares the words of facts, and returns only ids",
    "memory.runtime.recent_additions": "notes the words of new facts, which may end a cached result",
    # These return a score or another number.
    "memory.index": "tokenizes texts for a score, or checks the index against them",
    "memory.search.scoped_bm25": "counts words for a score",
    "memory.search.dialogue_scores": "scores turns by their role and form",
    "memory.search.speakers.list_speakers": "lists the names that a query is embedded without",
    "memory.facts.counts.estimate_foreign_share": "estimates the share of facts that are not in English",
    # These take passages from rows that the gate has chosen. The facts themselves are then read through the gate.
    "memory.search.search._read_passage": "finds the passage of a hit that matches the query",
    "memory.search.reranking": "gives a hit's text to the reranker",
    "memory.prompts.note_match": "scores the passages of sections",
    "memory.prompts.turn_match": "scores the turns of saved sessions",
    "sync.subscriptions.publishing.PublishedProject._prove": "proves the signed bytes of a published fact",
    # These return no text, although their SQL or a complete row has it.
    "memory.search.collecting._read_revisions": "reads votes, whose SQL compares the texts of two revisions",
    "memory.ops.facts.read._read_votes": "reads votes in the same way",
    "memory.review.proposed._count_votes": "counts votes in the same way",
    "trust.admission.checker": "reads a checker's votes in the same way, and compares a proposal with earlier texts",
    "memory.ops.review.listing._read_contradictions": "reads an objection in the same way",
    "trust.ops.votes.check_history": "reads the caller's own votes in the same way",
    "memory.ops.facts.authors.find_person": "finds an author in the same way",
    "memory.ops.search.search._passes_meta": "tests the `meta` of a near duplicate",
    "sessions.learned.reading.CurrentFacts._find_next_id": "follows a link to a successor's id",
    "memory.ops.facts.write_fates": "compares the digest of a text that a clone wrote with that of the current one",
    "memory.prompts.tracing": "compares a received text with the current one; a new text comes through the gate",
    "memory.items.item_queries.iter_rows": "matches an application's items in Python",
    # These maintain the memory, and need every fact within the reach or the project that their caller passes.
    "trust.texts": "checks every text against its digest in the ledger",
    "trust.ops.verification.runner.check_schema": "compares the schema with that of an empty database",
    "trust.votes.verification.replay_copy": "creates an empty database, in which votes are replayed",
    "documents.imports": "compares files with the facts that were imported from them",
    "documents.entries": "compares files with the facts that were imported from them",
    "memory.changes.facts.find_duplicate_row": "finds out whether an import of a file would store anything new",
    "hooks.outdated_notes": "quotes a client's own note, and only if its file still has that text",
    "documents.team.matching": "compares a team's files with their facts",
    "memory.versions.dismissals": "lists withdrawn texts, so that `learn` does not bring them back",
    "memory.versions.replacements": "follows a chain of replacements, which writes also use, and labels each link",
    "sessions.learned.messages": "gives a user's own messages and facts to their learner",
    "memory.ops.facts.learned_messages": "lists the messages that this learner has not read",
}

_MARK = "1 /* gate */"
# These modules run SQL for their caller, which is therefore the one that reads.
_HELPERS = ("cortex.db.", "cortex.memory.facts.lookup")
_running = threading.local()


class _RecordingCursor(apsw.Cursor):
    """SQLite asks the authorizer only while it prepares a statement, and does not pass the statement's text."""

    def execute(self, statements: str, bindings: Any = None, **options: Any) -> apsw.Cursor:
        _running.sql = statements
        return super().execute(statements, bindings, **(options | {"can_cache": False}))


def _name_caller() -> str:
    frame = inspect.currentframe()
    while frame := frame.f_back:
        module = frame.f_globals["__name__"]
        if module.startswith("cortex.") and not module.startswith(_HELPERS):
            function = frame.f_code.co_qualname.partition(".<")[0]
            return f"{module.removeprefix('cortex.')}.{function}"
    return "a test"


class TextAuthorizer:
    """While `is_on`, it refuses a statement that reads text, unless a reader's condition is in it or the gate runs it."""

    def __init__(self) -> None:
        self.is_on = False
        self.refused: set[str] = set()
        self.longest_sql = 0

    def watch(self, connection: apsw.Connection) -> None:
        connection.cursor_factory = _RecordingCursor
        connection.authorizer = self._authorize

    def _authorize(self, action: int, table: str | None, column: str | None, *_: object) -> int:
        if not self.is_on or (action, table, column) != (apsw.SQLITE_READ, "revision", "content"):
            return apsw.SQLITE_OK
        caller = _name_caller()
        self.longest_sql = max(self.longest_sql, len(_running.sql))
        if _MARK in _running.sql or caller.startswith("memory.gate."):
            return apsw.SQLITE_OK
        if any(f"{caller}.".startswith(f"{name}.") for name in EXCEPTIONS):
            return apsw.SQLITE_OK
        self.refused.add(caller)
        return apsw.SQLITE_DENY

    @contextmanager
    def enforce(self) -> Iterator[None]:
        """Fail if the block reads text outside the gate, even if it hides the refusal."""
        self.refused.clear()
        self.is_on = True
        try:
            yield
        finally:
            self.is_on = False
            assert not self.refused, (
                f"{sorted(self.refused)} must read through the gate, or have a reason in EXCEPTIONS"
            )


@contextmanager
def watch_connections() -> Iterator[TextAuthorizer]:
    """Install an authorizer on each connection that this block opens."""
    authorizer = TextAuthorizer()
    list_conditions = Reader.list_conditions

    def mark_conditions(reader: Reader, bindings: dict[str, Any]) -> list[str]:
        return [*list_conditions(reader, bindings), _MARK]

    with (
        mock.patch.object(apsw, "connection_hooks", [*apsw.connection_hooks, authorizer.watch]),
        mock.patch.object(Reader, "list_conditions", mark_conditions),
    ):
        yield authorizer
