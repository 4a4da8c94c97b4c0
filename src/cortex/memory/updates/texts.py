"""Facts in the form in which they are compared: text, dates, role and vectors."""

import json
from collections.abc import Iterable
from functools import cached_property
from typing import Any

from cortex.base import rule_scopes
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.db.connect import Tx
from cortex.documents.stored import file_parts
from cortex.documents.stored.team import TEAM_FOLDER
from cortex.ledger.fact_fields import RECORD_META_KEY
from cortex.memory.embed.model_files import DIMENSION
from cortex.memory.index import vector_store
from cortex.memory.updates.reading import FIRST_REV, HEADER
from cortex.memory.updates.tables import GIT_DATE, LINKABLE
from cortex.memory.updates.wording import Wording
from cortex.memory.versions import replacements
from cortex.sessions.kept import captured

# Limits on the passages of a fact that are compared, and on the characters read.
PASSAGES_MAX = 4
_READ_CHARS = 3_000

_NEXT_IN_SLOT = (
    "SELECT min(n.valid_from) FROM revision AS n WHERE n.project_id = r.project_id AND n.key = r.key"
    " AND n.valid_from >= r.valid_from AND (n.valid_from, n.rev) > (r.valid_from, r.rev) AND n.retired_at IS NULL"
)
_READ = (
    f"SELECT r.id, r.rev, r.fact_id, p.name, r.valid_from, min(ifnull(r.valid_until, '~'), iif(r.key IS NULL, '~',"
    f" ifnull(({_NEXT_IN_SLOT}), '~'))), substr(r.content, 1, {_READ_CHARS}), r.type, r.key, r.source,"
    f" instr(r.tags, '\"{captured.LESSON_TAG}\"'), iif(instr(r.meta, '\"cortex.replace'), r.meta, NULL), r.number,"
    " (SELECT trait FROM revision_trait WHERE revision_id = r.id),"
    f" r.valid_from || {FIRST_REV}, {file_parts.FILES} ->> 0, {GIT_DATE}"
    f""", r.meta ->> '$."{RECORD_META_KEY}".part', {rule_scopes.COLUMNS}"""
    " FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value CROSS JOIN project AS p ON p.id = r.project_id"
    f" WHERE {LINKABLE}"
)
_VECTORS = (
    "SELECT v.revision_id, v.codes FROM json_each(?1) AS j CROSS JOIN vector AS v ON v.revision_id = j.value"
    f" AND v.kind = {vector_store.PASSAGE} CROSS JOIN embedder AS e ON e.id = v.embedder_id"
    f" WHERE e.name = ?2 AND length(v.codes) = {DIMENSION}"
)


class ComparedText:
    """A current revision in one of the databases. It is valid from `since` to `until`. "~" means no end.

    If it is compared by vectors, `codes` holds them as concatenated signed bytes.
    """

    def __init__(self, file: int, row: Any) -> None:
        self.file = file
        self.row_id: int = row[0]
        self.rev: str = row[1]
        self.id: str = row[2]
        self.project: str = row[3]
        self.since: str = row[4]
        self.until: str = row[5]
        self.content: str = row[6]
        self.type: str = row[7]
        self.key: str | None = row[8]
        name = (row[9] or "").rpartition("#")[0]
        self.document: str | None = name if name and (self.key or "").startswith(f"{name}#") else None
        self.is_lesson = bool(row[10])
        self.is_complete = len(self.content) < _READ_CHARS
        self._meta: str | None = row[11]
        self.is_revised: bool = row[12] > 1
        self.trait: int | None = row[13]
        # Sorts by the fact's own date, and then by when it was first stored.
        self.order: str = row[14]
        # The file that it was imported from. The entries of one file do not update each other.
        self.imported_from: str | None = self.document or row[15]
        if (row[9] or "").startswith(f"{TEAM_FOLDER}/"):  # git gives no order to the files of one commit
            self.imported_from = f"{TEAM_FOLDER} {self.since}"
        self.scopes = rule_scopes.decode_scopes(*row[-3:])
        self.git_date: str | None = row[16]
        self.is_record_detail: bool = row[17] == "detail"
        self.codes = b""

    @property
    def is_linked_at_all(self) -> bool:
        """False for patterns and episodes, which record events, and for headers, which state nothing."""
        return self.type not in {"episode", "pattern"} and self.trait != HEADER

    @cached_property
    def wording(self) -> Wording:
        return Wording(self.content, is_from_document=self.document is not None)

    def list_replacements(self) -> list[tuple[str, str]]:
        """Return the (earlier id, later id) pairs of the explicit replacements recorded in `meta`."""
        if is_subscribed_project(self.project):  # its ids are the publisher's, and must not select a fact here
            return []
        meta = json.loads(self._meta or "{}")
        successor = meta.get(replacements.REPLACED_BY)
        shared = meta.get(replacements.REPLACES_SHARED)
        pairs = [(one, self.id) for one in shared[: replacements.CHAIN_MAX]] if isinstance(shared, list) else []
        if self.until != "~" and successor != replacements.PRIVATE:
            pairs.append((self.id, successor))
        return [pair for pair in pairs if all(isinstance(one, str) for one in pair)]


def read_texts(tx: Tx, file: int, row_ids: Iterable[int]) -> dict[int, ComparedText]:
    return {row[0]: ComparedText(file, row) for row in tx.execute(_READ, (json.dumps(list(row_ids)),))}


def attach_vectors(tx: Tx, texts: Iterable[ComparedText], model: str) -> None:
    by_row = {text.row_id: text for text in texts}
    rows: Any = tx.execute(_VECTORS, (json.dumps(list(by_row)), model))
    for row_id, codes in rows:
        if len(by_row[row_id].codes) < PASSAGES_MAX * len(codes):
            by_row[row_id].codes += codes
