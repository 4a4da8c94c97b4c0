"""Chooses the anchors for a new or revised fact. This happens before the journal command is built."""

from collections.abc import Sequence
from typing import Annotated

import msgspec
from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.anchors import ANCHORS_MAX, AnchorRecord
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.quoting import format_label
from cortex.base.user_projects import is_user_project
from cortex.errors import CortexError, Invalid, TooLarge, Unavailable
from cortex.memory.anchors import stored
from cortex.memory.anchors.stored import find_mentions
from cortex.memory.model import Fact, RevisionContent, StoredFact
from cortex.memory.ops.anchor_states import attach_anchors, load_code_jobs
from cortex.memory.ops.facts.commands import STORED_COMPARED_MAX, FactsStored
from cortex.ops import fields, refuse_secrets
from cortex.ops.context import Context
from cortex.ops.fields import UnitAddress
from cortex.sessions.kept import kept_sessions

_NOTED_CHARS_MAX = 200

At = Annotated[
    list[UnitAddress],
    Meta(
        description="The code this fact describes: path:name, or a file. Default: symbols in its text.",
        max_length=ANCHORS_MAX,
    ),
]
Cited = Annotated[
    list[AnchorRecord],
    Meta(description="Anchor records that a client resolved in its own worktree.", max_length=ANCHORS_MAX),
]
Confirm = Annotated[bool, Meta(description="Confirm that the fact is still true of the current code.")]


async def anchor_new(
    ctx: Context, command: FactsStored, named: list[list[str] | None], inherited: Sequence[list[AnchorRecord]]
) -> tuple[FactsStored, dict[int, str]]:
    """Add anchors to the facts of a command.

    A fact gets the anchors listed in `named`. Otherwise it gets the `inherited` ones, and those detected from its text,
    except in a bulk load. If some of them are left out, the result also has a note under that fact's position.
    """
    detect = len(named) <= STORED_COMPARED_MAX and ctx.code.has_workspaces(ctx.settings)
    if not (detect or any(named) or any(inherited)):
        return command, {}
    facts = list(command.facts)
    notes = {}
    for number, (fact, at, earlier) in enumerate(zip(command.facts, named, inherited, strict=True)):
        if at:
            facts[number] = _add_records(fact, await _cite_named(ctx, at))
        elif at is None and stored.META_KEY not in (fact.meta or ""):
            facts[number], note = await _add_default_anchors(ctx, fact, earlier, detect=detect)
            if note:
                notes[number] = note
    return structs.replace(command, facts=tuple(facts)), notes


async def _add_default_anchors(
    ctx: Context, fact: RevisionContent, inherited: list[AnchorRecord], *, detect: bool
) -> tuple[RevisionContent, str]:
    """Add the inherited and the detected anchors, and describe any loss. An update is about the code as it is now."""
    notes = []
    mentioned = []
    try:
        mentioned = await _cite_mentioned(ctx, fact) if detect else []
    except CortexError as error:
        notes.append(f"No anchors were added: {error.message}. Revise it with `confirm` to add them.")
    fact, losses = await _add_inherited(ctx, fact, inherited, mentioned)
    return fact, " ".join(notes + losses)


async def _add_inherited(
    ctx: Context, fact: RevisionContent, inherited: list[AnchorRecord], mentioned: list[AnchorRecord]
) -> tuple[RevisionContent, list[str]]:
    notes = []
    if mentioned:  # the symbols in the new text take the place of those in the old one
        inherited = [record for record in inherited if not record.inferred]
    checked = (await load_code_jobs(ctx).check(inherited, renew=True)).checked if inherited else []
    if gone := [one.record for one in checked if one.anchor.state == "gone"]:
        notes.append(f"The old fact's anchor was not kept, because its code is gone: {_join_addresses(gone)}.")
        notes.append("If it is in another worktree, revise this fact with its absolute path as `at`.")
    kept = [one.renewed or one.record for one in checked if one.anchor.state != "gone"]
    cited = {record.address for record in kept}
    wanted = list(dict.fromkeys([*kept, *(record for record in mentioned if record.address not in cited)]))
    records = _fit_records(fact, wanted)
    if lost := [record for record in wanted if record not in records]:
        notes.append(f"{format_count(len(lost), 'anchor')} could not be kept. Revise it with `at` to choose them.")
    return _add_records(fact, records), notes


async def inherit_in_revision(
    ctx: Context, before: Fact, after: RevisionContent, olds: Sequence[Fact], *, has_votes: bool
) -> RevisionContent:
    """Give an existing fact the anchors of those that it replaces, unless it has explicit anchors of its own.

    A revision resets the author and the votes, and marks an imported text as edited. Anchors alone must not cause that.
    """
    from cortex.memory.ops.facts.inheriting import choose_anchors  # imported late: most revisions replace nothing

    is_own = before.actor == ctx.caller.actor and before.source is None
    if ctx.caller.grant.is_user_view or (after.content == before.content and (has_votes or not is_own)):
        return after
    records = stored.read_records(msgspec.json.decode(after.meta or "null"))
    inherited = choose_anchors(before.project, olds)
    if not inherited or not all(record.inferred for record in records):
        return after
    anchored, _ = await _add_inherited(ctx, after, inherited, records)
    return anchored if stored.META_KEY in (anchored.meta or "") else after


def describe_left_behind(new: Fact, olds: Sequence[Fact]) -> list[str]:
    """Name the anchors that an existing fact did not inherit from the facts that it replaced."""
    own = stored.read_records(new.meta)
    cited = {record.address for record in own}
    records = [old for old in stored.collect_records(olds) if old.address not in cited and not (own and old.inferred)]
    if not records or not all(record.inferred for record in own):
        return []
    return [f"The old fact was anchored to {_join_addresses(records)}. If that code exists, revise this one with `at`."]


def describe_other_worktree(fact: Fact, at: list[str] | None) -> list[str]:
    """Explain why an anchor that was just set is outdated in the caller's tree."""
    if not (at and any(anchor.is_outdated for anchor in fact.anchors)):
        return []
    return ["It cites the code of another worktree. The anchor is fresh there, and will be here after the merge."]


def _join_addresses(records: Sequence[AnchorRecord]) -> str:
    return ", ".join(dict.fromkeys(format_label(record.address, _NOTED_CHARS_MAX) for record in records[:ANCHORS_MAX]))


async def describe_stored(ctx: Context, fact: StoredFact, wanted: RevisionContent) -> StoredFact:
    """Attach anchors to a stored fact's response. A duplicate keeps its old anchors; a note says how to change them."""
    shown = await attach_anchors(ctx, fact)
    if not (fact.duplicate and wanted.meta):
        return shown
    holding = {anchor.address for anchor in shown.anchors if not anchor.is_outdated}
    records = stored.read_records(msgspec.json.decode(wanted.meta))
    if all(record.inferred or record.address in holding for record in records):
        return shown
    note = f"Its anchors are unchanged: revise {shorten_id(fact.id)} with `at` to cite {_join_addresses(records)}."
    return structs.replace(shown, notes=[*shown.notes, note])


async def anchor_revised(
    ctx: Context, before: Fact, after: RevisionContent, at: list[str] | None, *, restated: bool, confirm: bool
) -> RevisionContent:
    """Add anchors to a revision. Resubmitting the text confirms the anchors. Changing other fields does not."""
    records = stored.read_records(before.meta)
    if at is not None:
        return _add_records(after, await _cite_named(ctx, at) if at else [])
    if records and (restated or confirm):
        still_mentioned = [one for one in records if not one.inferred or one.name.rpartition(".")[2] in after.content]
        records = await _renew_records(
            ctx, records if after.content == before.content else still_mentioned, confirm=confirm
        )
    if (confirm or after.content != before.content) and all(record.inferred for record in records):
        cited = {record.address for record in records}
        try:
            mentioned = await _cite_mentioned(ctx, after, wait=confirm) if ctx.code.has_workspaces(ctx.settings) else []
        except CortexError:
            if confirm:
                raise
            mentioned = []  # Correcting a text must not depend on code memory.
        records = [*records, *(record for record in mentioned if record.address not in cited)][:ANCHORS_MAX]
    return _add_records(after, records)


def set_cited(fact: RevisionContent, records: list[AnchorRecord]) -> RevisionContent:
    if not all(map(_is_storable, records)):
        raise Invalid("the name or path of an anchor looks like a secret", "choose another symbol")
    return _add_records(fact, records)


async def _renew_records(ctx: Context, records: list[AnchorRecord], *, confirm: bool) -> list[AnchorRecord]:
    """Update anchor records to the current code. Fresh anchors stay unchanged, so a second confirmation is a no-op."""
    checked = {one.record: one for one in (await load_code_jobs(ctx).check(records, wait=confirm, renew=True)).checked}
    renewed = []
    for record in records:
        anchor = checked[record].anchor
        if confirm and anchor.state == "unchecked":
            raise Unavailable(
                f"cannot confirm the anchor {record.address}: {anchor.reason}", "fix that, or clear the anchors"
            )
        if not (confirm and anchor.state == "gone"):
            renewed.append(record if anchor.state == "fresh" else checked[record].renewed or record)
    return list(dict.fromkeys(renewed))


async def _cite_named(ctx: Context, names: list[str]) -> list[AnchorRecord]:
    for name in names:
        fields.check_name("at", name)
    records = await load_code_jobs(ctx).cite_units(names)
    if len(records) > ANCHORS_MAX:
        raise TooLarge(
            f"too many anchors: the names match {len(records)} symbols, including overloads",
            f"name at most {ANCHORS_MAX}, as path:line",
        )
    if not all(map(_is_storable, records)):
        raise Invalid("the name or path of that symbol looks like a secret", "choose another symbol")
    return records


async def _cite_mentioned(ctx: Context, fact: RevisionContent, *, wait: bool = False) -> list[AnchorRecord]:
    """Return anchor records for the symbols that a fact mentions.

    Episodes and conversation turns get none. They describe the past, so a code change cannot make them false.
    """
    if is_user_project(fact.project):
        return []
    if fact.type == kept_sessions.TYPE or fact.thread is not None or not (names := find_mentions(fact.content)):
        return []
    return _fit_records(fact, await load_code_jobs(ctx).cite_mentions(names, wait=wait))


def _fit_records(fact: RevisionContent, records: list[AnchorRecord]) -> list[AnchorRecord]:
    """Return the records that can be stored with a fact. Anchors that nobody asked for must not fail a store."""
    records = list(filter(_is_storable, records))[:ANCHORS_MAX]
    size = len((fact.meta or "").encode()) + len(msgspec.json.encode({stored.META_KEY: records}))
    return records if size <= limits.META_BYTES_MAX else []


def _is_storable(record: AnchorRecord) -> bool:
    """Check that a record has no secret. Imports and hubs reject a fact with a secret anywhere in its `meta`."""
    return not refuse_secrets.holds_secret(msgspec.json.encode(record).decode())


def _add_records(fact: RevisionContent, records: list[AnchorRecord]) -> RevisionContent:
    if not records and stored.META_KEY not in (fact.meta or ""):
        return fact
    meta = stored.write_records(msgspec.json.decode(fact.meta or "null"), records)
    return structs.replace(fact, meta=fields.encode_meta(meta))
