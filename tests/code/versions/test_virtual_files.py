"""Files are read and written alike on disk and in virtual trees, and never outside them."""

import base64
import random
import shutil

import pytest
from tests.repositories import Repository

from cortex import errors
from cortex.code.answers.questions import ListUnits
from cortex.code.vfs import jobs
from cortex.git.blobs import CONTENT_BYTES_MAX


@pytest.fixture(params=[None, "draft"])
def ask(request, repository):
    repository.write({"src/a.py": "def first(): pass\n", "dos.txt": b"one\r\ntwo\r\ntwo\r\n"}).commit()
    if request.param:
        repository.ask(jobs.ForkTree(name=request.param))
    return lambda job, **fields: repository.ask(job(tree=request.param, **fields))


def test_a_write_is_refused_unless_the_file_is_as_expected(ask):
    created = ask(jobs.CreateFile, path="/new/b.rs", content="fn one() {}")
    updated = ask(jobs.UpdateFile, path="new/b.rs", content="fn two() {}", expected_version=1)

    assert created.version == 1
    assert updated.version == 2
    assert updated.language == "rust"
    assert updated.author == "tester"
    assert "two" in {unit.name for unit in ask(ListUnits, path="new/b.rs").units}
    for error, job, fields in (
        (errors.VersionConflict, jobs.CreateFile, {"path": "src/a.py"}),
        (errors.VersionConflict, jobs.WriteFile, {"path": "new/b.rs", "expected_version": 1}),
        (errors.NotFound, jobs.UpdateFile, {"path": "missing"}),
        (errors.Conflict, jobs.WriteFile, {"path": "src"}),
        (errors.Conflict, jobs.WriteFile, {"path": "src/a.py/b"}),
        (errors.Invalid, jobs.WriteFile, {"path": "../outside"}),
        (errors.OutOfScope, jobs.WriteFile, {"path": ".Git/config"}),
    ):
        with pytest.raises(error):
            ask(job, content="x", **fields)


def test_an_edit_keeps_line_ends_and_needs_a_unique_text(ask):
    with pytest.raises(errors.Conflict, match="2 times"):
        ask(jobs.EditFile, path="dos.txt", old_text="two", new_text="2")

    ask(jobs.EditFile, path="dos.txt", old_text="one\ntwo", new_text="1\n2")
    ask(jobs.EditFile, path="dos.txt", start_line=3, new_text="3")

    assert ask(jobs.ReadFile, path="dos.txt").content == "1\r\n2\r\n3\r\n"
    assert ask(jobs.ReadFile, path="dos.txt", start_line=2, end_line=2).content == "2\r\n"
    assert "-two\r\n+3\r\n" in ask(jobs.DiffFiles, path="dos.txt").files[0].diff


def test_folders_are_moved_copied_deleted_and_brought_back(ask):
    binary = base64.b64encode(bytes(range(256))).decode()
    ask(jobs.WriteFile, path="src/b.bin", content=binary, encoding="base64")

    ask(jobs.MoveFiles, path="src", to="lib")
    ask(jobs.CopyFiles, path="lib", to="deep/")
    ask(jobs.DeleteFiles, path="deep", recursive=True)
    assert [item.path for item in ask(jobs.ListFiles).items] == ["lib", "dos.txt"]
    ask(jobs.RestoreFiles, path="deep")

    assert binary == ask(jobs.ReadFile, path="deep/lib/b.bin").content


def test_a_fork_and_its_origin_do_not_see_each_other(repository):
    repository.commit().write({"a": "dirty", ".env": "KEY=1"})
    fork = repository.ask(jobs.ForkTree(name="draft"))

    repository.write({"a": None}).ask(jobs.WriteFile(tree="draft", path="b", content="virtual"))
    repository.home.close()

    assert fork.left_out == [".env"]
    assert repository.ask(jobs.ReadFile(tree="draft", path="a")).content == "dirty"
    assert not (repository.root / "b").exists()
    with pytest.raises(errors.Conflict, match="1 changed file"):
        repository.ask(jobs.DropTree(name="draft"))


def test_a_source_is_read_only_and_outlives_its_folder(repository, tmp_path):
    library = Repository(tmp_path / "library", repository.home)
    for name in ("old", "helper"):
        library.write({"a.py": f"def {name}(): pass"}).commit()
        repository.ask(jobs.ImportSource(folder="../library"))
    shutil.rmtree(library.root)

    repository.ask(jobs.CopyFiles(source="library", path="/", to="vendor"))

    assert (repository.root / "vendor/a.py").read_text() == "def helper(): pass"
    assert "helper" in {unit.name for unit in repository.ask(ListUnits(tree="library", path="a.py")).units}
    with pytest.raises(errors.Forbidden, match="read-only"):
        repository.ask(jobs.DeleteFiles(tree="library", path="a.py"))


def test_no_link_leads_out_of_the_tree_or_into_git(repository, tmp_path):
    outside = Repository(tmp_path / "outside", repository.home, git=False).write({"config": "mine"}).root
    repository.write({".gitignore": "ignored\n"})
    for name, target in (("listed", outside), ("ignored", outside), ("inner", ".git")):
        (repository.root / name).symlink_to(target)
        for job in (jobs.WriteFile(path=f"{name}/config", content="x"), jobs.ReadFile(path=f"{name}/config")):
            with pytest.raises((errors.Invalid, errors.Conflict, errors.NotFound, errors.OutOfScope)):
                repository.ask(job)

    repository.ask(jobs.DeleteFiles(path="listed"))

    assert (outside / "config").read_text() == "mine"


def test_a_file_over_the_cap_is_read_by_ranges(repository):
    repository.write({"big": b"x" * CONTENT_BYTES_MAX + b"\nend"})

    assert repository.ask(jobs.ReadFile(path="big", start_line=2)).content == "end"
    assert repository.ask(jobs.ReadFile(path="big", offset=5, length=2)).next_offset == 7
    with pytest.raises(errors.TooLarge):
        repository.ask(jobs.ReadFile(path="big"))


def test_git_can_apply_a_diff(repository, tmp_path):
    rng = random.Random(1)
    files = {f"f{number}": rng.choices(["a\n", "b\n", "c"], k=rng.randrange(60)) for number in range(60)}
    repository.write({name: "".join(lines) for name, lines in files.items()}).commit()
    for lines in [*files.values()] * 2:
        place = rng.randint(0, len(lines))
        lines[place : place + rng.randrange(3)] = rng.choices(["a\n", "d\n"], k=rng.randrange(3))
    repository.write({name: "".join(lines) for name, lines in files.items()} | {"f0": None, "new": "x"})

    (tmp_path / "patch").write_text("".join(file.diff for file in repository.ask(jobs.DiffFiles()).files))
    repository.git("apply", "--reverse", str(tmp_path / "patch"))

    assert repository.git("status", "--porcelain") == ""


def test_fork_omits_a_secrets_file_even_if_its_content_is_stored(repository):
    repository.write({".env": "A=1", ".env.example": "A=1"}).ask(jobs.ForkTree(name="draft"))

    assert repository.ask(jobs.ReadFile(path=".env.example", tree="draft")).content == "A=1"
    with pytest.raises(errors.NotFound):
        repository.ask(jobs.ReadFile(path=".env", tree="draft"))
