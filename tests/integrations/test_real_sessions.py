"""Cortex follows real Claude Code and Codex through rewinds, forks, worktrees, goals and headless runs."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.cli.argv import drive
from tests.cli.argv import run as run_cli
from tests.integrations import test_real_clients as real
from tests.integrations.model_apis import serve_model
from tests.integrations.test_real_clients import needs_client, wait_for_saves
from tests.integrations.test_real_handover import read_request
from tests.sessions.conversations import Conversation, open_claude, open_codex

pytestmark = [needs_client("claude"), needs_client("codex")]

TASK = "Export the orders table as CSV"
WITHDRAWN = "Delete the rows older than a year"
REPLACEMENT = "Add a header line to the export"
FOLLOW_UP = "Compress the export with gzip"
GOAL = "Make the footer blue"
RULE = "output only the commit message"
NAME = "Zanzibar"
PASSWORD = "Tr0ub4dor9x"
CONFIDENTIAL = f"Connect to the orders database. Use password: {PASSWORD} <private>The customer is {NAME}</private>"
PATCH = ("apply_patch", "*** Begin Patch\n*** Add File: export.py\n+rows = []\n*** End Patch\n")
ENTER_WORKTREE = ("EnterWorktree", {"name": "export"})
OPENERS = {"claude-code": open_claude, "codex": open_codex}

home = real.home


@pytest.fixture(autouse=True)
def _with_hooks(home: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.delenv("CORTEX_PROJECT", raising=False)
    subprocess.run(["git", "init", "-q", "-b", "main"], check=True)
    author = ("-c", "user.name=Ana", "-c", "user.email=ana@shop.invalid")
    subprocess.run(["git", *author, "commit", "-q", "--allow-empty", "-m", "Start"], check=True)
    real.use_patient_hooks(home, monkeypatch)
    for client in OPENERS:
        real.install(home, client, "--hooks", "--allow-tools")
    yield
    wait_for_saves(home)
    assert not (home / ".cortex/hooks/trouble.log").exists()


def read_output(*words: str) -> str:
    code, output, errors = drive([*words])
    assert code == 0, errors.decode()
    return output.decode()


def read_handover(home: Path) -> str:
    wait_for_saves(home)
    return read_output("recall", "continue")


def list_tagged(home: Path, tag: str) -> list[str]:
    wait_for_saves(home)
    return [fact["content"] for fact in run_cli(["list", "--tag", tag, "--json"]).body["facts"]]


def import_prompts(path: Path) -> list[str]:
    """Import transcripts into an empty project, and return the stored prompts in their order."""
    real.cortex("import", str(path), "--project", "imported")
    facts = run_cli(["list", "--project", "imported", "--json"]).body["facts"]
    prompts = [fact for fact in facts if fact["meta"].get("speaker") == "user"]
    prompts.sort(key=lambda fact: fact["valid_from"])
    return [fact["content"].removeprefix("user: ") for fact in prompts]


def check_prompts(conversation: Conversation, expected: list[str]) -> None:
    """Check that the client last sent these prompts to its model, and that an import stores the same."""
    assert conversation.list_sent_prompts() == expected
    assert import_prompts(conversation.find_transcript()) == expected


def list_secrets(content: bytes) -> list[str]:
    # The search index stores words in lower case.
    return [secret for secret in (NAME, PASSWORD) if secret.lower().encode() in content.lower()]


def list_files_with_secrets(home: Path) -> list[Path]:
    files = [path for path in (home / ".cortex").rglob("*") if path.is_file()]
    return [path.relative_to(home) for path in files if list_secrets(path.read_bytes())]


@pytest.mark.soak  # the next test also rewinds in each client
@pytest.mark.parametrize("client", OPENERS)
def test_import_omits_rewound_turns(home: Path, client: str) -> None:
    with OPENERS[client](home) as conversation:
        conversation.ask(TASK)
        conversation.ask(WITHDRAWN)
        conversation.rewind(WITHDRAWN)
        conversation.ask(REPLACEMENT)
        conversation.ask("Drop the orders table")
        conversation.rewind("Drop the orders table")
        conversation.ask(FOLLOW_UP)

    check_prompts(conversation, [TASK, REPLACEMENT, FOLLOW_UP])


@pytest.mark.parametrize("client", OPENERS)
def test_import_of_a_fork_has_the_inherited_turns(home: Path, client: str) -> None:
    with OPENERS[client](home) as conversation:
        conversation.ask(TASK)
        conversation.ask(WITHDRAWN)
        conversation.rewind(WITHDRAWN)
        conversation.ask(REPLACEMENT)
        conversation.fork()
        conversation.ask(FOLLOW_UP)

    check_prompts(conversation, [TASK, REPLACEMENT, FOLLOW_UP])


@pytest.mark.parametrize(
    ("edited", "expected"),
    [
        pytest.param(WITHDRAWN, [TASK, REPLACEMENT], id="last", marks=pytest.mark.soak),
        pytest.param(TASK, [REPLACEMENT], id="first"),
    ],
)
def test_import_of_codex_folder_omits_edited_prompts(home: Path, edited: str, expected: list[str]) -> None:
    with open_codex(home) as codex:
        codex.ask(TASK)
        codex.ask(WITHDRAWN)
        codex.rewind(edited)
        codex.ask(REPLACEMENT)

    assert codex.list_sent_prompts() == expected
    assert import_prompts(home / ".codex/sessions") == expected


def test_import_follows_claude_code_into_a_worktree_and_back(home: Path) -> None:
    with open_claude(home, ENTER_WORKTREE, ("ExitWorktree", {"action": "remove"})) as claude:
        claude.ask(TASK)
        claude.ask(FOLLOW_UP)

    assert "removed worktree" in claude.model.results[1]
    check_prompts(claude, [TASK, FOLLOW_UP])


@pytest.mark.parametrize(
    ("prompts", "forks"),
    [
        pytest.param([CONFIDENTIAL, WITHDRAWN], False, id="edit", marks=pytest.mark.soak),
        pytest.param([CONFIDENTIAL, WITHDRAWN], True, id="edit-and-fork"),
        pytest.param([TASK, CONFIDENTIAL], False, id="edit-of-the-confidential-prompt"),
        # The new file then has no reference to the earlier one. test_session_branches.py has this case too.
        pytest.param([CONFIDENTIAL], False, id="edit-of-the-first-prompt", marks=pytest.mark.soak),
    ],
)
def test_secrets_stay_out_after_a_codex_edit(home: Path, prompts: list[str], forks: bool) -> None:
    with open_codex(home, PATCH) as codex:
        for prompt in prompts:
            codex.ask(prompt)
        codex.rewind(prompts[-1])
        if forks:
            codex.fork()
        codex.model.answer = f"The header is in place. It names {NAME} as the owner. I signed in with {PASSWORD}."
        codex.ask(REPLACEMENT)
        codex.model.ending = "limit"
        codex.ask(FOLLOW_UP)

    handover = read_handover(home)
    request = read_output("learn", "--print")
    # The exit code is 1 if the import refuses a prompt because of its password.
    drive(["import", str(codex.find_transcript())])
    exported = read_output("export", "--all-projects", "--history")

    assert FOLLOW_UP in handover
    assert REPLACEMENT in request
    assert f"user: {REPLACEMENT}" in exported
    assert list_secrets(handover.encode()) == []
    assert list_secrets(request.encode()) == []
    assert list_secrets(exported.encode()) == []
    assert list_files_with_secrets(home) == []


def test_codex_goal_is_handed_over_and_imported(home: Path) -> None:
    with open_codex(home, PATCH) as codex:
        codex.model.ending = "limit"
        codex.set_goal(GOAL)

    handover = read_handover(home)

    assert f'Task: "{GOAL}"' in handover
    assert "export.py" in handover
    assert "usage limit" in handover
    check_prompts(codex, [GOAL])


def test_claude_code_in_a_worktree_is_handed_over_and_imported(home: Path) -> None:
    path = home / "shop/.claude/worktrees/export/export.py"
    with open_claude(home, ENTER_WORKTREE, ("Write", {"file_path": str(path), "content": "rows = []\n"})) as claude:
        claude.model.ending = "limit"
        claude.ask(TASK)

    handover = read_handover(home)

    assert path.exists()
    assert f'Task: "{TASK}"' in handover
    assert "export.py" in handover
    assert "rate limit" in handover
    check_prompts(claude, [TASK])


def test_codex_continues_a_rewound_session_of_claude_code(home: Path) -> None:
    with open_claude(home) as claude:
        claude.model.answer = "I would stream the rows into orders.csv. Shall I?"
        claude.ask(TASK)
        claude.model.answer = "That removes 4,000 rows for good. Shall I?"
        claude.ask(WITHDRAWN)
        claude.rewind(WITHDRAWN)
        claude.model.ending = "limit"
        claude.ask("yes, go ahead")
    wait_for_saves(home)

    with open_codex(home) as codex:
        codex.ask("continue")

    request = read_request(codex.model)
    assert f'Task: "{TASK}"' in request
    assert "yes, go ahead" in request
    assert WITHDRAWN not in request
    assert "4,000 rows" not in request


@pytest.mark.parametrize("client", [pytest.param("claude-code", marks=pytest.mark.soak), "codex"])
def test_rule_of_a_rewound_prompt_ends(home: Path, client: str) -> None:
    with OPENERS[client](home) as conversation:
        conversation.ask(TASK)
        conversation.ask(f"From now on, {RULE}.")
        assert len(list_tagged(home, "from-prompt")) == 1
        conversation.rewind(f"From now on, {RULE}.")
        conversation.ask(REPLACEMENT)

    assert list_tagged(home, "from-prompt") == []


def run_script(home: Path, client: str, **variables: str) -> None:
    prompt = f"You write commit messages. Remember: {RULE}."
    with serve_model([]) as model:
        variables |= {"HTTPS_PROXY": model.url, "NO_PROXY": "127.0.0.1"}
        if client == "codex":
            # A user trusts the hooks under `/hooks`, which needs a terminal.
            real.start_codex(home, model.url, prompt=prompt, flags=("--dangerously-bypass-hook-trust",), **variables)
        else:
            real.start_claude(home, model.url, prompt=prompt, **variables)


@pytest.mark.parametrize("client", OPENERS)
def test_headless_prompt_gives_only_a_candidate(home: Path, client: str) -> None:
    run_script(home, client)

    assert list_tagged(home, "from-prompt") == []
    assert RULE in read_output("review", "--json").lower()
    assert RULE not in read_output("recall").lower()


@pytest.mark.parametrize("client", ["claude-code", pytest.param("codex", marks=pytest.mark.soak)])
def test_attended_headless_prompt_gives_a_rule(home: Path, client: str) -> None:
    run_script(home, client, CORTEX_ATTENDED="1")

    (rule,) = list_tagged(home, "from-prompt")
    assert RULE in rule.lower()
