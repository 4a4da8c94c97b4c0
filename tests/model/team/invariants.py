"""The promises to a team. A failure's message starts with the kind of fault."""

import json
import re
from collections import Counter
from collections.abc import Iterable

from tests.model.expected import find_markers
from tests.model.invariants import FACTS_MAX, require_none
from tests.model.team.repositories import Remote
from tests.model.team.server import TeamServer
from tests.model.team.world import Project, TeamWorld

from cortex.memory.model import Fact
from label_texts import POSSIBLY_OUTDATED

# A fact's id, project and text.
Row = tuple[str, str, str]

UNVERIFIED_MARK = "server not verified"

_USER_PROJECT = re.compile(r'project"?[:=] ?"?user\b')


def _check_request(world: TeamWorld, server: TeamServer, request: str) -> None:
    person = world.person
    bound = [project for project, target in person.bindings.items() if target is server]
    markers = set(find_markers(request))
    published = {marker for each in bound if each.remote for rules in each.remote.history for marker in rules}
    names = [name for each in world.projects if each not in (*bound, world.user) for name in each.names]
    keys = [key for issuer, key in person.keys.items() if issuer is not server]
    faults = {
        "DRAFT": markers & world.drafts,
        "LEAK of a text": markers - server.allowed - published,
        "LEAK of a name": [name for name in names if name.rpartition("/")[2] in request],
        "LEAK of `user`": person.role == "connected" and _USER_PROJECT.findall(request),
        "LEAK of an API key": [key for key in keys if key in request],
        "LEAK without a binding": not bound and "a request",
    }
    for kind, leaked in faults.items():
        assert not leaked, f"{kind}: {person.name} sent {leaked} to {server.name} in\n{request[:1500]}"
    server.received |= markers


def check_requests(world: TeamWorld) -> None:
    """Check what the current person has sent since the last check."""
    for server in world.servers:
        while server.requests:
            request = server.requests.pop(0)
            _check_request(world, server, request)
            if request.startswith("/v1/sync") and not server.outage:  # some commands sync by themselves
                world.record_sync()


def _compare_notes(world: TeamWorld, rows: list[Row], wanted: dict[str, Project], place: str) -> None:
    counts = Counter(marker for _, _, text in rows for marker in find_markers(text))
    require_none(f"DOUBLED {place}", (marker for marker, count in counts.items() if count > 1))
    require_none(f"LOST {place}", wanted.keys() - counts.keys())
    require_none(f"REVIVED {place}", counts.keys() - wanted.keys() - world.rules)
    for _, project, text in rows:
        for marker in wanted.keys() & find_markers(text):
            assert project in wanted[marker].names, f"STRANDED {place}: {marker} is in {project}"


def _list_rules(world: TeamWorld, rows: Iterable[Row], project: Project) -> set[str]:
    return world.rules & {marker for _, name, text in rows if name in project.names for marker in find_markers(text)}


def _check_history(remote: Remote, rules: set[str]) -> None:
    """Check that a server has the rules of exactly one commit, and that this commit only ever advances."""
    if rules == remote.restored and remote.due <= remote.shared:
        return
    remote.restored = None
    matches = [position for position, each in enumerate([(), *remote.history], -1) if set(each) == rules]
    details = f"the server had commit {remote.shared} of {remote.history}, and now has {sorted(rules)}"
    assert matches, f"MIXED: {details}"
    assert matches[-1] >= remote.shared, f"ROLLBACK: {details}"
    assert matches[-1] >= remote.due, f"STALE: commit {remote.due} is due, but {details}"
    before = [
        position for position, each in enumerate(remote.history) if set(each) == set(remote.history[remote.shared])
    ]
    is_descendant = remote.shared < 0 or any(remote.descends(new, old) for new in matches for old in before)
    assert is_descendant, f"REWRITTEN without --replace: {details}"
    remote.shared = next(position for position in matches if position >= max(remote.shared, remote.due))


def expect_restored(world: TeamWorld, project: Project, position: int) -> None:
    """Expect a server to be back at the commit of its backup."""
    remote = project.remote
    remote.restored = _list_rules(world, project.server.list_facts(), project)
    require_none("SURVIVES a restore", remote.restored.difference([(), *remote.history][position + 1]))
    remote.shared = position
    remote.due = position
    remote.may_be_held = remote.was_rewritten


def check_servers(world: TeamWorld) -> None:
    check_requests(world)
    for server in world.servers:
        rows = server.list_facts()
        wanted = {note.copies[server.name]: note.project for note in world.notes if server.name in note.copies}
        _compare_notes(world, rows, wanted, "on the server")
        require_none("RENAMED", {name for _, name, _ in rows} - {project.name for project in world.projects})
        for fact_id, _, text in rows:
            (marker,) = find_markers(text)
            assert marker in server.received, f"UNRECORDED: {marker} arrived in a form that the test cannot read"
            world.ids[server.name, marker] = fact_id
        for project in world.projects:
            if project.remote and project.server is server:
                _check_history(project.remote, _list_rules(world, rows, project))


def expect_published(world: TeamWorld) -> None:
    """After a read in a clone, expect its server to have at least the commit that the clone has fetched."""
    clone = world.desk.clone
    if _keeps_up_to_date(world) and not clone.remote.may_be_held:
        clone.remote.due = max(clone.remote.due, clone.fetched)


def _keeps_up_to_date(world: TeamWorld) -> bool:
    """Check whether a read in the current folder imports the published rules into its server."""
    clone = world.desk.clone
    server = world.person.find_server(world.desk.project)
    if not (server and clone) or server.outage:
        return False
    # A program that has only a server's URL adopts no documents.
    clone.has_adopted |= world.has_documents and world.person.role == "connected" and clone.remote.shared >= 0
    return clone.is_followed or clone.has_adopted


def _check_marks(world: TeamWorld, facts: list[Fact]) -> None:
    """Check that a person gets no rule that is older than their clone, unless it is marked."""
    clone = world.desk.clone
    if not (world.has_documents and _keeps_up_to_date(world)):
        return
    history = clone.remote.history
    older = {marker for rules in history[: clone.fetched] for marker in rules}
    older -= {marker for rules in history[clone.fetched :] for marker in rules}
    older &= _list_rules(world, world.desk.project.server.list_facts(), world.desk.project)
    unmarked = (fact.content for fact in facts if POSSIBLY_OUTDATED not in fact.caveats)
    require_none("UNMARKED older rules", older.intersection(find_markers(" ".join(unmarked))))


def check_rows(world: TeamWorld, rows: list[Row], projects: list[Project], place: str) -> None:
    """Check that the current person got exactly the facts of these projects that they can reach."""
    check_requests(world)
    person = world.person
    rows = [row for row in rows if any(row[1] in project.names for project in projects)]
    if len(projects) > 1 and (asked := person.find_server(projects[0])):
        # A read of all projects also covers those on the current server that this person has not connected.
        unbound = {project.name for project in projects if project not in person.bindings}
        foreign = {fact_id for fact_id, name, _ in asked.list_facts() if name in unbound}
        rows = [row for row in rows if row[0] not in foreign]
    ids = {marker: fact_id for fact_id, _, text in rows for marker in find_markers(text)}
    wanted = {}
    for note in world.list_visible(projects):
        database = person.locate(note)
        if database == person.private or not person.is_cut_off(note.project):
            marker = note.copies[database]
            wanted[marker] = note.project
            world.ids[database, marker] = ids.get(marker)
    _compare_notes(world, rows, wanted, place)
    for project in projects:
        server = person.find_server(project)
        if server and not server.outage:
            _compare_rules(world, rows, project, place)


def _compare_rules(world: TeamWorld, rows: list[Row], project: Project, place: str) -> None:
    """Check that a person sees the server's rules, and besides them at most drafts and rules that it holds back."""
    shared = _list_rules(world, world.person.bindings[project].list_facts(), project)
    seen = _list_rules(world, rows, project)
    require_none(f"LOST rules {place}", shared - seen)
    require_none(f"REVIVED rules {place}", seen - shared - world.drafts - world.person.held_rules)


def _list_rows(world: TeamWorld, project: str | None) -> list[Row]:
    return [(fact.id, fact.project, fact.content) for fact in world.memory.list_facts(project=project, limit=FACTS_MAX)]


def check_project(world: TeamWorld, project: Project) -> None:
    """List a project as the current person, unless its server is away."""
    if world.is_hindered(project):
        return
    is_own = project is world.desk.project
    facts = list(world.memory.list_facts(project=None if is_own else project.usual_name, limit=FACTS_MAX))
    check_rows(world, [(fact.id, fact.project, fact.content) for fact in facts], [project], "in a list")
    if is_own:
        _check_marks(world, facts)
        expect_published(world)


def sync_device(world: TeamWorld) -> None:
    if world.person.role == "device":
        result = world.memory.sync_hub()
        assert result.ok, f"SYNC: {result}"
        check_requests(world)


def read_history_state(world: TeamWorld) -> str:
    """Return what the current clone makes of its server's history."""
    _, output = world.run_command("status", "--json", exit_codes=(0, 1))
    return json.JSONDecoder().raw_decode(output)[0]["sharing"]["history"]["state"]


def _check_no_alarm(world: TeamWorld) -> None:
    server = world.person.find_server(world.desk.project)
    if server and world.person.role == "connected":
        state = read_history_state(world)
        assert state == "ok" or (state == "restored" and server.was_restored), f"FALSE {state}: {server.name} is honest"


def check_at_end(world: TeamWorld) -> None:
    """End the outages, and check that everyone has all their facts and that the newest rules arrive."""
    for server in world.servers:
        server.end_outage()
    for name in world.desks:
        desk = world.enter(name)
        sync_device(world)
        if desk.clone is None:
            for project in (desk.project, world.user, world.person.projects["stock"]):
                check_project(world, project)
        else:
            desk.clone.fetch()
            check_project(world, desk.project)
            sync_device(world)
            if desk.clone.is_followed and desk.project in world.person.bindings and not desk.clone.remote.may_be_held:
                desk.clone.remote.due = desk.clone.fetched
            if world.person.role == "device":
                _compare_rules(world, _list_rows(world, None), desk.project, "on the device")
            _check_no_alarm(world)
        check_servers(world)
