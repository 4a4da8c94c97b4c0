"""A document's facts in one of the two databases, and the decisions that go with it when it changes database."""

import asyncio
import tempfile
from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct, structs

from cortex.base import times
from cortex.base.request_base import Deadline
from cortex.db.connect import Tx, connect
from cortex.documents import privacy
from cortex.documents.entries import rule
from cortex.documents.formats.document_names import find_document
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.stored import file_parts
from cortex.memory.facts import lookup, text_lines
from cortex.memory.model import get_git_state
from cortex.memory.ops.export import private_labels
from cortex.memory.ops.export.export import ExportFacts
from cortex.memory.ops.facts.authors import list_own_logs
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from cortex.memory.versions.replacements import REPLACED_BY
from cortex.ops.client import responses
from cortex.settings.project_detection import USER
from cortex.trust.ops.ledger.ledger import ProveFact

# The facts that this machine stored under a document's keys. A teammate's file may have the same name.
_OWN_SECTIONS = (
    "SELECT r.fact_id FROM revision AS r JOIN ledger_log AS l ON l.id = r.log"
    " WHERE r.project_id = (SELECT id FROM project WHERE name = ?1) AND r.key >= ?2 AND r.key < ?2 || char(1114111)"
    " AND r.number = 1 AND (?3 OR l.origin IN (SELECT value FROM json_each(?4)))"
)


class SectionRevision(Struct, frozen=True):
    """The fields of a revision that both a database and a server's export provide."""

    id: str
    project: str
    content: str
    recorded_at: str
    revision: int
    actor: str
    key: str | None = None
    source: str | None = None
    meta: dict[str, Any] | None = None
    valid_until: str | None = None
    retired_at: str | None = None
    # An export does not have this field.
    is_ended_by_user: bool = False

    def split_label(self) -> tuple[str, str]:
        """Split the text into its headings and the rest."""
        meta = msgspec.json.encode(self.meta or {}).decode()
        return file_parts.FilePart(self.content, self.key, self.source, meta, None, None).split_label()


History = list[SectionRevision]
Sections = dict[str, list[History]]


class LastImport(Struct, frozen=True):
    """A document in the database that it is leaving. `version` is from `shared_versions.format_version`."""

    name: str
    version: str
    is_file_unchanged: bool


def is_among(name: str, names: Collection[str]) -> bool:
    """Check whether a document is listed, by its own name or by that of its folder, which ends with a slash."""
    return name in names or f"{name.rpartition('/')[0]}/" in names


async def read_histories(
    access: MemoryAccess, project: str, names: Collection[str], *, private: bool
) -> dict[str, list[History]]:
    """Return the facts of documents by name, oldest first, including ended and retracted ones."""
    if private or access.local is not None:
        revisions = await asyncio.to_thread(_read_database, access, project, names, private=private)
    else:
        revisions = await _read_server(access, project)
    by_id: dict[str, History] = defaultdict(list)
    for revision in sorted(revisions, key=lambda one: (one.revision, one.recorded_at)):
        by_id[revision.id].append(revision)
    documents: dict[str, list[History]] = defaultdict(list)
    for history in by_id.values():
        name = find_document(history[0].key, history[0].source)
        if name is not None and is_among(name, names):
            documents[name].append(history)
    return dict(documents)


def _read_database(access: MemoryAccess, project: str, names: Iterable[str], *, private: bool) -> list[SectionRevision]:
    settings = access.settings
    with closing(
        connect(settings.private_db if private else settings.db, busy_timeout_ms=settings.busy_timeout_ms)
    ) as tx:
        logs = [] if private or access.local is None else list_own_logs(tx, access.local)
        origins = msgspec.json.encode([log.origin for log in logs]).decode()
        ids = [str(row[0]) for name in names for row in tx.execute(_OWN_SECTIONS, (project, name, private, origins))]
        facts = [fact for fact_id in set(ids) for fact in lookup.read_history(tx, fact_id)]
        revisions = msgspec.convert([structs.asdict(fact) for fact in facts], list[SectionRevision])
        return [structs.replace(one, is_ended_by_user=_is_ended_by_user(tx, one)) for one in revisions]


def _is_ended_by_user(tx: Tx, revision: SectionRevision) -> bool:
    if revision.valid_until is None or revision.revision == 1 or revision.valid_until > times.now():
        return False
    entry = "SELECT log, idx FROM revision WHERE fact_id = ? AND number = ?"
    rows: list[Any] = tx.execute(entry, (revision.id, revision.revision)).fetchall()
    return not any(file_parts.is_import_entry(tx, *row) for row in rows)


async def _read_server(access: MemoryAccess, project: str) -> list[SectionRevision]:
    """Read a server's facts from an export, because no listing includes retracted ones."""
    with tempfile.TemporaryDirectory(prefix="cortex-import-") as folder:
        path = Path(folder, "facts.jsonl")
        if project == USER:  # an export of that project alone may be routed to the private database
            await access.call(ExportFacts(output=str(path), all_projects=True, history=True))
        else:
            await access.call(ExportFacts(output=str(path), project=project, history=True))
        lines = await asyncio.to_thread(path.read_bytes)
    revisions = responses.decode_lines(lines, SectionRevision)
    return [one for one in revisions if one.project == project and private_labels.LABEL not in (one.meta or {})]


async def carry_decisions(access: MemoryAccess, project: str, last: LastImport, name: str, *, to_private: bool) -> bool:
    """Repeat the user's pins, retractions and corrections on a document that was just imported into the other database.

    A correction of a private fact is private text, so it stays where it is. Return whether any section was held back
    because it seems to have been forgotten on a server.
    """
    earlier = await _read_sections(access, project, last.name, private=not to_private)
    later = await _read_sections(access, project, name, private=to_private)
    new = {section: facts[-1][0] for section, facts in later.items() if not facts[-1][0].retired_at}
    is_from_server = to_private and access.local is None
    forgotten = await _find_forgotten(access, last, earlier, new) if is_from_server else set()
    for section, fact in new.items():
        versions = earlier.get(section, [])
        if section in forgotten:
            await access.call(ForgetFact(id=fact.id))
        elif not is_from_server and versions:
            await _carry_section(access, versions[-1], fact, to_private=to_private)
        elif own := _choose_own_version(versions, fact):
            await _carry_section(access, await _judge_ending(access, own), fact, to_private=True)
    return bool(forgotten)


async def _find_forgotten(
    access: MemoryAccess, last: LastImport, earlier: Sections, new: dict[str, SectionRevision]
) -> set[str]:
    """Return the sections that a server seems to have erased. Asking it would mean sending their text."""
    missing = new.keys() - earlier.keys()
    if not last.is_file_unchanged:  # a missing section may be new
        return missing if missing and await _has_erasures(access, last.version, earlier) else set()
    for section in new.keys() & earlier.keys():
        texts = {one.content for history in earlier[section] for one in history}
        if new[section].content not in texts and all(privacy.remove_marked_text(text) == text for text in texts):
            missing.add(section)
    return missing


async def _has_erasures(access: MemoryAccess, version: str, sections: Sections) -> bool:
    """Check whether a server has fewer facts of a document than its last import left, or than its first one stored."""
    revisions = [one for histories in sections.values() for history in histories for one in history]
    if not revisions:
        return True
    if version:
        count, at = version.split()
        recorded = [one for one in revisions if one.recorded_at <= at]
        ended = {one.id for one in recorded if one.valid_until and one.valid_until <= at}
        if len({one.key for one in recorded if one.id not in ended}) < int(count):
            return True
    first = min(revisions, key=lambda one: one.recorded_at)
    remaining = sum(one.recorded_at == first.recorded_at for one in revisions)
    has_commit_mark = "commit" in get_git_state(first.meta)
    return remaining < await _count_batch(access, first) - 1 - has_commit_mark


async def _count_batch(access: MemoryAccess, revision: SectionRevision) -> int:
    """Count the ledger entries that were written together with a revision. An import adds one entry of its own."""
    proof = await access.call(ProveFact(id=revision.id, revision=revision.revision, text=False))
    return int(msgspec.json.decode(proof.leaf)["batch_n"])


def _choose_own_version(versions: list[History], new: SectionRevision) -> History | None:
    """Choose the version that came from this machine's file. A teammate's file may have the same name and headings."""
    if len({history[0].actor for history in versions}) > 1:
        own = text_lines.collect_lines(new.split_label()[1])
        common = {one[0].id: len(own & text_lines.collect_lines(one[0].split_label()[1])) for one in versions}
        most = max(common.values())
        versions = [one for one in versions if most and common[one[0].id] == most]
    return versions[-1] if versions else None


async def _judge_ending(access: MemoryAccess, history: History) -> History:
    """Find out whether a person or an import ended a server's fact."""
    last = history[-1]
    if last.retired_at or last.valid_until is None or last.revision == 1 or last.valid_until > times.now():
        return history
    is_by_user = REPLACED_BY in (last.meta or {}) or await _count_batch(access, last) == 1
    return [*history[:-1], structs.replace(last, is_ended_by_user=is_by_user)]


async def _read_sections(access: MemoryAccess, project: str, name: str, *, private: bool) -> Sections:
    sections: Sections = {}
    for history in (await read_histories(access, project, [name], private=private)).get(name, []):
        sections.setdefault(str(history[0].key).removeprefix(name), []).append(history)
    return sections


async def _carry_section(access: MemoryAccess, old: History, new: SectionRevision, *, to_private: bool) -> None:
    last = old[-1]
    if last.retired_at is not None or last.is_ended_by_user:
        statement = rule.Statement(old[0].split_label()[1], last.split_label()[1], "dismissed")
        if rule.decide(statement, new.split_label()[1]) == "hold":
            await access.call(RetractFact(id=new.id))
        return
    is_corrected = to_private and last.content != old[0].content  # also if a teammate's import has ended it since
    if last.valid_until is not None and not is_corrected:
        return
    if (await access.call(ShowFact(id=last.id))).pinned:
        await access.call(PinFact(id=new.id))
    # If the entry has changed, the correction stays where it is, next to the file's text.
    if is_corrected and new.content in {old[0].content, last.content}:
        await access.call(ReviseFact(id=new.id, content=last.content))
        if last.valid_until is None:  # ending its document would keep it
            await access.call(ReviseFact(id=last.id, valid_until=Deadline(times.now())))
