"""`cortex merge-file`, and git merging through it after `cortex install --git-merge`."""

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from tests.cli.argv import drive, run

from cortex.code.hooks import git_driver

FILES = ["current", "base", "other"]
IMPORTS = ("import a\n", "import a\nimport b\n", "import a\nimport c\n")
VALUES = ("x = 1\n", "x = 2\n", "x = 3\n")
FAR_APART = ("a = 1\n\nb = 1\n", "a = 2\n\nb = 1\n", "a = 1\n\nb = 2\n")
RESOLVED = b"Cortex resolved a conflict that git could not; no check has run on the result, so review and test it\n"
OLDER_DRIVER = (
    f"{shlex.quote(sys.executable)} -I -m cortex merge-file --driver --path=%P --marker-size=%L -L %X -L %S -L %Y "
    "%A %O %B; case $? in 0) exit 0;; 100) exit 1;; 101) ;; *) echo 'Cortex failed, so git merges' %P >&2;; esac; "
    "git merge-file --marker-size=%L -L ours -L base -L theirs %A %O %B || exit 1"
)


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


def test_result_replaces_current_file_without_creating_a_database(home: Path) -> None:
    write_versions(*IMPORTS)
    Path("current").chmod(0o755)

    assert drive(["merge-file", *FILES, "--path", "a.py"]) == (0, b"", b"a.py:2-3: " + RESOLVED)
    assert Path("current").read_text() == "import a\nimport b\nimport c\n"
    assert Path("current").stat().st_mode & 0o777 == 0o755
    assert not (home / ".cortex").exists()


def test_markers_surround_only_what_conflicts() -> None:
    write_versions(*map(str.__add__, IMPORTS, VALUES, strict=False))

    code, out, err = drive(["merge-file", "-p", "-L", "mine", "--marker-size=3", "--diff3", *FILES, "--path=a.py"])

    assert code == 1
    assert out == b"import a\nimport b\nimport c\n<<< mine\nx = 2\n||| base\nx = 1\n===\nx = 3\n>>> other\n"
    assert err == b"a.py:3: conflict in x: both sides changed `1`\na.py:2-3: " + RESOLVED


def test_json_has_the_conflicts_and_a_side_resolves_them() -> None:
    write_versions(*VALUES)

    refused = run(["merge-file", "-p", "--json", *FILES, "--path=a.py"])
    resolved = run(["merge-file", "-p", "--json", "--theirs", *FILES])

    assert [(c["unit"], c["base"], c["ours"], c["theirs"]) for c in refused.body["conflicts"]] == [("x", *VALUES)]
    assert resolved.exit_code == 0
    assert resolved.body["clean"] is True
    assert resolved.body["text"] == "x = 3\n"


def test_the_exit_code_counts_up_to_127_conflicts() -> None:
    write_versions(*("".join(f"line {n}\n{value}" for n in range(130)) for value in VALUES))

    assert drive(["merge-file", *FILES])[0] == 127


@pytest.mark.parametrize(
    "words", ["current base", "current base gone", "current . other", "--ours --theirs current base other", "--junk"]
)
def test_an_error_is_not_mistaken_for_conflicts(words: str) -> None:
    write_versions(*VALUES)

    assert drive(["merge-file", *words.split()])[0] == 255
    assert Path("current").read_text() == "x = 2\n"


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

    assert git("diff", "--name-only", "--diff-filter=U").stdout == "image.png\nvalue.py\n"
    assert Path("-it's $here.py").read_text() == "import a\nimport b\nimport c\n"
    assert Path("value.py").read_text().splitlines()[1::2] == ["x = 2", "x = 1", "x = 3"]
    assert Path("union.py").read_text() == "x = 2\nx = 3\n"
    assert Path("notes.txt").read_text() == "a = 2\n\nb = 2\n"
    assert "calls.py: warning: ours changed `rate`" in merged.stderr


@pytest.mark.parametrize("program", [("/no/such 100%A",), (sys.executable, "-m", "gone"), ("sh", "-c", "kill -9 $$")])
def test_git_merges_by_itself_if_cortex_is_gone_or_crashes(home: Path, program: tuple[str, ...]) -> None:
    commit_branches({"clean.py": FAR_APART, "value.py": VALUES})
    git_driver.install_driver(git_driver.plan_driver("user"), program, home / ".cortex")

    merged = git("merge", "topic")

    assert "Cortex failed, so git merges clean.py" in merged.stderr
    assert Path("clean.py").read_text() == "a = 2\n\nb = 2\n"
    assert Path("value.py").read_text() == "<<<<<<< ours\nx = 2\n=======\nx = 3\n>>>>>>> theirs\n"


def test_the_driver_starts_cortex_only_for_source_files_and_conflicts(home: Path) -> None:
    Path("a.py").mkdir()
    left_to_git = [
        "notes.txt",
        "Makefile",
        "-it's 100%A $here",
        "a.py/NOTES",
        "uv.lock",
        "web-lock.json",
        "Manifest.toml",
    ]
    source = ["a.json", "B.PY", "a.c++", "Rakefile", ".bashrc", "a.py/new\nline *.go"]
    script = tuple(f"#!/bin/sh\n\n{text}" for text in FAR_APART)
    clean = dict.fromkeys([*left_to_git, *source], FAR_APART) | {"script": script}
    commit_branches(clean | {"conflict.txt": VALUES, "package-lock.json": VALUES})
    recorder = (
        "sh",
        "-c",
        f'printf "%s\\0" "${{3#--path=}}" >> "$0"; exit {git_driver.EXIT_LEFT_TO_GIT}',
        str(home / "log"),
    )
    git_driver.install_driver(git_driver.plan_driver("user"), recorder, home / ".cortex")

    git("merge", "topic")

    started_for = (home / "log").read_text().split("\0")[:-1]
    assert sorted([*source, "script", "conflict.txt", "package-lock.json"]) == sorted(started_for)
    assert git("diff", "--name-only", "--diff-filter=U").stdout == "conflict.txt\npackage-lock.json\n"
    assert all(Path(name).read_text().endswith("a = 2\n\nb = 2\n") for name in clean)
    assert Path("conflict.txt").read_text() == "<<<<<<< ours\nx = 2\n=======\nx = 3\n>>>>>>> theirs\n"


def test_the_driver_refuses_a_duplicate_key_that_git_merges() -> None:
    commit_branches({"a.toml": ("a = 1\nb = 1\n", "key = 1\na = 1\nb = 1\n", "a = 1\nb = 1\nkey = 2\n")})
    run(["install", "--git-merge"])

    assert git("merge", "topic").returncode == 1
    git("merge", "--abort")
    assert git("-c", "merge.default=text", "merge", "topic").returncode == 0


@pytest.mark.parametrize("scope", ["user", "project"])
def test_an_older_driver_works_and_is_reported_updated_and_removed(scope: str) -> None:
    def install_older_driver() -> None:
        where = "--global" if scope == "user" else "--local"
        git("config", where, "merge.cortex.driver", OLDER_DRIVER)
        git("config", where, "merge.default", "cortex")

    def list_hints() -> list[str]:
        return [check["hint"] for check in run(["doctor", "--json"]).body["checks"] if check["name"] == "merge driver"]

    commit_branches({"a.py": IMPORTS, "notes.txt": FAR_APART})
    install_older_driver()

    assert git("merge", "topic").returncode == 0
    assert list_hints() == [f"update it with `cortex install --git-merge --scope {scope}`"]
    run(["install", "--git-merge", "--scope", scope])
    assert list_hints() == []
    assert len(git("config", "--get-all", "merge.cortex.driver").stdout.splitlines()) == 1
    install_older_driver()
    run(["uninstall"])
    assert git("config", "--get-regexp", "^merge").stdout == ""


def run_with_faulty_merger(fault: str) -> subprocess.CompletedProcess[str]:
    """Run the command in a new process, whose forked child runs `fault` instead of the merge."""
    code = (
        "import os, sys; from cortex.code.merge.worktree import merger_process; from cortex.__main__ import main\n"
        f"def merge_file(**_): {fault}\n"
        "merger_process.merge_file = merge_file; limit = merger_process.limit_time\n"
        "merger_process.limit_time = lambda seconds: limit(seconds / 20); sys.exit(main())"
    )
    words = [sys.executable, "-c", code, "merge-file", "-p", "--json", *FILES, "--path=a.py"]
    return subprocess.run(words, capture_output=True, text=True, check=False)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux forks")
@pytest.mark.parametrize("fault", ["os.write(1, b'noise'); os.abort()", "sum(range(10**15))"])
def test_a_forked_parser_that_crashes_or_hangs_gives_conflicts(fault: str) -> None:
    write_versions(*FAR_APART)

    done = run_with_faulty_merger(fault)

    assert {conflict["kind"] for conflict in json.loads(done.stdout)["conflicts"]} == {"limit"}


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux forks")
def test_a_forked_parser_has_limited_memory() -> None:
    write_versions(*FAR_APART)

    done = run_with_faulty_merger("bytes(2 << 30); os.abort()")

    assert done.returncode == 255
    assert done.stdout.count("the process that merges a.py failed") == 1


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux forks")
def test_the_merger_and_the_command_are_imported_once() -> None:
    write_versions(*IMPORTS)
    log = "sys.addaudithook(lambda event, args: event == 'import' and os.write(log, f'{args[0]} '.encode()))"
    code = f"import os, sys; log = os.dup(2); {log}; from cortex.__main__ import main; sys.exit(main())"

    done = subprocess.run(
        [sys.executable, "-c", code, "merge-file", *FILES, "--path=a.py"], capture_output=True, check=True
    )

    assert [done.stderr.split().count(name) for name in (b"cortex.code.merge.file", b"cortex.code.merge.results")] == [
        1,
        1,
    ]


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
    assert read_files() == before
    for scope in ("user", "user", "project"):
        assert run(["install", "--git-merge", "--scope", scope]).exit_code == 0
    monkeypatch.chdir(home)

    removed = run(["uninstall", "--json", *flags])

    assert removed.body["clients"] == ["git"]
    assert len(removed.body["files"]) == 2
    assert read_files() == before
    assert not (home / ".cortex").exists()


def test_driver_is_uninstalled_independently_of_a_client() -> None:
    assert run(["install", "--git-merge", "--client", "cursor"]).exit_code == 0

    assert run(["uninstall", "--git-merge", "--json"]).body["clients"] == ["git"]
    assert run(["uninstall", "--json"]).body["clients"] == ["cursor"]


def test_another_default_driver_is_not_replaced(home: Path) -> None:
    (home / ".gitconfig").write_text("[merge]\ndefault = mine\n")

    assert run(["install", "--git-merge", "--json"]).error_kind == "conflict"
    assert run(["install", "--git-merge", "--scope", "project", "--json"]).error_kind == "not_found"


def test_git_merges_lists_of_entries_in_files_without_a_language() -> None:
    commit_branches(
        {
            "requirements.txt": ("a\n", "a\nb\n", "a\nc\n"),
            ".gitignore": ("a\n", "a\n*.log\n", "a\n!keep.log\n"),
            "Makefile": ("a:\n\tx\n", "a:\n\tx\n\nb:\n\ty\n", "a:\n\tx\n\nc:\n\tz\n"),
        }
    )
    run(["install", "--git-merge", "--scope", "project"])

    git("merge", "topic")

    assert git("diff", "--name-only", "--diff-filter=U").stdout == ".gitignore\n"
    assert Path("requirements.txt").read_text() == "a\nb\nc\n"
    assert Path("Makefile").read_text() == "a:\n\tx\n\nb:\n\ty\n\nc:\n\tz\n"


def test_json_names_the_resolved_lines() -> None:
    write_versions(*IMPORTS)

    report = run(["merge-file", "--json", *FILES, "--path=a.py"]).body

    assert report["auto_resolved"] == [{"path": "a.py", "lines": [{"start": 2, "count": 2}], "check": "not_run"}]


def test_the_driver_follows_git_merge_where_git_merge_file_differs() -> None:
    def spell(words: str) -> tuple[str, str, str]:
        base, ours, theirs = ("\n".join(word) + "\n" for word in words.split())
        return base, ours, theirs

    commit_branches(
        {
            "only_merge.dat": spell("bccccc bcbbcccc bbcabcccc"),
            "only_merge_file.dat": spell("accabb accbb accbcab"),
            "two_results.dat": spell("aababa aabcaba bababca"),
        }
    )
    git("merge", "topic")
    by_git = Path("only_merge.dat").read_text()
    assert git("diff", "--name-only", "--diff-filter=U").stdout == "only_merge_file.dat\n"
    git("merge", "--abort")
    run(["install", "--git-merge"])

    merged = git("merge", "topic")

    assert by_git == Path("only_merge.dat").read_text()
    assert git("diff", "--name-only", "--diff-filter=U").stdout == "two_results.dat\n"
    reported = [line.partition(":")[0] for line in merged.stderr.splitlines() if "Cortex resolved" in line]
    assert reported == ["only_merge_file.dat"]
