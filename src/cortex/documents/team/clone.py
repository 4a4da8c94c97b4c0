"""Reading team files from the default branch of a remote, as of the last fetch. No remote is contacted."""

from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cortex.documents import git_origins
from cortex.documents.formats import conflict_markers
from cortex.documents.formats.items import sanitize_label
from cortex.documents.stored.team import TEAM_FOLDER
from cortex.documents.team import files
from cortex.documents.team.files import TEAM_BYTES_MAX, TEAM_FILES_MAX, TeamFile
from cortex.documents.team.model import TeamVersion
from cortex.documents.watchlist import checkouts
from cortex.errors import CortexError, Invalid, NotFound, TooLarge, Unavailable
from cortex.git import git_layout
from cortex.git.program import Git
from cortex.settings import known_folders, project_detection

_REGULAR_FILES = ("100644", "100755")
# A forced update is looked for in this many earlier positions of the branch.
_REFLOG_ENTRIES_MAX = 10
# These override the user's configuration, which could add lines to the output or hide commits.
LOG = ("-c", "log.showSignature=false", "-c", "log.follow=false", "--no-replace-objects", "log")


class TeamRemote(NamedTuple):
    """A remote's name, and its repository as owner/name in lower case."""

    name: str
    repository: str


class ReviewedBranch(NamedTuple):
    """The remote-tracking reference of a default branch, and its commit."""

    reference: str
    commit: str


class TeamTree(NamedTuple):
    """The team files of a commit. `unread` has the paths of the files that exist but cannot be used."""

    files: list[TeamFile]
    unread: list[str]
    problems: dict[str, str]


def open_git(root: Path) -> Git:
    if git_layout.find_git_folders(root) is None:  # worktrees may surround a bare clone in a folder such as `.bare`
        root = next(filter(git_layout.is_bare, root.glob(".*")), root)
    if (folders := git_layout.find_git_folders(root)) is None:
        raise NotFound(f"{root} is not a git repository", "run this in a clone of your team's repository")
    return Git(root, folders)


def list_remotes(git: Git) -> list[TeamRemote]:
    return [
        TeamRemote(name.removeprefix("remote.").removesuffix(".url"), _name_repository(git, url))
        for name, url in git.read_config().items()
        if name.startswith("remote.") and name.endswith(".url") and url
    ]


def choose_remote(git: Git, name: str | None = None) -> TeamRemote:
    """Choose the team's remote: `upstream` in a fork, then `origin`, the only one, or the one that was cloned."""
    remotes = {remote.name: remote for remote in list_remotes(git)}
    if chosen := next(filter(None, map(remotes.get, [name] if name else ["upstream", "origin"])), None):
        return chosen
    if name or not remotes:
        raise NotFound(f"this repository has no remote{f' {name!r}' if name else ''}", "add one with `git remote add`")
    checkout = known_folders.find_checkout(git.root)
    url = checkout and checkout.read_clone_url()
    cloned = [
        one for one in remotes.values() if len(remotes) == 1 or (url and one.repository == _name_repository(git, url))
    ]
    if not cloned:
        raise Invalid(f"cannot tell which remote is the team's: {', '.join(remotes)}", "pass --remote NAME")
    return cloned[0]


def find_agreed_remote(git: Git, agreed: TeamRemote) -> TeamRemote:
    """Return the remote that the user agreed to. It may have been renamed, but not pointed at another repository."""
    same = [remote for remote in list_remotes(git) if remote.repository == agreed.repository]
    if agreed in same:
        return agreed
    if len(same) != 1:
        raise NotFound(
            f"the remote {agreed.name!r} is no longer {agreed.repository}", "run `cortex share --follow` to agree again"
        )
    return same[0]


def find_default_branch(git: Git, remote: TeamRemote, retired: Collection[str] = ()) -> ReviewedBranch | None:
    """Return the remote's default branch, or None if none of its branches was fetched. Never guess a feature branch."""
    prefix = f"refs/remotes/{remote.name}/"
    listing = git.run("for-each-ref", "--format=%(refname) %(objectname) %(symref)", prefix)
    rows = (line.split(" ") for line in listing.split("\n")[:-1])
    branches = {name.removeprefix(prefix): ReviewedBranch(alias or name, commit) for name, commit, alias in rows}
    if not branches:
        _require_refspec(git, remote)
        return None
    retired = checkouts.list_retired(git.folders.common, remote.name, retired)
    branches = {name: one for name, one in branches.items() if one.reference.removeprefix(prefix) not in retired}
    if "HEAD" in branches and branches["HEAD"].reference.startswith(prefix):
        return branches["HEAD"]
    if (named := checkouts.read_local_head(git.folders.common, remote.name)) in branches:
        return branches[named]
    usual = [branches[name] for name in checkouts.USUAL_DEFAULTS if name in branches]
    if len(usual) != 1:
        raise NotFound(
            f"the default branch of {remote.name!r} is unknown",
            f"run `git fetch`, then `git remote set-head {remote.name} --auto`",
        )
    return usual[0]


def is_partial(git: Git) -> bool:
    return git_origins.is_partial(git.folders.common)


def read_tree(git: Git, commit: str) -> TeamTree:
    """Read the team files of a commit. Raises TooLarge if there are too many."""
    listing = git.run("--no-replace-objects", "ls-tree", "-r", "-z", "--full-tree", commit, "--", TEAM_FOLDER)
    entries = [
        (path, *details.split()) for details, _, path in (line.partition("\t") for line in listing.split("\0")[:-1])
    ]
    entries = [entry for entry in entries if files.is_fact_path(entry[0])]
    if len(entries) > TEAM_FILES_MAX:
        raise TooLarge(f"{TEAM_FOLDER} has {len(entries):,} files; the limit is {TEAM_FILES_MAX:,}", "delete some")
    missing = _list_missing_blobs(git, commit) if entries else set()
    present = [blob for _, mode, _, blob in entries if mode in _REGULAR_FILES and blob not in missing]
    sizes = dict(zip(present, git.read_sizes(present) if present else [], strict=True))
    if sum(size for size in sizes.values() if size and size <= files.TEAM_FILE_BYTES_MAX) > TEAM_BYTES_MAX:
        raise TooLarge(f"{TEAM_FOLDER} has more than {TEAM_BYTES_MAX:,} bytes", "delete some files")
    tree = TeamTree([], [], {})
    for path, mode, _, blob in entries:
        label = path if path.isprintable() and len(path) < files.TEAM_PATH_CHARS_MAX else sanitize_label(path)
        if mode not in _REGULAR_FILES:
            tree.problems[label] = "symbolic links and submodules are not read"
            continue
        if any(map(conflict_markers.is_conflict_copy, path.split("/"))):
            tree.problems[label] = conflict_markers.REASON
            continue
        try:
            file, ignored = files.parse_file(label, _read_blob(git, blob, sizes.get(blob)))
        except CortexError as error:
            tree.unread.append(label)
            tree.problems[label] = f"{error.message}; {error.hint}"
            continue
        tree.files.extend([file] if file else [])
        if ignored:
            tree.problems[label] = f"these properties are ignored: {', '.join(ignored)}"
    return tree._replace(files=files.separate_copies(tree.files))


def find_last_change(git: Git, commit: str) -> tuple[str, int]:
    """Return the id and Unix time of the commit that brought the last change of the team files to the branch."""
    line = ""
    with suppress(Unavailable):  # a partial clone may lack the trees of earlier commits
        line = git.run(*LOG, "-1", "--first-parent", "-s", "--format=%H %ct", commit, "--", TEAM_FOLDER)
    found, seconds = (line or git.run(*LOG, "-1", "-s", "--format=%H %ct", commit, "--")).split()
    return found[:40], max(0, int(seconds))


def list_deleted_ids(git: Git, commit: str) -> set[str]:
    """Return the ids of the files that were deleted or renamed in the branch's history, as far as the clone has it."""
    options = ("--full-history", "--no-renames", "--diff-filter=D", "--name-only", "--format=", "-z")
    try:
        paths = git.run(*LOG, *options, commit, "--", TEAM_FOLDER).split("\0")
    except Unavailable:  # a partial clone may lack the trees of earlier commits
        return set()
    return {file_id for path in paths for file_id in files.list_path_ids(path.strip("\n"))}


def has_ancestor(git: Git, commit: str, ancestor: str) -> bool:
    try:
        return bool(git.find_commit(ancestor)) and str(git.find_merge_base(commit, ancestor)).startswith(ancestor)
    except Unavailable:  # a partial clone tries to fetch a missing commit, which is not allowed
        return False


def is_up_to_date(git: Git, branch: ReviewedBranch, version: TeamVersion) -> bool:
    """Check that the branch is not older than the version that the database has, which may be from another clone."""
    if has_ancestor(git, branch.commit, version.commit):
        return True
    with suppress(Unavailable):  # the reflog is shorter
        for number in range(1, _REFLOG_ENTRIES_MAX + 1):
            if (earlier := git.find_commit(f"{branch.reference}@{{{number}}}")) is None:
                break
            if has_ancestor(git, earlier, version.commit):
                return True  # the branch was rewritten after this clone had the version
    # The clone is behind, or it is shallow, or the branch was rewritten before it was cloned.
    header = git.run("cat-file", "commit", branch.commit).partition("\n\n")[0]
    return f"\nparent {version.commit}" in header or read_seconds(git, branch.commit) > version.seconds


def read_seconds(git: Git, commit: str) -> int:
    return max(0, int(git.run(*LOG, "-1", "-s", "--format=%ct", commit, "--")))


def _require_refspec(git: Git, remote: TeamRemote) -> None:
    """Raise NotFound if fetching would never create the remote's branches, as in a bare clone."""
    setting = f"remote.{remote.name}.fetch"
    prefix = f"refs/remotes/{remote.name}/"
    if f":{prefix}" not in git.run("config", "--get-all", setting):
        raise NotFound(
            f"the remote {remote.name!r} has no fetch refspec for {prefix}, so its branches are unknown",
            f'run `git config --add {setting} "+refs/heads/*:{prefix}*"`, then `git fetch {remote.name}`',
        )


def _name_repository(git: Git, url: str) -> str:
    base = git_layout.find_repository_root(git.root, git.folders)
    return (project_detection.parse_remote_name(url, base) or files.derive_file_id(url)).lower()


def _list_missing_blobs(git: Git, commit: str) -> set[str]:
    """List the blobs that a partial clone lacks. Asking for one would make git try to fetch it."""
    if not is_partial(git):
        return set()
    listing = git.run("rev-list", "--objects", "--missing=print", f"{commit}:{TEAM_FOLDER}")
    return {line[1:] for line in listing.split("\n") if line.startswith("?")}


def _read_blob(git: Git, blob: str, size: int | None) -> bytes:
    files.check_size(size or 0)
    if size is None or (data := git.read_blob(blob)) is None:
        raise Unavailable("this partial clone has not downloaded it", "check out the default branch and pull")
    return data
