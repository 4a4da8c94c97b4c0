"""A team's bare repository and its clones. A rule is a section of AGENTS.md, or a file in a folder."""

from pathlib import Path

from tests.cli.teams import run_git
from tests.model.expected import Markers, write_sentence
from tests.model.sources import stamp_exactly

GIT_CONFIG = "[maintenance]\nauto = false\n[receive]\nautogc = false\n[init]\ndefaultBranch = main\n"
# Each push is a second later, since a clone tells by the date whether it is behind or its branch was rewritten.
_FIRST_COMMIT_SECONDS = 1_700_000_000


class Remote:
    def __init__(self, path: Path) -> None:
        self.path = path
        # The rules of each commit on the default branch, oldest first.
        self.history: list[Markers] = []
        # The position in `history` of the rules that the server has, and of those that it must at least have.
        self.shared = -1
        self.due = -1
        # The position of each commit's parent. A force-push gives two commits the same one.
        self.parents: list[int] = []
        # True while the server may have a commit that a force-push dropped, so that only `--replace` updates it.
        self.may_be_held = False
        # The rules that a restore has left, until they change. It repeats deletions, so they may match no commit.
        self.restored: set[str] | None = None
        path.mkdir(parents=True)
        run_git(path, "init", "--template=", "--bare")

    @property
    def newest(self) -> int:
        return len(self.history) - 1

    @property
    def was_rewritten(self) -> bool:
        return len(set(self.parents)) < len(self.parents)

    def descends(self, position: int, ancestor: int) -> bool:
        while position > ancestor:
            position = self.parents[position]
        return position == ancestor


class Clone:
    def __init__(self, remote: Remote, path: Path, layout: str) -> None:
        self.remote = remote
        self.path = path
        self._source = path / layout
        # The positions in the remote's history of `origin/main`, and of the commit that the working tree is based on.
        self.fetched = remote.newest
        self.pulled = remote.newest
        self.rules: Markers = remote.history[-1] if remote.history else ()
        self.has_draft = False
        self.is_followed = False
        # True once it has read the project's documents from the server, which it then remembers through a restore.
        self.has_adopted = False
        run_git(path.parent, "clone", "--template=", remote.path.as_uri(), path.name)

    def write(self, rules: Markers) -> None:
        self.rules = rules
        self.has_draft = True
        texts = {marker[2:5]: f"{write_sentence(marker)}\n" for marker in rules}
        if self._source.suffix:
            self._source.write_text("\n".join(f"## Topic {subject}\n\n{text}" for subject, text in texts.items()))
        else:
            self._source.mkdir(parents=True, exist_ok=True)
            for file in self._source.glob("*.md"):
                file.unlink()
            for subject, text in texts.items():
                (self._source / f"topic{subject}.md").write_text(text)
        self._stamp_files()

    def _stamp_files(self) -> None:
        for path in (self._source, *self._source.glob("*.md")):
            stamp_exactly(path)

    def commit(self, *options: str) -> None:
        date = f"{_FIRST_COMMIT_SECONDS + len(self.remote.history)} +0000"
        run_git(self.path, "add", str(self._source))
        run_git(self.path, "commit", "--allow-empty", "-m", "Change the rules", *options, GIT_COMMITTER_DATE=date)

    def push(self, *, is_forced: bool = False) -> None:
        """Publish the working tree. A forced push takes the place of the newest commit."""
        self.commit(*["--amend"] * is_forced)
        run_git(self.path, "push", "origin", "+HEAD:main" if is_forced else "HEAD:main")
        self.remote.parents.append(self.remote.parents[-1] if is_forced else self.remote.newest)
        self.remote.may_be_held |= is_forced
        self.remote.history.append(self.rules)
        self.fetched = self.remote.newest
        self.pulled = self.remote.newest
        self.has_draft = False

    def fetch(self) -> None:
        if self.fetched < self.remote.newest:
            run_git(self.path, "fetch", "origin")
            self.fetched = self.remote.newest

    def pull(self) -> None:
        """Drop any draft, and check out the newest commit of the default branch."""
        self.fetch()
        run_git(self.path, "checkout", "--force", "-B", "main", "origin/main")
        run_git(self.path, "clean", "--force", str(self._source))
        self._stamp_files()
        self.pulled = self.fetched
        self.rules = self.remote.history[-1]
        self.has_draft = False
