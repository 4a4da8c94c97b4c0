"""The registry knows every file that Cortex leaves, and backups and `doctor` follow it."""

import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from tests.cli.argv import drive
from tests.promises.restoring import ask, read_files, run_hook, set_up_machine, store, write_note
from tests.sync.hub.sites import Site

from cortex import settings
from cortex.settings import state_files


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    return set_up_machine(tmp_path, monkeypatch)


def find_state_file(loaded: settings.Settings, path: Path) -> state_files.StateFile | None:
    """Return the row that covers `path`, or None if Cortex does not know the file."""
    for row in state_files.STATE_FILES:
        for folder, pattern in state_files._expand_patterns(loaded, row):
            if path.is_relative_to(folder) and state_files._is_covered(
                path.relative_to(folder).parts, pattern.split("/")
            ):
                return row
    return None


def test_registry_describes_the_files_of_everyday_use(
    home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("CORTEX_PROJECT")
    subprocess.run(["git", "init", "-q"], check=True)
    write_note("a.md", "The quokka lives in a file")
    Path("main.py").write_text("def main(): ...\n")
    fact = store("The quokka is shared")
    store("The quokka is private", "--private")
    (home / "config.toml").write_text("agent = 'bo'\n")
    lines = [
        "init", "import notes --follow", "agent add ana", f"vote {fact} +1 --agent ana --reason quokka", "search quokka",
        "code index", "vfs snapshot one", "ledger verify", "vote-ledger verify", "backup ./", "backup plain",
        "install --client cursor --yes",
    ]  # fmt: skip
    for line in lines:
        ask(*line.split())
    run_hook("SessionStart")
    run_hook("UserPromptSubmit", prompt="Where does the quokka live?")
    (home / "config.toml").write_text("agent = 'cy'\n")
    ask("restore", "./")
    with closing(Site(tmp_path / "hub").serve()) as hub:
        key = hub.make_key()
        ask("hub", "set", hub.url, "--key", key)
        ask("hub", "sync")
        monkeypatch.setenv("CORTEX_KEY", key)
        ask("--url", hub.url, "import", "notes", "--follow")
    ask("backup", "--all", "last")
    loaded = settings.load()
    contents = read_files(home)
    rows = {path: find_state_file(loaded, path) for path in contents}

    assert [path for path, row in rows.items() if row is None] == []
    has_text = [
        path for path in contents if b"quokka" in contents[path] and "code" not in path.parts[len(home.parts) :]
    ]
    assert [path for path in has_text if rows[path].text == "none"] == []

    shutil.rmtree(home)
    ask("restore", "last")
    backed_up = [path for path, row in rows.items() if row.backup != "none"]
    assert [path for path in backed_up if not (path.exists() or path.name.endswith((".lock", "-wal", "-shm")))] == []


def check_forgetting(code: int) -> dict[str, str]:
    return next(check for check in ask("doctor", code=code)["checks"] if check["name"] == "forgetting")


@pytest.mark.parametrize("options", [(), ("--private",)])
def test_doctor_names_the_copies_of_forgotten_text(home: Path, options: tuple[str, ...]) -> None:
    fact = store("Orlo is ill", *options)
    backup = Path(ask("backup", "earlier")["path"])
    ask("restore", "earlier")
    assert "no traces" in check_forgetting(0)["found"]
    ask("forget", fact)
    ask("backup", "later")
    copies = [backup, *home.glob("*.bak")]

    check = check_forgetting(1)

    assert "no traces" not in check["found"]
    for copy in copies:
        assert str(copy) in check["hint"]
        copy.unlink()
    assert "no traces" in check_forgetting(0)["found"]


def test_doctor_gives_no_all_clear_while_a_backup_may_have_forgotten_text(monkeypatch: pytest.MonkeyPatch) -> None:
    def is_all_clear() -> bool:
        code, output, _ = drive(["doctor"])
        assert code == 0
        return b"all checks passed" in output

    fact = store("Orlo is ill")
    Path("disk").mkdir()
    backup = Path(ask("backup", "disk/")["path"])
    assert is_all_clear()
    ask("forget", fact)
    assert not is_all_clear()
    backup.unlink()
    with monkeypatch.context() as unplugged:
        unplugged.setattr("os.path.ismount", lambda _: False)
        assert check_forgetting(0)["warning"]
    assert is_all_clear()
