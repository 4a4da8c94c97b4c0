"""Team memory on the command line: sharing facts, and previewing, following and leaving a clone's team files."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path

from msgspec import Struct, structs

from cortex.admin.database_file import InitNode
from cortex.app import get_default_actor
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.quoting import abridge
from cortex.base.system.folder_identity import identify_folder
from cortex.base.system.invocation import get_current_folder
from cortex.cli import exit_codes, terminal
from cortex.cli.run import call_operation, follow_project, print_result
from cortex.client.following import open_access
from cortex.documents.following import sharing as shared_memory
from cortex.documents.stored.team import TEAM_FOLDER
from cortex.documents.team import clone, refresh, sharing
from cortex.documents.team.model import TEAM_SHARE_MAX, TeamUpdate
from cortex.documents.team.sharing import SharedFiles
from cortex.documents.watchlist import sources
from cortex.documents.watchlist.sources import FollowedSource
from cortex.errors import CortexError, Forbidden, NotFound, TooLarge
from cortex.git.program import Git
from cortex.hooks import team_offer
from cortex.hooks.events import bind_folder
from cortex.ops import refuse_secrets
from cortex.settings import Settings, project_detection
from cortex.settings.connections import bind_settings, ignore_connections

_PREVIEW_CHARS = 200


class TeamClone(Struct, frozen=True, kw_only=True):
    """A clone's team memory. `facts` maps the paths on the default branch to their texts, in a preview."""

    project: str
    followed: bool
    remote: str | None = None
    branch: str | None = None
    facts: dict[str, str] = {}
    update: TeamUpdate | None = None
    problems: dict[str, str] = {}


def share_facts(settings: Settings, ids: Sequence[str]) -> SharedFiles:
    if len(ids) > TEAM_SHARE_MAX:
        raise TooLarge(f"cannot share {len(ids)} facts at once", f"pass at most {TEAM_SHARE_MAX} ids")
    with closing(_open_clone()) as git:
        project = _name_project(settings)
        source = team_offer.find_followed(settings, git.root)
        # Update first, so that an outdated copy is not shared. Update again for a file that the team already had.
        notes = _catch_up(settings, source)
        shared = sharing.share_facts(partial(call_operation, settings), settings, git, project, ids)
        if any(file.outcome == "unchanged" for file in shared.files):
            notes = _catch_up(settings, source)
    if source is None:
        notes.append("to get your team's facts, and its edits of yours, run `cortex share --follow` once")
    return structs.replace(shared, notes=[*shared.notes, *notes])


def remove_files(settings: Settings, ids: Sequence[str]) -> SharedFiles:
    with closing(_open_clone()) as git:
        return sharing.remove_files(partial(call_operation, settings), settings, git, _name_project(settings), ids)


def list_warnings(shared: SharedFiles) -> Iterator[str]:
    for file in shared.files:
        if file.personal:
            yield f"warning: {shorten_id(file.id)} seems to contain personal data ({', '.join(file.personal)})"
    yield from shared.notes


def format_shared(shared: SharedFiles) -> list[str]:
    return [f"{file.outcome:<9}  {shorten_id(file.id)}  {terminal.one_line(file.path)}" for file in shared.files]


def print_shared(shared: SharedFiles, *, as_json: bool) -> int:
    if as_json:
        print_result(shared, as_json=True)
    else:
        terminal.say(format_shared(shared))
    terminal.note(map(terminal.one_line, list_warnings(shared)))
    return exit_codes.DONE


def preview_clone(settings: Settings, remote_name: str | None, *, as_json: bool) -> int:
    with closing(_open_clone()) as git:
        source = team_offer.find_followed(settings, git.root)
        remote = _choose_remote(git, source, remote_name)
        branch = clone.find_default_branch(git, remote)
        tree = clone.read_tree(git, branch.commit) if branch else clone.TeamTree([], [], {})
    secret = {file.path for file in tree.files if refuse_secrets.holds_secret(file.content)}
    result = TeamClone(
        project=source.project if source else _name_project(settings),
        followed=source is not None,
        remote=remote.name,
        branch=branch and branch.reference.removeprefix("refs/remotes/"),
        facts={file.path: file.content for file in tree.files if file.path not in secret},
        problems=tree.problems | dict.fromkeys(sorted(secret), "it appears to contain a secret"),
    )
    lines = [
        f"{path.removeprefix(f'{TEAM_FOLDER}/')}: {abridge(text, _PREVIEW_CHARS)}"
        for path, text in result.facts.items()
    ]
    state = f"followed into {result.project}" if source else "not followed: run `cortex share --follow` to agree"
    lines.append(f"{format_count(len(result.facts), 'team file')} on {result.branch or remote.name}, {state}")
    return _print_clone(result, lines, as_json=as_json)


def follow_clone(settings: Settings, remote_name: str | None, *, as_json: bool, replace: bool = False) -> int:
    with closing(_open_clone()) as git:
        project = _name_project(settings)
        before = team_offer.find_followed(settings, git.root)
        try:
            remote = _choose_remote(git, before, remote_name)
        except NotFound:  # the agreed remote is gone
            remote = clone.choose_remote(git, remote_name)
        branch = clone.find_default_branch(git, remote)
    if not settings.place.exists():
        call_operation(settings, InitNode())
    root = team_offer.find_main_root(git.root)
    source = FollowedSource(
        kind="team",
        path=str(root),
        project=project,
        actor=get_default_actor(settings),
        options={"name": remote.name, "repository": remote.repository},
        base=str(root),
        identity=identify_folder(root),
    )
    update = _update(settings, source, replace=replace)
    if before is not None:
        sources.remove_source(bind_settings(settings, project), before)
    sources.add_source(bind_settings(settings, project), source)
    name = branch and branch.reference.removeprefix("refs/remotes/")
    lines = [
        f"following {TEAM_FOLDER} on {name or f'the default branch of {remote.name}'} into {project}",
        f"{update.stored} stored, {update.revised} revised, {update.ended} ended"
        if branch
        else f"nothing was fetched from {remote.name} yet",
        *(f"note: {note}" for note in update.notes),
    ]
    result = TeamClone(
        project=project, followed=True, remote=remote.name, branch=name, update=update, problems=update.problems
    )
    return _print_clone(result, lines, as_json=as_json)


def unfollow_clone(settings: Settings, *, as_json: bool) -> int:
    folder = get_current_folder()
    source = None
    # An agreement from before the project was connected would apply again after `disconnect`.
    for memory in (ignore_connections(settings), bind_folder(settings, folder)):
        if followed := team_offer.find_followed(memory, folder):
            sources.remove_source(memory, followed)
            source = followed
    line = "no longer following this clone; the facts that were read remain" if source else "this clone is not followed"
    project = source.project if source else follow_project(settings)
    return _print_clone(TeamClone(project=project, followed=False), [line], as_json=as_json)


def _print_clone(result: TeamClone, lines: list[str], *, as_json: bool) -> int:
    if as_json:
        print_result(result, as_json=True)
    else:
        terminal.say(map(terminal.one_line, lines))
        terminal.note(terminal.one_line(f"{path}: {reason}") for path, reason in result.problems.items())
    return exit_codes.REFUSED if result.problems else exit_codes.DONE


def _open_clone() -> Git:
    folder = get_current_folder()
    root = project_detection.find_repository_root(folder, home=project_detection.find_user_home() or Path("/"))
    if root is None:
        raise NotFound(f"{folder} is not in a git repository", "run this in a clone of your team's repository")
    return clone.open_git(root)


def _name_project(settings: Settings) -> str:
    if (project := follow_project(settings)) == project_detection.USER:
        raise Forbidden("the project `user` cannot have a team memory", "use a repository's own project")
    return project


def _choose_remote(git: Git, source: FollowedSource | None, name: str | None) -> clone.TeamRemote:
    if source is None or name:
        return clone.choose_remote(git, name)
    return clone.find_agreed_remote(git, refresh.read_agreed_remote(source))


def _update(settings: Settings, source: FollowedSource, *, replace: bool = False) -> TeamUpdate:
    settings = bind_settings(settings, source.project)

    async def update() -> TeamUpdate:
        async with open_access(settings, get_current_folder()) as access:
            mode: refresh.UpdateMode = "shared" if await shared_memory.is_shared(access) else "alone"
            if not await shared_memory.sync_device(access, is_requested=True):
                mode = "offline"
            elif replace:
                mode = "replace"
            result = await refresh.update_from_clone(access.call, source, sources.read_state(settings, source), mode)
            await shared_memory.sync_device(access)
            return result

    return asyncio.run(update())


def _catch_up(settings: Settings, source: FollowedSource | None) -> list[str]:
    try:
        if source is not None:
            _update(settings, source)
    except CortexError as error:
        return [f"the team's facts could not be updated: {error}"]
    return []
