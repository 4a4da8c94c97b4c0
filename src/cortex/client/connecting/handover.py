"""Moves followed sources between the local database's list and a server's."""

import math
from collections.abc import Collection
from contextlib import closing, suppress
from pathlib import Path

from msgspec import Struct, structs

from cortex.db.connect import Tx
from cortex.documents import privacy
from cortex.documents.following import sharing
from cortex.documents.following.publication import choose_remote
from cortex.documents.following.refresh import lock_source
from cortex.documents.stored import team
from cortex.documents.team import clone
from cortex.documents.team.refresh import watch_branch
from cortex.documents.watchlist import check, sources
from cortex.documents.watchlist.sources import FollowedFile, FollowedSource, SourceState
from cortex.documents.watchlist.stamps import Stamps
from cortex.errors import Invalid, NotFound
from cortex.memory.facts import lookup
from cortex.settings import Settings
from cortex.settings.uploads import HandedSource, ServerUploads


class SourceHandover(Struct, frozen=True):
    """A local source, the source that continues it on the server, and the documents that the server is to import."""

    local: FollowedSource
    continued: FollowedSource | None
    handed: HandedSource
    awaited: tuple[str, ...] = ()


def plan_handovers(tx: Tx, settings: Settings, project: str, *, uploads: bool) -> list[SourceHandover]:
    handovers = []
    for source in sources.list_sources(settings):
        if source.project != project:
            continue
        if source.kind != "team":
            handovers.append(_plan_files(settings, source, uploads=uploads))
        elif uploads and not _has_removed_team_facts(tx, project):
            handovers.append(SourceHandover(source, source, HandedSource(), (team.TEAM_FOLDER,)))
        else:
            handovers.append(SourceHandover(source, None, HandedSource()))
    return handovers


def _has_removed_team_facts(tx: Tx, project: str) -> bool:
    """Check for a team file's fact that was forgotten or retracted here. The server would import it from git."""
    histories = (lookup.read_history(tx, fact_id) for fact_id in team.read_links(tx, project))
    return any(not history or history[-1].retired_at for history in histories)


def _plan_files(settings: Settings, source: FollowedSource, *, uploads: bool) -> SourceHandover:
    if source.kind == "notes" or source.options.get("private"):
        return SourceHandover(source, source, HandedSource())
    paths = {
        name: file.path for name, file in sources.read_state(settings, source).files.items() if not file.is_private
    }
    root = check.locate_repository(source)
    tracked = (root and privacy.find_tracked(root, [Path(path) for path in paths.values()])) or set()
    needs_push = uploads and sharing.can_be_pushed(source)
    published = _list_published(source, root) if root and needs_push else tracked
    # The local state may be outdated, or empty after a `disconnect`.
    is_in_git = tracked or any(path.is_relative_to(source.path) for path in published)
    if not is_in_git and source.kind != "rules":
        private = structs.replace(source, options=source.options | {"private": True})
        return SourceHandover(source, private, HandedSource(paths))
    allowed = {name: Path(path) for name, path in paths.items() if uploads and Path(path) in tracked}
    if needs_push and source.kind != "rules":  # a file that is new or deleted here counts once that is pushed
        allowed = {name: Path(path) for name, path in paths.items()}
    awaited = tuple(name for name, path in allowed.items() if path in published)
    withheld = tuple(sorted(paths.keys() - allowed.keys()))
    continued = structs.replace(source, excluded=(*source.excluded, *withheld))
    return SourceHandover(source, continued, HandedSource(paths, withheld), awaited)


def _list_published(source: FollowedSource, root: Path) -> set[Path]:
    """List the files on the remote's default branch. The import says why if there is none."""
    with suppress(NotFound, Invalid), closing(clone.open_git(root)) as git:
        remote = choose_remote(git, source, SourceState())
        if remote and (branch := watch_branch(git, remote, SourceState(), Stamps().add_file)):
            return {root / name for name in git.run("ls-tree", "-r", "-z", "--name-only", branch.commit).split("\0")}
    return set()


def name_source(source: FollowedSource) -> str:
    return f"{source.kind} {source.path}"


def continue_source(settings: Settings, remote: Settings, handover: SourceHandover) -> FollowedSource | None:
    """Add a source to the server's list. Only the state of its private documents is valid there."""
    if handover.continued is None:
        sources.remove_source(remote, handover.local)
        return None
    source = sources.add_source(remote, handover.continued)
    local = sources.read_state(settings, handover.local).files
    state = sources.read_state(remote, source)
    state.files |= {name: file for name, file in local.items() if name not in handover.handed.paths}
    sources.write_state(remote, source, state)
    return source


def record_private_documents(remote: Settings, handover: SourceHandover, shared: Collection[str | None]) -> None:
    """Record the documents that the server did not get as private, so that a later upload ends their private facts."""
    if source := sources.find_source(remote, handover.local):
        state = sources.read_state(remote, source)
        for name, path in handover.handed.paths.items():
            if name not in shared:
                state.files[name] = FollowedFile(path=path, is_private=True)
                if not Path(path).exists():  # the next read must end its facts
                    sources.locate_record(remote, source, "stamps").unlink(missing_ok=True)
        sources.write_state(remote, source, state)


async def remove_source(settings: Settings, source: FollowedSource) -> None:
    """Remove a source from a list, once no import of it is running."""
    async with lock_source(settings, source, math.inf):
        sources.remove_source(settings, source)


def resume_source(settings: Settings, remote: Settings, source: FollowedSource, server: ServerUploads) -> None:
    """Add a server's source to the local list, with all documents that may have facts on this machine."""
    handed = server.sources.get(name_source(source), HandedSource())
    is_private = bool(source.options.get("private"))
    files = {
        name: FollowedFile(path=path, is_private=is_private or name in handed.withheld)
        for name, path in handed.paths.items()
    }
    known = sources.read_state(remote, source).files
    files |= {name: file for name, file in known.items() if file.is_private or source.kind == "notes"}
    excluded = tuple(name for name in source.excluded if name not in handed.withheld)
    resumed = sources.add_source(settings, structs.replace(source, excluded=excluded))
    sources.write_state(settings, resumed, SourceState(files))
