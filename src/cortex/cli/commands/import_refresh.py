"""The `cortex import --refresh` command, which brings a project's followed documents up to date from a clone."""

import asyncio
from contextlib import closing
from pathlib import Path

from msgspec import Struct, structs

from cortex.base.plurals import format_count
from cortex.base.system.git_runner import run_git
from cortex.base.system.invocation import get_current_folder
from cortex.cli import terminal
from cortex.cli.click_classes import Globals
from cortex.cli.load_settings import load
from cortex.cli.run import follow_project, print_result
from cortex.client.following import open_access
from cortex.documents import git_origins
from cortex.documents.following import adoption
from cortex.documents.following.import_counts import ReadFollowed
from cortex.documents.following.publication import choose_remote
from cortex.documents.following.refresh import refresh_sources
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.stored.team import TEAM_FOLDER
from cortex.documents.team import clone
from cortex.documents.team.model import ReadTeamMemory
from cortex.documents.team.refresh import update_from_clone
from cortex.documents.watchlist import check, checkouts, sources
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.errors import Forbidden, Invalid, NotFound
from cortex.hooks import team_offer
from cortex.memory.projects.project_aliases import load_server_aliases, resolve_alias
from cortex.settings import Settings
from cortex.settings.connections import bind_settings

FETCH_SECONDS = 600


class Refreshed(Struct, frozen=True, kw_only=True):
    """The followed documents of a clone, its published commit, and the reasons why some are not up to date."""

    project: str
    commit: str
    documents: list[str]
    team_files: int
    problems: list[str]


def refresh(options: Globals, *, replaces: bool) -> int:
    local = load(options).settings
    project = follow_project(local)
    settings = bind_settings(local, project)
    folder = get_current_folder()
    if settings.url is None:
        raise Invalid(f"{project!r} is not on a server", "run `cortex connect`, or set CORTEX_URL and CORTEX_KEY")
    if (root := adoption.find_clone(folder)) is None:
        raise NotFound("this folder is not in a clone with a remote", "run this in the project's repository")
    result = asyncio.run(_refresh_clone(settings, project, folder, root, replaces=replaces))
    if options.json:
        print_result(result, as_json=True)
    elif result.problems:
        terminal.note(map(terminal.one_line, ["some documents are not up to date:", *result.problems]))
    else:
        count = format_count(len(result.documents), "document")
        if result.team_files:
            count += f" and {format_count(result.team_files, 'team file')}"
        terminal.say([terminal.one_line(f"{result.project}: {count} up to date at commit {result.commit[:8]}")])
    return 1 if result.problems else 0


async def _refresh_clone(settings: Settings, project: str, folder: Path, root: Path, *, replaces: bool) -> Refreshed:
    async with open_access(settings, folder) as access:
        record = await access.call(ReadFollowed(detail="stamp", project=project))
        if record.is_contributor and not record.may_publish:
            raise Forbidden(
                "cannot update the documents: the project is reviewed",
                "a maintainer, or the API key that `cortex project set --publisher` names, publishes merged files",
            )
        if not record.may_publish:
            raise Forbidden("cannot update the documents: the API key is read-only", "use a `write` key")
        project = resolve_alias(load_server_aliases(settings), project)
        source = adoption.describe_clone(settings, project, folder)
        has_fetched = _fetch_branches(root, source)
        source = sources.add_source(settings, sources.find_source(settings, source) or source)
        listed = check.select_sources(sources.list_sources(settings), [project])
        own = [
            each for each in listed if each.repository == source.repository and each.kind in {"file", "folder", "rules"}
        ]
        due = [*(each for each in own if sources.read_state(settings, each).remote), source]
        for each in due:
            sources.expire_source(settings, each)
        left = await refresh_sources(access, due, replaces=replaces)
        states = [sources.read_state(settings, each) for each in due]
        team = await _refresh_team_files(access, source, states[-1].commit, replaces=replaces)
    problems = [f"{each.path}: the import did not finish; try again" for each in left]
    problems += [f"{each.path}: {pause}" for each in due if (pause := check.explain_pause(each))]
    problems += _group_problems([*states, team])
    problems = problems or list(filter(None, (state.hold for state in states)))[:1]
    problems = problems or [f"{name}: only a clone that follows it can import it" for name in states[-1].outdated]
    if not (has_fetched or problems or _is_checkout_covered(root, states[-1].commit)):
        problems = ["cannot fetch the default branch, which may have newer text: check that `git fetch` works"]
    private = {name for state in states for name, file in state.files.items() if file.is_private}
    documents = sorted({name for state in states for name in state.locate_files()} - private)
    if not (documents or problems or team.team_sums is not None):
        raise NotFound(f"{project!r} follows no documents of this repository", "run `cortex import --discover` once")
    team_files = len(team.team_sums or ())
    return Refreshed(
        project=project, commit=states[-1].commit, documents=documents, team_files=team_files, problems=problems
    )


async def _refresh_team_files(
    access: MemoryAccess, adopted: FollowedSource, commit: str, *, replaces: bool
) -> SourceState:
    """Publish the team files, if this clone follows them or the project already has those of its repository."""
    state = SourceState()
    if not commit:  # the documents' source says why the clone has no published branch
        return state
    root = Path(adopted.path)
    source = team_offer.find_followed(access.settings, root)
    if source is not None and source.project == adopted.project:
        state = structs.replace(sources.read_state(access.settings, source), problems={})
        sources.expire_source(access.settings, source)  # its problems may be resolved now
    else:
        with closing(clone.open_git(root)) as git:
            remote = choose_remote(git, adopted, SourceState()) or clone.choose_remote(git)
        memory = await access.call(ReadTeamMemory(repository=remote.repository, project=adopted.project))
        if all(version.repository != remote.repository for version in memory.versions):
            if run_git(root, "cat-file", "-e", f"{commit}:{TEAM_FOLDER}", ok_codes=None).returncode == 0:
                terminal.note([f"warning: {TEAM_FOLDER} is not published until you run `cortex share --follow` once"])
            return state
        source = structs.replace(adopted, kind="team", options=remote._asdict())
    state.problems = (await update_from_clone(access.call, source, state, "replace" if replaces else "shared")).problems
    return state


def _group_problems(states: list[SourceState]) -> list[str]:
    """Give each reason once. After a force-push, all documents have the same."""
    paths_by_problem: dict[str, list[str]] = {}
    for state in states:
        for path, problem in state.problems.items():
            paths_by_problem.setdefault(problem, []).append(path)
    return [
        f"{first} and {format_count(len(others), 'other file')}: {problem}" if others else f"{first}: {problem}"
        for problem, (first, *others) in paths_by_problem.items()
    ]


def _fetch_branches(root: Path, source: FollowedSource) -> bool:
    """Fetch the branches, their history and the default branch's name, which a CI job's checkout may lack."""
    with closing(clone.open_git(root)) as git:
        remote = choose_remote(git, source, SourceState())
    if remote is None:
        return False
    common = git.folders.common
    depth = ["--unshallow"] if git_origins.read_cut_off(common) else []
    branches = f"+refs/heads/*:refs/remotes/{remote.name}/*"
    commands = [("fetch", "--quiet", "--no-tags", *depth, "--", remote.name, branches)]
    if not checkouts.read_remote_head(common, remote.name):
        commands.append(("remote", "set-head", "--auto", "--", remote.name))
    for command in commands:
        if run_git(root, *command, timeout_seconds=FETCH_SECONDS, ok_codes=None).returncode:
            terminal.note([f"warning: `git {command[0]}` failed, so this clone may lack the newest published commit"])
            return False
    return True


def _is_checkout_covered(root: Path, commit: str) -> bool:
    """Check whether the imported commit includes the checked-out one. A job may have no credentials for fetching."""
    return bool(commit) and run_git(root, "merge-base", "--is-ancestor", "HEAD", commit, ok_codes=None).returncode == 0
