"""Actions that decide what is shared: git, connections, syncs, outages, restores and renames."""

from tests.cli.teams import run_git
from tests.model.actions.registry import NothingToDoError, team_action
from tests.model.team.invariants import (
    check_project,
    check_requests,
    check_servers,
    expect_published,
    expect_restored,
    sync_device,
)
from tests.model.team.server import TeamServer
from tests.model.team.world import Project, TeamWorld

from cortex.memory.ops.facts.projects import RenameProject

CLONES = ("ana/shop", "bo/shop", "ana/shop", "bo/shop", "ana/second")
# Ana pushes and pulls more often, so Bo's clone usually lags.
BUSY_CLONES = ("ana/shop", "ana/shop", "ana/shop", "bo/shop", "ana/second")
CHANGES = ("edit", "edit", "add", "delete")
FOLLOW_COMMANDS = {
    "AGENTS.md": ("import", "--discover", "--yes"),
    "docs": ("import", "docs", "--follow"),
    ".cortex/team": ("share", "--follow"),
}


def require(condition: object) -> None:
    if not condition:
        raise NothingToDoError


def _change_rules(world: TeamWorld, change: str, section: int) -> None:
    rules = list(world.desk.clone.rules)
    section %= len(rules)
    if change == "edit":
        rules[section] = world.create_rule(edits=rules[section])
    elif change == "delete" and len(rules) > 1:
        del rules[section]
    else:
        rules.append(world.create_rule())
    world.desk.clone.write(tuple(rules))


@team_action(
    weight=4, at=CLONES, kind=("uncommitted", "unpushed", "branch", "pushed branch"), change=CHANGES, section=(0, 1)
)
def draft(world: TeamWorld, at: str, kind: str, change: str, section: int) -> None:
    clone = world.enter(at).clone
    if kind in {"branch", "pushed branch"}:
        run_git(clone.path, "checkout", "-b", f"idea{world.expected.take_number()}")
    _change_rules(world, change, section)
    if kind != "uncommitted":
        clone.commit()
    if kind == "pushed branch":
        run_git(clone.path, "push", "--set-upstream", "origin", "HEAD")


@team_action(weight=4, at=BUSY_CLONES, change=CHANGES, section=(0, 1))
def push(world: TeamWorld, at: str, change: str, section: int) -> None:
    """Publish the clone's draft, or else a new change."""
    desk = world.enter(at)
    if desk.clone.pulled < desk.clone.remote.newest:
        desk.clone.pull()
    if not desk.clone.has_draft:
        _change_rules(world, change, section)
    world.publish(desk)


@team_action(when=lambda world: world.has_documents, at=BUSY_CLONES, change=CHANGES, section=(0, 1))
def force_push(world: TeamWorld, at: str, change: str, section: int) -> None:
    desk = world.enter(at)
    desk.clone.pull()
    _change_rules(world, change, section)
    world.publish(desk, is_forced=True)


@team_action(when=lambda world: world.has_documents, weight=3, at=CLONES)
def replace(world: TeamWorld, at: str) -> None:
    """Run the command that the warning after a force-push names."""
    desk = world.enter(at)
    remote = desk.clone.remote
    require(remote.may_be_held and remote.shared >= 0 and world.person.find_server(desk.project))
    require(not desk.project.server.outage)
    desk.clone.fetch()
    command = FOLLOW_COMMANDS[world.layout] if desk.clone.is_followed else ("import", "--refresh")
    world.run_command(*command, "--replace")
    world.person.held_rules.difference_update(*remote.history)
    remote.shared = remote.newest
    remote.due = remote.newest
    remote.may_be_held = False
    remote.restored = None


@team_action(when=lambda world: world.has_documents, at=CLONES, change=CHANGES)
def restore_server(world: TeamWorld, at: str, change: str) -> None:
    """Back up a server, publish and import a change, and lose it in a restore. That may be the first import."""
    desk = world.enter(at)
    server = desk.project.server
    remote = desk.clone.remote
    # A device would send the lost entries to its hub again, which the tests of sync cover.
    require(desk.project in world.person.bindings and not server.outage)
    require(world.bo.role != "device" or server not in world.bo.keys)
    backup = server.back_up(world.name_file(".db"))
    shared = remote.shared
    push(world, at, change, 0)
    if shared < 0:
        follow(world, at)
    check_project(world, desk.project)
    check_servers(world)
    server.restore(backup)
    expect_restored(world, desk.project, shared)


@team_action(when=lambda world: world.has_documents)
def import_and_leave(world: TeamWorld) -> None:
    """Let a third person be the first to import the rules, and never return."""
    project = world.ana.projects["shop"]
    require(project.remote.shared < 0 and len(project.names) == 1 and not project.server.outage)
    at = world.add_visitor(project)
    connect(world, at, has_pattern=False)
    follow(world, at)
    check_servers(world)
    world.desks.pop(at).close_memory()
    world.enter("ana/shop")


@team_action(weight=2, at=("bo/shop", "ana/shop"))
def fetch(world: TeamWorld, at: str) -> None:
    clone = world.enter(at).clone
    require(clone.fetched < clone.remote.newest)
    clone.fetch()


@team_action(weight=2, at=CLONES)
def pull(world: TeamWorld, at: str) -> None:
    clone = world.enter(at).clone
    require(clone.has_draft or clone.pulled < clone.remote.newest)
    clone.pull()


@team_action(at=CLONES)
def follow(world: TeamWorld, at: str) -> None:
    desk = world.enter(at)
    require(not world.person.is_cut_off(desk.project))
    is_behind = desk.clone.fetched < desk.clone.remote.newest or desk.clone.remote.may_be_held
    must_wait = desk.project in world.person.bindings and (is_behind or desk.project.server.outage)
    world.run_command(*FOLLOW_COMMANDS[world.layout], exit_codes=(0, 1) if must_wait else (0,))
    desk.clone.is_followed = True
    expect_published(world)


def _upload(world: TeamWorld, project: Project) -> None:
    world.person.bindings[project] = project.server
    for note in world.notes:
        marker = note.copies.get(world.person.local)
        if note.project is not project or marker is None or note.was_uploaded:
            continue
        if note.stays_private:
            note.copies = {world.person.private: marker}
        else:
            note.copies[project.server.name] = marker
            note.was_uploaded = True
            world.allow(project, marker)


@team_action(weight=5, at=CLONES, has_pattern=(False, True))
def connect(world: TeamWorld, at: str, *, has_pattern: bool) -> None:
    desk = world.enter(at)
    person = world.person
    server = desk.project.server
    require(person.role == "connected" and desk.project not in person.bindings and not server.outage)
    options = ["--projects", f"{server.name}/*"] if has_pattern else []
    # A clone that is behind connects, but may report that its files were not imported.
    may_wait = desk.clone.fetched < desk.clone.remote.newest or desk.clone.remote.may_be_held
    exit_codes = (0, 1) if may_wait else (0,)
    world.run_command("connect", server.url, "--key", person.keys[server], "--yes", *options, exit_codes=exit_codes)
    for project in person.projects.values():
        if project is desk.project or (has_pattern and project.server is server):
            _upload(world, project)
    if desk.clone.remote.may_be_held:
        person.held_rules.update(desk.clone.rules)
    desk.connect_options = options
    if world.layout == ".cortex/team":  # these files are shared with a server only on request
        desk.clone.is_followed = False
    check_project(world, desk.project)


@team_action(at=CLONES)
def disconnect(world: TeamWorld, at: str) -> None:
    desk = world.enter(at)
    person = world.person
    require(person.role == "connected" and desk.project in person.bindings)
    server = desk.project.server
    withdrawn = [
        note
        for note in world.notes
        if note.was_uploaded and person.bindings.get(note.project) is server
        if note.copies.get(person.local) not in (None, note.copies.get(server.name))
    ]
    require(not (withdrawn and server.outage))  # the result would depend on the time of the last check
    world.run_command("disconnect", *desk.connect_options, exit_codes=(0, 1) if server.outage else (0,))
    for note in withdrawn:
        del note.copies[person.local]
    check_requests(world)
    desk.clone.has_adopted = False
    person.bindings = {project: each for project, each in person.bindings.items() if each is not desk.project.server}
    check_project(world, desk.project)


@team_action(when=lambda world: world.bo.role == "device" and not world.servers[0].outage, weight=4)
def sync(world: TeamWorld) -> None:
    world.enter("bo/shop")
    sync_device(world)


@team_action(server=(0, 0, 1), kind=("refusing", "rejecting"))
def start_outage(world: TeamWorld, server: int, kind: str) -> None:
    require(not world.servers[server].outage)
    world.servers[server].start_outage(kind)


@team_action(lambda world: [server for server in world.servers if server.outage], weight=8)
def end_outage(world: TeamWorld, server: TeamServer) -> None:
    server.end_outage()


@team_action(label=("shop", "second"))
def rename_on_server(world: TeamWorld, label: str) -> None:
    """Rename a team's project as its admin. The clones keep their remote, and thus the old name."""
    project = world.ana.projects[label]
    require(any(name == project.name for _, name, _ in project.server.list_facts()))
    name = f"{project.names[0]}{world.expected.take_number()}"
    project.server.call(RenameProject(old=project.name, new=name))
    project.names.append(name)


@team_action(at=("ana/personal", "ana/shop"))
def rename_personal(world: TeamWorld, at: str) -> None:
    """Rename Ana's personal project, and its repository with it."""
    world.enter(at)
    desk = world.desks["ana/personal"]
    project = desk.project
    require(world.list_visible([project]))
    name = f"{project.names[0]}{world.expected.take_number()}"
    world.memory.rename_project(project.name, name)
    project.names.append(name)
    desk.close_memory()
    run_git(desk.folder, "remote", "set-url", "origin", world.locate_remote(name))
    world.enter("ana/personal")
    check_project(world, project)


@team_action(at=CLONES)
def search_in_fork(world: TeamWorld, at: str) -> None:
    """Point a clone at a fork for one search, which must not rename the team's project."""
    desk = world.enter(at)
    require(desk.project in world.person.bindings and not desk.project.server.outage)
    run_git(desk.folder, "remote", "set-url", "origin", world.locate_remote("someone/fork"))
    world.run_command("search", world.create_query(desk.project))
    run_git(desk.folder, "remote", "set-url", "origin", desk.clone.remote.path.as_uri())
