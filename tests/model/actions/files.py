"""Actions on the files that Cortex reads: edits, moves, deletions and damage."""

import json
from collections.abc import Callable

from tests.model.actions.registry import Targets, action, select_current, select_statements
from tests.model.expected import Markers, Statement, write_sentence, write_text
from tests.model.invariants import FACTS_MAX, check_files, check_laptop, list_facts, require_none
from tests.model.sources import SOURCES, Source, Table, stamp_exactly
from tests.model.world import World


def select_sources(condition: Callable[[Source], object] = bool) -> Targets:
    """Select among the sources that are not empty."""
    return lambda world: [each for each in world.sources.values() if each.list_statements() and condition(each)]


def _add_entry(world: World, source: Source, sentences: int) -> None:
    statement = world.expected.add_absent(source.name, is_private=source.is_private)
    statement.in_file = tuple(world.expected.create_marker(is_private=source.is_private) for _ in range(sentences))
    world.expected.follow_file(statement)


def _write_source(source: Source) -> None:
    source.world.expected.written.update(statement.in_file for statement in source.list_statements())
    source.write()


def _save_source(source: Source) -> None:
    _write_source(source)
    source.publish()


def start_source(world: World, name: str) -> None:
    source = SOURCES[name](world)
    world.sources[name] = source
    _add_entry(world, source, sentences=1)
    _add_entry(world, source, sentences=2)
    _write_source(source)
    source.start()


@action(lambda world: list(world.sources.values()), weight=3, sentences=(2, 1))
def add_entry(world: World, source: Source, sentences: int) -> None:
    _add_entry(world, source, sentences)
    _save_source(source)


def _is_published(statement: Statement) -> bool:
    """Check whether the user shared this entry of a private file."""
    return (
        SOURCES[statement.origin].is_private
        and not statement.state.is_private
        and statement.state.status != "forgotten"
    )


@action(select_current(lambda each: each.in_file and _is_published(each)), weight=5, version=("private", "shared"))
def edit_published_entry_and_forget(world: World, statement: Statement, version: str) -> None:
    """Edit a private file after sharing its entry. The edit stays private, and `forget` erases both versions."""
    marker = world.expected.create_marker(is_private=True, edits=statement.in_file[-1])
    statement.in_file = (*statement.in_file[:-1], marker)
    _save_source(world.sources[statement.origin])
    edited = [fact.id for fact in world.memory.list_facts(limit=FACTS_MAX) if marker in fact.content]
    assert edited, f"LOST: {marker}"
    check_files(world, world.shared_db)
    world.memory.forget(edited[0] if version == "private" else statement.id)
    world.expected.follow_file(statement)
    world.expected.forget(statement)
    world.decisions += 1


def _is_dismissed_note(statement: Statement) -> bool:
    return statement.origin == "memory" and not statement.is_current


@action(select_statements(lambda each: each.in_file and _is_dismissed_note(each) and not _is_published(each)), weight=4)
def edit_dismissed_note(world: World, statement: Statement) -> None:
    """Let the client extend a note that the user removed. It stays out, or returns whole if its file has moved."""
    added = world.expected.create_marker(is_private=True)
    statement.in_file = (*statement.in_file, added)
    _save_source(world.sources["memory"])
    if any(added in markers for markers in list_facts(world.memory)):
        world.expected.follow_file(statement)
        statement.change(is_private=True)
    check_laptop(world)
    delete_entry(world, statement)


@action(
    select_statements(lambda each: each.in_file and not _is_published(each) and not _is_dismissed_note(each)), weight=5
)
def edit_entry(world: World, statement: Statement) -> None:
    """Rewrite the last sentence of a section, row or note, whatever the user has done to its fact."""
    source = world.sources[statement.origin]
    is_overruled = statement.is_current and statement.state.markers != world.expected.drop_forgotten(statement.in_file)
    marker = world.expected.create_marker(is_private=source.is_private, edits=statement.in_file[-1])
    statement.in_file = (*statement.in_file[:-1], marker)
    world.expected.follow_file(statement)
    statement.change(is_private=source.is_private)
    _save_source(source)
    if is_overruled:
        check_laptop(world)
        asked = [
            each.fact.id for item in world.memory.review(kinds=["changed"], limit=200).items for each in item.facts
        ]
        assert statement.id in asked, "CORRECTION: the file overruled the user, and the review does not ask"


@action(select_statements(lambda each: each.in_file), weight=2)
def delete_entry(world: World, statement: Statement) -> None:
    statement.in_file = ()
    world.expected.follow_file(statement)
    _save_source(world.sources[statement.origin])


def _read_ids(world: World) -> dict[tuple[Markers, str | None], str]:
    """Map each text and key to its fact. A document that gets another name, as it does with a remote, has moved."""
    return {(markers, fact.key): fact.id for markers, fact in list_facts(world.memory).items()}


def _require_same_ids(world: World, before: dict[tuple[Markers, str | None], str]) -> None:
    after = _read_ids(world)
    require_none("NEW ID", (entry for entry in before.keys() & after.keys() if before[entry] != after[entry]))


@action(select_statements(lambda each: each.in_file), weight=2)
def remove_entry_briefly(world: World, statement: Statement) -> None:
    """Delete an entry and bring it back unchanged, as `git revert` does. Its fact keeps its id."""
    source = world.sources[statement.origin]
    before = _read_ids(world)
    text = statement.in_file
    statement.in_file = ()
    _save_source(source)
    list_facts(world.memory)
    statement.in_file = text
    _save_source(source)
    _require_same_ids(world, before)


@action(select_current(lambda each: each.in_file))
def restate_and_delete_entry(world: World, statement: Statement) -> None:
    """Store a file's text by hand, then delete it from the file. The fact must stay."""
    fact = list_facts(world.memory)[statement.state.markers]
    world.memory.store(fact.content, type=fact.type, key=fact.key, private=statement.state.is_private or None)
    statement.change(is_adopted=True)
    delete_entry(world, statement)


@action(select_sources(lambda source: source.can_move), weight=3)
def move_file(world: World, source: Source) -> None:
    source.move()
    stamp_exactly(source.path)
    source.publish()


@action(select_sources(lambda source: source.name != "imported"), weight=2)
def remove_file_briefly(world: World, source: Source) -> None:
    """Take a file away and put it back, as `git stash -u` and `git stash pop` do."""
    before = _read_ids(world)
    source.remove()
    source.publish()
    list_facts(world.memory)
    _save_source(source)
    _require_same_ids(world, before)


@action(select_sources(lambda source: isinstance(source, Table)), weight=4)
def add_column(world: World, table: Table) -> None:
    table.added_columns += 1
    for statement in table.list_statements():
        statement.columns_in_file += 1
        world.expected.follow_file(statement)
    _save_source(table)


@action(select_sources(lambda source: isinstance(source, Table)), weight=4)
def truncate_table(world: World, table: Table) -> None:
    """Cut the file off inside its last sentence, as an interrupted copy does. Then complete it."""
    before = {fact.content for fact in list_facts(world.memory).values()}
    table.path.write_text(table.format_file().rsplit(" ", 2)[0])
    after = {fact.content for fact in list_facts(world.memory).values()}
    assert before == after, f"TRUNCATED: {before ^ after}"
    _save_source(table)


@action(select_sources(lambda source: source.is_synced_folder), damage=("zeros", "conflict markers"))
def damage_file_briefly(world: World, source: Source, damage: str) -> None:
    text = source.format_file()
    other = write_sentence(world.expected.create_marker(is_private=source.is_private))
    conflict = f"<<<<<<< HEAD\n{text}=======\n{other}\n>>>>>>> theirs\n"
    source.path.write_text("\0" * len(text) if damage == "zeros" else conflict)
    check_laptop(world)
    _save_source(source)


@action(
    select_sources(lambda source: source.is_synced_folder),
    suffix=(".sync-conflict-20260102-030405-ABCDEFG", " (Bo's conflicted copy 2026-01-02)"),
)
def add_conflict_copy(world: World, source: Source, suffix: str) -> None:
    marker = source.list_statements()[0].in_file[-1]
    text = source.format_file().replace(marker, world.expected.create_marker(is_private=source.is_private))
    source.path.with_stem(source.path.stem + suffix).write_text(text)
    stamp_exactly(source.path)
    source.publish()


@action(select_sources(lambda source: source.name not in {"team", "memory"}))
def import_again(world: World, source: Source) -> None:
    source.start()


@action()
def import_and_end_document(world: World) -> None:
    statement = world.expected.add("document")
    path = world.name_file(".md")
    path.write_text(write_sentence(statement.state.markers[0]) + "\n")
    world.memory.import_files([str(path)])
    check_laptop(world)
    names = [document.name for document in world.memory.documents().documents if document.name.endswith(path.name)]
    world.memory.end_documents(names=names)
    statement.change(status="dropped")


@action(
    weight=3, method=("delete_project", "delete_project", "forget", "forget_many"), was_private=(False, False, True)
)
def import_erased_document_privately(world: World, method: str, *, was_private: bool) -> None:
    """Import a file into another project, erase it, and import it with `--private`. Its text must stay out."""
    statement = world.expected.add("document", is_private=was_private)
    project = f"archive{statement.number}"
    path = world.name_file(".md")
    path.write_text(write_text(statement.state.markers) + "\n")
    world.memory.import_files([str(path)], project=project, private=was_private)
    fact = list_facts(world.memory)[statement.state.markers]
    if method == "delete_project":
        world.memory.delete_project(project, yes=True)
    elif method == "forget":
        world.memory.forget(fact.id)
    else:
        world.memory.forget_many(ids=[fact.id], project=project, yes=True)
    world.expected.forget(statement)
    world.memory.import_files([str(path)], project=project, private=True)


@action(
    select_current(lambda each: each.origin == "hand" and not each.state.is_private and not each.key),
    when=lambda world: "team" in world.sources,
    weight=6,
)
def share_with_team(world: World, statement: Statement) -> None:
    team = world.sources["team"]
    _, output = world.run_command("share", statement.id, "--json")
    path = world.work / json.JSONDecoder().raw_decode(output)[0]["files"][0]["path"]
    for other in team.list_statements():
        if team.names[other] == path.name:  # a replacement takes over the file of the fact that it replaced
            other.in_file = ()
            other.file_heir = statement
    world.decisions += 1
    statement.origin = team.name
    statement.in_file = statement.state.markers
    statement.change(imported=statement.in_file, is_adopted=False)
    team.names[statement] = path.name
    team.front_matter[statement] = path.read_text().partition(team.format_body(statement))[0]
    team.publish()
