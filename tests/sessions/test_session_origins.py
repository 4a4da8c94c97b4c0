"""Which project a session belongs to, and whether a person or a script wrote its prompts."""

import json
import re

import pytest
from tests.sessions.client_sessions import (
    ClaudeSession,
    begin_session,
    create_repository,
    git,
    list_candidates,
    list_contents,
    list_facts,
    read_handover,
    run_command,
)

from cortex.hooks.prompt_rules import NUDGE

TASK = "Export the orders table as CSV"
FOLLOW_UP = "Add a header line to the export"
RULE = "From now on, use pnpm instead of npm."
SCRIPT_RULE = "Remember: output only the commit message."
SCRIPT = f"You write commit messages. {SCRIPT_RULE}"
HEADLESS = {
    "claude-code": {"entrypoint": "sdk-cli", "CLAUDE_CODE_ENTRYPOINT": "sdk-cli"},
    "codex": {"source": "exec"},
}

each_client = pytest.mark.parametrize("client", HEADLESS)


@pytest.fixture
def _detected_projects(home):
    del home.environ["CORTEX_PROJECT"]


def list_projects(home, *options):
    """Return the project of each fact, without the checksum that follows a folder's name."""
    return [fact["project"].rpartition("-")[0] for fact in list_facts(home, "--all-projects", *options)]


def finish_elsewhere(session):
    """End the turn, and run another that states a rule and is cut off."""
    session.answer("The export is ready.")
    session.ask(f"{FOLLOW_UP}. {RULE}")
    session.call("Read", {"file_path": str(session.cwd / "README.md")})
    session.hit_limit()
    session.end()


def check_project(home, project):
    assert list_projects(home, "--tag", "from-prompt") == [project]
    assert list_projects(home, "--type", "episode") == [project]
    assert f'Task: "{FOLLOW_UP}' in begin_session(home, "codex").ask("continue")


def begin_export(home, folder=None, *, names_project=True):
    """Begin a turn that writes a file. Without `names_project`, only `cwd` tells the hooks where the session is."""
    session = ClaudeSession(home, folder)
    if not names_project:
        del session.environ["CLAUDE_PROJECT_DIR"]
    session.start()
    session.ask(TASK)
    session.edit("export.py")
    return session


@pytest.mark.usefixtures("_detected_projects")
class TestProject:
    @pytest.mark.parametrize("names_project", [True, False])
    def test_subfolder_without_git_keeps_the_project(self, home, names_project):
        (home.work / "docs").mkdir()
        session = begin_export(home, names_project=names_project)

        session.change_folder(home.work / "docs")
        session.edit("index.md")
        finish_elsewhere(session)

        check_project(home, "work")

    @pytest.mark.parametrize("names_project", [True, False])
    def test_look_into_a_nested_clone_keeps_the_project(self, home, names_project):
        clone = create_repository(create_repository(home.work) / "vendor/parser")
        session = begin_export(home, names_project=names_project)

        session.change_folder(clone)
        finish_elsewhere(session)

        check_project(home, "work")

    def test_write_in_a_nested_clone_moves_the_session(self, home):
        clone = create_repository(create_repository(home.work) / "vendor/parser")
        session = begin_session(home)
        session.ask(TASK)

        session.change_folder(clone)
        session.edit("parser.py")
        finish_elsewhere(session)

        home.work = clone
        check_project(home, "parser")

    def test_removed_worktree_keeps_the_project(self, home):
        worktree = home.folder / "export"
        git(create_repository(home.work), "worktree", "add", str(worktree))
        session = begin_export(home, worktree)

        git(home.work, "worktree", "remove", str(worktree))
        finish_elsewhere(session)

        check_project(home, "work")

    @pytest.fixture
    def repositories(self, home):
        folders = [create_repository(home.work / name) for name in ("shop", "billing")]
        for folder in folders:
            session = begin_session(home, folder=folder)
            session.work(f"{TASK}. {RULE}", "The export is ready.", "export.py")
            session.end()
        return folders

    def test_parent_of_repositories_gets_a_hint(self, home, repositories):
        briefing = ClaudeSession(home).start()

        assert "not a repository" in briefing
        assert "shop" in briefing
        assert "billing" in briefing
        assert "pnpm" not in briefing

    def test_repository_gets_no_hint(self, home, repositories):
        create_repository(home.work)

        assert "not a repository" not in ClaudeSession(home).start()
        assert "not a repository" not in ClaudeSession(home, repositories[0]).start()

    def test_hint_names_a_clone_in_which_cortex_has_not_run(self, home):
        clone = create_repository(home.work / "api")
        git(clone, "remote", "add", "origin", "git@example.org:acme/api")
        run_command(home, "store", "The API is versioned by date", "--project", "acme/api")

        assert '"acme/api"' in ClaudeSession(home).start()

    def test_parent_of_repositories_without_facts_gets_no_hint(self, home):
        home.store("Invoices go out on the first.")
        create_repository(home.work / "shop")
        create_repository(home.work / "billing")

        assert "not a repository" not in ClaudeSession(home).start()


def begin_script(home, client, **environ):
    return begin_session(home, client, **HEADLESS[client], **environ)


@each_client
def test_rule_in_a_script_is_only_a_candidate(home, client):
    begin_script(home, client).work(SCRIPT)

    assert list_contents(home, "--tag", "from-prompt") == []
    assert list_candidates(home) == [SCRIPT_RULE]
    assert "commit message" not in ClaudeSession(home).start()


@each_client
def test_script_gets_no_reminder_to_store(home, client):
    prompt = "Fix the build. Never push to main."

    assert NUDGE not in begin_script(home, client).ask(prompt)
    assert NUDGE in begin_session(home, client).ask(prompt)


@pytest.mark.parametrize(
    "options",
    [
        pytest.param({"client": "claude-code", **HEADLESS["claude-code"]}, id="claude-code"),
        pytest.param({"client": "claude-code", "entrypoint": "sdk-cli"}, id="claude-code-by-transcript"),
        pytest.param({"client": "codex", **HEADLESS["codex"]}, id="codex"),
    ],
)
def test_script_that_changed_nothing_displaces_nothing(home, options):
    begin_session(home).work(TASK, "The export is ready.", "export.py")
    script = begin_session(home, **options)
    script.ask("Describe the staged changes of the export in a commit message")
    script.answer("I read the diff. The change streams the orders table into a CSV file, and adds a header line.")
    script.end()

    (episode,) = home.episodes()

    assert episode.content.startswith("The export is ready.")
    assert f'Task: "{TASK}"' in read_handover(home)


@each_client
def test_script_that_changed_files_is_saved(home, client):
    script = begin_script(home, client)
    script.work(TASK, "The export is ready.", "export.py")
    script.end()

    (episode,) = home.episodes()

    assert episode.content.startswith("The export is ready.")
    assert f'Task: "{TASK}"' in read_handover(home)


def learn_rule(home, **environ):
    """Reply to `learn` with a fact that quotes the first prompt, and return the facts that agents then see."""
    home.open().close()
    _, request = run_command(home, "learn", "--print", "--yes", **environ)
    quote = "we deploy with zork"
    fact = {"text": "Deploy with zork.", "type": "preference", "turn": "U1", "quote": quote, "sure": True}
    reply = home.folder / "reply.json"
    reply.write_text(json.dumps({"request": re.search(r'"request":"(\w+)"', request)[1], "facts": [fact]}))
    run_command(home, "learn", "--apply", str(reply), **environ)
    return list_contents(home, "--type", "preference")


@each_client
@pytest.mark.parametrize(("is_scripted", "expected"), [(True, []), (False, ["Deploy with zork."])])
def test_learn_trusts_only_typed_words(home, client, is_scripted, expected):
    session = begin_script(home, client) if is_scripted else begin_session(home, client)
    session.work("Fix the release job, and note that we deploy with zork", "The job is fixed.", "release.yml")
    session.work(FOLLOW_UP)

    assert learn_rule(home) == expected


@each_client
def test_attended_script_states_a_rule(home, client):
    begin_script(home, client, CORTEX_ATTENDED="on").work(SCRIPT)

    assert list_contents(home, "--tag", "from-prompt") == [SCRIPT_RULE]


@each_client
def test_attended_script_that_changed_nothing_is_handed_over(home, client):
    script = begin_script(home, client, CORTEX_ATTENDED="on")
    script.work(TASK, "I would stream the rows. Shall I?")
    script.end()

    assert f'Task: "{TASK}"' in read_handover(home)


def test_editor_session_is_attended(home):
    begin_session(home, entrypoint="claude-vscode", CLAUDE_CODE_ENTRYPOINT="claude-vscode").work(RULE)

    assert list_contents(home, "--tag", "from-prompt") == [RULE]
