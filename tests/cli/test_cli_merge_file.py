"""`cortex merge-file`, and git merging through it after `cortex install --git-merge`."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.cli.argv import drive, run

from cortex.integrations import git_driver

FILES = ["current", "base", "other"]
IMPORTS = ("import a\n", "import a\nimport b\n", "import a\nimport c\n")
VALUES = ("x = 1\n", "x = 2\n", "x = 3\n")
FAR_APART = ("a = 1\n\nb = 1\n", "a = 2\n\nb = 1\n", "a = 1\n\nb = 2\n")


@pytest.fixture(autouse=True)
def folder(home: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name in [name for name in os.environ if name.startswith("GIT_") or name == "XDG_CONFIG_HOME"]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")
    (home / "repository").mkdir()
    monkeypatch.chdir(home / "repository")
    return home / "repository"


def write_versions(base: str, current: str, other: str) -> None:
    for name, text in zip(FILES, (current, base, other), strict=True):
        Path(name).write_text(text)


def git(*words: str) -> subprocess.CompletedProcess[str]:
    settings = ["-c", "user.name=Tester", "-c", "user.email=tester@example.org", "-c", "maintenance.auto=false"]
    return subprocess.run(["git", *settings, *words], capture_output=True, text=True, check=False)


def commit_branches(files: dict[str, tuple[str, str, str]]) -> None:
    steps = ((0, ["init", "-b", "main"]), (2, ["switch", "-c", "topic"]), (1, ["switch", "main"]))
    for version, step in steps:
        git(*step)
        for name, texts in files.items():
            Path(name).write_text(texts[version])
        git("add", ".")
        git("commit", "-m", "edit").check_returncode()


def test_the_result_replaces_the_current_file_and_no_memory_is_made(home: Path) -> None:
    write_versions(*IMPORTS)
    Path("current").chmod(0o755)

    assert (0, b"", b"") == drive(["merge-file", *FILES, "--path", "a.py"])
    assert "import a\nimport b\nimport c\n" == Path("current").read_text()
    assert 0o755 == Path("current").stat().st_mode & 0o777
    assert not (home / ".cortex").exists()


def test_markers_surround_only_what_conflicts() -> None:
    write_versions(*map(str.__add__, IMPORTS, VALUES))

    code, out, err = drive(["merge-file", "-p", "-L", "mine", "--marker-size=3", "--diff3", *FILES, "--path=a.py"])

    assert 1 == code
    assert b"import a\nimport b\nimport c\n<<< mine\nx = 2\n||| base\nx = 1\n===\nx = 3\n>>> other\n" == out
    assert b"a.py:3: conflict in x: both sides changed `1`\n" == err


def test_json_has_the_conflicts_and_a_side_resolves_them() -> None:
    write_versions(*VALUES)

    refused = run(["merge-file", "-p", "--json", *FILES, "--path=a.py"])
    resolved = run(["merge-file", "-p", "--json", "--theirs", *FILES])

    assert [("x", *VALUES)] == [(c["unit"], c["base"], c["ours"], c["theirs"]) for c in refused.body["conflicts"]]
    assert (0, True, "x = 3\n") == (resolved.exit_code, resolved.body["clean"], resolved.body["text"])


def test_the_exit_code_counts_up_to_127_conflicts() -> None:
    write_versions(*("".join(f"line {n}\n{value}" for n in range(130)) for value in VALUES))

    assert 127 == drive(["merge-file", *FILES])[0]


@pytest.mark.parametrize(
    "words", ["current base", "current base gone", "current . other", "--ours --theirs current base other", "--junk"]
)
def test_an_error_is_not_mistaken_for_conflicts(words: str) -> None:
    write_versions(*VALUES)

    assert 255 == drive(["merge-file", *words.split()])[0]
    assert "x = 2\n" == Path("current").read_text()


def test_git_merges_through_cortex_and_the_attributes_of_the_user_win() -> None:
    calls = "def rate():\n    return {}\n\n\ndef total():\n    return {}\n"
    commit_branches(
        {
            "-it's $here.py": IMPORTS,
            "calls.py": (calls.format(1, 0), calls.format(2, 0), calls.format(1, "rate()")),
            "value.py": VALUES,
            "union.py": VALUES,
            "notes.txt": FAR_APART,
            "image.png": ("\0a", "\0b", "\0c"),
            ".gitattributes": ("union.py merge=union\n",) * 3,
        }
    )
    run(["install", "--git-merge", "--scope", "project"])

    merged = git("-c", "merge.conflictStyle=diff3", "merge", "topic")

    assert "image.png\nvalue.py\n" == git("diff", "--name-only", "--diff-filter=U").stdout
    assert "import a\nimport b\nimport c\n" == Path("-it's $here.py").read_text()
    assert ["x = 2", "x = 1", "x = 3"] == Path("value.py").read_text().splitlines()[1::2]
    assert "x = 2\nx = 3\n" == Path("union.py").read_text()
    assert "a = 2\n\nb = 2\n" == Path("notes.txt").read_text()
    assert "calls.py: warning: ours changed `rate`" in merged.stderr


@pytest.mark.parametrize("program", [("/no/such 100%A",), (sys.executable, "-m", "gone"), ("sh", "-c", "kill -9 $$")])
def test_git_merges_by_itself_if_cortex_is_gone_or_crashes(home: Path, program: tuple[str, ...]) -> None:
    commit_branches({"clean.py": FAR_APART, "value.py": VALUES})
    git_driver.install_driver(git_driver.plan_driver("user"), program, home / ".cortex")

    merged = git("merge", "topic")

    assert "Cortex failed, so git merges clean.py" in merged.stderr
    assert "a = 2\n\nb = 2\n" == Path("clean.py").read_text()
    assert "<<<<<<< ours\nx = 2\n=======\nx = 3\n>>>>>>> theirs\n" == Path("value.py").read_text()


@pytest.mark.parametrize(("config", "flags"), [(None, []), ("# mine\n[merge]\n  ff = only\n", ["--git-merge"])])
def test_uninstall_leaves_no_trace(
    home: Path, monkeypatch: pytest.MonkeyPatch, config: str | None, flags: list[str]
) -> None:
    def read_files() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in home.rglob("*") if path.is_file()}

    git("init")
    if config:
        (home / ".gitconfig").write_text(config)
    before = read_files()
    run(["install", "--git-merge", "--dry-run"])
    assert before == read_files()
    for scope in ("user", "user", "project"):
        assert 0 == run(["install", "--git-merge", "--scope", scope]).exit_code
    monkeypatch.chdir(home)

    removed = run(["uninstall", "--json", *flags])

    assert (["git"], 2) == (removed.body["clients"], len(removed.body["files"]))
    assert before == read_files()
    assert not (home / ".cortex").exists()


def test_the_driver_is_installed_beside_a_client_and_removed_without_it() -> None:
    assert 0 == run(["install", "--git-merge", "--client", "cursor"]).exit_code

    assert ["git"] == run(["uninstall", "--git-merge", "--json"]).body["clients"]
    assert ["cursor"] == run(["uninstall", "--json"]).body["clients"]


def test_another_default_driver_is_not_replaced(home: Path) -> None:
    (home / ".gitconfig").write_text("[merge]\ndefault = mine\n")

    assert "conflict" == run(["install", "--git-merge", "--json"]).error_kind
    assert "not_found" == run(["install", "--git-merge", "--scope", "project", "--json"]).error_kind
