"""Gives the sections of a document the date and author of their newest line.

Entries are compared without them, so that the history of a clone never makes a text look changed.
"""

import bisect
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

import msgspec
from msgspec import structs

from cortex.base import limits, rule_scopes, times
from cortex.base.plurals import format_count
from cortex.base.sensitive import credentials
from cortex.db.connect import Tx, query_value
from cortex.documents import git_origins
from cortex.documents.entries import document_facts, statements
from cortex.documents.formats import files
from cortex.documents.formats.items import Entry, Item, Notice
from cortex.documents.formats.sources.collect import LineOrigin
from cortex.documents.imports import document_endings
from cortex.documents.imports.document_matching import is_section
from cortex.documents.imports.import_changes import ImportedChange
from cortex.documents.imports.import_decisions import Verdict
from cortex.documents.imports.import_task import ImportTask
from cortex.ledger.fact_fields import RECORD_META_KEY
from cortex.memory.facts import lookup
from cortex.memory.gate import unvouched
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import GIT_META_KEY, Fact, RevisionContent, get_git_state
from cortex.memory.ops.facts import replacing
from cortex.ops import consistency, fields

# The `meta` keys that readers set, and that the facts of earlier versions lack.
COMPLETED_META = (rule_scopes.META_KEY, RECORD_META_KEY)

_FRONT_MATTER = "front_matter"
_LINE = re.compile(r"line (\d+)")
# The text of these formats is not read line by line, so every section has the origin of the whole file.
_WITHOUT_LINES = frozenset({"html", "html-full", "notion"})
# The other values of a key that would hide one that begins at this time. A retraction can be undone, so it counts.
_RIVALS = (
    "SELECT r.fact_id FROM revision AS r WHERE r.project_id = (SELECT id FROM project WHERE name = ?) AND r.key = ?"
    " AND r.valid_from >= ? AND r.fact_id <> ?"
    " AND r.number = (SELECT max(number) FROM revision WHERE fact_id = r.fact_id) LIMIT 2"
)
_HAS_VOTES = f"SELECT {lookup.STANDING} IS NOT NULL FROM revision AS r WHERE r.fact_id = ? AND r.number = ?"
_IS_UNVOUCHED = f"SELECT {unvouched.build_unvouched_sql('?1')}"


def find_origins(task: ImportTask, entries: Iterable[Entry]) -> Iterator[Entry]:
    """Fill `task.origins`, and yield the entries unchanged."""
    listed = list(entries)
    text = files.read_text(task.path, limits.IMPORT_MARKDOWN_BYTES_MAX, task.request.encoding)
    lines = [line.strip() for line in text.split("\n")]
    counts = Counter(lines)
    unique = {line: number for number, line in enumerate(lines, start=1) if line and counts[line] == 1}
    starts = sorted({*map(_find_start, listed), len(lines) + 1})
    runs = [start for start, _ in task.blame]
    for item in listed:
        if not (isinstance(item, Item) and is_section(item)):
            continue
        start = min(_find_start(item), len(lines))
        numbers = [at for at in range(start, starts[bisect.bisect(starts, start)]) if lines[at - 1]]
        # A decision also has the text of its reasons, which are elsewhere in the file, each after a label.
        for line in item.content.split("\n"):
            numbers += filter(None, (unique.get(line.strip()), unique.get(line.partition(": ")[2].strip())))
        if task.format in _WITHOUT_LINES or not numbers:
            numbers = runs
        origins = (task.blame[bisect.bisect(runs, number) - 1][1] for number in numbers)
        task.origins[item.key] = max(origins, key=lambda origin: (origin.kind == "uncommitted", origin.seconds))
    yield from listed


def _find_start(entry: Entry) -> int:
    match = None if isinstance(entry, Notice) else _LINE.match(entry.where)
    return int(match[1]) if match else 1


def date_version(tx: Tx, verdict: Verdict, origin: LineOrigin | None) -> Verdict:
    """Give a new fact its origin. If a person's changes follow, they keep their own date and author."""
    new = verdict.new
    if origin is None or origin.kind == "uncommitted":
        return verdict
    if any((one.key, one.valid_from) != (new.key, new.valid_from) for one in verdict.revisions):
        return verdict
    if any(one.content != new.content and statements.HELD_BACK_KEY not in str(one.meta) for one in verdict.revisions):
        origin = LineOrigin("unknown")
    since, state = _choose_start(tx, new, origin, _find_yielding(verdict))
    first, *rest = (
        _change_meta(structs.replace(one, valid_from=since), GIT_META_KEY, state) for one in (new, *verdict.revisions)
    )
    return verdict._replace(new=first, revisions=tuple(rest))


def add_commit(verdict: Verdict, published: Mapping[str, str] | None) -> Verdict:
    """Record the published commit that a new fact is read from, unless its `meta` has no room for that."""
    if not published:
        return verdict
    (commit,) = published.values()

    def add(new: RevisionContent) -> RevisionContent:
        state = get_git_state(msgspec.json.decode(new.meta or "{}"))
        marked = _change_meta(new, GIT_META_KEY, state | {"commit": commit})
        return marked if len(str(marked.meta).encode()) <= limits.META_BYTES_MAX else new

    return verdict._replace(new=add(verdict.new), revisions=tuple(map(add, verdict.revisions)))


def _find_yielding(verdict: Verdict) -> str | None:
    """Return the earlier version if it may give up its key: git never dated it, or only its label or type differs."""
    earlier = verdict.earlier
    if earlier is None or earlier.retired_at or earlier.valid_until:
        return None
    ours, theirs = (statements.split_label(statements.to_part(one))[1] for one in (verdict.new, earlier))
    return earlier.id if ours == theirs or not get_git_state(earlier.meta) else None


def _choose_start(
    tx: Tx, new: RevisionContent, origin: LineOrigin, yielding: str | None = None
) -> tuple[str, dict[str, str]]:
    """Return a fact's `valid_from`, and its state for `meta`."""
    author = git_origins.format_author(origin.author)
    state = {"author": author} if author and not credentials.find(author) else {}
    if new.dated:
        return new.valid_from, state | {"date": "stated"}
    if origin.kind != "commit":
        return new.valid_from, state | {"date": origin.kind}
    since = min(new.valid_from, times.to_stored(datetime.fromtimestamp(origin.seconds, UTC)))
    rivals = {fact_id for (fact_id,) in tx.execute(_RIVALS, (new.project, new.key, since, new.id))}
    if rivals - {yielding}:  # Git knows when the lines were written, but not when they became the current text.
        return new.valid_from, state | {"date": "unknown"}
    return since, state | {"date": "commit"}


def _change_meta(new: RevisionContent, name: str, value: Any) -> RevisionContent:
    meta = msgspec.json.decode(new.meta or "{}")
    if meta.get(name) == value:
        return new
    meta[name] = value
    if value is None:
        del meta[name]
    return structs.replace(new, meta=fields.encode_meta(meta))


async def complete_facts(task: ImportTask, sections: Mapping[str, Item]) -> None:
    """Add the missing origin or scope to the facts of unchanged sections, unless they have votes."""
    if task.request.dry_run or not sections:
        return
    changes = await task.ctx.database.read(lambda tx: _plan_completions(tx, task, sections))
    if changes:
        if not await consistency.try_sync(task.ctx):
            task.notice("its stored facts lack their date or scope: import it again when this machine can sync")
            return
        changes = await task.ctx.database.read(lambda tx: _plan_completions(tx, task, sections))
    await document_endings.commit_quietly(task.ctx, changes)
    if changes:
        task.notice(f"already stored, but the date, author or scope was added: {format_count(len(changes), 'fact')}")


def _plan_completions(tx: Tx, task: ImportTask, sections: Mapping[str, Item]) -> list[ImportedChange]:
    actor = task.ctx.caller.actor
    is_unvouched = query_value(tx, _IS_UNVOUCHED, (actor,))
    now = compute_effective_now(tx, task.ctx.now())
    changes = []
    for fact_id, item in sections.items():
        history = lookup.read_history(tx, fact_id)
        if not history:
            continue
        fact = history[-1]
        if not statements.is_live(fact, now) or (is_unvouched and fact.actor != actor):
            continue
        # With the same salt, the fact keeps its author in the ledger, and its review.
        salt = replacing.read_salt(tx, fact)
        stored = RevisionContent(
            id=fact.id, project=fact.project, **fields.as_stored(fact), salt=salt, dated=item.valid_from is not None
        )
        new = stored
        for name in COMPLETED_META:
            new = _change_meta(new, name, (item.meta or {}).get(name))
        before, after = ((one.meta or {}).get(_FRONT_MATTER) for one in (fact, item))
        has_other_scope = before != after and _read_scopes(fact, before) != _read_scopes(fact, after)
        if has_other_scope:
            new = _change_meta(new, _FRONT_MATTER, after)
        # Votes keep a scope from being added, but not from following an edit of the front matter.
        is_edit = has_other_scope and before is not None
        if origin := task.origins.get(item.key):
            new = _complete_origin(tx, new, history, origin)
        if new != stored and (is_edit or not query_value(tx, _HAS_VOTES, (fact.id, fact.revision))):
            changes.append(ImportedChange(structs.replace(new, dated=True), fact.revision))
    return changes


def _read_scopes(fact: Fact, front_matter: object) -> rule_scopes.Scopes:
    return rule_scopes.read_scopes(fact.project, fact.key, fact.source, {_FRONT_MATTER: front_matter})


def _complete_origin(tx: Tx, new: RevisionContent, history: list[Fact], origin: LineOrigin) -> RevisionContent:
    """Add an origin only once, so that clones with different histories do not revise each other's facts."""
    if origin.kind == "pending" or get_git_state(history[-1].meta).get("date") not in (None, "pending"):
        return new
    if origin.kind == "uncommitted":
        return _change_meta(new, GIT_META_KEY, None)
    edits = document_facts.list_user_edits(tx, history)
    if any(before.valid_from != after.valid_from for before, after in edits):
        return new
    if any(before.content != after.content for before, after in edits):
        return new
    since, state = _choose_start(tx, new, origin)
    state = get_git_state(history[-1].meta) | state
    return _change_meta(structs.replace(new, valid_from=since), GIT_META_KEY, state)
