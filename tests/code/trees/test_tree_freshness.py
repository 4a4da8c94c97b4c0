"""A tree is never stale, and listeners are notified of every change."""

import os
import random
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.code.trees.observer import Observer, define
from tests.repositories import Repository

from cortex.code.index.view import IndexedTree
from cortex.code.trees import inotify
from cortex.code.trees.walker import FolderWalker
from cortex.code.units import UnitId
from cortex.git import blobs
from sampling import examples

FOLDERS = ["one", "two", "one/deep", "two/deep"]
NAMES = ["alpha", "beta", "gamma", "delta"]


def test_an_edit_with_the_same_size_and_mtime_is_seen(repository: Repository, observer: Observer) -> None:
    path = repository.write({"a.py": define("old")}).root / "a.py"
    before = path.stat()
    while not blobs.is_settled(before):
        observer.files()
    observer.restart()
    observer.files()

    path.write_text(define("new"))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))

    assert observer.names() == ["new"]


def test_an_edit_through_a_hard_link_is_seen(repository: Repository, observer: Observer, tmp_path: Path) -> None:
    (tmp_path / "twin").hardlink_to(repository.write({"a.py": define("old")}).root / "a.py")
    observer.files()

    (tmp_path / "twin").write_text(define("new"))

    assert observer.names() == ["new"]


def test_a_watched_tree_looks_only_at_what_changed(
    repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    repository.write({f"{number}/a.txt": "" for number in range(20)}).commit()
    looked_at: list[str] = []
    read_status = FolderWalker._read_status
    with Observer(repository.root, tmp_path / "code", watch=True) as observer:
        if reason := observer.ask(lambda view: view.tree.walker.feed.failure):
            pytest.skip(reason)
        monkeypatch.setattr(FolderWalker, "_read_status", lambda self, p: looked_at.append(p) or read_status(self, p))

        repository.write({"7/a.txt": "edited"})

        assert ["7/a.txt"] == observer.list_changes() == looked_at


def test_a_flood_of_events_leads_to_a_scan(repository: Repository, observer: Observer) -> None:
    files = [str(repository.write({name: ""}).root / name) for name in ("a.txt", "b.txt")]
    observer.files()

    for file in files * 8_200:  # the kernel queues 16,384 events by default
        os.utime(file)
    repository.write({"late.py": define("late")})

    assert observer.names() == ["late"]


def test_a_network_file_system_is_scanned(
    repository: Repository, observer: Observer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inotify, "find_file_system", lambda folder: "nfs4")
    assert observer.ask(lambda view: view.tree.walker.feed.failure)

    repository.write({"a.txt": ""})

    assert observer.files() == ["a.txt"]


def test_a_file_that_changes_during_a_question_is_read_again(repository: Repository, observer: Observer) -> None:
    observer.settings = replace(observer.settings, versions_mb=0)  # a kept version would be read instead
    repository.write({"a.py": define("old")})

    def edit_and_read(view: IndexedTree) -> tuple[list[str], bytes]:
        repository.write({"a.py": define("new")})
        return list(view.list_unit_names()), view.read("a.py")

    assert (["new"], define("new").encode()) == observer.ask(edit_and_read)


def test_a_listener_gets_each_change_once_across_restarts(repository: Repository, observer: Observer) -> None:
    repository.write({"a.bin": b"1", "same.bin": b"0"}).commit()

    for content in (b"2\r\n", b"\0\xff", None):
        repository.write({"a.bin": content})
        observer.files()
        observer.restart()

    assert [change.content for change in observer.seen] == [b"2\r\n", b"\0\xff", None]
    assert repository.git("rev-parse", "HEAD:a.bin") == observer.seen[0].old.blob
    assert [change.new for change in observer.seen[:-1]] == [change.old for change in observer.seen[1:]]


def test_a_change_is_announced_again_after_a_listener_failed(repository: Repository, observer: Observer) -> None:
    observer.files()
    repository.write({"a.bin": b"1"})
    observer.workspace.listeners = [lambda *_: 1 / 0]
    with pytest.raises(ZeroDivisionError):
        observer.files()

    observer.workspace.listeners = [observer.listen]
    observer.files()

    assert [change.content for change in observer.seen] == [b"1"]


def test_undoing_a_change_seen_by_another_process_is_announced(repository: Repository, observer: Observer) -> None:
    repository.write({"a.bin": b"1"}).commit()
    observer.files()
    with Observer(repository.write({"a.bin": b"2"}).root, observer.settings.folder) as other:
        other.files()

    repository.write({"a.bin": b"1"})
    observer.files()

    assert [change.content for change in other.seen + observer.seen] == [b"2", b"1"]


def write_module(chance: random.Random) -> str:
    name, callee = chance.sample(NAMES, 2)
    module = f"{chance.choice(FOLDERS[:2])}.{chance.choice('ab')}"
    source = f"from {module} import {callee}\n\ndef {name}(f=None):\n    f()\n    return {callee}({name})\n"
    return source + chance.choice(["", "", "def broken(:\n", f"class Box:\n    def {callee}(self): {name}()\n"])


def edit_randomly(repository: Repository, chance: random.Random) -> None:
    root = repository.root
    folder, other = (root / name for name in chance.sample(FOLDERS, 2))
    file, moved = (parent / f"{chance.choice('ab')}.py" for parent in (folder, other))
    match chance.choice(["write", "write", "delete", "move", "move folder", "delete folder", "ignore", "switch"]):
        case "delete" if file.exists():
            file.unlink()
        case "move" if file.exists() and other.exists():
            file.replace(moved)
        case "move folder" if folder.exists() and not other.exists() and other.parent != folder:
            os.renames(folder, other)
        case "delete folder" if folder.exists():
            shutil.rmtree(folder)
        case "ignore":
            repository.write(
                {chance.choice(["", "one/"]) + ".gitignore": chance.choice(["", "deep/", "b.py", "!b.py"])}
            )
        case "switch":
            repository.commit().git("checkout", "-q", "-f", chance.choice(["main", "side"]))
        case _:
            repository.write({str(file): write_module(chance), str(moved): write_module(chance)})


def ask_everything(view: IndexedTree, chance: random.Random) -> dict[object, object]:
    units = [UnitId(path, ordinal) for path in sorted(view.sources) for ordinal in range(len(view.units(path)))]
    questions = [(kind, unit) for kind in ("callers", "callees") for unit in units]
    chance.shuffle(questions)
    return {
        **{(kind, unit): getattr(view.resolver, kind)(unit) for kind, unit in questions},
        **{name: (view.find_units_by_name(name), view.files_mentioning(name)) for name in NAMES},
        **{folder: (view.has_folder(folder), view.files_in(folder)) for folder in FOLDERS},
        "tree": (
            view.info,
            dict(view.files),
            dict(view.syntax_errors),
            list(view.list_unit_names()),
            view.list_most_mentioned(2),
        ),
    }


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(1, 6))])
def test_random_edits_give_the_answers_of_a_rebuild(
    repository: Repository, observer: Observer, tmp_path: Path, seed: int
) -> None:
    chance = random.Random(2 * seed + observer.watch)
    repository.commit().git("branch", "side")

    for step in range(examples(12, 20)):
        for _ in range(chance.randint(1, 5)):
            edit_randomly(repository, chance)
        if chance.random() < 0.1:
            observer.restart()

        with Observer(repository.root, tmp_path / f"rebuilt-{step}") as rebuilt:
            expected = rebuilt.ask(lambda view: ask_everything(view, chance))
        assert observer.ask(lambda view: ask_everything(view, chance)) == expected, f"step {step}"
        listed = repository.git("ls-files", "--cached", "--others", "--exclude-standard").split()
        assert sorted(path for path in listed if (repository.root / path).exists()) == observer.files()
