"""The import of one file: the destination of each entry, and the counts for the report."""

import hashlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import structs

from cortex.base import limits
from cortex.base.sensitive import credentials
from cortex.db.connect import Tx
from cortex.documents.entries import rule
from cortex.documents.entries.document_facts import OPEN_ENDED, DocumentIndex
from cortex.documents.formats import readers
from cortex.documents.formats.items import Entry, Item, Notice, Passage, Skip
from cortex.documents.formats.notes.exported import ExportedItem
from cortex.documents.formats.secret_places import SecretPlaces
from cortex.documents.formats.sources.collect import LineOrigin, SourceFile
from cortex.documents.imports.import_cortex4_votes import VotesImport
from cortex.documents.imports.import_decisions import EntryJudge, UserDecisions, Verdict
from cortex.documents.imports.import_request import FileImported, ImportFiles, Skipped
from cortex.documents.imports.import_reviews import ImportedReviews
from cortex.documents.stored import file_parts
from cortex.documents.stored.import_runs import ImportRun
from cortex.errors import CortexError, Invalid, Sensitive, Unavailable
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.mark_entries import PIN_EXPORT_KEY, REVIEW_EXPORT_KEY, VERSIONS_EXPORT_KEY
from cortex.memory.changes import restored_facts
from cortex.memory.changes.restored_facts import RestoredFact
from cortex.memory.model import RevisionContent
from cortex.memory.ops.facts import holding_back
from cortex.memory.ops.facts.write import NewFact, decide
from cortex.memory.projects import project_aliases, projects
from cortex.ops import refuse_secrets
from cortex.ops.context import Context
from cortex.ops.renamed import refuse_recreating
from cortex.settings.project_detection import USER

EXPORT_KEYS = frozenset({PIN_EXPORT_KEY, REVIEW_EXPORT_KEY, VERSIONS_EXPORT_KEY})

# An entry of a file, and the fact that was built for it.
Part = tuple[Item, RevisionContent]

_RENAMES = (
    "SELECT subject, project FROM transactions INDEXED BY transactions_rename WHERE kind = 'rename'"
    " ORDER BY ts, log, idx"
)
_HOMES = (
    "SELECT name FROM project WHERE id IN (SELECT project_id FROM fact WHERE id = ?1"
    " UNION ALL SELECT project_id FROM fact_by_tail WHERE tail >= ?2 AND tail < ?2 || 'g')"
)


class ImportTask:
    """The state of one file's import."""

    def __init__(
        self,
        ctx: Context,
        source: SourceFile,
        project: str,
        request: ImportFiles,
        copies: dict[str, dict[str, str]],
        decisions: UserDecisions,
        reviews: ImportedReviews,
        index: DocumentIndex | None = None,
    ) -> None:
        self.ctx = ctx
        self.project = project
        self.request = request
        self.path = Path(source.path)
        self.name = source.name
        self.format = source.format or ""
        self.blame = source.blame
        # The origin in git of each section, by its fact key.
        self.origins: dict[str | None, LineOrigin] = {}
        self.stored = self.revised = self.duplicates = self.passages = 0
        self.ended = self.personal = self.resumed_at = 0
        self.projects: set[str] = set()
        # The spelling of each project that the file names. An existing project may differ in letter case.
        self.spellings: dict[str, str] = {}
        # The sources of the sections that have no text of their own.
        self.empty_sections: set[str | None] = set()
        # `copies` maps each project to its imported facts by original id. All files of an import share it.
        self.copies = copies
        self.decisions = decisions
        self.reviews = reviews
        self.index = index or DocumentIndex(project)
        # The SHA-256 of the file, once a run has begun. It is never stored.
        self.file_digest = b""
        # The end of the file's last line, if no line break follows it.
        self.open_line = ""
        self.guessed_codec: str | None = None
        self.skips: list[Skipped] = []
        self.outdated: list[str] | None = None
        # The agents and votes of a Cortex 4 database.
        self.trust: VotesImport | None = None
        self.skipped_by_loss: Counter[bool] = Counter()
        self.notices: dict[str, None] = {}
        # A Notion page is read from a copy, which has further lines for the cells of its row.
        written = source.original if self.format == "notion" else ""
        self._places = SecretPlaces(Path(written or source.path), request.encoding)

    def read_entries(self) -> Iterator[Entry]:
        settings = structs.replace(self.ctx.settings, db=self.ctx.settings.place.db, project=self.project)
        return readers.read(
            self.path, self.format, name=self.name, options=self.request.read_options(), settings=settings
        )

    def add_results(self, other: ImportTask) -> None:
        """Add the results of a task that imported a part of the same file."""
        for name in ("stored", "revised", "duplicates", "passages", "ended", "personal"):
            setattr(self, name, getattr(self, name) + getattr(other, name))
        skipped = self.skipped_by_loss + other.skipped_by_loss
        for skip in other.skips:
            self.skip(skip.where, skip.reason, loss=skip.loss)
        self.skipped_by_loss = skipped
        for text in other.notices:
            self.notice(text)
        self.projects |= other.projects
        self.file_digest = other.file_digest

    def skip(self, where: str, reason: str, *, loss: bool = True) -> None:
        """Count a skipped entry. Losses have their own quota in the report, so harmless skips cannot hide them."""
        self.skipped_by_loss[loss] += 1
        if self.skipped_by_loss[loss] <= limits.IMPORT_SKIPS_SHOWN:
            self.skips.append(Skipped(where=where, reason=reason, loss=loss))

    def notice(self, text: str) -> None:
        if text not in self.notices:
            self.notices[text if len(self.notices) < limits.IMPORT_SKIPS_SHOWN else "more notices were omitted"] = None

    def count_remarks(self, entries: Iterable[Entry]) -> Iterator[Item | Skip]:
        """Count passages, collect notices and review decisions, and yield the remaining entries."""
        for entry in entries:
            if isinstance(entry, Passage):
                self.passages += 1
                self.empty_sections.add(entry.source)
            elif isinstance(entry, Notice):
                self.notice(entry.text)
                self.guessed_codec = entry.guessed_codec or self.guessed_codec
            else:
                if isinstance(entry, Item) and entry.meta and REVIEW_EXPORT_KEY in entry.meta:
                    self._collect_review(entry)
                yield entry

    def _collect_review(self, item: Item) -> None:
        if notice := self.reviews.collect(self.ctx, item, self.choose_project(item)):
            self.notice(notice)

    def accept(self, entry: Entry, now: str, *, is_stored: bool = False) -> RevisionContent | None:
        """Convert an entry to a fact. If that fails, count the entry as skipped and return None."""
        if isinstance(entry, Skip):
            self.skip(entry.where, entry.reason, loss=entry.loss)
        if not isinstance(entry, Item):
            return None
        try:
            fact = _decide_history(self.ctx, entry, lambda item: self.decide(item, now), self.skip)
        except CortexError as error:
            self.skip(entry.where, error.message, loss=not is_stored)
            return None
        self.projects.add(fact.project)
        self.personal += bool(fact.personal)
        return fact

    def judge(self, judge: EntryJudge, part: Part, earlier_id: str | None = None) -> Verdict:
        """Decide about a part, and report it if the user's decisions change or skip it."""
        item, new = part
        if self.request.restore_forgotten:
            return judge.ignore_decisions(new, earlier_id)
        verdict = judge.judge(new, earlier_id)
        # A turn that was read as a row has other words now, so it only seems to have changed.
        was_row = verdict.earlier is not None and verdict.earlier.thread is None and new.thread is not None
        # A turn with a new number may be paired with the one that had that number.
        has_moved = item.previous is not None and item.previous.seq != item.seq and item.previous.thread == item.thread
        # Reading cells that were only in `meta` is no change of the file, so it must not overrule a correction.
        stored_meta = (verdict.earlier.meta if verdict.earlier else None) or {}
        is_reread = rule.OVERRULED in verdict.notices and (item.meta or {}).items() <= stored_meta.items()
        is_open = was_row or has_moved or is_reread or not (verdict.reason or verdict.earlier or verdict.revisions)
        for former in self._read_as_before(item, new) if is_open else ():
            before = judge.judge(former)
            # A corrected fact stands for only one of the rows that had its text.
            if before.reason and not (before.kept and item.distinction and not is_reread) and not judge.is_stored(new):
                verdict = before
                break
        if verdict.reason:
            self.skip(item.where, f"{verdict.reason}; --restore-forgotten stores it again", loss=False)
        for notice in verdict.notices:
            self.notice(f"{item.where} {notice}")
        return verdict

    def _read_as_before(self, item: Item, new: RevisionContent) -> Iterator[RevisionContent]:
        """Yield the other facts that earlier Cortex versions built for a part."""
        if (old := item.previous) is not None:
            dated = new.dated and old.valid_from is not None
            new = structs.replace(new, content=old.content, type=old.type, thread=old.thread, seq=old.seq, dated=dated)
            yield new
        if (former := (old or item).former) is not None:
            project = (former.project if self.request.project is None else None) or new.project
            if (former.content, project) != (new.content, new.project):
                yield structs.replace(new, content=former.content, project=project)

    def follow_rename(self, tx: Tx, name: str, origin_id: str) -> str:
        """Return the present name of the project from which a fact was exported, and report a new one."""
        present = _find_present_name(tx, self.ctx, name, origin_id)
        if present != name:
            self.notice(f"the project {name!r} is now called {present!r}")
        return present

    def resolve_alias(self, tx: Tx, name: str) -> str:
        """Return the project that a name in the file leads to. Raises Forbidden if only the alias is accessible."""
        ctx = self.ctx
        present = project_aliases.find_present_name(tx, ctx.settings, name, has_key=ctx.caller.grant.key is not None)
        refuse_recreating(ctx.caller, name, present)
        return present if ctx.reach.includes(present) else name

    def choose_project(self, item: Item) -> str:
        """Return an item's project. A project in the request overrides the one in the file."""
        named = item.project if self.request.project is None else None
        return self.spellings.get(named, named) if named else self.project

    def refuse_connected(self, project: str) -> None:
        """Raise Invalid for a project that is bound to a server, since its facts would be hidden in this database."""
        if self.ctx.caller.grant.is_owner and self.ctx.settings.has_connections:
            from cortex.settings.connections import find_connection  # most machines have no connections

            if connection := find_connection(self.ctx.settings, project):
                raise Invalid(
                    f"the project {project!r} is on {connection.url}: "
                    "import a file with only that project in its folder"
                )

    def decide(self, item: Item, now: str) -> RevisionContent:
        """Build the fact for an item. Raises CortexError if it cannot be stored."""
        if not item.meta or EXPORT_KEYS.isdisjoint(item.meta):
            return self._decide(item, now)
        meta = {name: value for name, value in item.meta.items() if name not in EXPORT_KEYS}
        is_exported = item.origin is not None or isinstance(item, ExportedItem)
        new = self._decide(structs.replace(item, meta=meta or None), now)
        return structs.replace(new, pinned=is_exported and item.meta.get(PIN_EXPORT_KEY) is True)

    def _decide(self, item: Item, now: str) -> RevisionContent:
        project = self.choose_project(item)
        if project != self.project and project not in self.projects:
            self.refuse_connected(project)
            self.ctx.caller.grant.refuse_read_only(project)
        if project == USER != self.project and not self.request.all_projects:
            # Facts in `user` appear in every project, so a file cannot choose that project by itself.
            raise Invalid(
                f"the entry is for the project {USER!r}: import it with --all-projects",
                "or pass that project explicitly",
            )
        values = {name: getattr(item, name) for name in FACT_FIELDS}
        values.update(tags=list(item.tags), project=project)
        fact = NewFact(**values)
        fact.check()
        with suppress(Sensitive):
            return decide(self.ctx, fact, now, allow_secret=self.request.allow_secret)
        # Check again, to report the place in the file.
        new = checked = decide(self.ctx, fact, now, allow_secret=True)
        # The path of a download or a temporary folder can look like a secret, so leave it out.
        if {match.kind for match in credentials.find(self.name)} == {"random string"}:
            unnamed = {name: (values[name] or "").removeprefix(self.name) for name in ("key", "source", "thread")}
            checked = structs.replace(new, **unnamed)
        refuse_secrets.check_secrets(self.ctx, checked, allow_secret=False, locate=partial(self._places.locate, item))
        return new

    def new_run(self, variant: str) -> ImportRun:
        """Create a run from the start of this file. `variant` distinguishes it from other runs in the same format."""
        try:
            with self.path.open("rb") as file:
                self.file_digest = self.file_digest or hashlib.file_digest(file, "sha256").digest()
        except OSError as error:
            raise Unavailable(f"cannot read {self.path} ({error.strerror})", "check its permissions") from None
        digest = b"" if self.request.dry_run else file_parts.hide_digest(self.ctx.node_key, self.file_digest)
        ending = OPEN_ENDED if self.open_line else ""
        return ImportRun(
            id=self.ctx.new_id(), project=self.project, name=self.name, digest=digest, salt=self.ctx.new_salt(),
            format=f"{self.format}:{hashlib.sha256(variant.encode()).hexdigest()[:16]}{ending}",
            position=0, stored=0, duplicates=0, skipped=0, finished=False,
        )  # fmt: skip

    def report(self, error: str | None = None) -> FileImported:
        skipped = self.skipped_by_loss.total()
        return FileImported(
            path=str(self.path),
            format=self.format,
            parts=self.stored + self.revised + self.duplicates + skipped + self.passages,
            stored=self.stored,
            revised=self.revised,
            duplicates=self.duplicates,
            skipped=skipped,
            passages=self.passages,
            lost=self.skipped_by_loss[True],
            skips=self.skips,
            notices=list(self.notices),
            resumed_at=self.resumed_at,
            projects=sorted(self.projects),
            error=error,
            outdated=None if error else self.outdated,
            ended=self.ended,
            personal=self.personal,
            trust=None if self.trust is None else self.trust.report(),
        )


def _read_neighbours(item: Item) -> tuple[str, ...]:
    versions = (item.meta or {}).get(VERSIONS_EXPORT_KEY)
    if not isinstance(versions, list):
        return ()
    return tuple(one if isinstance(one, str) else "" for one in versions[:2])


def _decide_history(
    ctx: Context, item: Item, decide: Callable[[Item], RevisionContent], skip: Callable[[str, str], None]
) -> RevisionContent:
    """Build the fact for an item, with its history if it comes from an export.

    `decide` may reject an earlier revision, for example because of a secret. That revision is passed to `skip`, and the
    fact is still imported.
    """
    last = decide(item)
    if item.origin is None:
        return last
    earlier = []
    for revision in item.origin.earlier:
        try:
            earlier.append(decide(revision))
        except CortexError as error:
            skip(revision.where, f"an earlier revision: {error.message}")
    return RestoredFact(
        **structs.asdict(last),
        origin_id=item.origin.id,
        earlier=tuple(earlier),
        retracted=item.origin.retracted,
        nested=item.origin.nested,
        neighbours=_read_neighbours(item),
        keep_ending=not ctx.reach.limited,
    )


def _find_present_name(tx: Tx, ctx: Context, name: str, origin_id: str) -> str:
    """Return the present name of the project `name`, from which the fact `origin_id` was exported.

    A new project may have taken the old name. The fact itself, even if it is erased, then shows which one is meant.
    """
    with holding_back.open_counterpart(ctx) as other:
        databases = [tx] if other is None else [tx, other]
        later = [each for one in databases for each in _list_later_names(one, name) if ctx.reach.includes(each)]
        if not later or not ctx.reach.includes(name):
            return name
        homes = {home for one in databases for home in _list_homes(one, origin_id, name)}
        existing = [each for each in (name, *later) if any(projects.find_number(one, each) for one in databases)]
    return next((each for each in (*later, name) if each in homes), existing[0] if existing else name)


def list_names(tx: Tx, ctx: Context, project: str) -> list[str]:
    """Return a project's present and former names. A database in which it had no facts left has kept a former one."""
    names = {project: None}
    with holding_back.open_counterpart(ctx) as other:
        for one in [tx] if other is None else [tx, other]:
            renames: list[Any] = one.execute(_RENAMES).fetchall()
            for old, new in reversed(renames):
                if new in names:
                    names[old] = None
    return list(filter(ctx.reach.includes, names))


def _list_later_names(tx: Tx, name: str) -> list[str]:
    """Return the present names of the projects that once had this name, latest first."""
    names: list[str] = []
    renames: Any = tx.execute(_RENAMES)
    for old, new in renames:
        names = [new if each == old else each for each in names]
        if old == name:
            names.insert(0, new)
    return names


def _list_homes(tx: Tx, origin_id: str, name: str) -> list[str]:
    """Return the projects that have an exported fact, or the copy that was imported into the project `name`."""
    endings = restored_facts.derive_endings(origin_id, name)
    return [str(home) for ending in endings for (home,) in tx.execute(_HOMES, (origin_id, ending[::-1]))]
