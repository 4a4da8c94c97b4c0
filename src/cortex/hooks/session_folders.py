"""The folder whose project a session belongs to. A `cd` changes the folder that the client reports."""

import os
from contextlib import suppress
from itertools import islice
from pathlib import Path

from cortex import settings
from cortex.base.quoting import quote
from cortex.base.system.invocation import ENVIRON
from cortex.errors import CortexError
from cortex.hooks import sessions
from cortex.hooks.events import Event, get_action
from cortex.settings import Settings, known_folders, project_detection
from cortex.settings.settings import locate_project_file

SESSION_FOLDERS_MAX = 10
# The end of a transcript that is searched for writes in another repository.
_WRITES_BYTES = 2 << 20
_LISTED_FOLDERS_MAX = 200
_NAMED_PROJECTS = 5


def choose_folder(event: Event, flags: dict[str, str]) -> Path:
    """Return the event's folder if it belongs to the session's first project, or to a repository that it wrote in.

    Otherwise return the session's first folder.
    """
    home = settings.home()
    is_start = get_action(event.name) == "recall"
    if is_start and not home.exists():  # a start alone creates no files, and the first prompt has the same folder
        return event.folder
    with sessions.open_session_state(home, event.session) as state:
        if not state.folders or (is_start and event.source in ("startup", "resume")):
            # `/clear` starts a new session wherever the last one was.
            launched = ENVIRON.get("CLAUDE_PROJECT_DIR") if event.source == "clear" else None
            state.folders = _list_first_folders(Path(launched or event.folder))
        is_present = event.folder.is_dir()
        if is_present and str(event.folder) in state.folders:
            return event.folder
        own = [folder for folder in map(Path, state.folders) if folder.is_dir()]
        if not own:
            return event.folder
        if not is_present:
            return own[0]
        project = _name_project(event.folder, flags)
        if any(_name_project(folder, flags) == project for folder in own):
            return event.folder
        if _has_written_in_repository(event):
            state.folders = [*state.folders[: SESSION_FOLDERS_MAX - 1], str(event.folder)]
            return event.folder
        return own[0]


def _list_first_folders(folder: Path) -> list[str]:
    """Return a folder and the main working tree of its repository, which outlives a worktree."""
    checkout = project_detection.find_checkout(folder, home=_find_home())
    return list(dict.fromkeys(map(str, [folder, checkout.root] if checkout else [folder])))


def _name_project(folder: Path, flags: dict[str, str]) -> str:
    try:
        return settings.load(flags=flags, cwd=folder).project or project_detection.detect(folder, home=_find_home())
    except CortexError:  # a clone's file is invalid, or names a project without consent
        return str(locate_project_file(folder))


def _has_written_in_repository(event: Event) -> bool:
    root = project_detection.find_repository_root(event.folder, home=_find_home())
    if root is None or not event.transcript:
        return False
    from cortex.sessions import session_log
    from cortex.sessions.transcripts import endings, model  # few sessions visit another repository

    log = session_log.SessionLog()
    with suppress(OSError):  # the client keeps no transcript
        latest = endings.read_latest(Path(event.transcript), _WRITES_BYTES)
        for step in model.iter_steps([turn for turn in latest.turns if not turn.is_undone]):
            log.add_step(step)
    # A relative path may date from before the `cd`.
    folders = {Path(name).parent for name in log.files if Path(name).is_absolute()}
    return any(project_detection.find_repository_root(folder, home=_find_home()) == root for folder in folders)


def describe_inner_projects(config: Settings, folder: Path, project: str) -> list[str]:
    """Return the note that says why a session in the parent folder of repositories gets none of their facts."""
    if config.project is not None or project_detection.find_repository_root(folder, home=_find_home()) is not None:
        return []
    parent = project_detection.resolve_path(folder)
    used = [entry.path for entry in known_folders.list_folders(config) if entry.path.is_relative_to(parent)]
    names = _name_repositories(used)
    with suppress(OSError):  # a new clone may belong to a project that has facts
        if clones := _name_repositories(sorted(islice(parent.iterdir(), _LISTED_FOLDERS_MAX))):
            from cortex.memory.projects.project_location import keep_with_local_facts  # most hooks open no database

            names += keep_with_local_facts(config, clones)
    names = [name for name in dict.fromkeys(names) if name != project]
    if not names:
        return []
    more = f" and {len(names) - _NAMED_PROJECTS} more" if len(names) > _NAMED_PROJECTS else ""
    note = (
        "Cortex: this folder is not a repository, so the facts of the repositories in it are not included:"
        f" {', '.join(map(quote, names[:_NAMED_PROJECTS]))}{more}."
        " Start the session in one of them, or recall with its name as `project`."
    )
    return [note]


def _name_repositories(folders: list[Path]) -> list[str]:
    repositories = (folder for folder in folders if os.access(folder / ".git", os.F_OK))
    return [project_detection.detect(folder, home=_find_home()) for folder in repositories]


def _find_home() -> Path:
    return project_detection.find_user_home() or Path("/")
