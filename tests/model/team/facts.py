"""Daily work with facts. Each action runs in any of a person's folders, whichever project it concerns."""

import json
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Any

import pytest
from tests.model.actions.agents import write_turn
from tests.model.actions.registry import team_action
from tests.model.expected import find_markers, write_sentence
from tests.model.invariants import FACTS_MAX, require_absent, require_none, scan_folder
from tests.model.team.audience import check_audience, check_briefing, is_briefed, name_reader, record_edit
from tests.model.team.invariants import UNVERIFIED_MARK, check_project, check_requests, check_rows, sync_device
from tests.model.team.sharing import CLONES, require
from tests.model.team.world import Note, Project, TeamWorld

import cortex
from cortex.hooks import error_log

DESKS = ("ana/shop", "bo/shop", "ana/second", "ana/personal", "bo/personal", "bo/shop")
NAMED = ("shop", "second", "personal", "stock", "user")
# None means the folder's own project.
PROJECTS = (None, None, None, *NAMED)
SCOPES = (*PROJECTS, "all", "all")
RECENT = (0, 0, 1, 2, 3, 5, 8)


def name_project(world: TeamWorld, label: str | None) -> str | None:
    project = world.person.projects.get(label)
    return project and project.usual_name


def expect_refusal(*, is_refused: bool) -> AbstractContextManager[object]:
    return pytest.raises(cortex.CortexError) if is_refused else nullcontext()


def choose_database(world: TeamWorld, project: Project, *, is_private: bool) -> str:
    return world.person.private if is_private or project is world.user else world.person.locate_shared(project)


def _add_note(world: TeamWorld, project: Project, *, is_private: bool = False) -> str:
    """Return the marker of a new fact, and expect the fact unless its server is away."""
    marker = world.expected.create_marker()
    if not is_private:
        world.allow(project, marker)
    if is_private or not world.person.is_cut_off(project):
        world.notes.insert(0, Note(project, {choose_database(world, project, is_private=is_private): marker}))
    return marker


@team_action(weight=6, at=DESKS, project=PROJECTS, is_private=(False, False, True))
def store(world: TeamWorld, at: str, project: str | None, *, is_private: bool) -> None:
    target = world.enter(at).choose_project(project)
    marker = _add_note(world, target, is_private=is_private)
    with expect_refusal(is_refused=world.person.is_cut_off(target) and not is_private):
        fact = world.memory.store(
            write_sentence(marker), project=name_project(world, project), private=is_private or None
        )
        world.ids[world.person.locate(world.notes[0]), marker] = fact.id
        check_audience(world, world.notes[0], fact.audience)


@team_action(weight=2, at=DESKS, first=PROJECTS, second=PROJECTS)
def store_batch(world: TeamWorld, at: str, first: str | None, second: str | None) -> None:
    """Store two facts at once. A batch for several databases may be refused, but only as a whole."""
    desk = world.enter(at)
    targets = [desk.choose_project(label) for label in (first, second)]
    require(not any(map(world.person.is_cut_off, targets)))
    facts = [
        {"content": write_sentence(_add_note(world, target)), "project": name_project(world, label)}
        for target, label in zip(targets, (first, second), strict=True)
    ]
    try:
        batch = world.memory.store_batch(facts)
    except cortex.Invalid:
        if world.notes[0].copies.keys() == world.notes[1].copies.keys():
            raise
        del world.notes[:2]
        return
    for note, fact in zip(reversed(world.notes[:2]), batch.facts, strict=True):
        check_audience(world, note, fact.audience)


@team_action(weight=2, at=DESKS, project=PROJECTS, is_private=(False, False, True))
def import_file(world: TeamWorld, at: str, project: str | None, *, is_private: bool) -> None:
    target = world.enter(at).choose_project(project)
    require(not world.is_hindered(target))
    path = world.name_file(".md")
    path.write_text(write_sentence(_add_note(world, target, is_private=is_private)) + "\n")
    world.notes[0].stays_private = True
    world.memory.import_files([str(path)], project=name_project(world, project), private=is_private)


def can_change(world: TeamWorld, note: Note) -> bool:
    person = world.person
    database = person.locate(note)
    marker = note.copies[database]
    if note.is_episode:
        return False
    if person.role == "device" and database == person.local:  # conflicts between devices are not this model's subject
        hub = world.servers[0]
        return not hub.outage and (not note.was_uploaded or note.copies.get(hub.name) == marker)
    return (database, marker) in world.ids or not world.is_hindered(note.project)


def _pick_note(world: TeamWorld, at: str, recent: int) -> tuple[Note, str]:
    """Return one of the notes that a person sees, and its database."""
    person = world.enter(at).person
    notes = [note for note in world.list_visible(list(person.projects.values())) if can_change(world, note)]
    require(notes)
    note = notes[recent % len(notes)]
    return note, person.locate(note)


def find_id(world: TeamWorld, note: Note, database: str) -> str:
    if (database, note.copies[database]) not in world.ids:
        check_project(world, note.project)
    return world.ids[database, note.copies[database]]


def is_away(world: TeamWorld, database: str) -> bool:
    return any(server.name == database and server.outage for server in world.servers)


def _call_by_id(world: TeamWorld, note: Note, database: str, call: Callable[[], Any]) -> Any:
    """Call in the current folder. If that cannot know the id, repeat the call in the right one, as the hint says."""
    server = world.person.find_server(note.project)
    if server and server.name == database and server is not world.person.find_server(world.desk.project):
        with suppress(cortex.CortexError if world.is_hindered(world.desk.project) else cortex.NotFound):
            return call()
        world.enter(f"{world.person.name}/{'shop' if server is world.servers[0] else 'second'}")
    return call()


def send_change(world: TeamWorld, note: Note, database: str) -> None:
    """Send a device's change of a shared note to its hub, where it replaces the hub's copy."""
    if world.person.role == "device" and database == world.person.local:
        note.copies.pop(world.servers[0].name, None)
        note.was_uploaded = False
        sync_device(world)
        note.was_uploaded = True  # also if it is gone, so that nobody uploads their local copy again


@team_action(weight=4, at=DESKS, recent=RECENT)
def revise(world: TeamWorld, at: str, recent: int) -> None:
    note, database = _pick_note(world, at, recent)
    fact_id = find_id(world, note, database)
    marker = world.expected.create_marker(edits=note.copies[database])
    if database != world.person.private:
        world.allow(note.project, marker)
    with expect_refusal(is_refused=is_away(world, database)):
        _call_by_id(world, note, database, lambda: world.memory.revise(fact_id, content=write_sentence(marker)))
        record_edit(world, note.copies[database], marker)
        note.copies[database] = marker
        world.ids[database, marker] = fact_id
    if world.is_left_behind(note):  # the two texts are separate facts from now on
        world.notes.insert(0, Note(note.project, {database: note.copies.pop(database)}, stays_private=True))
    send_change(world, note, database)


@team_action(weight=2, at=DESKS, recent=RECENT)
def forget(world: TeamWorld, at: str, recent: int) -> None:
    """Forget a fact, and with it the local copy that its upload left."""
    note, database = _pick_note(world, at, recent)
    require(not is_away(world, database))
    fact_id = find_id(world, note, database)
    try:
        _call_by_id(world, note, database, lambda: world.memory.forget(fact_id))
    except cortex.Forbidden as error:  # the model does not know who wrote each revision
        if database in (world.person.local, world.person.private) or "someone else wrote" not in error.message:
            raise
        return
    markers = {note.copies.pop(place) for place in {database, world.person.local} & note.copies.keys()}
    markers |= {each.copies.pop(world.person.local) for each in note.earlier if world.person.local in each.copies}
    send_change(world, note, database)
    require_absent("SURVIVES", markers, scan_folder(world, world.state_folder))


@team_action(weight=2, at=DESKS, recent=RECENT, project=NAMED[:-1])
def move(world: TeamWorld, at: str, recent: int, project: str) -> None:
    """Move a fact. A move between two servers, or between one and this machine, may be refused."""
    note, database = _pick_note(world, at, recent)
    person = world.person
    target = world.desk.choose_project(project)
    require(note.project not in (target, world.user) and not world.is_left_behind(note) and not note.stays_private)
    require(not world.is_hindered(target) and not world.is_hindered(note.project))
    fact_id = find_id(world, note, database)
    try:
        fact = _call_by_id(world, note, database, lambda: world.memory.move_fact(fact_id, target.usual_name))
    except cortex.Invalid, cortex.NotFound:
        if person.find_server(target) is person.find_server(note.project):
            raise
        return
    marker = note.copies.pop(database)
    destination = choose_database(world, target, is_private=database == person.private)
    world.notes.insert(0, Note(target, {destination: marker}, earlier=[note, *note.earlier]))
    world.ids = {key: each for key, each in world.ids.items() if each != fact_id} | {(destination, marker): fact.id}
    if marker in world.unshared:  # it cannot replace the facts of another project
        world.unshared[marker] = set()
    if destination != person.private:
        world.allow(target, marker)
    send_change(world, note, database)


def _choose_scope(world: TeamWorld, at: str, scope: str | None) -> tuple[list[Project], list[str]]:
    """Return the projects that a read must cover, starting with the one whose server it may ask, and its options."""
    desk = world.enter(at)
    person = world.person
    if scope != "all":
        name = name_project(world, scope)
        return [desk.choose_project(scope)], ["--project", name] if name else []
    servers = (None, person.find_server(desk.project))
    others = [each for each in person.projects.values() if person.find_server(each) in servers]
    return [desk.project, *others], ["--all-projects"]


@team_action(weight=5, at=CLONES)
def read_rules(world: TeamWorld, at: str) -> None:
    project = world.enter(at).project
    require(not world.is_hindered(project))
    check_project(world, project)


def _read_json(world: TeamWorld, project: Project, *words: object) -> dict:
    """Run a command that reads. In an outage it must still answer, and say that the result is incomplete."""
    is_cut_off = world.person.is_cut_off(project)
    _, output = world.run_command(*words, "--json", exit_codes=(0, 1) if world.is_hindered(project) else (0,))
    result = json.JSONDecoder().raw_decode(output)[0]
    assert "error" not in result, f"REFUSED: {output}"
    assert result.get("incomplete") or not is_cut_off, f"UNMARKED: {output}"
    return result


@team_action(weight=2, at=DESKS, scope=SCOPES)
def list_facts(world: TeamWorld, at: str, scope: str | None) -> None:
    projects, options = _choose_scope(world, at, scope)
    facts = _read_json(world, projects[0], "list", "--limit", FACTS_MAX, *options)["facts"]
    check_rows(world, [(fact["id"], fact["project"], fact["content"]) for fact in facts], projects, "in a list")


@team_action(at=DESKS, scope=SCOPES)
def export(world: TeamWorld, at: str, scope: str | None) -> None:
    projects, options = _choose_scope(world, at, scope)
    path = world.name_file(".jsonl")
    _read_json(world, projects[0], "export", path, "--include-private", *options)
    records = map(json.loads, path.read_text().splitlines())
    facts = [
        each for each in records if "content" in each and not each.get("valid_until") and not each.get("retired_at")
    ]
    check_rows(world, [(fact["id"], fact["project"], fact["content"]) for fact in facts], projects, "in an export")


@team_action(weight=4, at=DESKS, scope=SCOPES, method=("search", "search", "recall"))
def search(world: TeamWorld, at: str, scope: str | None, method: str) -> None:
    projects, options = _choose_scope(world, at, scope)
    person = world.person
    notes = [note for note in world.list_visible(projects) if not is_away(world, person.locate(note))]
    notes = [note for note in notes if not note.is_episode]
    markers = [note.copies[person.locate(note)] for note in notes[:1]]
    # The query has a note's other words, because its marker may be private.
    query = " ".join([world.create_query(projects[0]), *(write_sentence(each).replace(each, "") for each in markers)])
    if world.is_hindered(projects[0]):
        result = _read_json(world, projects[0], method, query, *options)
    else:
        result = getattr(world.memory, method)(query, project=name_project(world, scope), all_projects=scope == "all")
    check_requests(world)  # a device's read may sync, and learn that the note was changed
    visible = {note.copies[person.locate(note)] for note in world.list_visible(projects)}
    if method == "recall":
        check_briefing(world, repr(result), name_reader(world), "in a recall")
        visible = {marker for marker in visible if is_briefed(world, marker, name_reader(world))}
    require_none(f"LOST in a {method}", visible.intersection(markers) - set(find_markers(repr(result))))


def run_hook(world: TeamWorld, event: str, **fields: str) -> str:
    logged = len(error_log.read_lines(world.state_folder))
    reply = world.call_hook(event, **fields)
    assert UNVERIFIED_MARK not in reply, f"FALSE mark in a hook: {reply}"
    if not any(server.outage for server in world.person.bindings.values()):
        require_none("HOOK", error_log.read_lines(world.state_folder)[logged:])
    return reply


def _check_quotes(world: TeamWorld, reply: str) -> None:
    check_requests(world)  # a device's hook syncs before it imports
    notes = world.list_visible([world.desk.project, world.user])
    visible = {note.copies[world.person.locate(note)] for note in notes}
    require_none("REVIVED in a hook", set(find_markers(reply)) - visible - world.rules)
    check_briefing(world, reply, name_reader(world), "in a hook")


@team_action(weight=2, at=DESKS)
def start_session(world: TeamWorld, at: str) -> None:
    """Check that the briefing has the project's newest private fact, with or without its server."""
    desk = world.enter(at)
    briefing = run_hook(world, "SessionStart", source="startup")
    _check_quotes(world, briefing)
    private = [
        note.copies.get(world.person.private) for note in world.list_visible([desk.project]) if not note.is_episode
    ]
    newest = next(filter(None, private), "")
    assert newest in briefing, f"LOST in the briefing: {newest} is not in {briefing}"


@team_action(at=DESKS)
def send_prompt(world: TeamWorld, at: str) -> None:
    query = write_sentence(world.create_query(world.enter(at).project))
    aside = f"<private>My locker is {world.expected.create_marker()}.</private>"
    _check_quotes(world, run_hook(world, "UserPromptSubmit", prompt=f"Is this still true? {query} {aside}"))


@team_action(at=DESKS)
def end_session(world: TeamWorld, at: str) -> None:
    """Save an episode, which no server may ever receive."""
    marker = _add_note(world, world.enter(at).project, is_private=True)
    world.notes[0].is_episode = True
    transcript = world.name_file(".jsonl")
    lines = write_turn("Rename the flag.", f"The flag is now called {marker}.")
    transcript.write_text("".join(json.dumps(line) + "\n" for line in lines))
    run_hook(world, "SessionEnd", transcript_path=str(transcript))
