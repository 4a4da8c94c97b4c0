"""The promises that must hold after every action. A failure's message starts with the kind of fault."""

import os
import re
from collections import Counter
from collections.abc import Container, Iterable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from tests.model.expected import MARKER, MARKER_CHARS, Markers, State, Statement, find_markers, write_text
from tests.model.sandbox import Sandbox
from tests.model.world import World

import cortex
from cortex.db.connect import connect_reader
from cortex.memory.model import Fact
from cortex.sessions.kept.kept_sessions import hide_prompts
from stored_state import list_kinds

FACTS_MAX = 500

_RAW_MARKER = re.compile(MARKER.pattern.encode())
# The databases that a restore replaced. `forget` must not change them: one may be the only copy of something else.
_KEPT_COPY = re.compile(r"\.bak$|\.damaged-\d+")


def require_none(kind: str, faults: Iterable[object]) -> None:
    if listed := sorted(map(str, faults)):
        raise AssertionError(f"{kind}: {', '.join(listed)}")


def identify_fact(fact: Fact) -> Markers:
    # A saved session's title and problem may quote a prompt from which a fact was learned.
    markers = find_markers(hide_prompts(fact.content) if fact.type == "episode" else fact.content)
    return markers[:1] if fact.type == "episode" else markers  # an episode may go on to quote a lesson


def list_facts(memory: Any, *, may_overlap: bool = False, may_repeat: Container[str] = ()) -> dict[Markers, Fact]:
    """Return the current facts, except patterns, which only quote episodes."""
    facts = [fact for fact in memory.list_facts(all_projects=True, limit=FACTS_MAX) if fact.type != "pattern"]
    counts = Counter(marker for fact in facts for marker in identify_fact(fact))
    if may_overlap:  # only equal statements count
        counts = Counter(" ".join(identify_fact(fact)) for fact in facts)
    require_none(
        "DOUBLED",
        (marker for marker, count in counts.items() if count > 1 and marker.partition(" ")[0] not in may_repeat),
    )
    require_none("FRAGMENT", (fact.content for fact in facts if not identify_fact(fact)))
    return {identify_fact(fact): fact for fact in facts}


def check_texts(world: World, facts: dict[Markers, Fact], place: str) -> None:
    """Check that a fact from an entry or a correction has a text that someone wrote, without forgotten sentences."""
    texts = set(map(world.expected.drop_forgotten, world.expected.written))
    known = {marker for markers in texts for marker in markers}
    for markers, fact in facts.items():
        if known.intersection(markers):
            is_written = markers in texts and write_text(markers) in " ".join(fact.content.split())
            assert is_written, f"UNWRITTEN{place}: {fact.content}"


def compare_facts(world: World, facts: dict[Markers, Fact], statements: list[Statement], place: str = "") -> None:
    check_texts(world, facts, place)
    wanted = {statement.state.markers: statement for statement in statements}
    extra = [facts[markers].content for markers in facts.keys() - wanted.keys()]
    lost = wanted.keys() - facts.keys()
    require_none(f"LOST{place}", (f"{markers} from {wanted[markers].origin} (unexpected: {extra})" for markers in lost))
    require_none(f"REVIVED{place}", extra)
    for markers, statement in wanted.items():
        fact = facts[markers]
        project = "user" if statement.is_personal else world.project
        assert fact.pinned == statement.state.is_pinned, f"PIN{place}: {markers} has pinned={fact.pinned}"
        assert fact.project == project, f"STRANDED{place}: {markers} is in {fact.project}, not in {project}"


def _scan_file(world: Sandbox, path: Path) -> set[str]:
    """Read a whole file, but search only its end if it starts with the bytes of the last scan. Comparing is faster."""
    content = path.read_bytes()
    scanned, markers = world.scans.get(path, (b"", set()))
    start = max(0, len(scanned) - MARKER_CHARS)
    if not content.startswith(scanned):
        start = 0
        markers = set()
    markers = markers | {marker.decode() for marker in set(_RAW_MARKER.findall(content, start))}
    world.scans[path] = content, markers
    return markers


def scan_folder(world: Sandbox, folder: Path, *, with_copies: bool = False) -> dict[Path, set[str]]:
    """Return the markers in the raw bytes of every file. It does not ask Cortex which files it has."""
    markers = {}
    for parent, _, names in os.walk(folder):
        for path in (Path(parent, name) for name in names if with_copies or not _KEPT_COPY.search(name)):
            with suppress(FileNotFoundError):  # a temporary file of a background thread
                markers[path] = _scan_file(world, path)
    return markers


def require_absent(kind: str, markers: set[str], files: dict[Path, set[str]]) -> None:
    require_none(kind, (f"{marker} in {path.name}" for path, present in files.items() for marker in markers & present))


def check_files(world: World, database: Path, place: str = "") -> None:
    files = scan_folder(world, database.parent)
    shared = {path: markers for path, markers in files.items() if path.name in {database.name, f"{database.name}-wal"}}
    require_absent(f"LEAK{place}", world.expected.private, shared)
    require_absent(f"SURVIVES{place}", world.expected.forgotten, files)


def check_server_files(world: World) -> None:
    files = scan_folder(world, world.server.folder)
    require_absent("LEAK to the server", world.expected.private, files)
    require_absent("SURVIVES on the server", world.expected.forgotten, files)


def _matches_facts(state: State, statement: Statement, facts: dict[Markers, Fact]) -> bool:
    if state.status != "current":
        return statement.state.markers not in facts
    return state.markers in facts and facts[state.markers].pinned == state.is_pinned


def check_laptop(world: World) -> None:
    facts = list_facts(world.memory)
    for statement in world.expected.statements:
        matching = (state for state in statement.alternatives if _matches_facts(state, statement, facts))
        statement.state = next(matching, statement.state)
        statement.alternatives.clear()
    compare_facts(world, facts, world.expected.list_current())
    check_files(world, world.shared_db)
    if world.is_client:
        assert not world.shared_db.exists(), "STRANDED: a client created a shared database"
        check_server_files(world)
    for statement in world.expected.list_current():
        fact_id = facts[statement.state.markers].id
        statement.change(ids=(*(each for each in statement.state.ids if each != fact_id), fact_id))


def sync_hub(world: World) -> None:
    if not world.is_device:
        return
    result = world.memory.sync_hub()
    assert result.ok, f"SYNC: {result}"


def sync_and_check(world: World) -> None:
    """Sync a device, and check that the server has exactly the shared facts."""
    assert world.server is not None
    sync_hub(world)
    check_laptop(world)
    if world.is_device and world.memory.hub_status(offline=True).to_send:  # the read imported changed files
        sync_hub(world)
    shared = [statement for statement in world.expected.list_current() if not statement.state.is_private]
    compare_facts(world, list_facts(world.colleague), shared, " on the server")
    check_server_files(world)


def check_quotes(world: World, text: str, place: str) -> None:
    """Check that a text for an agent quotes only current statements."""
    allowed = {marker for statement in world.expected.list_current() for marker in statement.state.markers}
    for statement in world.expected.statements:
        if statement.origin in {"lesson", "episode"}:  # episodes and patterns quote them until they are forgotten
            allowed |= statement.state.history
        elif statement.origin == "learned" and statement.quoted_by is not None:  # its prompt is the episode's title
            allowed |= set(statement.proposal[1:]) - world.expected.forgotten
    require_none(f"REVIVED in {place}", set(find_markers(text)) - allowed)


def check_records(world: World) -> None:
    """Check that each kind of state record is in the database that the reference names."""
    for database, path in (("shared", world.shared_db), ("private", world.private_db)):
        if path.exists():
            foreign = [kind for kind in list_kinds() if kind.database not in (database, "both")]
            with closing(connect_reader(path, busy_timeout_ms=60_000)) as tx:
                require_none(
                    f"MISPLACED in the {database} database", [kind.name for kind in foreign if kind.exists(tx)]
                )


def check_at_end(world: World) -> None:
    """Run the checks that are too slow for every step."""
    if world.server is not None:
        sync_and_check(world)
        require_none("LEDGER on the server", world.colleague.verify().findings)
    check_records(world)
    report = world.memory.verify()
    assert report.ok, f"LEDGER: {report.findings}"
    export = world.name_file(".jsonl")
    if not world.memory.export_facts(str(export), all_projects=True).facts:
        require_none("LOST in the export", world.expected.list_current())
        return
    require_none("SURVIVES in the export", world.expected.forgotten & set(find_markers(export.read_text())))
    database = world.root / "copy" / "copy.db"
    with cortex.open(database, home=database.parent) as copy:
        copy.import_files([str(export)], all_projects=True)
        compare_facts(world, list_facts(copy), world.expected.list_current(), " in the export")
        check_files(world, database, " in the export")
