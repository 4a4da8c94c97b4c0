"""Marks the facts of followed files that could not be brought up to date. Hooks import this module."""

import os
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Any

from msgspec import Struct, structs

from cortex.documents.stored.team import TEAM_FOLDER, compute_sum, normalize_text
from cortex.documents.watchlist import check, sources
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.documents.watchlist.stamps import Stamps
from cortex.errors import Unavailable
from cortex.memory.gate import labels
from cortex.memory.model import TEAM_META_KEY, Fact
from cortex.settings import Settings, holds_projects

if TYPE_CHECKING:
    from cortex.memory.recall.briefings import Briefing

UNFINISHED_NOTE = "some followed files changed and are not imported yet, so their facts may be outdated"
FAILED_NOTE = "some followed files cannot be imported, so their facts may be outdated; `cortex document list` says why"
PROJECT_NOTE = "some of the project's documents differ in this clone's default branch, so their facts may be outdated"
TEAM_NOTE = "the team's facts may be outdated, because they cannot be updated; `cortex document list` says why"


class _Failures(Struct):
    """The part of a SourceState that every read needs. Decoding it skips the list of files."""

    outdated: list[str] = []
    team_sums: list[str] | None = None
    notes: list[str] = []
    shared_project: str = ""


class OutdatedFiles(Struct):
    """The projects and names of the documents whose facts may be outdated, and notes that say why."""

    documents: set[tuple[str, str]] = set()
    notes: list[str] = []
    # By project, the checksums of the team files in this machine's clones, if other machines report such files too.
    team_sums: dict[str, set[str]] = {}

    def add(self, source: FollowedSource, names: Collection[str], note: str) -> None:
        self.documents.update((source.project, name) for name in names if name not in source.excluded)
        if names and note not in self.notes:
            self.notes.append(note)

    def mark_fact(self, fact: Fact) -> Fact:
        if self._is_missing_from_clone(fact):
            fact = labels.add_state(fact, "not in clone")
        if not self.documents:
            return fact
        if self.documents.isdisjoint((fact.project, name) for name in _list_origins(fact)):
            return fact
        return labels.add_state(fact, "outdated file")

    def _is_missing_from_clone(self, fact: Fact) -> bool:
        """Check whether a fact appears to come from a team file, although no file in the clone has its text."""
        if fact.project not in self.team_sums or fact.retired_at or labels.has_state(fact, "differs from file"):
            return False
        # A briefing's facts have no `meta`.
        source = fact.source or ""
        is_section = "#" in source and (fact.key or "").startswith(source[: source.index("#") + 1])
        looks_reviewed = (fact.actor.startswith("git:") and not is_section) or source.startswith(f"{TEAM_FOLDER}/")
        if not (looks_reviewed or TEAM_META_KEY in (fact.meta or {})):
            return False
        return compute_sum(normalize_text(fact.content)) not in self.team_sums[fact.project]

    def mark_facts(self, value: Any) -> Any:
        """Return a copy of a response in which the outdated facts are marked, wherever they are."""
        if not (self.documents or self.team_sums):
            return value
        if isinstance(value, Fact):
            return self.mark_fact(value)
        if isinstance(value, list):
            return list(map(self.mark_facts, value))
        if isinstance(value, Struct):
            return structs.replace(value, **{name: self.mark_facts(one) for name, one in structs.asdict(value).items()})
        return value

    def mark_briefing(self, briefing: Briefing, *, has_query: bool) -> Briefing:
        """Write a briefing again, since the caveats and notes count towards its token budget."""
        from cortex.memory.recall import briefings  # other reads do not need them

        facts = [self.mark_fact(briefings.restore_fact(fact)) for fact in briefing.facts]
        if not self.notes and all(labels.SCOPES.issuperset(fact.states) for fact in facts):
            return briefing
        return briefings.rebuild_briefing(briefing, facts, self.notes, has_query=has_query)


def find_outdated(
    settings: Settings, projects: Collection[str] | None, left: Sequence[FollowedSource]
) -> OutdatedFiles:
    """Find what failed in the last imports, and what changed in the sources that are `left` without an import."""
    try:
        listed = check.select_sources(sources.list_sources(settings), projects)
    except Unavailable:
        return OutdatedFiles(notes=[FAILED_NOTE])
    outdated = OutdatedFiles()
    left_ids = {source.id for source in left}
    for source in listed:
        if not holds_projects(settings, source.project):
            continue
        if source.kind == "project" and source.id in left_ids and check.explain_pause(source):
            continue  # the clone is gone, and others keep the documents up to date
        note = {"team": TEAM_NOTE, "project": PROJECT_NOTE}.get(source.kind, FAILED_NOTE)
        failures = sources.read_record(sources.locate_record(settings, source, "state"), _Failures) or _Failures()
        for project in {source.project, failures.shared_project} - {""}:
            outdated.add(structs.replace(source, project=project), failures.outdated, note)
        outdated.notes += [each for each in failures.notes if each not in outdated.notes]
        if failures.team_sums is not None and (settings.url or settings.hub_file.exists()):
            outdated.team_sums.setdefault(source.project, set()).update(failures.team_sums)
        if source.id not in left_ids:
            continue
        if check.explain_pause(source):
            names = [TEAM_FOLDER] if source.kind == "team" else list(sources.read_state(settings, source).files)
            outdated.add(source, names, note)
        else:
            outdated.add(source, _list_edited(settings, source), UNFINISHED_NOTE)
    return outdated


def _list_edited(settings: Settings, source: FollowedSource) -> list[str]:
    stamps = sources.read_record(sources.locate_record(settings, source, "stamps"), Stamps) or Stamps()
    state = sources.read_state(settings, source)
    # Editing a published file does not outdate its facts.
    local = {name: file for name, file in state.files.items() if file.is_private or not state.remote}
    return [name for name, file in local.items() if stamps.has_changed(file.path)] + _list_fetched(source, state)


def _list_fetched(source: FollowedSource, state: SourceState) -> list[str]:
    """List the documents whose published files have changed since the commit that the memory last had."""
    root = check.locate_repository(source)
    if root is None or not (state.remote and state.unshared_range):
        return []
    from cortex.documents.watchlist import checkouts  # these are not needed while nothing changes
    from cortex.settings.document_naming import escape_name

    listing = checkouts.run_git(root, "diff", "--name-only", "--no-renames", "-z", state.unshared_range, "--")
    changed = {escape_name(str(root / name)) for name in os.fsdecode(listing or b"").split("\0")}
    return [name for name, path in state.locate_files().items() if path in changed]


def _list_origins(fact: Fact) -> list[str]:
    """List a fact's id and the files that it may come from. TEAM_FOLDER stands for all team files."""
    from cortex.documents.stored import file_parts  # files are rarely outdated

    source = fact.source or ""
    state = (fact.meta or {}).get(TEAM_META_KEY)
    path = str(state.get("path")) if isinstance(state, dict) else source
    if path.startswith(f"{TEAM_FOLDER}/"):
        return [TEAM_FOLDER, path]
    places = [source.rpartition("#")[0], source.rpartition(":")[0], (fact.key or "").partition("#")[0]]
    return [fact.id, source, fact.thread or "", *places, *file_parts.list_files(fact.meta)]
