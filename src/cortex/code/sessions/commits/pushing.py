"""Advice on pushing the branch that a session ended as."""

import shlex

from cortex.base.plurals import format_count
from cortex.code.sessions.history import find_shared_commit, list_commits
from cortex.code.sessions.planning import MergePlan
from cortex.code.trees.remotes import read_remotes
from cortex.git.program import Git


def advise_on_push(git: Git, plan: MergePlan, name: str, tip: str) -> list[str]:
    """Return notes with the command that pushes the branch `name`, and on commits that the user may not expect."""
    target = plan.target.head
    remotes = read_remotes(git)
    remote = _choose_remote(git, target.branch)
    notes = []
    options = ["-u"]
    if remote is None:
        return [f"The repository has no remote. To push it: git push -u REMOTE {shlex.quote(name)}"]
    upstream = remotes.find_upstream(target.branch)
    if upstream and target.commit and (unpushed := list_commits(git, target.commit, [upstream])):
        count = format_count(len(unpushed), "commit")
        notes.append(f"It also has {count} of {target.branch or 'the target'} that you have not pushed.")
    pushed = next((one.commit for one in remotes.branches if one.reference == f"refs/remotes/{remote}/{name}"), None)
    if pushed and find_shared_commit(git, pushed, tip) != pushed:
        own = plan.trees.tree.head.commit
        if not (own and find_shared_commit(git, pushed, own) == pushed):
            return [*notes, f"{remote}/{name} has other commits. Rename the branch or merge them before you push."]
        options.append(f"--force-with-lease={name}:{pushed}")  # this replaces only the session's earlier commits
    return [*notes, f"To push it: {shlex.join(['git', 'push', *options, remote, name])}"]


def _choose_remote(git: Git, branch: str | None) -> str | None:
    config = git.read_config()
    remotes = git.run("remote").split()
    wanted = (config.get("remote.pushdefault"), config.get(f"branch.{branch}.remote"), "origin", *remotes)
    return next((remote for remote in wanted if remote in remotes), None)
