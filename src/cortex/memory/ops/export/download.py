"""Export of the facts that the dashboard lists, in the formats of `cortex export`."""

import io
from typing import Literal

from msgspec import structs

from cortex.base.system import files
from cortex.documents.formats.records import exported_facts
from cortex.errors import TooLarge
from cortex.memory.gate import validity
from cortex.memory.gate.browsing import FactSelection
from cortex.memory.gate.time_view import TimeView
from cortex.memory.ops.export import export, private_labels
from cortex.memory.ops.facts import browse
from cortex.memory.ops.facts.read import FactPage
from cortex.memory.review import exporting
from cortex.memory.versions import histories
from cortex.ops.context import Context
from cortex.sessions.kept import session_turns

# A download from the dashboard is built in memory, so that it is either complete or refused.
DOWNLOAD_BYTES_MAX = 16 << 20


class DownloadFacts(browse.BrowseFacts, frozen=True, kw_only=True):
    """Export all pages of a list."""

    format: Literal["csv", "jsonl"]


class FactDownload(FactPage, frozen=True, kw_only=True):
    """An exported file. The inherited fields say whether stale facts may be missing."""

    body: bytes
    has_private: bool
    lacks_prompts: bool


@browse.declare_listing
async def download_facts(ctx: Context, request: DownloadFacts) -> FactDownload:
    if ctx.resource_guard is not None:
        ctx.resource_guard.check(heavy=True, growing=False)

    def write(selections: list[FactSelection], unchecked: int) -> FactDownload:
        decisions = {one.tx: exporting.read_all_decisions(one.tx) for one in selections}
        neighbours = {one.tx: histories.map_neighbours(one.tx) for one in selections}
        has_private = False
        lacks_prompts = False
        body = io.BytesIO()
        if request.format == "csv":
            body.write(files.BOM + export.join_cells(exported_facts.CSV_HEADER))
        # Oldest first, because an import makes the last of a key's values with the same date the current one.
        for row in browse.merge_sorted(selections, "oldest"):
            fact = exporting.add_versions(row.read_fact(), neighbours[row.selection.tx])
            fact = exporting.mark_for_export(fact, decisions[row.selection.tx])
            if ctx.caller.grant.key is not None and (hidden := session_turns.hide_prompts(fact)) != fact:
                lacks_prompts = True
                fact = hidden
            if row.selection.is_private:
                has_private = True
                fact = structs.replace(fact, meta=(fact.meta or {}) | {private_labels.LABEL: True})
            not_current = validity.explain_not_current(row.selection.tx, fact, TimeView(row.selection.now))
            if request.format == "csv":
                body.write(export.encode_row(fact, not_current))
            else:
                body.write(export.encode_line(fact, not_current, None))
            if body.tell() > DOWNLOAD_BYTES_MAX:
                raise TooLarge(
                    f"cannot export these facts: the file would exceed {DOWNLOAD_BYTES_MAX >> 20} MiB",
                    "add a filter, or run `cortex export`, which has no limit",
                )
        return FactDownload(
            facts=[],
            next=None,
            unchecked=unchecked,
            body=body.getvalue(),
            has_private=has_private,
            lacks_prompts=lacks_prompts,
        )

    return await browse.read_selections(ctx, request, write)
