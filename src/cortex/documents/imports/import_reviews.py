"""Imports review decisions. They are written last, because a decision can refer to a fact in a later file."""

from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

import msgspec

from cortex.db.connect import Tx
from cortex.documents.formats.items import Item
from cortex.documents.formats.notes.exported import ExportedItem, compute_checksums
from cortex.errors import CortexError
from cortex.ledger import carried_decisions
from cortex.ledger.carried_decisions import FactDecisions
from cortex.ledger.mark_entries import ENDING_DIGITS
from cortex.memory.facts import lookup
from cortex.memory.ops.review.carrying import DecidedFact, PlacedFact, carry_decisions
from cortex.memory.ops.review.files import open_files
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.settings.project_detection import USER
from cortex.trust.ops.agents.persons import is_person

_NOT_A_PERSON = "review decisions were not imported: that needs the database's owner or an admin API key"
_MALFORMED = "some review decisions cannot be read, so their facts may come up for review again"
_FACTS = (
    f"SELECT r.fact_id, p.name, iif(instr(r.meta, 'imported'), r.meta ->> '$.imported.id', NULL) {lookup.FROM}"
    " WHERE r.retired_at IS NULL AND p.name IN (SELECT value FROM json_each(?))"
)


class _ArrivedFact(NamedTuple):
    """An imported fact with decisions. `endings` holds the suffixes of its exported id and its original id."""

    is_private: bool
    project: str
    endings: tuple[str, str]
    decided: FactDecisions
    content: str
    valid_until: str | None


class ImportedReviews:
    """The review decisions found in the files of one import."""

    def __init__(self) -> None:
        self._arrived: list[_ArrivedFact] = []

    def collect(self, ctx: Context, item: Item, project: str) -> str | None:
        """Collect the decisions of an item that goes to the database of `ctx`. Return a notice if they are dropped."""
        if isinstance(item, ExportedItem):
            fact_id = item.id
            is_edited = compute_checksums(item) != item.checksums
        elif item.origin is not None and not item.origin.retracted:
            fact_id = item.origin.id
            is_edited = False
        else:
            return None
        if not is_person(ctx):
            return _NOT_A_PERSON
        meta = item.meta or {}
        if (decided := carried_decisions.read_from_meta(meta)) is None:
            return _MALFORMED
        decided.reviewed &= not is_edited
        first_id = origin.get("id") if isinstance(origin := meta.get("imported"), dict) else None
        endings = fact_id[-ENDING_DIGITS:], str(first_id or fact_id)[-ENDING_DIGITS:]
        with suppress(CortexError):  # An inaccessible project is reported with the fact.
            place = ctx.settings.is_private_file, fields.project_name(ctx, project)
            self._arrived.append(_ArrivedFact(*place, endings, decided, item.content, item.valid_until))
        return None

    async def write(self, ctx: Context) -> None:
        if not self._arrived:
            return
        files = (await open_files(ctx)).contexts
        projects = {arrived.project for arrived in self._arrived} | ({USER} if ctx.reach.includes(USER) else set())
        indexes = {
            own.settings.is_private_file: await own.database.read(partial(_index_facts, file=file, projects=projects))
            for file, own in enumerate(files)
        }
        facts = []
        renamed = {}
        for arrived in self._arrived:
            index = indexes.get(arrived.is_private, {})
            if fact := index.get((arrived.project, arrived.endings[0])) or index.get(
                (arrived.project, arrived.endings[1])
            ):
                renamed[arrived.endings[0]] = fact
                facts.append(DecidedFact(fact, arrived.decided, arrived.content, arrived.valid_until))
        # The other fact of a link may have come with an earlier import.
        earlier = {ending: fact for index in indexes.values() for (_, ending), fact in index.items()}
        await carry_decisions(files, facts, earlier | renamed)


def _index_facts(tx: Tx, file: int, projects: set[str]) -> dict[tuple[str, str], PlacedFact]:
    """Index facts by project and by the suffix of their current or original id."""
    index = {}
    rows: Any = tx.execute(_FACTS, (msgspec.json.encode(projects).decode(),))
    for fact_id, project, origin_id in rows:
        index[project, fact_id[-ENDING_DIGITS:]] = fact = PlacedFact(file, fact_id, project)
        if isinstance(origin_id, str):
            index.setdefault((project, origin_id[-ENDING_DIGITS:]), fact)
    return index
