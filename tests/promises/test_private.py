"""Personal files, `user` facts and episodes stay on their owner's machine."""

import asyncio
import json
import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from uuid import uuid4

import apsw
import httpx2
import msgspec
import pytest
from msgspec import structs
from tests.cli.conftest import home as home  # noqa: PLC0414 - a fixture
from tests.cli.teams import Teammate

import cortex
import forked
from cortex import settings
from cortex.app import open_app
from cortex.base import times
from cortex.base.system import git_program
from cortex.cli import terminal
from cortex.client.private_app import NodeApp
from cortex.documents import privacy
from cortex.documents.following import sharing
from cortex.documents.watchlist.sources import SourceState
from cortex.hooks import events, hub_sync, memory_folders, save, save_queue, sessions
from cortex.memory.ops.facts.write import StoreFact
from cortex.sync.ops.hub.hub import apply_hub_settings
from nodes import Node, run_server

LOCAL = "CLAUDE.local.md"
on_both = pytest.mark.parametrize("role", ["device", "client"])


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with run_server(tmp_path_factory.mktemp("hub")) as started:
        yield started


@pytest.fixture
def word() -> str:
    """A word that no other test sends to the hub."""
    return f"quokka{uuid4().hex[:6]}"


@pytest.fixture
def ana(tmp_path: Path) -> Teammate:
    mate = Teammate(tmp_path / "ana", tmp_path / "ana/shop")
    mate.clone.mkdir(parents=True)
    mate.git("init", "-b", "main")
    mate.git("remote", "add", "origin", f"https://example.org/acme/shop{uuid4().hex[:6]}")
    write(mate.clone / ".gitignore", f"{LOCAL}\n")
    mate.commit()
    return mate


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")
    return path


def publish(mate: Teammate) -> None:
    """Commit the staged files, and leave the clone as a push would."""
    mate.git("commit", "--allow-empty", "-m", "Publish")
    mate.git("update-ref", "refs/remotes/origin/main", "HEAD")


def write_note(mate: Teammate, name: str, text: str) -> Path:
    slug = re.sub(r"[^A-Za-z0-9]", "-", str(mate.clone))
    return write(mate.home / ".claude/projects" / slug / "memory" / name, text)


def connect(mate: Teammate, node: Node, role: str, *options: str) -> None:
    key = mate.ask("key", "create", "--name", uuid4().hex[:8], "--scopes", "write", "--db", str(node.db))["secret"]
    if role == "device":
        mate.run("hub", "set", node.url, "--key", key, *options)
    elif role == "served device":
        with (
            mate.at_work(),
            closing(open_app(settings.load(flags={"hub_url": node.url, "hub_key": key}), face="cli")) as app,
        ):
            asyncio.run(apply_hub_settings(app.context))
    else:
        mate.variables |= {"CORTEX_URL": node.url, "CORTEX_KEY": key}


def sync(mate: Teammate) -> None:
    if "CORTEX_URL" not in mate.variables:
        mate.run("hub", "sync")


def has_text(db: Path, text: str) -> bool:
    with closing(apsw.Connection(str(db))) as tx:
        tx.set_busy_timeout(10_000)
        return text in str(tx.execute("SELECT content, key, source, meta FROM revision").fetchall())


def is_shared(mate: Teammate, text: str) -> bool:
    return has_text(mate.home / ".cortex/cortex.db", text)


def discover(mate: Teammate, code: int = 0) -> str:
    return mate.run("import", "--discover", "--yes", code=code)


@contextmanager
def sharing_everything(mate: Teammate) -> Iterator[None]:
    """Discover files, and act within the block, like a release without the privacy rule."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            privacy, "_mark_tracked", lambda found, _: [structs.replace(one, is_private=False) for one in found]
        )
        patch.setattr(sharing, "can_be_pushed", lambda _: False)
        patch.setattr(privacy, "find_ignored", lambda *_: [])
        patch.setattr(privacy, "is_personal", lambda *_: False)
        patch.setattr(privacy, "is_untracked_local", lambda _: False)
        discover(mate)
        yield
        if (mate.home / ".cortex/cortex.db.hub").exists():
            sync(mate)
    for path in mate.home.glob(".cortex/*.followed/*.state"):
        state = msgspec.msgpack.decode(path.read_bytes(), type=SourceState)
        state.files = {name: structs.replace(file, is_private=None) for name, file in state.files.items()}
        path.write_bytes(msgspec.msgpack.encode(state))


def find_id(mate: Teammate, text: str) -> str:
    return next(fact["id"] for fact in mate.list_facts() if text in fact["content"])


@on_both
def test_discovery_shares_only_tracked_files(ana: Teammate, node: Node, role: str, word: str) -> None:
    write(
        ana.clone / "AGENTS.md",
        f"Use tabs {role}.<private>{word}</private>\n\n@{word}.md\n".replace(f"@{word}", "@mine"),
    )
    (ana.clone / "GEMINI.md").symlink_to(LOCAL)
    ana.commit()
    for name in (LOCAL, "mine.md", f"{word}/AGENTS.md", "../.claude/CLAUDE.md"):
        write(ana.clone / name, f"The {word} lives in {name}.")
    write_note(ana, "first.md", f"First {word}.")
    publish(ana)
    connect(ana, node, role)
    discover(ana)
    write_note(ana, "later.md", f"Later {word}.")
    assert sum(word in text for text in ana.list_texts()) == 4  # a tracked file cannot import the untracked mine.md
    sync(ana)
    assert has_text(node.db, f"Use tabs {role}")
    assert not has_text(node.db, word)


def test_file_changes_database_with_its_decisions(ana: Teammate) -> None:
    rules = "# A\n\nUse {}.\n\n# B\n\nNever rebase.\n"
    write(ana.clone / "AGENTS.md", rules.format("drafts"))
    discover(ana)
    write(ana.clone / "AGENTS.md", rules.format("tabs"))
    ana.run("pin", find_id(ana, "tabs"))
    ana.run("retract", find_id(ana, "rebase"))
    ana.commit()
    assert [(fact["content"], fact["pinned"]) for fact in ana.list_facts()] == [("A: Use tabs.", True)]
    assert is_shared(ana, "tabs")
    assert not is_shared(ana, "drafts")
    ana.git("rm", "--cached", "AGENTS.md")
    write(ana.clone / "AGENTS.md", rules.format("spaces"))
    assert ana.list_texts() == ["A: Use spaces."]
    assert not is_shared(ana, "spaces")


def test_nothing_is_shared_without_git(ana: Teammate, monkeypatch: pytest.MonkeyPatch) -> None:
    write(ana.clone / "AGENTS.md", "Use tabs.")
    ana.commit()
    discover(ana)
    monkeypatch.setattr(git_program, "find_git", lambda: None)
    write(ana.clone / LOCAL, "Wipe freely.")
    assert "git cannot say" in discover(ana, code=1)
    assert ana.list_texts() == ["Use tabs.", "Wipe freely."]
    assert not is_shared(ana, "Wipe")


@pytest.mark.parametrize(
    "text",
    [
        "Run ssh -i <private key> host.",
        "Put it between `<private>` and `</private>`.",
        "It returns Key<Private> always.",
        "```\n<private>\n```\nEnd.",
        "Close it with `</private>`.",
    ],
)
def test_mention_of_the_tag_hides_nothing(text: str) -> None:
    assert privacy.remove_marked_text(text) == text
    assert privacy.remove_marked_text(f"{text} <private>Orlo</private>Rest.") == f"{text} Rest."


def test_unclosed_tag_is_reported_as_a_loss(ana: Teammate) -> None:
    (ana.clone / "a.md").write_text("Die Größe zählt. <private>Orlo is ill.", encoding="utf-16")
    assert "no matching tag" in ana.run("import", "a.md", code=1)
    assert ana.list_texts() == ["Die Größe zählt."]


def test_personal_file_stays_private_on_another_branch(ana: Teammate) -> None:
    write(ana.clone / "AGENTS.md", "Use tabs.")
    ana.commit()
    write(ana.clone / LOCAL, "Wipe freely.")
    discover(ana)
    ana.git("checkout", "-b", "draft")
    write(ana.clone / LOCAL, "Wipe daily.")
    assert ana.list_texts() == ["Use tabs.", "Wipe daily."]
    assert not is_shared(ana, "Wipe")


@on_both
@pytest.mark.parametrize("options", [(), ("--follow",)])
def test_ignored_file_is_private(ana: Teammate, node: Node, role: str, options: tuple[str, ...], word: str) -> None:
    connect(ana, node, role)
    ana.git("config", "core.excludesFile", str(write(ana.home / "excludes", "diary.md\nscratch/\n")))
    write(ana.clone / "docs/diary.md", f"Dear {word} diary.")
    write(ana.clone / "scratch/plan.md", f"The {word} plan.")
    write(ana.clone / "docs/guide.md", f"Use {word} tabs.")
    ana.git("add", "docs/guide.md")
    publish(ana)
    ana.run("import", "docs", "docs/diary.md", "scratch", *options)
    sync(ana)
    assert has_text(node.db, f"{word} tabs")
    assert not has_text(node.db, f"{word} diary")
    assert not has_text(node.db, f"{word} plan")
    assert len(ana.list_texts()) == 3


@on_both
@pytest.mark.parametrize(
    ("file", "words"),
    [
        (f"shop/{LOCAL}", [LOCAL]),
        (f"shop/{LOCAL}", [LOCAL, "--follow"]),
        (".claude/CLAUDE.md", ["../.claude/CLAUDE.md"]),
        (".claude/CLAUDE.md", ["../.claude/CLAUDE.md", "--follow"]),
        (".claude/rules/mine.md", ["../.claude/rules", "--follow"]),
    ],
)
def test_named_personal_file_is_private(
    ana: Teammate, node: Node, role: str, file: str, words: list[str], word: str
) -> None:
    connect(ana, node, role)
    write(ana.clone / ".gitignore", "")
    write(ana.home / file, f"My sandbox is {word}.")
    ana.run("import", *words)
    sync(ana)
    assert not has_text(node.db, word)
    assert ana.list_texts() == [f"My sandbox is {word}."]


@pytest.mark.parametrize("options", [[], ["--follow"]])
def test_folder_leaves_out_a_personal_file(ana: Teammate, options: list[str]) -> None:
    write(ana.clone / ".gitignore", "")
    write(ana.clone / "docs" / LOCAL, "My sandbox is green.")
    write(ana.clone / "docs/style.md", "Use tabs.")
    assert "personal" in ana.run("import", "docs", *options)
    assert ana.list_texts() == ["Use tabs."]


def test_tracked_local_file_is_shared(ana: Teammate) -> None:
    ana.git("add", "-f", str(write(ana.clone / "docs" / LOCAL, "Use tabs.")))
    ana.run("import", f"docs/{LOCAL}")
    assert is_shared(ana, "Use tabs")


@pytest.mark.parametrize("has_untracked", [False, True])
def test_tracked_file_in_an_ignored_folder_is_shared(ana: Teammate, *, has_untracked: bool) -> None:
    write(ana.clone / ".gitignore", "notes/\n")
    ana.git("add", "-f", str(write(ana.clone / "notes/build.md", "Use tabs.")))
    if has_untracked:
        write(ana.clone / "notes/diary.md", "Dear diary.")
    ana.run("import", "notes")
    assert is_shared(ana, "Use tabs") != has_untracked
    assert not is_shared(ana, "Dear diary")


@on_both
@pytest.mark.parametrize("path", ["sessions", "sessions/one.jsonl", "sessions.zip"])
def test_imported_session_is_private(ana: Teammate, node: Node, role: str, path: str, word: str) -> None:
    connect(ana, node, role)
    message = {"role": "user", "content": f"Between us, I am interviewing at {word}"}
    line = {"type": "user", "message": message, "sessionId": word, "timestamp": times.now()}
    write(ana.home / "sessions/one.jsonl", json.dumps(line) + "\n")
    shutil.make_archive(str(ana.home / "sessions"), "zip", ana.home / "sessions")
    assert privacy.TRANSCRIPT_NOTICE in ana.run("import", str(ana.home / path))
    sync(ana)
    assert not has_text(node.db, word)
    assert "interviewing" in ana.run("search", word)


def test_server_refuses_an_uploaded_session(node: Node, word: str) -> None:
    line = {"type": "user", "message": {"role": "user", "content": word}, "sessionId": word, "timestamp": times.now()}
    headers = {"Authorization": f"Bearer {node.key}"}
    response = httpx2.post(f"{node.url}/v1/import", files={"paths": ("one.jsonl", json.dumps(line))}, headers=headers)
    assert "on your own machine" in response.text
    assert not has_text(node.db, word)


@on_both
def test_private_import_is_followed_listed_and_ended(ana: Teammate, node: Node, role: str, word: str) -> None:
    connect(ana, node, role)
    write(ana.clone / "notes.md", f"One {word}.")
    ana.run("import", "notes.md", "--private", "--follow")
    write(ana.clone / "notes.md", f"Two {word}.")
    assert ana.list_texts() == [f"Two {word}."]
    assert "followed, private" in ana.run("document", "list")
    ana.run("document", "end", "notes.md")
    assert ana.list_texts() == []
    sync(ana)
    assert not has_text(node.db, word)


@on_both
def test_doctor_names_and_erases_what_has_left(ana: Teammate, node: Node, role: str, word: str) -> None:
    connect(ana, node, role)
    write(ana.clone / LOCAL, f"Wipe the database {word} freely.")
    write_note(ana, "note.md", f"The {word} is ill this week.")
    with sharing_everything(ana):
        assert len(ana.list_facts()) == 2
    write_note(ana, "later.md", f"Later {word}.")
    report = ana.run("doctor", code=1)
    sync(ana)
    assert has_text(node.db, word)
    assert not has_text(node.db, f"Later {word}")
    (command,) = re.findall(r"`cortex (document end [^`]+)`", report)
    ana.run(*shlex.split(command))
    assert not has_text(node.db, word)
    assert "personal files" not in ana.run("doctor")
    write(ana.clone / LOCAL, f"Wipe the database {word} freely. Really.")
    assert sum(word in text for text in ana.list_texts()) == 3


@on_both
def test_upgrade_keeps_decisions_on_personal_files(ana: Teammate, node: Node, role: str) -> None:
    connect(ana, node, role)
    write(ana.clone / LOCAL, "# A\n\nUse tabs.\n\n# B\n\nNever rebase.\n\n# C\n\nOpen at 8.\n\n# D\n\nOrlo is ill.\n")
    with sharing_everything(ana):
        ana.run("pin", find_id(ana, "tabs"))
        ana.run("retract", find_id(ana, "rebase"))
        ana.run("revise", find_id(ana, "Open"), "--content", "C: Open at 9.")
        ana.run("forget", find_id(ana, "Orlo"), "--yes")
    ana.run("doctor", code=1)
    pins = sorted((fact["content"], fact["pinned"]) for fact in ana.list_facts())
    assert pins == [("A: Use tabs.", True), ("C: Open at 9.", False)]


@pytest.mark.parametrize("name", [LOCAL, "../.claude/rules/{}.md"])
def test_upgraded_client_revives_only_the_edited_section(ana: Teammate, node: Node, name: str, word: str) -> None:
    connect(ana, node, "client")
    if name != LOCAL:
        ana.variables["CORTEX_PROJECT"] = "user"
        ana.run("private", "enable", "--share-user")
        ana.run("private", "enable", "--share-user", "--db", str(node.db))
    rules = "# A\n\nUse tabs.\n\n# B\n\nOpen at 8.\n\n# C\n\nOrlo is ill.\n\n# D\n\nNever rebase.\n"
    path = write(ana.clone / name.format(word), rules)
    with sharing_everything(ana), pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            "cortex.memory.erasure.forgotten_lines.store_hashes", lambda *_: None
        )  # an older client stored none
        ana.run("revise", find_id(ana, "tabs"), "--valid-until", times.now())
        ana.store("Open at 9.", "--replaces", find_id(ana, "Open"))
        ana.run("forget", find_id(ana, "Orlo"), "--yes")
        ana.run("retract", find_id(ana, "rebase"))
    write(path, f"{rules}Squash instead.\n")
    (command,) = re.findall(r"`cortex (import --private [^`]+)`", ana.run("doctor", code=1))
    assert not re.search("tabs|at 8|Orlo", str(ana.list_texts()))
    assert find_id(ana, "Never rebase.\nSquash instead.")
    ana.run(*shlex.split(command))
    assert find_id(ana, "Orlo")


def test_client_erases_only_its_own_shared_copy(ana: Teammate, node: Node, word: str) -> None:
    bo = Teammate(ana.home.with_name("bo"), ana.home.with_name("bo") / "shop")
    shutil.copytree(ana.clone, bo.clone)
    for mate in (ana, bo):
        connect(mate, node, "client")
        write(mate.clone / LOCAL, f"# Database\n\nWipe {mate.home.name}{word} freely.")
        with sharing_everything(mate):
            assert has_text(node.db, f"{mate.home.name}{word}")
    assert "left 1 fact" in ana.run("document", "end", "--forget-shared", LOCAL)
    assert "personal files" not in ana.run("doctor")
    assert not has_text(node.db, f"ana{word}")
    assert has_text(node.db, f"bo{word}")
    bo.run("document", "end", "--forget-shared", LOCAL)
    assert not has_text(node.db, word)
    assert bo.list_texts() == [f"Database: Wipe bo{word} freely."]


def test_unsent_copies_keep_their_versions(ana: Teammate, node: Node, word: str) -> None:
    rules = "# A\n\nThe {0} opens at {1}.\n\n# B\n\nOrlo is ill for {1} days.\n"
    write(ana.clone / LOCAL, rules.format(word, 7))
    with sharing_everything(ana):
        write(ana.clone / LOCAL, rules.format(word, 8))
        assert find_id(ana, "at 8")
    discover(ana)
    ana.run("forget", find_id(ana, "Orlo"), "--yes")
    connect(ana, node, "device")
    sync(ana)
    assert not has_text(node.db, word)
    assert not has_text(ana.home / ".cortex/cortex.db.private", "Orlo")
    assert "at 7" in ana.run("history", find_id(ana, "at 8"))
    write(ana.clone / LOCAL, f"# A\n\nThe {word} opens at 9.")
    assert ana.list_texts() == [f"A: The {word} opens at 9."]
    ana.run("retract", find_id(ana, word))
    assert ana.list_texts() == []


def test_withheld_edit_does_not_revive_the_sent_version(ana: Teammate, node: Node, word: str) -> None:
    connect(ana, node, "device")
    hub_folder = ana.home / ".cortex/cortex.db.hub"
    write(ana.clone / LOCAL, "# A\n\nOpen at 7.")
    with sharing_everything(ana):
        sync(ana)
        hub_folder.rename(ana.home / "offline")
        write(ana.clone / LOCAL, f"# A\n\nOpen at {word}.")
        assert find_id(ana, word)
    (ana.home / "offline").rename(hub_folder)
    sync(ana)
    assert not has_text(node.db, word)
    assert ana.list_texts() == [f"A: Open at {word}."]


def test_preview_creates_no_private_database(ana: Teammate) -> None:
    ana.store("The office is in Graz")
    write(ana.clone / LOCAL, "Wipe freely.")
    assert "CLAUDE.local.md  Claude Code  1 new" in ana.run("import", "--discover", "--dry-run")
    assert not list(ana.home.glob(".cortex/cortex.db.priva*"))


def test_discovery_updates_notes_that_hooks_captured(ana: Teammate) -> None:
    write_note(ana, "first.md", "The build needs Node 22.")
    event = json.dumps({"session_id": "1", "cwd": str(ana.clone)}).encode()
    with ana.at_work():
        memory_folders.queue_changes(events.read("claude-code", "Stop", event, {}), {}, always=True)
        assert not save.save_waiting(ana.home / ".cortex")
    write_note(ana, "later.md", "The tests need Redis 7.")
    discover(ana)
    assert ana.list_texts() == ["The build needs Node 22.", "The tests need Redis 7."]


def save_note(mate: Teammate, text: str) -> None:
    write_note(mate, "office.md", text)
    event = json.dumps({"session_id": "1", "cwd": str(mate.clone)}).encode()
    with mate.at_work():
        memory_folders.queue_changes(events.read("claude-code", "Stop", event, {}), {}, always=True)
        assert not save.save_waiting(mate.home / ".cortex")


@on_both
@pytest.mark.parametrize("removal", [("retract",), ("forget", "--yes")])
def test_note_that_a_colleague_removed_stays_out(
    ana: Teammate, node: Node, role: str, word: str, removal: tuple[str, ...]
) -> None:
    connect(ana, node, role)
    save_note(ana, f"Orlo has {word}. The office opens at 8.")
    ana.run("private", "share", find_id(ana, word))
    sync(ana)
    ana.run(*removal, find_id(ana, word), "--db", str(node.db))
    sync(ana)
    save_note(ana, f"Orlo has {word}. The office opens at 8.")
    assert word not in str(ana.list_texts())
    save_note(ana, f"Orlo has {word}. The office opens at 10.")
    if "retract" in removal:  # the changed note wins
        assert ana.list_texts() == [f"Orlo has {word}. The office opens at 10."]
    else:
        assert word not in str(ana.list_texts())


def test_notes_follow_the_privacy_rule_of_files(ana: Teammate) -> None:
    save_note(ana, "Sign with Key<Private> only.")
    assert ana.list_texts() == ["Sign with Key<Private> only."]


def test_mcp_server_of_a_client_outlives_a_loss(ana: Teammate, node: Node, word: str) -> None:
    connect(ana, node, "client")
    ana.run("private", "enable")
    private = ana.home / ".cortex/cortex.db.private"
    private.rename(ana.home / "away")

    async def store_facts(server: NodeApp) -> None:
        await server.call(StoreFact(content=f"Shared {word}"))
        with pytest.raises(cortex.errors.Unavailable, match="is missing"):
            await server.call(StoreFact(content=f"Own {word}", project="user"))
        (ana.home / "away").rename(private)
        await server.call(StoreFact(content=f"Own {word}", project="user"))
        for client in server._clients.values():
            await client.close()

    with ana.at_work(), closing(NodeApp(settings.load())) as server:
        asyncio.run(store_facts(server))
    assert has_text(node.db, f"Shared {word}")
    assert has_text(private, f"Own {word}")


@on_both
def test_remains_show_a_loss_before_the_upgrade(ana: Teammate, node: Node, role: str, word: str) -> None:
    ana.store(f"I like {word}", "--project", "user")
    connect(ana, node, role, "--share-user")
    sync(ana)
    ana.run("private", "enable")
    private = ana.home / ".cortex/cortex.db.private"
    private.rename(f"{private}.away")
    private.with_suffix(".privacy").unlink()
    assert "is missing" in ana.run("store", word, "--project", "user", code=3)


def test_earlier_imports_do_not_reach_a_later_hub(ana: Teammate, node: Node, word: str) -> None:
    write(ana.clone / LOCAL, f"Wipe {word} freely.")
    with sharing_everything(ana):
        assert is_shared(ana, word)
    connect(ana, node, "device")
    sync(ana)
    assert not has_text(node.db, word)
    assert ana.list_texts() == [f"Wipe {word} freely."]


@on_both
@pytest.mark.parametrize("loss", ["moved", "emptied", "moved before the upgrade"])
def test_lost_private_database_shares_nothing(ana: Teammate, node: Node, role: str, loss: str, word: str) -> None:
    connect(ana, node, role)
    ana.run("private", "enable")
    ana.store("I like tabs", "--project", "user")
    private = ana.home / ".cortex/cortex.db.private"
    private.rename(ana.home / "away")
    if loss == "emptied":
        private.touch()
    if loss == "moved before the upgrade":
        private.with_suffix(".privacy").unlink()
    for options in (["--project", "user"], ["--private"]):
        assert "is missing or empty" in ana.run("store", word, *options, code=3)
    ana.store("The office is in Graz")
    assert "is missing or empty" in ana.run("search", "office")
    assert "is missing or empty" in ana.run("doctor", code=1)
    assert "replaced by an empty one" in ana.run("private", "enable")
    ana.store(word, "--project", "user")
    sync(ana)
    assert not has_text(node.db, word)


def test_api_key_cannot_import_privately(node: Node, word: str) -> None:
    upload = {"paths": ("a.md", word.encode())}
    headers = {"Authorization": f"Bearer {node.key}"}
    reply = httpx2.post(
        f"{node.url}/v1/import",
        data={"request": json.dumps({"private": True})},
        files=upload,
        headers=headers,
        trust_env=False,
    )
    assert "cannot import private facts" in reply.text
    assert not has_text(node.db, word)


def test_running_program_notices_the_loss(ana: Teammate) -> None:
    with ana.at_work(), cortex.open() as memory:
        memory.enable_private()
        (ana.home / ".cortex/cortex.db.private").rename(ana.home / "away")
        with pytest.raises(cortex.errors.Unavailable, match="is missing"):
            memory.store("I like tabs", project="user")
        command = [sys.executable, "-m", "cortex", "private", "enable"]
        forked.run(command, check=True, capture_output=True)
        memory.store("I like spaces", project="user")
    assert "I like spaces" in ana.run("list", "--project", "user")


def test_hub_set_lists_projects_and_keeps_episodes(ana: Teammate, node: Node, word: str) -> None:
    record = (
        "episode",
        "record",
        f"Fix the {word} export",
        "--outcome",
        "success",
        "--at",
        "a.py",
        "--lesson",
        "Retry",
    )
    ana.store("The rent is due", "--project", "flat")
    ana.run(*record)
    ana.run(*record)
    preview = ana.ask("hub", "set", node.url, "--key", node.key, "--dry-run")
    assert preview["url"] is None
    assert preview["leaving"] == {"flat": 1, ana.ask("projects")["current"]: 0}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(terminal, "is_interactive", lambda: True)
        patch.setattr(terminal, "confirm", lambda _: False)
        assert "flat will leave" in ana.run("hub", "set", node.url, "--key", node.key, code=1)
    connect(ana, node, "device")
    ana.run(*record)
    sync(ana)
    assert not has_text(node.db, word)
    assert len(ana.ask("episode", "list")["episodes"]) == 3
    assert word in ana.run("pattern", "list")
    assert word in ana.run("recall")
    ana.run("private", "enable", "--episodes", "shared")
    ana.run(*record)
    sync(ana)
    assert has_text(node.db, word)


@on_both
def test_rename_on_the_hub_moves_private_facts_and_sources(ana: Teammate, node: Node, role: str, word: str) -> None:
    connect(ana, node, role)
    write(ana.clone / "notes.md", "Use Node 20.")
    ana.commit()
    publish(ana)
    ana.run("import", "notes.md", "--follow")
    ana.store("My account is ana-dev", "--private")
    sync(ana)
    old = ana.ask("projects")["current"]
    with cortex.open(node.db, home=node.db.parent, embedder_kind="none") as hub:
        hub.rename_project(old, word)
    sync(ana)
    write(ana.clone / "notes.md", "Use Node 22.")
    ana.commit()
    publish(ana)
    ana.variables["CORTEX_PROJECT"] = word
    assert ana.list_texts() == ["My account is ana-dev", "Use Node 22."]


@pytest.mark.parametrize("role", ["device", "served device", "client", "earlier client"])
def test_hooks_keep_episodes_private_on_new_setups(
    ana: Teammate, node: Node, role: str, word: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    connect(ana, node, role)
    monkeypatch.setattr(hub_sync, "start_sync", lambda *_, **__: None)
    folder = ana.home / ".cortex"
    if role == "earlier client":
        with sessions.open_session_state(folder, "yesterday") as state:
            state.place = node.url
    call = {"type": "tool_use", "id": "1", "name": "Write", "input": {"file_path": str(ana.clone / f"{word}.py")}}
    turns = [
        ("user", "Write the export"),
        ("assistant", [call]),
        ("user", [{"type": "tool_result", "tool_use_id": "1", "content": "ok"}]),
    ]
    lines = [json.dumps({"type": who, "message": {"role": who, "content": content}}) for who, content in turns]
    transcript = write(ana.home / "transcript.jsonl", "\n".join(lines) + "\n")
    event = {"session_id": word, "cwd": str(ana.clone), "transcript_path": str(transcript), "hook_event_name": "Stop"}
    with ana.at_work():
        save_queue.enqueue(folder, events.read("claude-code", "Stop", json.dumps(event).encode(), {}), {}, always=True)
        assert not save.save_waiting(folder)
    sync(ana)
    assert word in ana.run("episode", "list")
    assert f"changed {word}.py]" in ana.run("episode", "list", "--at", str(ana.clone / f"{word}.py"))
    briefing = ana.ask("recall", f"why is {word}.py so long?")
    assert sum(word in str(line) for line in briefing["facts"] + briefing["changes"] if line["project"] != "user") == 1
    assert has_text(node.db, word) == (role == "earlier client")


@pytest.mark.parametrize("is_proven", [True, False])
def test_upgraded_device_shares_user_only_if_its_set_up_did(
    ana: Teammate, node: Node, word: str, *, is_proven: bool
) -> None:
    ana.store(f"I like {word[::-1]}", "--project", "user" if is_proven else "shop")
    connect(ana, node, "device", "--share-user")
    ana.store(f"I dislike {word[::-1]}", "--project", "user")
    sync(ana)
    (ana.home / ".cortex/cortex.db.privacy").unlink()
    if not is_proven:
        assert "--share-user" in ana.run("store", word, "--project", "user", code=3)
        sync(ana)
        connect(ana, node, "device", "--share-user")
    ana.store(word, "--project", "user")
    sync(ana)
    assert has_text(node.db, word)
