"""The kinds of files that Cortex reads. Each writes its statements to disk as a user would."""

import os
import time
from pathlib import Path

from tests.cli.teams import run_git
from tests.model.expected import Statement, write_text
from tests.model.world import World

from cortex.base.system.client_folders import locate_claude_notes


def stamp_exactly(path: Path) -> None:
    """Give a file and its folder the exact time. The file system's own clock may not tell two changes apart."""
    now = time.time_ns()
    for each in (path, path.parent):
        os.utime(each, ns=(now, now))


def create_repository(world: World) -> None:
    if (world.work / ".git").exists():
        return
    run_git(world.work, "init", "--template=", "-b", "main")
    (world.work / ".gitignore").write_text("CLAUDE.local.md\n")
    commit_all(world)


def commit_all(world: World) -> None:
    run_git(world.work, "add", "-A")
    run_git(world.work, "-c", "maintenance.auto=false", "commit", "--allow-empty", "-m", "Change the notes")


class Source:
    """A Markdown file in a followed folder. Each statement is a section."""

    name = "notes"
    is_private = False
    can_move = True
    # True if a sync tool may leave conflict copies in its folder.
    is_synced_folder = True

    def __init__(self, world: World) -> None:
        self.world = world
        self.path = self.locate()
        self.path.parent.mkdir(parents=True, exist_ok=True)

    def locate(self) -> Path:
        return self.world.home / self.name / f"{self.name}.md"

    def start(self) -> None:
        """Tell Cortex about the files."""
        self.world.run_command("import", self.path.parent, "--follow")

    def list_statements(self) -> list[Statement]:
        own = (each for each in self.world.expected.statements if each.origin == self.name and each.in_file)
        return sorted(own, key=lambda statement: statement.number)

    def format_body(self, statement: Statement) -> str:
        return write_text(statement.in_file, "\n" if statement.number % 2 else " ")

    def format_file(self) -> str:
        return "".join(f"## Topic {each.number}\n\n{self.format_body(each)}\n\n" for each in self.list_statements())

    def write(self) -> None:
        self.path.write_text(self.format_file())
        stamp_exactly(self.path)

    def remove(self) -> None:
        self.path.unlink()

    def move(self) -> None:
        self.path = self.path.rename(self.path.with_stem(f"moved{self.world.expected.take_number()}"))

    def publish(self) -> None:
        """Do whatever else a change needs before Cortex must notice it."""


class PrivateNotes(Source):
    name = "diary"
    is_private = True

    def start(self) -> None:
        self.world.run_command("import", self.path.parent, "--follow", "--private")


class ImportedNotes(Source):
    """A folder that is not followed. The user imports it after each change."""

    name = "imported"

    def start(self) -> None:
        self.publish()

    def publish(self) -> None:
        self.world.memory.import_files([str(self.path.parent)], end_missing=True)


class Table(Source):
    """A followed CSV file. Each statement is a row with an id."""

    name = "table"
    added_columns = 0

    def locate(self) -> Path:
        return super().locate().with_suffix(".csv")

    def format_file(self) -> str:
        names = [f"aisle{number}" for number in range(self.added_columns)]
        rows = [["id", *names, "text"]]
        rows += [
            [str(each.number), *["west"] * len(names), write_text(each.in_file)] for each in self.list_statements()
        ]
        return "".join(",".join(row) + "\n" for row in rows)


class RepositorySource(Source):
    """A file in the repository."""

    is_synced_folder = False

    def publish(self) -> None:
        """Push the file if the team's files have brought a remote, because a server gets only published text."""
        if not self.is_private and "team" in self.world.sources:
            run_git(self.world.work, "add", "--all", "--", ".", ":!.cortex")
            run_git(self.world.work, "-c", "maintenance.auto=false", "commit", "--allow-empty", "-m", "Edit the rules")
            run_git(self.world.work, "push", "origin", "main")


class Handbook(RepositorySource):
    """A followed folder in the repository. It moves as a whole, with `git mv`."""

    name = "handbook"

    def locate(self) -> Path:
        create_repository(self.world)
        return self.world.work / "docs" / "handbook.md"

    def start(self) -> None:
        commit_all(self.world)
        self.publish()
        super().start()

    def move(self) -> None:
        folder = self.world.work / f"docs{self.world.expected.take_number()}"
        commit_all(self.world)
        run_git(self.world.work, "mv", str(self.path.parent), str(folder))
        commit_all(self.world)
        self.path = folder / self.path.name


class TrackedRules(RepositorySource):
    """A rule file that `import --discover` finds, and that git tracks."""

    name = "tracked"
    file_name = "AGENTS.md"
    can_move = False

    def locate(self) -> Path:
        create_repository(self.world)
        return self.world.work / self.file_name

    def start(self) -> None:
        commit_all(self.world)
        self.publish()
        self.world.run_command("import", "--discover", "--yes")


class IgnoredRules(TrackedRules):
    name = "ignored"
    file_name = "CLAUDE.local.md"
    is_private = True


class FilePerStatement(Source):
    """A folder in which each statement has its own file."""

    is_synced_folder = False

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.path.mkdir(exist_ok=True)
        self.names: dict[Statement, str] = {}
        self.front_matter: dict[Statement, str] = {}

    def write(self) -> None:
        texts = {}
        for statement in self.list_statements():
            path = self.path / self.names.setdefault(statement, f"note{statement.number}.md")
            texts[path] = self.front_matter.get(statement, "") + self.format_body(statement) + "\n"
        for path in set(self.path.glob("*.md")) - texts.keys():
            path.unlink()
        for path, text in texts.items():
            if not path.exists() or path.read_text() != text:
                path.write_text(text)
                stamp_exactly(path)
        stamp_exactly(self.path)

    def remove(self) -> None:
        for path in self.path.glob("*.md"):
            path.unlink()

    def move(self) -> None:
        for statement in self.list_statements():
            name = f"moved{self.world.expected.take_number()}.md"
            (self.path / self.names[statement]).rename(self.path / name)
            self.names[statement] = name


class MemoryFolder(FilePerStatement):
    """Claude Code's own notes, which the hooks follow."""

    name = "memory"
    is_private = True

    def locate(self) -> Path:
        return locate_claude_notes(self.world.home / ".claude", self.world.work)

    def start(self) -> None:
        self.publish()

    def publish(self) -> None:
        self.world.run_hook("SessionEnd")


class TeamFolder(FilePerStatement):
    """The team's files, which count once they are on the remote's default branch."""

    name = "team"

    def locate(self) -> Path:
        create_repository(self.world)
        return self.world.work / ".cortex" / "team"

    def start(self) -> None:
        remote = self.world.root / "acme" / "shop.git"
        run_git(self.world.root, "init", "--template=", "--bare", "-b", "main", str(remote))
        run_git(remote, "config", "receive.autogc", "false")
        run_git(self.world.work, "remote", "add", "origin", remote.as_uri())
        self.publish()
        self.world.run_command("share", "--follow")

    def publish(self) -> None:
        commit_all(self.world)
        run_git(self.world.work, "push", "origin", "main")


_KINDS = (Source, Table, PrivateNotes, ImportedNotes, TeamFolder, Handbook, TrackedRules, IgnoredRules, MemoryFolder)
SOURCES = {kind.name: kind for kind in _KINDS}
