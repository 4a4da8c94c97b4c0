"""Creating commits with `git commit`, so that the repository's hooks and signing apply."""

import os
import shlex
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from cortex.base.quoting import quote
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.base.system.git_runner import build_git_command
from cortex.code.commands import environments
from cortex.code.commands.shell import run_shell
from cortex.code.context import JobContext
from cortex.code.sessions.commits.drafting import DraftCommit
from cortex.code.sessions.commits.scratch_repository import ScratchRepository
from cortex.code.sessions.dependencies import EnvironmentChoice, choose_environments
from cortex.code.sessions.local_files import fill_scratch_folder, find_local_files
from cortex.code.sessions.manifests import is_manifest
from cortex.code.sessions.results import SessionCommit
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.errors import Invalid, Unavailable
from cortex.git.git_layout import has_no_links
from cortex.git.program import Git

COMMIT_SECONDS_MAX = 600

_COMMIT_HOOKS = ("pre-commit", "prepare-commit-msg", "commit-msg")
# These announce a change, so they run once it has happened, in the real checkout.
_LATER_HOOKS = {"post-commit": (), "post-merge": ("0",)}
_OUTPUT_CHARS_MAX = 300
_COMMIT_OPTIONS = ("--quiet", "--allow-empty", "--allow-empty-message", "--cleanup=verbatim")
_INHERITED_PREFIXES = ("GIT_AUTHOR_", "GIT_COMMITTER_", "GIT_SSH", "GIT_LFS_", "GIT_EXEC_PATH", "GIT_CONFIG_")


class CreatedCommits(NamedTuple):
    """The commits in the scratch repository, oldest first. `failure` has git's output if one was refused."""

    commits: list[SessionCommit]
    failure: str | None = None
    advice: str | None = None
    notes: Sequence[str] = ()


def select_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the caller's environment without Cortex's settings, a terminal, or the location of another repository."""
    # The count hides the settings in the worker's own environment, which is that of its first client.
    return (
        {"GIT_CONFIG_COUNT": "0"}
        | {
            name: value
            for name, value in environ.items()
            if name.startswith(_INHERITED_PREFIXES) or not name.startswith(("GIT_", "CORTEX_", "GPG_TTY"))
        }
        | {"GIT_EDITOR": ":", "GIT_TERMINAL_PROMPT": "0"}
    )


def require_identity(repository: ScratchRepository) -> None:
    try:
        repository.run("var", "GIT_COMMITTER_IDENT")
    except Unavailable:
        hint = "set them with `git config --global user.name NAME` and `git config --global user.email ADDRESS`"
        raise Invalid("cannot commit: git has no user name and email address", hint) from None


def create_commits(
    ctx: JobContext,
    repository: ScratchRepository,
    start: str | None,
    drafts: Sequence[DraftCommit],
    message: str,
    session: Tree,
) -> CreatedCommits:
    """Commit the drafts on `start`. `message` is for uncommitted work. Do not hold the workspace lock."""
    hooks = _find_hooks(repository.origin, repository.environ, _COMMIT_HOOKS)
    launchers = _write_launchers(repository.folder / "hooks", hooks)
    repository.clear()
    if hooks:
        _fill_checkout(repository, start)
    commits: list[SessionCommit] = []
    copied: set[Path] = set()
    unmet: list[EnvironmentChoice] = []
    for draft in drafts:
        ctx.progress(len(commits), len(drafts), "commits created")
        parent = commits[-1].id if commits else start
        repository.stage(draft.files)
        if hooks:
            repository.check_out(draft.files)
            if any(map(is_manifest, draft.files)):
                unmet = _replace_environments(repository, session, copied)
        text = draft.source.message if draft.source else f"{message.strip()}\n"
        staged = repository.run("write-tree") if hooks else None
        failure = _run_commit(ctx, repository, draft, text, launchers)
        if failure and staged and _stage_fixes(repository, draft) != staged:
            failure = _run_commit(ctx, repository, draft, text, launchers)
        if failure:
            subject = quote(text.partition("\n")[0], _OUTPUT_CHARS_MAX)
            return CreatedCommits([], f"git refused the commit {subject}:\n{failure}", _advise(draft, unmet))
        commits.append(_read_commit(repository, draft, parent))
        if hooks:  # as in git, changes that a hook did not stage are not committed
            repository.run("reset", "--quiet", "--hard")
    notes = [f"Git's hooks ran without the new dependencies in {name_some(choice.changed)}." for choice in unmet]
    return CreatedCommits(commits, notes=notes)


def _stage_fixes(repository: ScratchRepository, draft: DraftCommit) -> str:
    """Stage a hook's edits to the commit's own files, as a user would after a formatter fails. Return the new tree."""
    edited = repository.run("diff-files", "--name-only", "--diff-filter=M", "-z").split("\0")
    names = "".join(f"{path}\0" for path in edited if path in draft.files)
    repository.run("update-index", "-z", "--stdin", stdin=os.fsencode(names))
    return repository.run("write-tree")


def _advise(refused: DraftCommit, unmet: list[EnvironmentChoice]) -> str:
    if unmet:
        return f"A hook may have failed because {unmet[0].refusal}."
    if refused.source is None:
        return "If a hook objects, fix the session's files, or pass another commit message with `--message`."
    return f"If a hook objects, amend {refused.source.id[:8]} in the session, since hooks check every commit."


def run_later_hooks(ctx: JobContext, git: Git, environ: Mapping[str, str]) -> list[str]:
    """Run the hooks that follow a commit or merge, and return notes on failures. Git ignores their exit codes too."""
    notes = []
    for name, hook in _find_hooks(git, environ, list(_LATER_HOOKS)).items():
        words = ["sh", "-c", shlex.join([hook.as_posix(), *_LATER_HOOKS[name]])]
        if failure := _run_program(ctx, words, git.root, environ):
            notes.append(f"The hook {name} failed after the merge: {quote(failure[-_OUTPUT_CHARS_MAX:])}")
    return notes


def _find_hooks(git: Git, environ: Mapping[str, str], names: Sequence[str]) -> dict[str, Path]:
    """Find the target's hooks. A session cannot replace them, and they may be in an ignored folder."""
    folder = git.root / git.run("rev-parse", "--git-path", "hooks", writing=dict(environ)).removesuffix("\n")
    return {name: folder / name for name in names if os.access(folder / name, os.X_OK)}


def _write_launchers(folder: Path, hooks: Mapping[str, Path]) -> Path:
    """Write a script that starts each hook by its real path, since many find their other files from there."""
    folder.mkdir(exist_ok=True)
    for name in _COMMIT_HOOKS:
        (folder / name).unlink(missing_ok=True)
    for name, hook in hooks.items():
        (folder / name).write_bytes(os.fsencode(f'#!/bin/sh\nexec {shlex.quote(hook.as_posix())} "$@"\n'))
        (folder / name).chmod(0o700)
    return folder


def _fill_checkout(repository: ScratchRepository, start: str | None) -> None:
    """Check out the files, and add the local settings and installed tools that hooks have in the real checkout."""
    if start:
        repository.run("read-tree", "--reset", "-u", start)
    local = find_local_files(repository.origin)
    copied = []
    for path in local.environments:
        if environments.loads_code_from(local.source / path, local.source):
            copied.append(path)
        elif (repository.root / path).parent.is_dir() and not os.path.lexists(repository.root / path):
            environments.link_environment(local.source / path, repository.root / path)
    fill_scratch_folder(local._replace(environments=copied), repository.root)


def _replace_environments(repository: ScratchRepository, session: Tree, copied: set[Path]) -> list[EnvironmentChoice]:
    """Give hooks copies of the environments whose dependencies a commit changes. Return those that are outdated.

    A hook may install packages, as `uv run` does, which would change the target's through a link. Many hooks need no
    packages at all, so a missing install does not stop the merge.
    """
    paths = repository.run("ls-files", "-z").split("\0")
    choices = choose_environments(repository.root, paths, find_local_files(repository.origin), session)
    changed = [choice for choice in choices if choice.changed]
    for _, local, _, _ in changed:
        names = [name for name in local.environments if local.source / name not in copied]
        for name in names:
            copied.add(local.source / name)
            if (repository.root / name).is_dir() and has_no_links(repository.root / name):
                shutil.rmtree(repository.root / name)
        fill_scratch_folder(local._replace(environments=names), repository.root)
    return [choice for choice in changed if choice.refusal]


def _run_commit(
    ctx: JobContext, repository: ScratchRepository, draft: DraftCommit, message: str, launchers: Path
) -> str | None:
    file = repository.folder / "message"
    environ = dict(repository.environ)
    file.write_bytes(os.fsencode(message))
    if draft.source:
        name, email, date = draft.source.author
        environ |= {"GIT_AUTHOR_NAME": name, "GIT_AUTHOR_EMAIL": email, "GIT_AUTHOR_DATE": f"@{date}"}
    words = build_git_command("-c", f"core.hooksPath={launchers}", "commit", *_COMMIT_OPTIONS, f"--file={file}")
    return _run_program(ctx, words, repository.root, environ)


def _run_program(ctx: JobContext, words: list[str], folder: Path, environ: Mapping[str, str]) -> str | None:
    """Run a program without a terminal, and return its output if it fails."""
    line = subprocess.list2cmdline(words) if os.name == "nt" else shlex.join(words)
    run = run_shell(line, folder, environ, COMMIT_SECONDS_MAX, ctx.check_cancelled)
    endings = {
        "failed": f"Exit code {run.exit_code}.",
        "timeout": f"Stopped after {COMMIT_SECONDS_MAX} seconds.",
        "too_much_output": "Stopped after too much output.",
    }
    output = redact(run.output, credentials.find(run.output)).rstrip()
    return None if run.outcome == "passed" else f"{output}\n{endings[run.outcome]}".lstrip()


def _read_commit(repository: ScratchRepository, draft: DraftCommit, parent: str | None) -> SessionCommit:
    """Describe the new commit. If it only repeats the session's, keep that one, since it may have been pushed."""

    def read(revision: str) -> list[str]:
        options = ("-1", "--no-show-signature", "--no-notes", "--encoding=UTF-8")
        return repository.run("log", *options, "--format=%H%n%P%n%an <%ae>%n%s%n%T%n%B", revision, "--").split("\n", 4)

    commit, *details = read("HEAD")
    if details[0] != (parent or ""):
        raise Unavailable("cannot commit: a git hook created or amended a commit", "nothing was changed")
    source = draft.source
    if source and source.parent == parent and read(source.id)[1:] == details and not _is_signed(repository, commit):
        repository.run("update-ref", "HEAD", commit := source.id)
    return SessionCommit(id=commit, author=_make_printable(details[1]), subject=_make_printable(details[2]))


def _is_signed(repository: ScratchRepository, commit: str) -> bool:
    return "\ngpgsig" in repository.run("cat-file", "commit", commit).partition("\n\n")[0]


def _make_printable(text: str) -> str:
    return os.fsencode(text).decode("utf-8", "replace")
