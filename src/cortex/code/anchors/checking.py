"""What became of a cited unit in one tree."""

import difflib
import time

from msgspec.structs import replace

from cortex.base.anchors import Anchor, AnchorRecord, leave_unchecked
from cortex.base.progress import silent
from cortex.base.quoting import abridge
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.code.anchors.comparing import CodeComparer
from cortex.code.anchors.history import trace_unit
from cortex.code.anchors.jobs import CheckedAnchor
from cortex.code.anchors.reader import PlacedUnit, UnitReader
from cortex.code.anchors.successors import SCORE_AFTER_DELETION, SuccessorSearch, measure_similarity, pair_tokens
from cortex.code.context import JobContext
from cortex.code.versions.secret_files import is_secret_file
from cortex.errors import NotFound, TimedOut, TooLarge, Unavailable

DIFF_LINES_MAX = 40
_DIFF_LINE_CHARS_MAX = 200
# Comparing takes quadratic time in the worst case.
_COMPARED_LINES_MAX = 5_000


class AnchorChecker:
    """Checks records against a tree. Unless it may `wait`, the search for moved units ends at `code.deadline_ms`."""

    def __init__(self, ctx: JobContext, reader: UnitReader, *, wait: bool = False) -> None:
        self._ctx, self._reader, self.comparer = ctx, reader, CodeComparer(reader)
        self._deadline = None if wait else time.monotonic() + ctx.settings.deadline_ms / 1000

    def is_about_tree(self, record: AnchorRecord) -> bool:
        """Whether a record was made in this repository, which may have another name on another machine."""
        reader = self._reader
        return (
            record.workspace == reader.workspace.record.name
            or reader.has_commit(record.commit)
            or any(unit.body_hash == record.body_hash for unit in reader.list_units(record.path))
        )

    def check(self, record: AnchorRecord, *, renew: bool = False) -> CheckedAnchor:
        """The state of a record, which is remembered until the tree changes. With `renew`, also its new record."""
        self._ctx.check_cancelled()
        memo, tree = self._reader.view.memo, self._reader.tree
        if record not in memo:
            try:
                memo[record] = self._follow(record)
            except (NotFound, TimedOut, TooLarge) as error:
                return CheckedAnchor(record, leave_unchecked(record, error.message))
        anchor, placed = memo[record]
        renewed = self.comparer.cite(placed, inferred=record.inferred) if placed and renew else None
        return CheckedAnchor(
            record, replace(anchor, workspace=self._reader.workspace.record.name, tree=tree.name), renewed
        )

    def _follow(self, record: AnchorRecord) -> tuple[Anchor, PlacedUnit | None]:
        reader = self._reader
        units = reader.list_units(record.path)
        namesakes = self._list_namesakes(record)
        found = next((placed for placed in namesakes if placed.unit.body_hash == record.body_hash), None)
        for placed in [found] if found else namesakes:
            if self.comparer.is_as_cited(record, placed):
                return self._describe(record, placed, None), placed
        body = reader.read_cited_body(record)
        found = found or (self._choose_overload(namesakes, body or "") if namesakes else self._search(record, body))
        if found:
            return self._describe(record, found, body), found
        if units and (record.path in reader.view.syntax_errors or record.path not in reader.view.sources):
            return leave_unchecked(record, "its file cannot be parsed"), None
        return Anchor(path=record.path, name=record.name, state="gone"), None

    def _choose_overload(self, namesakes: list[PlacedUnit], body: str) -> PlacedUnit:
        if len(namesakes) == 1:
            return namesakes[0]
        cited = pair_tokens(body, "")
        return max(namesakes, key=lambda one: measure_similarity(cited, pair_tokens(self._reader.read_body(one), "")))

    def _search(self, record: AnchorRecord, body: str | None) -> PlacedUnit | None:
        progress = self._ctx.progress if self._deadline is None else silent
        is_overdue = self._deadline is not None and time.monotonic() > self._deadline
        if is_overdue or not self._reader.complete_index(progress, self._deadline):
            raise TimedOut("it is no longer there, and the search for it is not finished")
        search = SuccessorSearch(self._reader, record, body)
        return search.find_moved() or self._search_history(record, search)

    def _search_history(self, record: AnchorRecord, direct: SuccessorSearch) -> PlacedUnit | None:
        """Go on from the unit's last committed version. `direct` compares the cited version with the tree."""
        try:
            last, is_deleted = trace_unit(self._reader, record)
        except (NotFound, TooLarge, Unavailable):  # a shallow or partial clone lacks commits or their files
            return direct.find()
        if is_deleted:
            return direct.find(SCORE_AFTER_DELETION)
        if last == record:
            return direct.find()
        body = self._reader.read_cited_body(last)
        if namesakes := self._list_namesakes(last):
            return self._choose_overload(namesakes, body or "")
        return SuccessorSearch(self._reader, last, body).find() or direct.find()

    def _list_namesakes(self, record: AnchorRecord) -> list[PlacedUnit]:
        units = self._reader.list_units(record.path)
        return [PlacedUnit(record.path, unit) for unit in units if unit.qualified_name == record.name]

    def _describe(self, record: AnchorRecord, placed: PlacedUnit, body: str | None) -> Anchor:
        path, unit = placed
        anchor = Anchor(path=path, name=unit.qualified_name, state="fresh", line=unit.line, end_line=unit.end_line)
        if anchor.address != record.address:
            anchor = replace(anchor, state="moved", moved_from=record.address)
        if self.comparer.is_as_cited(record, placed):
            return anchor
        if is_secret_file(record.path, (body or "").encode()) or self._reader.is_secret(path):
            return replace(anchor, state="stale", reason="changes of a secrets file are not shown")
        if body is None:
            return replace(anchor, state="stale", reason="the cited text is not on this machine")
        diff = _format_diff(body, self._reader.read_body(placed))
        return replace(anchor, state="stale", diff=diff, reason=None if diff else "the difference cannot be shown")


def _format_diff(old: str, new: str) -> str | None:
    """The start of a unified diff, without credentials: it reaches agents that did not ask for this file."""
    if any("\0" in text or text.count("\n") > _COMPARED_LINES_MAX for text in (old, new)):
        return None
    before, after = (redact(text, credentials.find(text)).split("\n") for text in (old, new))
    lines = list(difflib.unified_diff(before, after, n=1, lineterm=""))[2:]
    if len(lines) > DIFF_LINES_MAX:
        lines[DIFF_LINES_MAX:] = [f"… and {len(lines) - DIFF_LINES_MAX:,} more"]
    return "\n".join(abridge(line, _DIFF_LINE_CHARS_MAX) for line in lines) or None
