"""On a disk that ignores case, Cortex names files as git does, and a folder is the same under every spelling."""

import json
import random
import sys
import unicodedata
from pathlib import Path

import pytest
from tests.code.flush.drafts import edit
from tests.code.sessions.shop import merge, start
from tests.disks.project import COMPOSED, DECOMPOSED, FILES, edit_line, list_disk, list_impact, list_index, make_module
from tests.folding import mount_folding_disk
from tests.repositories import Repository
from tests.sampling import examples

from cortex.base.system.name_folding import fold_name
from cortex.code.workspaces.registry import list_workspaces
from cortex.errors import Conflict, Invalid
from cortex.hooks import command
from cortex.memory.ops.export.export import _choose_file_stem
from cortex.requests import CopyFiles, ForkTree, MoveFiles, ReadFile, RestoreFiles, RunFlush, ShowFileHistory, WriteFile
from cortex.settings.project_detection import USER, detect


def respell(name: str, chance: random.Random) -> str:
    stem, dot, suffix = name.partition(".")
    stem = "".join(chance.choice([letter.lower(), letter.upper()]) for letter in stem)
    return unicodedata.normalize(chance.choice(["NFC", "NFD"]), stem + dot + suffix)


def list_status(shop: Repository) -> set[str]:
    """The paths of `git status`, spelled as `git add` would. Git on Linux also lists a tracked café.py as untracked."""
    lines = shop.git("status", "--porcelain=2", "-z", "--no-renames", "--untracked-files=all").split("\0")[:-1]
    tracked = list_index(shop)
    folders = {fold_name(str(folder)): folder for path in tracked for folder in Path(path).parents}

    def spell(path: Path) -> Path:
        return folders.get(fold_name(str(path))) or (spell(path.parent) / path.name if path.name else path)

    untracked = {line[2:] for line in lines if line[0] == "?" and fold_name(line[2:]) not in map(fold_name, tracked)}
    # A file that was added and then deleted ("AD") is neither in the last commit nor on the disk.
    changed = {line.split(" ", 8)[8] for line in lines if line[0] == "1" and line[2:4] != "AD"}
    return changed | {spell(Path(one)).as_posix() for one in untracked}


def test_the_disk_ignores_but_keeps_spelling(shop: Repository) -> None:
    shop.write({"PAY.py": "new", DECOMPOSED: "new"})

    assert sorted(path for path in FILES if path.endswith(".py")) == list_disk(shop)
    assert (shop.root / "pay.py").read_text() == "new"
    assert shop.git("config", "core.ignorecase") == "true"


@pytest.mark.skipif(sys.platform != "linux", reason="other systems need no mount")
@pytest.mark.system("mounts")
def test_the_mount_ends_with_a_failing_test(tmp_path: Path) -> None:
    with pytest.raises(ZeroDivisionError), mount_folding_disk(tmp_path / "disk") as folder:
        print(int(folder.is_mount()) / 0)

    assert not folder.is_mount()


def test_a_rename_that_git_does_not_see_changes_nothing(shop: Repository) -> None:
    assert set() == list_impact(shop)
    for old, new in (("lib", "Lib"), ("pay.py", "PAY.py"), (COMPOSED, DECOMPOSED)):
        (shop.root / old).rename(shop.root / new)
    assert set() == list_impact(shop)

    shop.ask(ForkTree(name="draft"))
    edit(shop, {"LIB/cart.py": "x = 1\n"})
    shop.ask(RunFlush(tree="draft", branch="topic"))
    edit_line(shop, "Lib/deep/tax.py", 1)
    shop.write({"Lib/new.py": make_module("new")})

    assert shop.git("diff", "--name-status", "main", "topic") == "M\tlib/cart.py"
    assert list_impact(shop) == {"lib/deep/tax.py", "lib/new.py"}
    assert [version.version for version in shop.ask(ShowFileHistory(path="pay.py")).versions] == [1]


@pytest.mark.parametrize("seed", range(examples(1, 40)))
def test_impact_agrees_with_git_status(shop: Repository, seed: int) -> None:
    chance = random.Random(seed)
    for step in range(12):
        file = shop.root / chance.choice(list_disk(shop))
        place = chance.choice([file, *file.parents[: len(file.relative_to(shop.root).parts) - 1]])
        action = chance.choice(["rename", "rename", "rename", "edit", "add", "delete", "git mv", "commit", "restart"])
        if action == "rename":
            place.rename(place.with_name(respell(place.name, chance)))
        elif action == "edit":
            file.write_text(make_module(f"edited{step}"))
        elif action == "add":
            file.with_name(f"New{step}.py").write_text(make_module(f"new{step}"))
        elif action == "delete" and len(list_disk(shop)) > 2:
            file.unlink()
        elif action == "git mv" and (names := [one for one in list_index(shop) if (shop.root / one).exists()]):
            old = Path(chance.choice(names))
            shop.git("mv", str(old), "moved")
            shop.git("mv", "moved", str(old.with_name(respell(old.name, chance))))
        elif action == "commit":
            shop.git("commit", "-qa", "--allow-empty", "-m", "Change")
        elif action == "restart":
            shop.home.close()
        assert list_status(shop) == list_impact(shop), (step, action)


def test_a_file_that_git_has_under_two_spellings_is_not_deleted(shop: Repository) -> None:
    shop.git("update-index", "--add", "--cacheinfo", f"100644,{shop.git('rev-parse', ':pay.py')},PAY.py")
    shop.git("update-index", "--add", "--cacheinfo", f"100644,{shop.git('rev-parse', ':pay.py')},LIB/deep/pay.py")
    shop.git("commit", "-qm", "From Linux")
    shop.git("checkout", "-q", "--", ".")
    assert set() == list_impact(shop)

    edit_line(start(shop), "pay.py", 1)

    assert merge(shop).merged is True
    assert list_impact(shop) == {"PAY.py", "pay.py"}


def test_another_spelling_reads_and_writes_the_same_file(shop: Repository) -> None:
    shop.ask(ForkTree(name="draft"))
    for tree in (None, "draft"):
        written = shop.ask(WriteFile(tree=tree, path="LIB/Cart.py", content="x = 1\n"))

        assert written.path == "lib/cart.py"
        assert written.version == 2
        assert FILES[COMPOSED] == shop.ask(ReadFile(tree=tree, path=DECOMPOSED)).content
        with pytest.raises(Conflict):
            shop.ask(MoveFiles(tree=tree, path="lib/cart.py", to="PAY.py"))
        with pytest.raises(Conflict):
            shop.ask(CopyFiles(tree=tree, path="pay.py", to="Pay.py"))
    assert FILES["pay.py"] == (shop.root / "pay.py").read_text()


def test_a_folder_has_one_workspace_under_every_spelling(shop: Repository) -> None:
    plain = Repository(shop.root.parent / "plain", shop.home, git=False).write({"src/a.py": "a = 1\n", "setup.py": ""})
    for folder, path in ((shop, "lib/cart.py"), (plain, "src/a.py")):
        root = folder.root
        inner, name = path.split("/")
        folder.ask(ReadFile(path=path))
        other = root.with_name(root.name.upper())

        read = folder.ask(ReadFile(path=name), folder=other / inner.upper())

        assert path == read.path
        assert str(root) == read.tree.root
        assert path == folder.ask(ReadFile(path=str(other / path.upper()))).path
        root.rename(other)
        assert str(other) == folder.ask(ReadFile(path=path)).tree.root
    assert len(list_workspaces(shop.home.settings.code_folder).workspaces) == 2


def test_a_folder_is_one_project_under_every_spelling(shop: Repository, folding_disk: Path) -> None:
    projects = {detect(folding_disk / name, home=folding_disk / "home") for name in ("shop", "SHOP", "Shop/LIB")}

    assert len(projects) == 1
    assert detect(folding_disk / "HOME", home=folding_disk / "home") == USER


def test_a_hook_in_another_spelling_uses_the_same_workspace(shop: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_HOME", str(shop.home.settings.home))
    shop.ask(ShowFileHistory())
    (shop.root / "lib").rename(shop.root / "Lib")
    edit_line(shop.write({"Lib/new.py": "saved = 1\n"}), "lib/cart.py", 1)
    event = {"cwd": str(shop.root.with_name("SHOP")), "tool_name": "Bash", "tool_input": {"command": "git reset"}}

    command.answer_shell(
        ["claude-code", "PreToolUse", "--code"], json.dumps(event | {"transcript_path": ""}).encode, 600
    )
    shop.git("clean", "-fdq")
    shop.git("reset", "-q", "--hard")

    assert [file.path for file in shop.ask(RestoreFiles(path=".")).files] == ["lib/cart.py", "lib/new.py"]
    assert len(list_workspaces(shop.home.settings.code_folder).workspaces) == 1


def test_a_branch_is_not_shadowed_by_another_spelling(shop: Repository) -> None:
    shop.git("branch", "cortex-task")
    shop.git("pack-refs", "--all")
    shop.ask(ForkTree(name="draft"))
    edit(shop, {"new.txt": "new"})
    task = start(shop, "Task").write({"new.txt": "new"})

    with pytest.raises(Invalid, match="taken by main"):
        shop.ask(RunFlush(tree="draft", branch="Main"))
    with pytest.raises(Conflict, match="taken by main"):
        merge(shop, "Task", branch="Main")

    assert task.git("branch", "--show-current") == "cortex-Task-2"


def test_exported_projects_have_separate_files() -> None:
    projects = ["strasse", "straße", "Strasse", "οδός", "οδόσ"]

    assert len(projects) == len({fold_name(_choose_file_stem(project)) for project in projects})
