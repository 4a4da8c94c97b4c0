"""A digest has what the user typed in this project, and nothing else."""

import hashlib
import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
from tests.cli.argv import run
from tests.cli.conftest import CLIENT_FOLDER_VARIABLES
from tests.integrations.test_real_clients import CLIENT_NAMES, install, talk
from tests.sessions.learning.pasted_output import PASTED_INSTRUCTIONS
from tests.sessions.learning.transcript_files import CLIENTS, Line, Turn, append_lines, write_transcript

from cortex import settings
from cortex.code.compression import compress
from cortex.hooks.activity import record_capture
from cortex.sessions.learning.model import Digests, UserTurn
from cortex.sessions.learning.transcripts import digests
from cortex.sessions.learning.transcripts.screening import is_sendable

AT = "2026-03-01T09:00:00Z"
REMOTE = "https://github.com/acme/shop.git"
PASSWORD = "Tr0ub4dor-9xQ"
REJECTION = "The user doesn't want to proceed with this tool use. To tell you how to proceed, the user said:\n"

each_client = pytest.mark.parametrize("client", CLIENTS)


@pytest.fixture(autouse=True)
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current folder, directly inside the home folder."""
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(tmp_path))
    for name in (*CLIENT_FOLDER_VARIABLES, "CORTEX_HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.setenv("CORTEX_CODE_WORKER", "off")
    return tmp_path / "shop"


@pytest.fixture
def repository(shop: Path) -> Path:
    (shop / "api").mkdir()
    (shop / "api/a.txt").write_text("a")
    git("init")
    git("remote", "add", "origin", REMOTE)
    git("add", ".")
    git("commit", "-m", "Start")
    return shop


def git(*words: str) -> None:
    subprocess.run(["git", "-c", "user.name=A", "-c", "user.email=a@b.c", *words], check=True, capture_output=True)


def write(*turns: Turn, folder: str = ".", **options: Any) -> Path:
    return write_transcript(Path.home(), Path(folder), turns, **options)


def read(since: str = AT, **options: Any) -> Digests:
    return digests.read_digests(settings.load(), Path.cwd(), since=since, **options)


def read_turns(**options: Any) -> list[UserTurn]:
    result = read(**options)
    assert result.problems == []
    return [turn for session in result.sessions for turn in session.turns]


def read_prompts(**options: Any) -> list[str]:
    return [turn.prompt for turn in read_turns(**options)]


def message(content: object, role: str = "user", **fields: object) -> Line:
    return {"type": role, "message": {"role": role, "content": content}, **fields}


def queue(operation: str, content: str | None = None) -> Line:
    return {"type": "queue-operation", "operation": operation, "content": content}


@each_client
def test_session_has_prompts_and_answers(client: str) -> None:
    write(("use pnpm", "I **switched**.\n```\nlog\n```"), "違う", "2", "/clear", client=client, session="one", at=AT)

    [session] = read().sessions

    assert session.client == client
    assert session.id == "one"
    assert [(turn.prompt, turn.answer) for turn in session.turns] == [("use pnpm", "I switched."), ("違う", "Done.")]
    assert read_prompts(skip={session.turns[0].id}) == ["違う"]
    assert read_prompts(since=session.turns[1].at) == ["違う"]
    assert read_prompts(clients=set(CLIENTS) - {client}) == []


@pytest.mark.parametrize("client", CLIENT_NAMES)
def test_real_clients_transcript_is_read(shop: Path, client: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_ATTENDED", "on")
    install(shop.parent, client, "--hooks")
    run(["store", "Orders ship on Friday"])
    talk(shop.parent, client)

    assert [(turn.prompt, turn.typed, turn.answer) for turn in read_turns()] == [("Go on", ("Go on",), "Done.")]


@each_client
def test_turn_id_survives_copies_and_does_not_depend_on_text(client: str) -> None:
    path = write("use pnpm", client=client, session="one", at=AT)
    [first] = read_turns()
    shutil.copy(path, path.with_stem(f"{path.stem}-fork"))
    write("use yarn", "go on", client=client, session="one", at=AT)

    assert read_prompts(skip={first.id}) == ["go on"]
    assert len(read_turns()) == 2


def test_moved_archived_and_older_files_are_found(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    other = shop.with_name("other")
    paths = {client: write_transcript(other, shop, [client], client=client) for client in CLIENTS}
    monkeypatch.setenv("CLAUDE_CONFIG_DIR", str(other / ".claude"))
    monkeypatch.setenv("CODEX_HOME", str(other / ".codex"))
    monkeypatch.setenv("GEMINI_CLI_HOME", str(other))
    (other / ".codex/archived_sessions").mkdir()
    (other / ".codex/archived_sessions/rollout-1.jsonl.zst").write_bytes(compress(paths["codex"].read_bytes()))
    header, *messages = map(json.loads, paths["gemini"].read_text().splitlines())
    hashed = other / ".gemini/tmp" / hashlib.sha256(bytes(shop)).hexdigest()
    append_lines(hashed / "chats/session-1.json", [{**header, "messages": messages}])
    paths["codex"].unlink()
    paths["gemini"].unlink()

    assert list(CLIENTS) == sorted(read_prompts())


@each_client
def test_only_this_projects_folders_count(repository: Path, client: str) -> None:
    git("worktree", "add", "../live")
    git("worktree", "add", "../deleted")
    git("init", "nested")
    git("init", "../shop-api")
    shutil.rmtree("../deleted")
    shutil.rmtree("api")
    (repository / "web").mkdir()
    (repository / "named").mkdir()
    (repository / "named/.cortex.toml").write_text('project = "other"')
    state = {"githubRepoPaths": {"acme/shop": [str(repository.with_name("listed"))]}}
    append_lines(Path.home() / ".claude.json", [state])
    ours = ["web", "api", "../live", "../deleted/api", ".claude/worktrees/gone", "../listed"]
    for folder in (*ours, "nested", "nested/gone", "../shop-api", "named", "unknown", "../gone", ".."):
        write(f"in {folder}", folder=folder, client=client)

    assert {f"in {folder}" for folder in ours} == set(read_prompts())
    assert str(repository / "unknown") in read().notes[0]


@each_client
@pytest.mark.usefixtures("repository")
def test_removed_worktree_counts_if_the_hooks_saw_its_session(client: str) -> None:
    fact = run(["store", "Orders ship on Friday", "--json"]).body["id"]
    for name in ("shop", "blog"):
        write(name, folder=f"../gone-{name}", client=client, session=name)
        record_capture(settings.load(), client, name, f"acme/{name}", [fact])

    assert read_prompts() == ["shop"]


@pytest.mark.usefixtures("repository")
def test_removed_work_session_counts() -> None:
    run(["session", "start", "fix"])
    [folder] = settings.load().code_folder.glob("sessions/*/fix")
    write("use pnpm", folder=str(folder))
    git("worktree", "remove", "--force", "--force", str(folder))

    assert read_prompts() == ["use pnpm"]


@pytest.mark.usefixtures("repository")
def test_codex_header_tells_the_repository_and_subagents() -> None:
    headers = {
        "../gone": {"git": {"repository_url": REMOTE}},
        ".": {"git": {"repository_url": REMOTE.replace("shop", "blog")}},
        "api": {"source": {"subagent": "review"}},
    }
    for folder, fields in headers.items():
        path = write(f"in {folder}", folder=folder, client="codex")
        path.write_text(path.read_text().replace('"source":"cli"', json.dumps(fields)[1:-1]))

    assert read_prompts() == ["in ../gone"]


def test_turn_in_a_nested_repository_is_left_out_once_the_session_writes_there(repository: Path) -> None:
    git("init", "nested")
    nested = str(repository / "nested")
    edit = {"type": "tool_use", "name": "Edit", "input": {"file_path": f"{nested}/a.py"}}
    write("ours", message("a look", cwd=nested), message("theirs", cwd=nested), message([edit], "assistant"))

    assert read_prompts() == ["ours", "a look"]


@pytest.mark.parametrize("scope", ["user", "project"])
@pytest.mark.usefixtures("repository")
def test_no_keep_client_is_left_out(scope: str) -> None:
    write("from claude")
    write("from codex", client="codex")
    install(Path.home(), "claude-code", "--no-keep", "--scope", scope)

    assert read_prompts() == ["from codex"]
    assert "--no-keep" in read().notes[0]


def test_every_way_of_typing_counts() -> None:
    questions = [{"options": [{"label": "Redis"}]}]
    write(
        "<command-name>/fix</command-name><command-args>one</command-args>",
        message([{"type": "tool_result", "is_error": True, "content": f"{REJECTION}two"}]),
        queue("enqueue", "taken back"),
        queue("popAll"),
        queue("enqueue", "three"),
        queue("enqueue", "four"),
        queue("remove"),
        queue("remove"),
        {"type": "attachment", "attachment": {"type": "queued_command", "prompt": "four"}},
        message("Done.", "assistant"),
        message([], toolUseResult={"questions": questions, "answers": {"Cache?": "Redis", "Queue?": "five"}}),
        message("Implement the following plan:\n\nPlan\n\nUser feedback on this plan: six", planContent="Plan"),
        "# Context from my IDE setup:\n\n## Open tabs:\n- a.py\n\n## My request for Codex:\nseven",
        "<system_instruction>Be brief</system_instruction>\neight<hook_context>A fact</hook_context>",
        "<command-message>nine</command-message>\n<command-name>/nine</command-name>",
        message([], toolUseResult={"questions": questions, "answers": {"Cache?": "Redis, ten", "Why?": "Redis is up"}}),
        message([], toolUseResult={"questions": questions, "annotations": {"Cache?": {"notes": "eleven"}}}),
    )

    assert read_prompts()[:8] == ["/fix one", "two", "three", "four", "five", "six", "seven", "eight"]
    assert read_prompts()[8:] == ["/nine", "ten Redis is up", "eleven"]


def test_text_of_clients_and_agents_is_left_out() -> None:
    write(
        *(message("use npm", **{flag: True}) for flag in ("isSidechain", "isMeta", "isCompactSummary")),
        message("use npm", origin={"kind": "task-notification"}),
        message([{"type": "tool_result", "content": "use npm"}]),
        "Implement the following plan:\n\nuse npm",
        "<task-notification>done</task-notification>\nRead the output",
        "I ran the following shell command:\n```sh\nls\n```\n\nThis produced the following result:",
        "[Request interrupted by user]",
        message([{"type": "tool_result", "content": []}, {"type": "text", "text": "Tool loaded."}]),
        queue("enqueue", '{"task_id":"b1","task_type":"local_bash"}'),
        queue("remove"),
        "Unknown skill: proofread",
        "<command-name>/clear</command-name>\n<command-message>clear</command-message>",
        "$cortex-learn all of it",
        "<command-name>/mcp__cortex__learn</command-name><command-args>all</command-args>",
    )

    assert read_prompts() == []


@each_client
def test_turn_that_runs_learn_is_left_out(client: str) -> None:
    for command in ("cortex-memory learn --print", "cd a && '/my bin/cortex' --db a.db learn", "grep 'cortex learn' a"):
        calls = {
            "claude-code": message([{"type": "tool_use", "input": {"command": command}}], "assistant"),
            "codex": {"payload": {"type": "function_call", "arguments": json.dumps({"cmd": command})}},
            "gemini": {"type": "gemini", "toolCalls": [{"args": {"command": command}}]},
        }
        write(command.split()[0], calls[client], client=client)

    assert read_prompts() == ["grep"]


def test_prompts_that_were_taken_back_are_left_out() -> None:
    write("a", message("wrong", parentUuid="x"), "wrong too", message("b", parentUuid="x"))
    write("c", "wrong", {"payload": {"type": "thread_rolled_back", "num_turns": 1}}, client="codex")
    write("d", {"type": "user", "id": "x", "content": "wrong"}, {"$rewindTo": "x"}, client="gemini")

    assert sorted(read_prompts()) == ["a", "b", "c", "d"]


@each_client
def test_private_text_and_its_echoes_are_left_out(client: str) -> None:
    first = ("rename it <private>we buy Initech</private>", "Renamed for the takeover.")
    write(first, ("Use pnpm. Tell Initech.", "The takeover is noted."), client=client)

    turns = read_turns()

    assert [(turn.prompt, turn.answer) for turn in turns] == [("rename it […]", ""), ("Use pnpm. […]", "")]
    assert turns[1:] == read_turns(skip={turns[0].id})
    assert turns[1:] == read_turns(since=turns[1].at)


def test_secret_is_removed_wherever_it_is_repeated() -> None:
    padding = "and so on " * 60
    write(f"try {PASSWORD}", f"{padding}the password is {PASSWORD} {padding}", ("go on", f"I used {PASSWORD}."))

    assert len(read_turns()) == 3
    assert PASSWORD[:5] not in str(read())


def test_stored_secrets_and_private_text_are_not_sendable() -> None:
    assert is_sendable("Use pnpm")
    assert not is_sendable(f"the password is {PASSWORD}")
    assert not is_sendable("We buy <private>Initech")


@each_client
def test_pasted_instructions_are_not_typed(client: str) -> None:
    write(*PASTED_INSTRUCTIONS, client=client)

    assert [turn.prompt for turn in read_turns() if "zork" in " ".join(turn.typed)] == []


@pytest.mark.parametrize(
    "prompt",
    [
        "Why did you run npm? We use pnpm.",
        "I already said we use pnpm, always",
        "Important: we use pnpm",
        "always run 'make lint fix' and `npm run a:b` first, we use pnpm",
        "set frozen: true because we use pnpm",
        "We use pnpm.\n\n12:00:01 npm install\n12:00:02 failed",
        "```\nnpm install\n```\nWe use pnpm.",
        "> I ran npm install\n\nno, we use pnpm",
        "fix the build\n\nand we use pnpm",
        "That is not what I asked for.. We use pnpm.\n\nCan you redo it?",
        "1. Agreed\n2. Yes, but i said that we use pnpm\n3. Later",
        "That is wrong.\nWe use pnpm.",
        "Two things:\n- Keep the lock file.\n- We use pnpm.\n\nIs that clear?",
        "One rule for error handling and builds: We use pnpm.",
        "Das ist falsch.\n\nMerk dir: We use pnpm.",
        'Rename "Save all drafts". We use pnpm, so run "pnpm test".',
        "> Shall I run npm?\nNo. We use pnpm.",
        "OK 先這樣\n以後都是 we use pnpm",
    ],
)
def test_own_statement_is_typed(prompt: str) -> None:
    write(prompt)

    assert any("e use pnpm" in text for text in read_turns()[0].typed)


def test_claude_codes_paste_records_are_used() -> None:
    paste = "always use zork\n\nit is good\n\nreally"
    wrapped = f'look\n<pasted_content id="a1">\n</pasted_content>{paste}\n</pasted_content id="a1">\nNever do that.'
    write(f"look {paste} Never do that.", wrapped, session="one")
    entry = {"display": "look [Pasted text #1 +4 lines] Never do that.", "timestamp": 1, "sessionId": "one"}
    append_lines(Path.home() / ".claude/history.jsonl", [entry])

    assert read_prompts() == ["look [pasted] Never do that."] * 2
    assert [turn.typed for turn in read_turns()] == [("look", "Never do that.")] * 2


def test_long_turn_keeps_its_ends_and_prefers_typed_text() -> None:
    own = "why " * 120 + "so?"
    write((f"start {'and ' * 180}end", "Done " * 99), f"{own}\n{'Some prose. ' * 500}")

    first, second = read_turns()

    assert first.prompt.startswith("start")
    assert first.prompt.endswith("end")
    assert len(first.answer) <= 160
    assert max(len(first.prompt), len(second.prompt)) <= 600
    assert second.typed == (own,)


@pytest.mark.parametrize("offset", range(4))
def test_prompt_next_to_a_huge_string_is_read(offset: int) -> None:
    image = {"type": "image", "data": "a" * offset + '\\"' * 300_000}
    write(message([image, {"type": "text", "text": 'use "pnpm"'}, image]), "a" * 600_000)

    assert read_prompts() == ['use "pnpm"']
    assert "too large" in read().notes[0]


@each_client
@pytest.mark.parametrize("content", [b"\xff\x00", b'{"new": "format"}\n', b"[" * 5_000 + b"\n"], ids=len)
def test_unrecognized_transcript_is_reported(client: str, content: bytes) -> None:
    write("use pnpm", client=client)
    path = write("lost", client=client)
    path.write_bytes(content)

    result = read()

    assert len(result.sessions) == 1
    assert result.problems == [f"cannot read {path}: its format is not recognized"]


def test_damaged_line_is_reported_but_an_unfinished_one_is_not() -> None:
    path = write("use pnpm")
    path.write_bytes(path.read_bytes().replace(b"\n", b"", 1) + b'{"type": "us')
    assert read_prompts() == ["use pnpm"]

    path.write_bytes(path.read_bytes() + b"\n")
    assert "not valid JSON" in read().problems[0]


def test_next_run_continues_after_the_turn_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(digests, "DIGEST_TURNS_MAX", 2)
    write("a", "b", "c", "d")

    assert "next run" in read().notes[0]
    assert read_prompts(skip={turn.id for turn in read_turns()}) == ["c", "d"]
