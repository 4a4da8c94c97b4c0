"""The audit finds facts that need cleanup, in the database or an export file. It suggests a command for each."""

import asyncio
import re
import shlex
from collections import Counter
from collections.abc import Collection
from functools import partial
from typing import Annotated, Any

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from cortex.base import limits
from cortex.base.ids import shorten_id
from cortex.base.request_base import FileUse, Request, Run
from cortex.base.result import Result
from cortex.base.sensitive import credentials
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.documents.formats import readers
from cortex.errors import Invalid, NotFound
from cortex.memory.anchors import gone
from cortex.memory.audit import audit_rules
from cortex.memory.audit.audit_rules import AuditedText, AuditFinding, Kind
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import has_private_user_project
from cortex.memory.ops.facts import audit_samples
from cortex.memory.ops.facts.audit_samples import AuditSample
from cortex.memory.ops.facts.server_facts import find_server
from cortex.memory.ops.sources import Sources, open_sources
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Serving, Steps, Terminal, Tool, operation
from cortex.settings.project_detection import USER

FLAWS_SHOWN = 10


class Audited(Result, frozen=True, kw_only=True):
    """A fact that a finding refers to.

    `id` is the fact's id, or the entry's position if a file was audited. `says` is the start of its text.
    """

    id: str
    says: str


class AuditSuggestion(Result, frozen=True, kw_only=True):
    """A finding, with the commands that fix it in `settle`.

    If `either` is true, run only the command that applies. Otherwise run them all. Findings in files have no commands.
    """

    kind: Kind
    project: str
    why: str
    facts: list[Audited]
    settle: list[str]
    either: bool


class AuditedProject(Result, frozen=True, kw_only=True):
    """The number of facts examined in a project, and the number of findings of each kind."""

    name: str
    facts: int
    secrets: int
    contradictions: int
    duplicates: int
    junk: int
    stale: int
    updates: int = 0


class AuditReport(Result, frozen=True, kw_only=True):
    """The result of an audit. `looked_at` facts were examined, out of `facts` in total.

    `findings` lists the first findings of each kind in each project, while the counts include all of them. Pass `next`
    as `before` to continue with older facts.
    """

    looked_at: int
    facts: int
    projects: list[AuditedProject]
    findings: list[AuditSuggestion]
    next: str | None
    changed_files: Annotated[list[str], Meta(description="Unfollowed files that changed after their import.")] = []
    sample: Annotated[dict[str, Any] | None, Meta(description="The examined facts, if requested.")] = None
    notes: list[str] = []
    incomplete: Annotated[bool, Meta(description="True if stale facts may be missing. `notes` says why.")] = False

    @property
    def exit_code(self) -> int:
        """1 if stale facts may be missing."""
        return 1 if self.incomplete else 0


class AuditFacts(Request[AuditReport], frozen=True, kw_only=True):
    """Find facts that need cleaning up."""

    paths: (
        Annotated[
            list[fields.FilePath],
            Meta(
                description="Audit these files instead, such as exports from mem0 or the MCP memory server.",
                max_length=limits.IMPORT_FILES_MAX,
            ),
        ]
        | None
    ) = None
    format: (
        Annotated[str, Meta(description=f"The format of the files: {', '.join(readers.FORMATS)}. Default: detected.")]
        | None
    ) = None
    project: fields.Project | None = None
    all_projects: fields.AllProjects = False
    kinds: Annotated[
        list[Kind], Meta(description="Only findings of these kinds.", max_length=len(audit_rules.KINDS))
    ] = []
    limit: Annotated[
        int, Meta(description="Maximum findings to list per kind and project.", ge=1, le=limits.PAGE_MAX)
    ] = FLAWS_SHOWN
    before: (
        Annotated[
            str, Meta(description="Continue with older facts: the `next` value of the previous audit.", max_length=64)
        ]
        | None
    ) = None
    sample: Annotated[
        bool,
        Meta(description="Return the facts as JSON instead of findings, for a client to audit with private facts."),
    ] = False

    def check(self) -> None:
        """Raise Invalid for a format without files, or for files with options that apply only to the database."""
        if self.format is not None and not self.paths:
            raise Invalid(
                "`format` applies only to files, but no file was specified", "name the files, or leave it out"
            )
        if self.paths and (self.before is not None or self.all_projects or self.project is not None):
            raise Invalid("`project`, `all_projects` and `before` do not apply to files", "leave them out")

    def opens(self, usual: FileUse) -> FileUse:
        """Return "unused" when auditing files, which needs no database."""
        return "unused" if self.paths else usual

    def needs_following(self) -> bool:
        return True  # it also checks imported files that are not followed


@operation(
    "memory.audit",
    effect="read",
    runs_on="project",
    method="audit",
    cli=(Cli("audit [PATHS...]", rename={"kinds": "kind"}),),
    mcp=Tool("all", title="Audit the memory", hidden=("paths", "format", "sample")),
    http=("POST /v1/audit",),
    access=Access(confined=True),
    serving=Serving(heavy=True),
    steps=Steps(repository="audit", following="audit"),
    private=Private(reads_sources=True),
    remote=Remote(outage_flag="incomplete"),
    terminal=Terminal(verifies=True),
)
async def audit(ctx: Context, request: AuditFacts) -> AuditReport:
    """Find secrets, contradictions, duplicates and other clutter.

    Also finds junk, stale facts and likely updates, and suggests a command to fix each. Changes nothing. The newest
    facts are compared with each other; the result says how many, and how to continue.
    """
    if request.paths:
        sample = await asyncio.to_thread(audit_samples.read_file_sample, request.paths, request.format, ctx.now())
        return await audit_sample(request, sample)
    sources = await open_sources(ctx)
    names = fields.search_projects(ctx, request.project, every=request.all_projects)
    filters = fields.filters(ctx, "maintenance", names)
    is_private_page = await _is_private_cursor(sources, request.before)
    samples = await _read_local_samples(sources, filters, request, is_private_page=is_private_page)
    server = await find_server(ctx, None if request.all_projects else fields.project_name(ctx, request.project))
    if server is not None and not is_private_page:
        samples.insert(0, await _fetch_sample(ctx, server, request))
    # Each page of shared facts is compared with the private ones, but only the first page reports on those.
    reported = {each.id for sample in samples[1:] for each in sample.statements} if request.before else set()
    return await audit_sample(request, audit_samples.join_samples(samples), reported)


async def _is_private_cursor(sources: Sources, before: str | None) -> bool:
    """Check whether the audit continues in the private database, whose older facts follow all shared ones."""
    private = sources.private
    if before is None or private is None:
        return False
    try:
        await private.database.read(partial(audit_samples.find_row, name=before, reach=private.reach))
    except NotFound:
        return False
    return True


async def _read_local_samples(
    sources: Sources, filters: Filters, request: AuditFacts, *, is_private_page: bool
) -> list[AuditSample]:
    visible, now = await sources.read(filters, lambda files, now: ([file.filters for file in files], now))
    kinds = request.kinds or audit_rules.KINDS
    samples = []
    for source, own_filters in zip(sources.contexts, visible, strict=True):
        if source is sources.private:
            start = request.before if is_private_page else None
            sample = await audit_samples.read_database_sample(source, own_filters, now, start, kinds)
            samples.append(replace(sample, statements=[replace(each, is_private=True) for each in sample.statements]))
        elif not is_private_page:
            samples.append(await audit_samples.read_database_sample(source, own_filters, now, request.before, kinds))
    return samples


async def _fetch_sample(ctx: Context, server: Run, request: AuditFacts) -> AuditSample:
    """Fetch the facts that a server would audit."""
    report = await server(replace(request, sample=True))
    sample = msgspec.convert(report.sample, AuditSample)
    if not await ctx.database.read(has_private_user_project):
        return sample
    # The server's `user` facts are other people's.
    hidden = sum(each.believed for each in sample.statements if each.project == USER)
    visible = [each for each in sample.statements if each.project != USER]
    return replace(sample, statements=visible, total=sample.total - hidden)


async def audit_sample(request: AuditFacts, sample: AuditSample, reported: Collection[str] = ()) -> AuditReport:
    """Audit a sample. Another report covers the facts in `reported`, so they are only compared with the others."""
    if request.sample:
        return replace(_build_report(request, sample, []), sample=msgspec.to_builtins(sample))
    findings = await asyncio.to_thread(_list_findings, request, sample)
    findings = [finding for finding in findings if any(each.id not in reported for each in finding.about)]
    counted = [each for each in sample.statements if each.id not in reported]
    return _build_report(request, replace(sample, statements=counted), findings)


def _list_findings(request: AuditFacts, sample: AuditSample) -> list[AuditFinding]:
    """Run the rules. A finding about a fact's code replaces one about its age."""
    outdated = {fact_id: gone.describe_names(names) for fact_id, names in gone.FOUND.get().items()} | sample.outdated
    findings = [
        AuditFinding(kind="stale", why=outdated[each.id], about=(each,), may_go=(each,), all_go=False, by_code=True)
        for each in sample.statements
        if each.holds and each.id in outdated
    ]
    by_rules = audit_rules.audit(sample.statements, sample.now)
    findings += [finding for finding in by_rules if finding.kind != "stale" or finding.about[0].id not in outdated]
    if request.paths or (request.kinds and "update" not in request.kinds):
        return findings
    return [*findings, *audit_rules.report_updates(sample.statements, findings)]


def _build_report(request: AuditFacts, sample: AuditSample, findings: list[AuditFinding]) -> AuditReport:
    wanted = [flaw for flaw in findings if not request.kinds or flaw.kind in request.kinds]
    wanted.sort(key=lambda flaw: (flaw.about[0].project, audit_rules.KINDS.index(flaw.kind)))
    suggestions: list[AuditSuggestion] = []
    counts: Counter[tuple[str, Kind]] = Counter()
    listed: Counter[tuple[str, Kind]] = Counter()
    for flaw in wanted:
        place = flaw.about[0].project, flaw.kind
        counts[place] += 1
        if listed[place] < request.limit and (request.kinds or not flaw.is_minor):
            listed[place] += 1
            is_changeable = not (request.paths or is_subscribed_project(flaw.about[0].project))
            suggestions.append(_build_suggestion(flaw, commands=is_changeable))
    looked_at: Counter[str] = Counter()
    for each in sample.statements:
        looked_at[each.project] += each.believed
    return AuditReport(
        looked_at=looked_at.total(),
        facts=sample.total,
        projects=[
            AuditedProject(
                name=name,
                facts=looked_at[name],
                secrets=counts[name, "secret"],
                contradictions=counts[name, "contradiction"],
                duplicates=counts[name, "duplicate"],
                junk=counts[name, "junk"],
                stale=counts[name, "stale"],
                updates=counts[name, "update"],
            )
            for name in sorted(looked_at)
        ],
        findings=suggestions,
        next=sample.following,
    )


def _list_removal_commands(statement: AuditedText, flaw: AuditFinding) -> list[str]:
    """List the commands that remove a fact.

    For a fact from a document, suggest editing the document, because the next import would bring the fact back.
    """
    newer = flaw.about[0]
    if flaw.kind == "secret":
        # A retracted fact stays readable in the history, so a secret must be forgotten.
        command = f"cortex forget {shorten_id(statement.id)}"
    elif not statement.holds and statement.since < newer.since:
        # The fact was true until the newer one began, so end it instead of retracting it.
        command = f"cortex revise {shorten_id(statement.id)} --valid-until {newer.since}"
    else:
        command = f"cortex retract {shorten_id(statement.id)}"
    path = statement.document
    # The location of another repository's file is unknown, and a path that contains a secret must not be shown.
    if path is None or ":" in path or credentials.find(path):
        return [command]
    return [command, build_edit_command(path)] if flaw.kind == "secret" else [build_edit_command(path)]


def build_edit_command(path: str) -> str:
    """Build the shell command that opens a document in the editor.

    Agents choose these paths, and some editors run arguments like `+!reboot`, so unusual names get a `./` prefix.
    """
    home = "~/" if path.startswith("~/") else ""
    prefix = "" if home or re.match(r"[\w./]", path) else "./"
    return f"$EDITOR {home}{shlex.quote(prefix + path.removeprefix(home))}"


def _build_suggestion(flaw: AuditFinding, *, commands: bool) -> AuditSuggestion:
    fixes = [command for each in flaw.may_go for command in _list_removal_commands(each, flaw)]
    if flaw.by_code or (flaw.kind == "stale" and flaw.about[0].is_private):
        fixes = [f"cortex revise {shorten_id(flaw.about[0].id)} --confirm", *fixes]
    elif flaw.kind == "update":
        later, earlier = flaw.about
        replace_it = f"cortex revise {shorten_id(later.id)} --replaces {shorten_id(earlier.id)}"
        fixes = _list_removal_commands(earlier, flaw) if earlier.document else [replace_it]
    elif flaw.kind == "stale":
        # A +1 vote records that the fact is still true.
        fixes = [f"cortex vote {shorten_id(flaw.about[0].id)} +1", *fixes]
    return AuditSuggestion(
        kind=flaw.kind,
        project=flaw.about[0].project,
        why=flaw.why,
        facts=[Audited(id=each.id, says=each.shown) for each in flaw.about],
        settle=list(dict.fromkeys(fixes)) if commands else [],
        either=not flaw.all_go,
    )
