"""Ending the facts of entries that a file no longer contains. `--as-of` still finds them."""

import itertools
from collections.abc import Sequence
from typing import NamedTuple

from msgspec import structs

from cortex.base import limits
from cortex.base.request_base import Deadline
from cortex.ingest.imports.import_changes import FileChangesImported, ImportedChange
from cortex.memory import import_marks
from cortex.memory.changes.import_runs import ImportRun
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.time_view import compute_effective_now
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.facts.write import RetractFact, ReviseFact, retract, revise


class Ending(NamedTuple):
    """A fact to end, or to `retract`. `successor` is the id of the fact that takes over its pin."""

    fact: Fact
    retract: bool = False
    successor: str | None = None


async def end_entries(
    ctx: Context,
    name: str | None,
    endings: Sequence[Ending],
    *,
    dry_run: bool,
    missing: bool = True,
    run: ImportRun | None = None,
) -> int:
    """End facts of the file `name` now, and return their number. A fact that another file contains stays current.

    If an entry is `missing`, its end is recorded as part of an import. Otherwise it would look like a user's decision.
    It is recorded under the name of `run`, if that is given.
    """
    now = await ctx.database.read(lambda tx: compute_effective_now(tx, ctx.now()))
    changes, ended = [], []
    for ending in endings:
        others = [one for one in import_marks.list_files(ending.fact.meta) if one != name]
        if others and name is not None:
            changes.append(list_in_files(ctx, ending.fact, others))
        else:
            # A fact that is not valid yet cannot end.
            ended.append(ending._replace(retract=ending.retract or ending.fact.valid_from >= now))
    if dry_run:
        return len(ended)
    for fact, is_retracted, successor in ended:
        if missing:
            new = _build_revision(ctx, structs.replace(fact, valid_until=now))
            changes.append(ImportedChange(new, fact.revision, is_retracted, successor))
        elif is_retracted:
            await retract.run(ctx, RetractFact(id=fact.id))
        else:
            await revise.run(ctx, ReviseFact(id=fact.id, valid_until=Deadline(now)))
    await commit_quietly(ctx, changes, run)
    return len(ended)


def list_in_files(ctx: Context, fact: Fact, files: list[str]) -> ImportedChange:
    """Build the revision that names other files as containing a fact. A record's key follows the first of them."""
    meta, key, first = fact.meta or {}, fact.key, import_marks.list_files(fact.meta)[0]
    if key is not None and key.startswith(f"{first}#"):
        key = (files[0] + key.removeprefix(first))[: limits.KEY_CHARS_MAX]
    meta = meta | {import_marks.META_KEY: meta[import_marks.META_KEY] | {"files": files}}
    source = files[0] if first != files[0] and (fact.source or "").startswith(first) else fact.source
    return ImportedChange(_build_revision(ctx, structs.replace(fact, key=key, source=source, meta=meta)), fact.revision)


async def commit_quietly(ctx: Context, changes: Sequence[ImportedChange], run: ImportRun | None = None) -> None:
    """Record changes as made by an import, without counting them in a file's report."""
    name, form = (run.name, run.format) if run else ("", "ended")
    remaining = iter(changes)
    while batch := tuple(itertools.islice(remaining, limits.IMPORT_BATCH_FACTS)):
        step = ImportRun(
            id=ctx.new_id(), project=batch[0].new.project, name=name, format=form, digest=b"", salt=ctx.new_salt(),
            position=0, stored=0, duplicates=0, skipped=0, finished=True,
        )  # fmt: skip
        await ctx.journal.commit(FileChangesImported(actor=ctx.caller.actor, at=ctx.now(), run=step, changes=batch))


def _build_revision(ctx: Context, fact: Fact) -> RevisionContent:
    return RevisionContent(id=fact.id, project=fact.project, **fields.as_stored(fact), salt=ctx.new_salt(), dated=True)
