"""Two people and two servers, and where each of their facts is expected.

Ana works for the teams acme and orbit, and connects project by project. Bo works for acme. He connects too, or his
whole machine is a client or a device of that server. Each has a personal project.
"""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.cli.teams import run_git
from tests.model.sandbox import Sandbox
from tests.model.team.repositories import GIT_CONFIG, Clone, Remote
from tests.model.team.server import TeamServer

import cortex

FIRST_RULES = 3


@dataclass(eq=False)
class Project:
    # Its names, oldest first. The last part of each is a word that appears nowhere else.
    names: list[str]
    server: TeamServer | None = None
    remote: Remote | None = None

    @property
    def name(self) -> str:
        return self.names[-1]

    @property
    def usual_name(self) -> str:
        """The name that people type. For a team's project it is that of the repository, even after a rename."""
        return self.names[0] if self.server else self.name


@dataclass(eq=False)
class Note:
    """A fact that somebody stored, and the marker of its text in each database that has it."""

    project: Project
    copies: dict[str, str]
    was_uploaded: bool = False
    is_episode: bool = False
    # True if `connect` makes it private: it comes from an untracked file, or was changed locally after its upload.
    stays_private: bool = False
    # The same fact before it was moved. Its uploader may still have a local copy in the old project.
    earlier: list[Note] = field(default_factory=list)


@dataclass(eq=False)
class Person:
    name: str
    # `connected`, `url` or `device`.
    role: str
    home: Path
    # By the names that scripts use: `shop`, `stock`, `second`, `personal` and `user`.
    projects: dict[str, Project]
    bindings: dict[Project, TeamServer] = field(default_factory=dict)
    keys: dict[TeamServer, str] = field(default_factory=dict)
    # The rules that `connect` may have kept private, because the server awaited `--replace` after a force-push.
    held_rules: set[str] = field(default_factory=set)

    @property
    def local(self) -> str:
        return f"{self.name}'s local database"

    @property
    def private(self) -> str:
        return f"{self.name}'s private database"

    def find_server(self, project: Project) -> TeamServer | None:
        """Return the server that answers this person's requests for a project. A device answers them itself."""
        return None if self.role == "device" else self.bindings.get(project)

    def is_cut_off(self, project: Project) -> bool:
        server = self.find_server(project)
        return server is not None and server.outage is not None

    def locate_shared(self, project: Project) -> str:
        server = self.find_server(project)
        return server.name if server else self.local

    def locate(self, note: Note) -> str | None:
        """Return the database in which this person sees a note, if any."""
        return next((place for place in (self.private, self.locate_shared(note.project)) if place in note.copies), None)


@dataclass(eq=False)
class Desk:
    """A person in one folder. The memory stays open, as that of an MCP server does."""

    person: Person
    project: Project
    folder: Path
    clone: Clone | None
    memory: Any = None
    connect_options: list[str] = field(default_factory=list)

    def choose_project(self, name: str | None) -> Project:
        return self.person.projects.get(name, self.project)

    def close_memory(self) -> None:
        if self.memory is not None:
            self.memory.close()
            self.memory = None


class TeamWorld(Sandbox):
    def __init__(self) -> None:
        super().__init__()
        self.servers: list[TeamServer] = []
        self.projects: list[Project] = []
        self.desks: dict[str, Desk] = {}
        # The most recently used note comes first.
        self.notes: list[Note] = []
        # The id of each marker's fact, by database.
        self.ids: dict[tuple[str, str], str] = {}
        # By marker: each preference's author, the pinned facts, and the ids that a fact replaces once it is shared.
        self.authors: dict[str, str] = {}
        self.pinned: set[str] = set()
        self.unshared: dict[str, set[str]] = {}
        # The markers of all rules in the repositories, and of those that were never pushed to the default branch.
        self.rules: set[str] = set()
        self.drafts: set[str] = set()

    def set_up(self, role: str, layout: str) -> None:
        self.layout = layout
        (self.root / "gitconfig").write_text(GIT_CONFIG)
        self._patch.setenv("GIT_CONFIG_GLOBAL", str(self.root / "gitconfig"))
        self._patch.setattr("cortex.client.client.RETRY_PAUSES_SECONDS", (0,))
        acme = self._start_server("acme")
        orbit = self._start_server("orbit")
        self.user = Project(["user"])
        common = {
            "shop": Project(["acme/shopfront"], acme, Remote(self.root / "git/acme/shopfront.git")),
            "stock": Project(["acme/stockroom"], acme),
            "user": self.user,
        }
        second = Project(["orbit/telescope"], orbit, Remote(self.root / "git/orbit/telescope.git"))
        self.ana = self._add_person(
            "ana", "connected", {**common, "second": second, "personal": Project(["ana/memoirs"])}
        )
        self.bo = self._add_person("bo", role, {**common, "personal": Project(["bo/allotment"])})
        self.enter("bo/shop")
        if role == "url":
            self.state_folder.mkdir(mode=0o700)
            config = self.state_folder / "config.toml"
            config.write_text(f'url = "{acme.url}"\nkey = "{self.bo.keys[acme]}"\n')
            config.chmod(0o600)
            self.memory.enable_private()
        elif role == "device":
            self.memory.set_hub(acme.url, key=self.bo.keys[acme])
        if role != "connected":
            self.bo.bindings = {project: acme for project in self.bo.projects.values() if project is not self.user}

    def _start_server(self, name: str) -> TeamServer:
        server = TeamServer(self.root / name)
        self._cleanup.callback(server.close)
        self.servers.append(server)
        return server

    def _add_person(self, name: str, role: str, projects: dict[str, Project]) -> Person:
        person = Person(name, role, self.root / name, projects)
        person.home.mkdir(exist_ok=True)
        self.projects += [project for project in projects.values() if project not in self.projects]
        for label in ("shop", "second", "personal"):
            if label in projects:
                self.desks[f"{name}/{label}"] = self._create_desk(person, projects[label])
        return person

    def _create_desk(self, person: Person, project: Project) -> Desk:
        desk = Desk(person, project, person.home / project.name.rpartition("/")[2], None)
        self._cleanup.callback(desk.close_memory)
        desk.folder.mkdir()
        if project.remote is None:
            run_git(desk.folder, "init", "--template=")
            run_git(desk.folder, "remote", "add", "origin", self.locate_remote(project.name))
        else:
            person.keys[project.server] = project.server.make_key(name=person.name)
            desk.clone = Clone(project.remote, desk.folder, self.layout)
            if not project.remote.history:
                desk.clone.write(tuple(self.create_rule() for _ in range(FIRST_RULES)))
                self.publish(desk)
        return desk

    def locate_remote(self, project: str) -> str:
        return (self.root / "git" / f"{project}.git").as_uri()

    def enter(self, name: str) -> Desk:
        """Continue as a person in one of their folders, such as `ana/shop`."""
        self.desk = self.desks[name]
        self.person = self.desk.person
        self.home = self.person.home
        self.work = self.desk.folder
        self._patch.setenv("HOME", str(self.home))
        self._patch.setenv("USERPROFILE", str(self.home))
        self._patch.setenv("CORTEX_AGENT", self.person.name)
        self._patch.chdir(self.work)
        return self.desk

    @property
    def memory(self) -> Any:
        if self.desk.memory is None:
            self.desk.memory = cortex.open()
        return self.desk.memory

    def create_rule(self, edits: str | None = None) -> str:
        marker = self.expected.create_marker(edits=edits)
        self.rules.add(marker)
        self.drafts.add(marker)
        return marker

    @property
    def has_documents(self) -> bool:
        """Whether the rules are followed documents, which belong to the project. Each person agrees to team files."""
        return self.layout != ".cortex/team"

    def add_visitor(self, project: Project) -> str:
        """Give one more person a clone of a team's project, and return the name of their desk."""
        name = f"cy{self.expected.take_number()}"
        self._add_person(name, "connected", {"shop": project, "user": self.user})
        return f"{name}/shop"

    def publish(self, desk: Desk, *, is_forced: bool = False) -> None:
        desk.clone.push(is_forced=is_forced)
        self.drafts -= set(desk.clone.rules)

    def allow(self, project: Project, marker: str) -> None:
        """Let a text reach the server to which the current person has bound a project."""
        if server := self.person.bindings.get(project):
            server.allowed.add(marker)

    def create_query(self, project: Project) -> str:
        marker = self.expected.create_marker()
        # A server may have facts in `user` too, so a client with `url` asks it for every project.
        self.allow(self.desk.project if self.person.role == "url" else project, marker)
        return marker

    def is_hindered(self, project: Project) -> bool:
        """Check whether a read of a project would ask a server that is away."""
        return self.person.is_cut_off(self.desk.project if self.person.role == "url" else project)

    def is_left_behind(self, note: Note) -> bool:
        """Check whether the person sees the local copy of an uploaded note, because they have disconnected."""
        return self.person.role == "connected" and note.was_uploaded and self.person.locate(note) == self.person.local

    def list_visible(self, projects: list[Project]) -> list[Note]:
        return [note for note in self.notes if note.project in projects and self.person.locate(note)]

    def record_sync(self) -> None:
        """Expect Bo's device and its hub to have exchanged their new facts and the hub's changes."""
        hub = self.servers[0].name
        for note in self.notes:
            marker = note.copies.pop(self.bo.local, None)
            if marker and not note.was_uploaded:
                note.copies[hub] = marker
            if hub in note.copies:
                note.copies[self.bo.local] = note.copies[hub]
                note.was_uploaded = True
