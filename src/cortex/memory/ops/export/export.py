"""Export of facts as JSON lines, CSV or a folder of Markdown, all of which `import` can read."""

import hashlib
import math
import re
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.formats import FACTS_FORMAT
from cortex.base.result import Incomplete, Result
from cortex.base.system import files
from cortex.db.connect import Tx, query_integer
from cortex.documents.formats.notes import exported
from cortex.documents.formats.records import exported_facts
from cortex.documents.formats.records.exported_facts import IMPORT_REVISIONS_MAX
from cortex.errors import Invalid
from cortex.ledger.carried_decisions import FactDecisions
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.facts import lookup
from cortex.memory.gate import gated, pages, sources, validity
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import Fact
from cortex.memory.projects import projects
from cortex.memory.review import exporting
from cortex.memory.versions import histories
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Request, Serving, Steps, Terminal, operation
from cortex.sessions.kept import session_turns

EXPORT_PROGRESS_FACTS = 1_000

# These columns need no protection against spreadsheet formulas, because Cortex generates their values.
_UNGUARDED_COLUMNS = frozenset({"id", "seq", "revision", "valid_from", "valid_until", "recorded_at", "retired_at"})
_IS_LAST_REVISION = (
    "r.id = (SELECT o.id FROM revision AS o WHERE o.fact_id = r.fact_id"
    " ORDER BY o.retired_at IS NULL DESC, o.number DESC LIMIT 1)"
)

EXPORT_FILE_FACTS = 1_000
EXPORT_FILE_BYTES = 1 << 20

_NAME_CHARS_MAX = 40
# File names that Windows reserves, or that agents would load as their instructions.
_RESERVED = re.compile(r"con|prn|aux|nul|com\d|lpt\d|agents|claude|gemini|cortex|template|")

# Half of the import limit, so that a line still fits after another JSON encoder rewrites it.
_LINE_BYTES_MAX = limits.IMPORT_LINE_BYTES_MAX // 2
_FIELDS = ("id", "project", *FACT_FIELDS, "recorded_at", "retired_at", "actor")


class ExportReport(Result, frozen=True, kw_only=True):
    """The number of facts exported, the output path (null if streamed), and what was left out."""

    facts: int
    path: str | None
    omitted_private: Annotated[int, Meta(description="Facts that `include_private` adds; 0 for an API key.")] = 0
    omitted_retracted: Annotated[int, Meta(description="Retracted and moved facts, which `history` adds.")] = 0
    only_project: Annotated[str | None, Meta(description="The exported project, if the request named none.")] = None
    notes: list[str] = []
    incomplete: Incomplete = False


class ExportFacts(Request[ExportReport], frozen=True, kw_only=True):
    """Export facts."""

    output: (
        Annotated[fields.NewPath, Meta(description="The file or folder to create. Default: standard output.")] | None
    ) = None
    project: fields.Project | None = None
    all_projects: fields.AllProjects = False
    project_prefix: fields.ProjectPrefix | None = None
    types: fields.Types = []
    tags: fields.HasTags = []
    meta: fields.HasMeta | None = None
    format: (
        Annotated[
            Literal["jsonl", "csv", "markdown"],
            Meta(description="The format. Default: csv if `output` ends in .csv, otherwise jsonl."),
        ]
        | None
    ) = None
    history: Annotated[bool, Meta(description="Include earlier revisions and retracted facts.")] = False
    believed_only: Annotated[
        bool, Meta(description="In an export of all projects, omit `retired` (earlier and retracted texts).")
    ] = False
    include_private: (
        Annotated[
            bool,
            Meta(description="Include your private facts. Default: only in an export of all projects or of `user`."),
        ]
        | None
    ) = None

    def nests_retired(self) -> bool:
        """Check whether this is a complete JSON lines export. Such an export nests retired revisions in its lines."""
        narrowed = self.types or self.tags or self.meta or self.project_prefix or self.believed_only
        return self.all_projects and self.choose_format() == "jsonl" and not (narrowed or self.history)

    def includes_private(self) -> bool:
        return self.all_projects if self.include_private is None else self.include_private

    def choose_format(self) -> str:
        output = (self.output or "").lower()
        return self.format or ("csv" if output.endswith(".csv") else "jsonl")

    def check(self) -> None:
        fields.check_filters(self)
        if self.history and self.believed_only:
            raise Invalid("--history and --believed-only cannot be combined", "leave one of them out")
        if self.format == "markdown" and self.output is None:
            raise Invalid("a Markdown export needs an output folder", "name a new one with --output")
        if self.format == "markdown" and self.history:
            raise Invalid("a Markdown export cannot include earlier revisions", "use --history with jsonl or csv")


@operation(
    "transfer.export",
    effect="read",
    runs_on="project",
    method="export_facts",
    positional=("output",),
    cli=(Cli("export [OUTPUT]", rename={"types": "type", "tags": "tag"}, also=("output",)),),
    http=("POST /v1/export",),
    access=Access(confined=True),
    serving=Serving(heavy=True),
    steps=Steps(follows_renames=True),
    private=Private(route="export"),
    remote=Remote(outage_flag="incomplete"),
    terminal=Terminal(takes_user=True),
)
async def export_facts(ctx: Context, request: ExportFacts) -> ExportReport:
    """Export facts as JSON lines, CSV or a folder of Markdown.

    Includes all unretracted facts, past and future ones too, and marks those that are not current. `import` can read
    the result.
    """
    filters = await build_filters(ctx, request)

    def write(tx: Tx) -> ExportReport:
        path = None
        if request.output is not None:
            count = _write_target(tx, filters, Path(request.output), request, ctx)
            path = str(Path(request.output).absolute())
        elif ctx.emit is not None:
            count = max(_write_facts(tx, filters, request, ctx.emit, ctx), default=0)
        else:
            raise Invalid("the export has no destination", "pass `output`")
        reports_retracted = not (request.history or request.nests_retired() or request.believed_only)
        omits_user = ctx.hides_user and request.all_projects and projects.has_facts(tx, "user")
        return ExportReport(
            facts=count,
            path=path,
            omitted_retracted=count_retracted(tx, filters) if reports_retracted else 0,
            only_project=filters.projects[0]
            if filters.projects and not (request.project or request.all_projects)
            else None,
            notes=["left out the shared database's `user` facts; an API key can export them"] if omits_user else [],
        )

    return await ctx.database.read(write)


async def build_filters(ctx: Context, request: ExportFacts) -> Filters:
    names = fields.list_projects(ctx, request.project, every=request.all_projects or bool(request.project_prefix))
    filters = fields.narrow_filters(fields.filters(ctx, "maintenance", names, request.types, request.tags), request)
    if request.all_projects and request.project_prefix is None:
        filters = await ctx.database.read(partial(sources.hide_copies, filters=filters))
    # Omit other people's `user` facts, or an import would treat them as the owner's.
    if names is None and ctx.hides_user:
        filters = await ctx.database.read(partial(sources.hide_user, filters=filters))
    return filters


def _choose_screen(ctx: Context, request: ExportFacts) -> Callable[[Fact], Fact]:
    """The prompts that earlier releases stored in episodes are private, also in the shared database."""
    if ctx.settings.is_private_file or (ctx.caller.grant.key is None and request.includes_private()):
        return lambda fact: fact
    return session_turns.hide_prompts


def count_retracted(tx: Tx, filters: Filters) -> int:
    condition, bindings = filters.to_sql()
    return query_integer(tx, f"SELECT count(*) {lookup.FROM} WHERE {condition} AND {pages.IS_RETRACTED}", bindings)


def _write_target(tx: Tx, filters: Filters, target: Path, request: ExportFacts, ctx: Context) -> int:
    if request.format == "markdown":
        return _write_folder(tx, filters, target, ctx, _choose_screen(ctx, request))
    count = 0
    with files.create_file(target) as file:
        for count in _write_facts(tx, filters, request, file.write, ctx):
            if count % EXPORT_PROGRESS_FACTS == 0:
                ctx.progress(count, 0, target.name)
    return count


def _write_facts(
    tx: Tx, filters: Filters, request: ExportFacts, write: Callable[[bytes], object], ctx: Context
) -> Iterator[int]:
    """Write the facts, yielding the running count after each one."""
    as_csv = request.choose_format() == "csv"
    # Excel needs the byte order mark to read UTF-8. An empty write starts the stream even if there are no facts.
    write(files.BOM + join_cells(exported_facts.CSV_HEADER) if as_csv else b"")
    reader = filters.reader
    condition, bindings = filters.to_sql()
    current = _IS_LAST_REVISION if request.history else "r.retired_at IS NULL"
    screen = _choose_screen(ctx, request)
    retired = RetiredRevisions(tx, filters, screen) if request.nests_retired() else None
    mark = partial(exporting.mark_for_export, decisions=exporting.read_all_decisions(tx))
    neighbours = histories.map_neighbours(tx)
    view = TimeView(compute_effective_now(tx, ctx.now()))
    # Order by `rev`, not by arrival. Among a key's values with the same date, `rev` decides which is current.
    rows: Any = tx.execute(
        f"SELECT r.id, r.fact_id {lookup.FROM} WHERE {condition} AND {current} ORDER BY r.rev", bindings
    )
    for count, (row_id, fact_id) in enumerate(rows, start=1):
        revisions = gated.read_history(tx, reader, fact_id) if request.history else [gated.read_row(tx, reader, row_id)]
        revisions = [exporting.add_versions(screen(one), neighbours) for one in revisions]
        for revision in sorted(map(mark, revisions), key=lambda one: one.retired_at is None):
            not_current = validity.explain_not_current(tx, revision, view)
            write(encode_row(revision, not_current) if as_csv else encode_line(revision, not_current, retired))
        yield count


def encode_row(fact: Fact, not_current: str | None) -> bytes:
    cells = [_format_cell(name, getattr(fact, name)) for name in exported_facts.CSV_COLUMNS]
    return join_cells([*cells, not_current or "", str(FACTS_FORMAT)])


def _format_cell(column: str, value: object) -> str:
    if value is None or value == []:
        return ""
    if column in _UNGUARDED_COLUMNS:
        return str(value)
    return exported_facts.guard_cell(value if isinstance(value, str) else msgspec.json.encode(value).decode())


def join_cells(cells: Iterable[str]) -> bytes:
    return (",".join('"' + cell.replace('"', '""') + '"' for cell in cells) + "\r\n").encode()


def encode_line(fact: Fact, not_current: str | None, retired: RetiredRevisions | None) -> bytes:
    exported = msgspec.structs.asdict(fact)
    del exported["objection"]  # votes are exported separately
    del exported["states"], exported["caveats"]  # determined when the fact is read
    del exported["repeated_at"]  # a mark in this database's ledger
    del exported["pinned"]  # stored in `meta`
    del exported["anchors"]  # computed from the records in `meta`
    exported[exported_facts.FORMAT] = FACTS_FORMAT
    if not_current:
        exported[exported_facts.NOT_CURRENT] = not_current
    if retired is not None and (revisions := retired.take(fact)):
        exported[exported_facts.RETIRED] = revisions
    return msgspec.json.encode(exported) + b"\n"


def _write_folder(tx: Tx, filters: Filters, target: Path, ctx: Context, screen: Callable[[Fact], Fact]) -> int:
    """Create the folder `target` atomically. Return the number of facts written."""
    condition, bindings = filters.to_sql()
    rows = tx.execute(f"SELECT DISTINCT p.name {lookup.FROM} WHERE {condition} ORDER BY 1", bindings).fetchall()
    export_id = ctx.new_id()
    now = compute_effective_now(tx, ctx.now())
    count = 0
    decisions = exporting.read_all_decisions(tx)
    with files.create_folder(target) as folder:
        for project in (str(name) for (name,) in rows):
            header = exported.ExportHeader(project, export_id, FACTS_FORMAT)
            for suffix, title, facts in _plan_files(tx, structs.replace(filters, projects=(project,)), now, decisions):
                text = exported.format_file(header, project + title, list(map(screen, facts)))
                files.write_atomically(folder / f"{_choose_file_stem(project)}{suffix}.md", text.encode())
                count += len(facts)
                ctx.progress(count, 0, target.name)
    return count


def _plan_files(
    tx: Tx, filters: Filters, now: str, decisions: dict[str, FactDecisions]
) -> Iterator[tuple[str, str, list[Fact]]]:
    """Yield the suffix, title and facts of each file of a project.

    History files must sort first. If a key has several values with the same start time, the last one imported becomes
    current.
    """
    current: set[str] = set()
    for number, facts in enumerate(_split_into_files(gated.iter_facts(tx, filters, TimeView(now)), decisions), start=1):
        current.update(fact.id for fact in facts)
        facts.sort(key=lambda fact: (fact.type, fact.thread or "", fact.seq or 0))
        yield "" if number == 1 else f".part-{number:03}", "", facts
    others = (fact for fact in gated.iter_facts(tx, filters, TimeView(None)) if fact.id not in current)
    for number, facts in enumerate(_split_into_files(others, decisions), start=1):
        yield f".history-{number:03}", ": no longer true, or not yet", facts


def _split_into_files(facts: Iterable[Fact], decisions: dict[str, FactDecisions]) -> Iterator[list[Fact]]:
    chunk: list[Fact] = []
    size = 0
    for fact in facts:
        chunk.append(exporting.mark_for_export(fact, decisions))
        size += len(msgspec.json.encode(chunk[-1]))
        if len(chunk) == EXPORT_FILE_FACTS or size >= EXPORT_FILE_BYTES:
            yield chunk
            chunk = []
            size = 0
    if chunk:
        yield chunk


def _choose_file_stem(project: str) -> str:
    """Return a portable file name that is unique per project, even on case-insensitive file systems."""
    plain = re.sub(r"[^\w-]+", "-", project.lower()).strip("-")[:_NAME_CHARS_MAX]
    if plain == project == project.casefold() and not _RESERVED.fullmatch(plain):
        return plain
    return f"{plain or 'project'}~{hashlib.sha256(project.encode()).hexdigest()[:8]}"


# Retired revisions, nested inside the lines of a complete export. Search ranking uses word statistics that include
# them, so a restored database needs them to give the same results. They cannot have their own lines, because programs
# treat every line as an unretracted fact.


class RetiredRevisions:
    """Spreads retired revisions evenly over the lines of their own project, so that filtering by project is safe."""

    def __init__(self, tx: Tx, filters: Filters, screen: Callable[[Fact], Fact]) -> None:
        self._screen = screen
        self._tx = tx
        self._reader = filters.reader
        self._lines_left: Counter[str] = Counter()
        self._retracted: defaultdict[str, deque[str]] = defaultdict(deque)
        self._revised: set[str] = set()
        condition, bindings = filters.to_sql()
        rows = tx.execute(
            "SELECT r.fact_id, (SELECT name FROM project WHERE id = r.project_id), count(*), count(r.retired_at)"
            f" {lookup.FROM} WHERE {condition} GROUP BY r.fact_id ORDER BY r.fact_id",
            bindings,
        )
        for fact_id, project, revisions, retired in rows:
            if retired == revisions:
                self._retracted[project].append(fact_id)
                continue
            self._lines_left[project] += 1
            if retired:
                self._revised.add(fact_id)

    def take(self, fact: Fact) -> list[msgspec.Raw]:
        """Return the revisions to nest in a fact's line: some retracted facts, then its own, as many as fit."""
        waiting = self._retracted[fact.project]
        share = math.ceil(len(waiting) / self._lines_left[fact.project])
        self._lines_left[fact.project] -= 1
        fact_ids = [fact.id] if fact.id in self._revised else []
        fact_ids += [waiting.popleft() for _ in range(share)]
        room = _LINE_BYTES_MAX - len(msgspec.json.encode(fact))
        taken: deque[msgspec.Raw] = deque()
        for fact_id in fact_ids:
            history = [one for one in gated.read_history(self._tx, self._reader, fact_id) if one.retired_at is not None]
            for revision in map(self._screen, history[::-1][: IMPORT_REVISIONS_MAX - 1]):
                encoded = msgspec.json.encode({name: getattr(revision, name) for name in _FIELDS})
                if len(encoded) > room:
                    break
                room -= len(encoded)
                taken.appendleft(msgspec.Raw(encoded))
        return list(taken)
