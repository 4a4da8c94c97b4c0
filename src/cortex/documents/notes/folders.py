"""The memory folders of Claude Code and Codex as followed sources. They are only read."""

import os
from pathlib import Path

from msgspec import Struct

from cortex.base.system import client_folders
from cortex.documents.formats import conflict_markers
from cortex.documents.notes import MemoryFolder
from cortex.documents.watchlist import check, sources
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.documents.watchlist.stamps import Stamps
from cortex.settings import Settings, project_detection
from cortex.settings.document_naming import escape_name

MEMORY_FILES_MAX = 500
MEMORY_DEPTH_MAX = 3
# Files with raw material, procedures and change requests. The clients copy what is worth keeping into the other files.
_RAW_NAMES = frozenset(
    {"logs", "rollout_summaries", "skills", "extensions", "raw_memories.md", "phase2_workspace_diff.md"}
)


class MemoryListing(Struct):
    """The Markdown files of a folder, with their sizes and times. The contents of `unread` paths are unknown."""

    files: dict[Path, tuple[int, int]] = {}
    folders: list[Path] = []
    unread: dict[Path, str] = {}


def find_folders(folder: Path, client: str) -> list[MemoryFolder]:
    home = project_detection.find_user_home()
    if home is None:
        return []
    locations = client_folders.locate_client_folders(home)
    claude = locations["claude"] or home
    codex = locations["codex"] or home
    root = find_root(folder)
    moved = _read_project_setting(home, folder, root)
    subagent_folders = _find_subagent_folders(root, claude)
    # A repository could name any folder or bring its own notes, so Claude Code must run there or trust it.
    if (
        (moved is not None or subagent_folders)
        and client != "claude-code"
        and not _is_trusted(locations["claude-state"] or home, folder, root)
    ):
        moved = None
        subagent_folders = []
    candidates = [
        (
            "claude-code",
            moved
            or client_folders.read_moved_notes(claude / "settings.json", home)
            or client_folders.locate_claude_notes(claude, root),
        ),
        *(("claude-code", path) for path in subagent_folders),
        ("codex", codex / "memories"),
        ("codex", codex / "memories_v2"),
    ]
    found = [MemoryFolder(owner, str(path)) for owner, path in candidates]
    found.append(MemoryFolder("claude-code", str(claude / "agent-memory"), is_personal=True))
    return [each for each in found if os.access(each.path, os.F_OK)]


def _find_subagent_folders(root: Path, claude: Path) -> list[Path]:
    """Return a repository's folders for the notes of subagents. Links are skipped, since they could lead anywhere."""
    paths = [root / ".claude" / name for name in ("agent-memory", "agent-memory-local")]
    existing = [path for path in paths if os.access(path, os.F_OK) and project_detection.resolve_path(path) == path]
    # In the home folder, the first of them is the user's own.
    return [path for path in existing if path != project_detection.resolve_path(claude / "agent-memory")]


def find_root(folder: Path) -> Path:
    checkout = project_detection.find_checkout(folder, home=project_detection.find_user_home() or Path(folder.anchor))
    return checkout.root if checkout else project_detection.resolve_path(folder)


def _read_project_setting(home: Path, folder: Path, root: Path) -> Path | None:
    names = ("settings.local.json", "settings.json")
    paths = [place / ".claude" / name for name in names for place in dict.fromkeys((folder, root)) if place != home]
    return next(filter(None, (client_folders.read_moved_notes(path, home) for path in paths)), None)


def _is_trusted(state: Path, *places: Path) -> bool:
    projects = client_folders.read_settings(state / ".claude.json").get("projects")
    entries = [projects.get(place.as_posix()) for place in places] if isinstance(projects, dict) else []
    return any(isinstance(entry, dict) and entry.get("hasTrustDialogAccepted") is True for entry in entries)


def list_folder(folder: Path) -> MemoryListing:
    listing = MemoryListing()
    waiting = [(folder, 1)]
    for place, depth in waiting:  # the list grows as subfolders are found
        listing.folders.append(place)
        try:
            with os.scandir(place) as scan:
                entries = [entry for entry in scan if not (entry.name.startswith(".") or entry.name in _RAW_NAMES)]
            for entry in sorted(entries, key=lambda entry: entry.name):
                if len(listing.files) + len(waiting) > MEMORY_FILES_MAX:
                    listing.unread[folder] = f"it has more than {MEMORY_FILES_MAX} files"
                    return listing
                if entry.is_symlink():
                    listing.unread[Path(entry.path)] = "it is a symbolic link"
                elif conflict_markers.is_conflict_copy(entry.name):
                    listing.unread[Path(entry.path)] = conflict_markers.REASON
                elif entry.is_dir() and depth < MEMORY_DEPTH_MAX:
                    waiting.append((Path(entry.path), depth + 1))
                elif entry.is_file() and entry.name.endswith(".md"):
                    status = entry.stat()
                    listing.files[Path(entry.path)] = (status.st_size, max(status.st_mtime_ns, status.st_ctime_ns))
        except OSError as error:
            listing.unread[place] = error.strerror or str(error)
    return listing


def stamp_folder(folder: Path) -> Stamps:
    stamps = Stamps()
    for place in list_folder(folder).folders:
        stamps.add_folder(place)
    for path in list_folder(folder).files:  # listed again, since a file may have appeared before its folder's stamp
        stamps.add_file(path)
    return stamps


def are_saved(config: Settings, memory_folders: list[MemoryFolder], root: Path) -> bool:
    """Check whether the folders are unchanged since they were saved for the repository at `root`."""
    saved = {
        each.path: each
        for each in sources.list_sources(config)
        if each.options.get("root") == str(root) and each.kind == "notes"
    }
    return all(folder.path in saved and check.is_current(config, saved[folder.path]) for folder in memory_folders)


def is_left_to_discovery(config: Settings, folder: MemoryFolder) -> bool:
    """Check whether `import --discover` followed a folder before the hooks did. It reads no subfolders."""
    paths = {folder.path, str(project_detection.resolve_path(Path(folder.path)))}
    listed = [each for each in sources.list_sources(config) if each.path in paths]
    if any(each.kind == "notes" and not each.excluded for each in listed):
        return False
    return any(each.kind == "rules" for each in listed)


def mark_saved(config: Settings, folder: MemoryFolder, root: Path, stamps: Stamps, unread: dict[Path, str]) -> None:
    """Record a folder as followed for the configured project, in the state that `stamps` describe."""
    assert config.project is not None, "a queue entry names its project"
    # Agents often work in temporary folders, whose entries would otherwise fill the list.
    sources.change_sources(
        config,
        lambda each: None if each.kind == "notes" and not os.access(str(each.options["root"]), os.F_OK) else each,
    )
    wanted = FollowedSource(
        kind="notes",
        path=folder.path,
        project=config.project,
        actor=folder.client,
        options={"root": str(root)},
        excluded=("*.md",) if is_left_to_discovery(config, folder) else (),
    )
    source = sources.add_source(config, wanted)
    problems = {escape_name(str(path)): why for path, why in unread.items() if path.is_relative_to(folder.path)}
    sources.write_state(config, source, SourceState(problems=problems))
    stamps.add_inode(config.private_db)  # a new database gets all notes again
    check.mark_current(config, source, stamps)
