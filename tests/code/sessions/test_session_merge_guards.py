"""A merge that could lose an edit or show a secret stops, and leaves its target unchanged."""

import shlex
from pathlib import Path

import pytest
from tests.code.sessions.shop import NOTES, list_conflicts, merge, read, start, start_virtual
from tests.repositories import Repository

from cortex import errors
from cortex.base.system.child_process import LimitedProcess
from cortex.code.flush.jobs import SetCommand
from cortex.code.sessions.jobs import ResolveConflict
from cortex.code.vfs.jobs import WriteFile

SECRETS = "FIRST=quokka1\nA=1\nB=1\nC=1\nLAST=quokka2\n"


def test_tracked_secrets_file_merges_but_is_never_quoted(shop: Repository) -> None:
    task = start(shop.write({".gitignore": "", ".env": SECRETS}).commit())
    task.write({".env": SECRETS.replace("quokka1", "quokka3")})

    refused = merge(shop.write({".env": SECRETS.replace("quokka1", "quokka4")}))
    merged = merge(shop.write({".env": SECRETS.replace("quokka2", "quokka4")}))

    assert list_conflicts(refused) == [(".env", "unreadable")]
    assert "quokka" not in repr([refused, merged])
    assert read(shop, ".env") == "FIRST=quokka3\nA=1\nB=1\nC=1\nLAST=quokka4\n"


def test_ignored_file_of_the_target_is_not_overwritten(shop: Repository) -> None:
    start(shop).write({".gitignore": "", "local.db": "sample"})

    report = merge(shop.write({"local.db": "only copy"}))

    assert [conflict.path for conflict in report.conflicts] == ["local.db"]
    assert read(shop, "local.db") == "only copy"


def test_edit_is_not_written_through_a_new_link(shop: Repository, tmp_path: Path) -> None:
    outside = tmp_path / "outside.txt"
    outside.write_text(NOTES)
    start_virtual(shop, "task", {"notes.txt": "edited\n"})
    shop.write({"notes.txt": None})
    (shop.root / "notes.txt").symlink_to(outside)

    assert list_conflicts(merge(shop)) == [("notes.txt", "link")]
    assert merge(shop, strategy="theirs").merged
    assert read(shop, "notes.txt") == "edited\n"
    assert outside.read_text() == NOTES


def test_killed_merger_gives_a_conflict_that_is_not_cached(shop: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    ask = LimitedProcess.ask

    def kill_merger(child: LimitedProcess, request: bytes) -> bytes:
        if "merger_process" in str(child.process.args):
            child.process.kill()
        return ask(child, request)

    start_virtual(shop, "task", {"notes.txt": f"{NOTES}end\n"})
    shop.write({"notes.txt": f"top\n{NOTES}"})
    with monkeypatch.context() as patch:
        patch.setattr(LimitedProcess, "ask", kill_merger)
        assert list_conflicts(merge(shop)) == [("notes.txt", "limit")]

    assert merge(shop).merged
    assert read(shop, "notes.txt") == f"top\n{NOTES}end\n"


@pytest.mark.parametrize(("take", "text"), [("proposal", None), ("text", "thé\n")])
def test_manual_resolution_keeps_the_file_format(shop: Repository, take: str, text: str | None) -> None:
    def encode(content: str) -> bytes:
        return content.replace("\n", "\r\n").encode("latin-1")

    base = f"café\n{NOTES}"
    start(shop.write({"notes.txt": encode(base)}).commit()).write({"notes.txt": encode(f"{base}end\n")})
    (conflict,) = merge(shop.write({"notes.txt": encode(f"top\n{base}")}), strategy="manual").conflicts

    shop.ask(ResolveConflict(conflict=conflict.id, take=take, text=text, strategy="manual"))

    assert merge(shop, strategy="manual").merged
    assert encode(text or f"top\n{base}end\n") == (shop.root / "notes.txt").read_bytes()


def test_edit_after_the_preview_is_not_merged_unseen(shop: Repository) -> None:
    start_virtual(shop, "task", {"notes.txt": "reviewed\n"})
    preview = merge(shop, preview=True)
    shop.ask(WriteFile(tree="task", path="notes.txt", content="unreviewed\n"))

    with pytest.raises(errors.VersionConflict, match="previewed"):
        merge(shop, expected_result=preview.result_revision)

    assert read(shop, "notes.txt") == NOTES


def test_target_that_changes_during_every_check_is_not_merged(shop: Repository, tmp_path: Path) -> None:
    start_virtual(shop, "task", {"notes.txt": "edited\n"})
    # The target's own path in a command would be redirected to the check's folder.
    script = tmp_path / "edit.sh"
    script.write_text(f"echo line >> {shlex.quote(str(shop.root / 'log.txt'))}")
    shop.ask(SetCommand(name="test", command=shlex.join(["sh", str(script)])))

    with pytest.raises(errors.VersionConflict, match="during each of 4 checks"):
        merge(shop, check_with="test")

    assert read(shop, "notes.txt") == NOTES


def test_session_is_not_merged_into_itself_or_another_branch(shop: Repository) -> None:
    start_virtual(shop, "task", {"notes.txt": "edited\n"})
    shop.git("switch", "-qc", "release")

    with pytest.raises(errors.Invalid, match="into itself"):
        merge(shop, into="task")
    with pytest.raises(errors.Conflict, match="no longer on main"):
        merge(shop)

    assert read(shop, "notes.txt") == NOTES
    assert read(shop, "notes.txt", "task") == "edited\n"
