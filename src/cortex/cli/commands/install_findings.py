"""The notes and past sessions that `cortex install` finds for the current project, and their import."""

import re
from contextlib import closing, suppress
from functools import cached_property

import apsw

from cortex.base.system.invocation import get_current_folder
from cortex.cli import background_embedding, terminal
from cortex.cli.commands import install_parts
from cortex.cli.commands.import_discover import NoteSearch
from cortex.cli.commands.import_leftovers import shorten_path
from cortex.cli.commands.install_plan import Plan
from cortex.cli.commands.install_results import History, ImportedNotes
from cortex.cli.progress import show_progress
from cortex.cli.run import call_operation
from cortex.db.connect import connect_reader
from cortex.documents.formats import discovery
from cortex.errors import CortexError
from cortex.hooks import events
from cortex.integrations import past_sessions
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.projects.project_location import locate_project
from cortex.ops.consistency import suspend_following
from cortex.sessions.kept import turns
from cortex.settings import Settings, known_folders, off_switch

# The example query is chosen among this many facts or prompts, and has a number of words in this range.
_EXAMPLE_CANDIDATES = 100
_EXAMPLE_WORDS = range(3, 11)
_CLAUSE_END = re.compile(r"[.?!;]\s|\s\(|\n")
_WORD = re.compile(r"\w+(?:[-.']\w+)*")


class Findings:
    """The project's notes and past sessions. Each search runs when it is first needed."""

    def __init__(self, plans: list[Plan]) -> None:
        # Clients may differ in their database or project.
        self._targets = list({_identify_memory(plan): plan.settings for plan in plans}.values())
        self._folder = get_current_folder()
        self._sessions: dict[int, past_sessions.PastSessions] = {}

    @cached_property
    def project(self) -> str:
        return locate_project(self._targets[0], self._folder).name

    @cached_property
    def notes(self) -> list[NoteSearch]:
        return [NoteSearch(target, with_client_notes=False) for target in self._targets]

    @cached_property
    def note_names(self) -> dict[str, bool]:
        """The short paths of the files to import, each with whether it is a rule file."""
        try:
            return self.notes[0].list_names()
        except CortexError as error:  # the clients can be connected while a server is down
            terminal.note([f"note: cannot look for notes: {terminal.one_line(str(error))}"])
            return {}

    def follows_notes(self) -> bool:
        return bool(self.note_names) and all(search.followed.is_followed for search in self.notes)

    def count_other_markdown(self) -> int:
        return sum(each.files for each in self.notes[0].list_other_markdown()) if self.note_names else 0

    @cached_property
    def session_count(self) -> int:
        if known_folders.find_checkout(self._folder) is None or off_switch.find_origin(self._folder):
            return 0
        return len({file.path for target in self._targets for file in self._find_sessions(target).files})

    def _find_sessions(self, target: Settings) -> past_sessions.PastSessions:
        place = self._targets.index(target)
        if place not in self._sessions:
            bound = events.bind_folder(target, self._folder)
            self._sessions[place] = past_sessions.find_past_sessions(bound, self._folder)
        return self._sessions[place]

    def import_notes(self, *, embeds: bool) -> ImportedNotes:
        """Import and follow the rule files and notes. The clients are already connected, so errors become problems."""
        imported = ImportedNotes()
        try:
            for search in self.notes:
                result = search.import_and_follow(embeds=embeds)
                imported.files += len(result.files)
                imported.facts += sum(each.file.stored + each.file.revised for each in result.files)
                imported.problems += result.list_problems()
                imported.notes += search.list_warnings()
                if not result.files:
                    imported.notes += [f"{shorten_path(each.path)}: {each.reason}" for each in result.passed_over[:1]]
            # Recorded last, so that a failed import is offered again, but notes that the user ends later are not.
            install_parts.record_decision(self._targets[0].home, "notes", self.project)
        except CortexError as error:
            imported.problems.append(f"cannot import the notes: {error}")
        return imported

    def keep_history(self, plans: list[Plan], *, embeds: bool) -> History:
        """Keep the project's existing sessions in the memories of these plans."""
        history = History()
        wanted = set(map(_identify_memory, plans))
        for target in self._targets:
            if (target.db, target.project) not in wanted:
                continue
            try:
                past = self._find_sessions(target)
                bound = events.bind_folder(target, self._folder)
                with show_progress() as progress:
                    kept = past_sessions.keep_past_sessions(bound, self._folder, past, progress, embeds=embeds)
            except CortexError as error:
                history.problems.append(f"cannot keep the existing sessions: {error}")
                continue
            history.sessions += kept.sessions
            history.turns += kept.turns
            history.problems += [problem for problem in kept.problems if problem not in history.problems]
            history.notes += [note for note in kept.notes if note not in history.notes]
        return history

    def can_embed_later(self) -> bool:
        return all(map(background_embedding.is_possible, self._targets))

    def embed_later(self) -> set[str]:
        return {background_embedding.start(target) for target in self._targets}

    def choose_query(self) -> str | None:
        """Return a search that finds something of the user's. A rule file comes last, since its client has it."""
        with suppress(CortexError, apsw.Error):  # the example is optional, and `cortex doctor` reports the fault
            notes, rules = self._list_headings(self._targets[0])
            for texts in (notes, self._list_prompts(self._targets[0]), rules):
                phrases = (_WORD.findall(_CLAUSE_END.split(text.strip(), 1)[0]) for text in texts)
                if fitting := [words for words in phrases if len(words) in _EXAMPLE_WORDS]:
                    fullest = max(fitting, key=len)
                    return " ".join(fullest)
        return None

    def _list_headings(self, settings: Settings) -> tuple[list[str], list[str]]:
        """Return some headings of notes, and some of rule files."""
        notes: list[str] = []
        rules: list[str] = []
        request = ListFacts(project=self.project, limit=_EXAMPLE_CANDIDATES)
        with suspend_following():  # the files were imported a moment ago
            page = call_operation(settings, request)
        for fact in page.facts:
            if isinstance(path := (fact.meta or {}).get("path"), list) and path:
                kind = discovery.classify_path((fact.source or "").rpartition("#")[0])
                (notes if kind in {None, *discovery.PASSIVE_KINDS} else rules).append(str(path[-1]))
        return notes, rules

    def _list_prompts(self, settings: Settings) -> list[str]:
        if not settings.private_db.exists():
            return []
        with closing(connect_reader(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            return turns.list_opening_prompts(tx, self.project, _EXAMPLE_CANDIDATES)


def _identify_memory(plan: Plan) -> tuple[object, ...]:
    return plan.settings.db, plan.settings.project
