"""Random histories, in which a merge with commits must give the tree of `git rebase` or stop with a reason.

`REBASE_SEEDS=FIRST:END` chooses the seeds of the long run. Pass `-s` to see its counts.
"""

import os
import random
import shutil
import subprocess
from collections import Counter
from pathlib import Path

import pytest
from tests.code.sessions.history_shop import commit, name_user, read_status
from tests.code.sessions.shop import merge, start
from tests.repositories import CodeHome, Repository

from cortex.code.sessions.jobs import StartSession
from cortex.errors import Conflict
from sampling import examples

STOPPED_SHARE_MAX = 0.05


class History:
    """A target and a session that take random steps."""

    def __init__(self, shop: Repository, seed: int) -> None:
        self.shop = shop
        self.chance = random.Random(seed)
        self.steps: list[str] = []
        self.own: list[str] = []
        # The commits of the target and of the session after the last merge.
        self.delivered: list[str] = []
        # The lines that the session added or removed since the last merge. No two lines of a history are equal.
        self.edited: set[str] = set()
        self.removed_by_target: set[str] = set()
        commit(shop, "Set up", {f"{name}.txt": "".join(f"{name} {at}\n" for at in range(30)) for name in "abc"})
        self.commit_in_target()
        self.is_adopted = self.chance.random() < 0.6
        self.task = shop.add_worktree("task") if self.is_adopted else start(shop)

    def play(self) -> None:
        if self.is_adopted:
            self.task.ask(StartSession(name="task", adopt=True))
        self.edited = set()
        weights = {self.commit_in_session: 5, self.commit_in_target: 2, self.revert: 2, self.amend: 2, self.pick: 2}
        for step in self.chance.choices(list(weights), list(weights.values()), k=self.chance.randint(3, 7)):
            self.steps.append(step.__name__)
            own = read_lines(self.task)
            aimed = read_lines(self.shop)
            step()
            self.edited |= own ^ read_lines(self.task)
            if step == self.commit_in_target:
                self.removed_by_target |= aimed - read_lines(self.shop)

    def list_lost_edits(self, tree: str) -> set[str]:
        """Return the lines that a tree has although the session removed them, and the reverse."""
        lines = set(self.shop.git("grep", "-h", "", tree).splitlines())
        return (lines ^ read_lines(self.task)) & self.edited - self.removed_by_target

    def edit(self, folder: Repository) -> None:
        mark = f"step{len(self.steps)}"
        file = self.chance.choice(sorted(folder.root.glob("*.txt")))
        lines = file.read_text().splitlines(keepends=True)
        at = self.chance.randrange(len(lines))
        (kind,) = self.chance.choices(["insert", "replace", "delete", "add", "rename"], [4, 4, 2, 2, 1])
        self.steps.append(f"({kind} {file.name}:{at})")
        if kind == "add":
            folder.write({f"{mark}.txt": "".join(f"{mark} {number}\n" for number in range(12))})
        elif kind == "rename":
            file.rename(file.with_stem(mark))
        else:
            lines[at : at + (kind != "insert")] = [] if kind == "delete" else [f"{mark}\n"]
            folder.write({file.name: "".join(lines)})

    def commit_in_session(self) -> None:
        for _ in range(self.chance.randint(1, 2)):
            self.edit(self.task)
        self.own.append(commit(self.task, f"Session {len(self.steps)}", {}))

    def commit_in_target(self) -> None:
        self.edit(self.shop)
        commit(self.shop, f"Target {len(self.steps)}", {})

    def revert(self) -> None:
        if self.own and try_git(self.task, "revert", "--no-edit", self.choose_commit()):
            self.own.append(self.task.git("rev-parse", "HEAD"))

    def amend(self) -> None:
        if self.chance.random() < 0.25:
            changed = self.task.git("diff", "--name-only", "--diff-filter=M", "HEAD~").split()
            if changed:
                self.steps.append(f"(restore {changed[0]})")
                self.task.git("checkout", "-q", "HEAD~", "--", changed[0])
        self.edit(self.task)
        self.task.git("add", "-A")
        self.task.git("commit", "-q", "--amend", "--no-edit", "--allow-empty")
        self.own[-1:] = [self.task.git("rev-parse", "HEAD")]

    def pick(self) -> None:
        if self.own:
            # `-x` keeps a copy from having the id of its original, which would depend on the clock.
            try_git(self.shop, "cherry-pick", "-x", self.choose_commit())

    def choose_commit(self) -> str:
        position = self.chance.randrange(len(self.own))
        self.steps.append(f"(commit {position})")
        return self.own[position]

    def rebase_with_git(self) -> str | None:
        """Return git's tree. With git alone, an earlier delivery would have rebased the session's branch."""
        folder = self.shop.root.parent / "rebased"
        self.shop.git("worktree", "add", "-q", "--detach", str(folder), self.task.git("rev-parse", "HEAD"))
        copy = Repository(folder, self.shop.home)
        if self.delivered:
            aimed, own = self.delivered
            last = copy.git("merge-base", own, "HEAD")
            # The new commits keep their patches on this merge commit, which the second rebase drops.
            bridge = copy.git("commit-tree", "-m", "Delivered", "-p", aimed, "-p", f"{aimed}~", f"{last}^{{tree}}")
            copy.git("rebase", "-q", "--onto", bridge, last)
        tree = copy.git("rev-parse", "HEAD^{tree}") if try_git(copy, "rebase", "--force-rebase", "main") else None
        self.shop.git("worktree", "remove", "--force", str(folder))
        return tree

    def deliver(self) -> str | None:
        """Merge the session, and return the reason if that stops."""
        before = self.shop.git("rev-parse", "HEAD")
        self.steps.append("merge")
        try:
            report = merge(self.shop, commit=True, keep_open=not self.is_adopted)
            reason = None if report.merged else report.conflicts[0].reason
        except Conflict as error:
            reason = error.message
        assert read_status(self.shop) == [], self.steps
        assert reason is None or self.shop.git("rev-parse", "HEAD") == before
        self.delivered = [side.git("rev-parse", "HEAD") for side in (self.shop, self.task)]
        return reason


def read_lines(folder: Repository) -> set[str]:
    return {line for file in folder.root.glob("*.txt") for line in file.read_text().splitlines()}


def try_git(folder: Repository, command: str, *words: str) -> bool:
    done = subprocess.run(
        ["git", command, *words], cwd=folder.root, env=folder.home.environ, capture_output=True, check=False
    )
    if done.returncode:
        folder.git("reset", "-q", "--hard")
    return done.returncode == 0


def play_history(folder: Path, seed: int) -> str:
    """Play up to two rounds in one worktree, and return `same`, `no rebase` if git never succeeds, or a kind of stop."""
    outcome = "no rebase"
    with CodeHome(folder / "home") as home:
        history = History(name_user(Repository(folder / "shop", home)), seed)
        for _ in range(history.chance.randint(1, 2)):
            history.play()
            expected = history.rebase_with_git()
            if reason := history.deliver():
                if expected:
                    outcome = "git loses an edit" if history.list_lost_edits(expected) else "stopped"
                    print(seed, outcome, reason, *history.steps)
                break
            assert not history.list_lost_edits("HEAD"), (seed, " ".join(history.steps))
            if expected:
                assert history.shop.git("rev-parse", "HEAD^{tree}") == expected, (seed, " ".join(history.steps))
                outcome = "same"
    return outcome


@pytest.mark.parametrize("seed", [*range(examples(3, 6)), 9141, 9191])
def test_commits_give_the_tree_of_git_rebase(tmp_path: Path, seed: int) -> None:
    assert play_history(tmp_path, seed) != "stopped"


@pytest.mark.soak
@pytest.mark.timeout(7_200)
def test_many_histories_give_the_tree_of_git_rebase_or_stop(tmp_path: Path) -> None:
    outcomes: Counter[str] = Counter()
    for seed in range(*map(int, os.environ.get("REBASE_SEEDS", "1000:1300").split(":"))):
        outcomes[play_history(tmp_path / str(seed), seed)] += 1
        shutil.rmtree(tmp_path / str(seed), ignore_errors=True)
    print(dict(outcomes))
    # If git's tree loses an edit, neither that tree nor another may be delivered. The limit applies to the rest.
    assert outcomes["stopped"] <= STOPPED_SHARE_MAX * (outcomes["same"] + outcomes["stopped"])
