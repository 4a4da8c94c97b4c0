"""What a session leaves behind after the user took a turn back, and what its hand-over says."""

import json
import os
from unittest import mock

import pytest
from tests.sessions.client_sessions import (
    LIMIT,
    SESSIONS,
    ClientSession,
    CodexSession,
    append_line,
    begin_session,
    create_id,
    create_repository,
    format_now,
    git,
    list_candidates,
    list_contents,
    list_facts,
    read_handover,
    read_import,
    read_learn_request,
    run_command,
)

from cortex.base import token_count
from cortex.sessions.kept import recent_sessions

TASK = "Export the orders table as CSV"
WITHDRAWN = "Delete the rows older than a year"
REPLACEMENT = "Add a header line to the export"
GOAL = "Make the footer blue"
RULE = "From now on, use pnpm instead of npm."
CANDIDATE = "Never push to main."
LESSON = "The root cause was a stale lock file in the cache folder."

each_client = pytest.mark.parametrize("client", SESSIONS)


def take_back(session, prompt):
    session.rewind(prompt)
    session.work(REPLACEMENT, "The header is in place.", "header.py")


def list_rules(home):
    return list_contents(home, "--tag", "from-prompt")


def list_lessons(home):
    return list_contents(home, "--tag", "unconfirmed")


@each_client
def test_facts_of_an_undone_turn_are_hidden(home, client):
    prompt = f"{WITHDRAWN}. {RULE} {CANDIDATE}"
    session = begin_session(home, client)
    session.work(TASK, "The export is ready.", "export.py")
    session.work(prompt, f"The old rows are gone. {LESSON}", "purge.py")
    session.end()
    assert list_rules(home) == [RULE]
    assert list_candidates(home) == [CANDIDATE]
    assert list_lessons(home) == [LESSON]

    take_back(session, prompt)

    assert list_rules(home) == []
    assert list_candidates(home) == []
    assert list_lessons(home) == []
    assert list_contents(home, "--retracted") == []


def test_codex_edit_counts_if_the_save_ran_before_the_new_file_existed(home):
    session = begin_session(home, "codex")
    session.work(TASK, "The export is ready.", "export.py")
    session.work(RULE)
    with mock.patch.object(home, "save"):
        session.rewind(RULE)
    content = session.path.read_bytes()
    session.path.unlink()
    home.save()
    session.path.write_bytes(content)

    session.work(REPLACEMENT, "The header is in place.", "header.py")

    assert list_rules(home) == []


@each_client
def test_facts_of_a_surviving_turn_stay(home, client):
    session = begin_session(home, client)
    session.work(f"{TASK}. {RULE} {CANDIDATE}", LESSON, "export.py")
    session.work(WITHDRAWN)

    take_back(session, WITHDRAWN)

    assert list_rules(home) == [RULE]
    assert list_candidates(home) == [CANDIDATE]
    assert list_lessons(home) == [LESSON]


def test_rule_of_an_earlier_session_stays(home):
    begin_session(home).work(RULE)
    session = begin_session(home)
    session.work(RULE)

    take_back(session, RULE)

    assert list_rules(home) == [RULE]


def test_rule_that_another_session_has_since_stated_stays(home):
    session = begin_session(home)
    session.work(RULE)
    begin_session(home).work(RULE)

    take_back(session, RULE)

    assert list_rules(home) == [RULE]


@each_client
def test_rule_that_the_edited_prompt_restates_stays(home, client):
    session = begin_session(home, client)
    session.work(f"{WITHDRAWN}. {RULE}")

    session.rewind(f"{WITHDRAWN}. {RULE}")
    session.work(f"{TASK}. {RULE}")

    assert list_rules(home) == [RULE]


@each_client
def test_retracted_rule_can_be_stated_again(home, client):
    session = begin_session(home, client)
    session.work(RULE)
    take_back(session, RULE)

    session.work(f"{TASK}. {RULE}")

    assert list_rules(home) == [RULE]


@pytest.mark.parametrize("command", [("pin",), ("revise", "Use pnpm 9 instead of npm.")], ids=["pinned", "revised"])
def test_rule_that_the_user_adopted_stays(home, command):
    session = begin_session(home)
    session.work(RULE)
    (rule,) = list_facts(home, "--tag", "from-prompt")
    home.run(command[0], rule["id"], *command[1:])

    take_back(session, RULE)

    assert rule["id"] in [fact["id"] for fact in list_facts(home)]


@each_client
def test_episode_of_undone_work_is_erased_and_later_work_gets_one(home, client):
    session = begin_session(home, client)
    session.work(WITHDRAWN, "The old rows are gone.", "purge.py")
    assert len(home.episodes()) == 1

    session.rewind(WITHDRAWN)
    session.ask("hi")
    session.answer("Hello.")
    assert home.episodes() == []
    assert list_facts(home, "--retracted") == []

    session.work(TASK, "The export is ready.", "export.py")
    session.end()
    (episode,) = home.episodes()
    assert "export.py" in episode.content
    assert "purge.py" not in episode.content


def rewind_and_hit_limit(home, client):
    prompt = f"{WITHDRAWN}. {RULE}"
    session = begin_session(home, client)
    session.work(prompt, LESSON, "purge.py")
    session.rewind(prompt)
    session.ask(TASK)
    session.edit("export.py")
    session.hit_limit()


@each_client
@pytest.mark.parametrize("reader", ["briefing", "recall"])
def test_undone_turn_is_not_recalled_after_a_limit(home, client, reader):
    rewind_and_hit_limit(home, client)

    text = CodexSession(home).start() if reader == "briefing" else home.run("recall")

    assert "pnpm" not in text
    assert "stale lock" not in text
    assert WITHDRAWN not in text


@each_client
def test_approval_is_handed_over_with_the_surviving_request(home, client):
    session = begin_session(home, client)
    session.work(TASK, "I would stream the rows. Shall I?")
    session.work(WITHDRAWN, "That removes 4,000 rows. Shall I?")
    session.rewind(WITHDRAWN)
    session.ask("yes, go ahead")
    session.hit_limit()

    handover = read_handover(home)

    assert f'Task: "{TASK}"' in handover
    assert 'Later requests: "yes, go ahead"' in handover
    assert WITHDRAWN not in handover
    assert "4,000 rows" not in handover


def test_gemini_rewind_counts_without_a_new_prompt(home):
    session = begin_session(home, "gemini")
    session.work(TASK, "The export is ready.", "export.py")
    session.work(f"{WITHDRAWN}. {RULE}", "The old rows are gone.", "purge.py")

    session.rewind(f"{WITHDRAWN}. {RULE}")
    session.end()

    assert list_rules(home) == []
    assert "purge.py" not in home.episodes()[0].content
    assert WITHDRAWN not in read_handover(home)


@pytest.fixture
def orphan(home):
    """A Codex session whose first file, with the private text, was deleted."""
    session = begin_session(home, "codex")
    session.work(f"{TASK} <private>The customer is Zanzibar</private>")
    session.work(WITHDRAWN)
    base = session.path
    session.rewind(WITHDRAWN)
    base.unlink()
    session.work(REPLACEMENT, "The header names Zanzibar.", "header.py")
    return session


def test_answers_are_withheld_without_the_base_file(home, orphan):
    handover = read_handover(home)

    assert REPLACEMENT in handover
    assert "Zanzibar" not in handover
    assert "Zanzibar" not in json.dumps(list_facts(home, "--every"))
    assert "Zanzibar" not in read_learn_request(home, exit_code=1)
    assert read_import(home, orphan.path) == [f"user: {REPLACEMENT}"]


def test_import_fails_without_the_base_file(home, orphan):
    code, output = run_command(home, "import", str(orphan.path))

    assert code == 1
    assert "missing" in output


def test_base_file_is_found_in_the_archive(home):
    source = begin_session(home, "codex")
    source.work(TASK, "The export is ready.")
    fork = source.fork()
    archive = home.folder / ".codex/archived_sessions"
    archive.mkdir()
    source.path.rename(archive / source.path.name)
    fork.work(REPLACEMENT, "The header is in place.")

    assert read_import(home, fork.path)[::2] == [f"user: {TASK}", f"user: {REPLACEMENT}"]


def test_codex_goal_is_handed_over(home):
    session = CodexSession(home)
    session.set_goal(GOAL)
    session.edit("footer.css")
    session.hit_limit()

    handover = read_handover(home)

    assert f'Task: "{GOAL}"' in handover
    assert "footer.css" in handover
    assert LIMIT in handover
    assert "codex_internal_context" not in handover
    assert GOAL in begin_session(home).ask("continue")


def test_killed_later_turn_of_a_goal_is_unfinished(home):
    session = CodexSession(home)
    session.set_goal(GOAL)
    session.edit("footer.css")
    session.answer("The footer is blue. The links are next.")
    session.pursue_goal(GOAL)
    session.edit("links.css")

    handover = read_handover(home)

    assert handover.startswith("Unfinished work")
    assert f'Task: "{GOAL}"' in handover
    assert "links.css" in handover
    assert GOAL in CodexSession(home).start()


def test_moved_transcript_is_handed_over(home):
    worktree = create_repository(home.work) / ".claude/worktrees/export"
    git(home.work, "worktree", "add", str(worktree))
    session = begin_session(home)
    session.ask(TASK)
    session.enter_worktree(worktree)
    session.call("Write", {"file_path": str(worktree / "export.py"), "content": "x"})
    session.hit_limit()

    handover = read_handover(home)

    assert f'Task: "{TASK}"' in handover
    assert "export.py" in handover
    assert LIMIT in handover


def test_turn_with_a_running_subagent_is_unfinished(home):
    session = begin_session(home)
    session.ask(TASK)
    subagent = session.delegate("Write the exporter", "export.py")
    session.answer("A subagent writes the exporter.", background_tasks=[subagent])
    session.end()

    handover = read_handover(home)

    assert handover.startswith("Unfinished work")
    assert "subagents had not finished" in handover


def test_turn_is_complete_once_its_subagent_has_finished(home):
    session = begin_session(home)
    session.ask(TASK)
    subagent = session.delegate("Write the exporter", "export.py")
    session.answer("A subagent writes the exporter.", background_tasks=[subagent])
    session.ask(f"<task-notification>\n<task-id>{subagent['id']}</task-id>\n</task-notification>")
    session.answer("The export is ready.", background_tasks=[])

    handover = read_handover(home)

    assert "It completed its last turn." in handover
    assert f'Task: "{TASK}"' in handover


def test_turn_with_a_background_shell_is_complete(home):
    session = begin_session(home)
    session.ask(TASK)
    session.edit("export.py")
    shell = {"id": "b1", "type": "shell", "status": "running", "command": "npm run dev"}
    session.answer("The export is ready.", background_tasks=[shell])

    assert "It completed its last turn." in read_handover(home)


@pytest.mark.parametrize("client", ["claude-code", "codex"])
def test_files_of_a_subagent_count_as_changed(home, client):
    session = begin_session(home, client)
    session.ask(TASK)
    session.delegate("Write the exporter", "export.py")
    session.answer("The export is ready.")

    (episode,) = home.episodes()

    assert "Files written: export.py" in episode.content
    assert 'Changed files, latest first: "export.py"' in read_handover(home)
    assert "Write the exporter" not in read_learn_request(home)


@each_client
def test_handover_has_the_earlier_requests(home, client):
    session = begin_session(home, client)
    session.work("Migrate the orders table")
    session.work("Do not touch legacy_orders, finance still reads it")
    session.ask("Also update the fixtures")
    session.edit("fixtures.py")

    handover = read_handover(home)

    assert "Migrate the orders table" in handover
    assert "Do not touch legacy_orders, finance still reads it" in handover
    assert "Also update the fixtures" in handover


@each_client
def test_handover_has_the_answers_in_dialogs(home, client):
    session = begin_session(home, client)
    session.ask("Export the orders table")
    session.ask_user("Which format?", "Parquet, never CSV")
    session.hit_limit()

    handover = read_handover(home)

    assert "Which format?" in handover
    assert "Parquet, never CSV" in handover


@each_client
def test_question_in_a_dialog_does_not_make_private_text_public(home, client):
    session = begin_session(home, client)
    session.ask("Write the invoice export for <private>Zorblatt</private>")
    session.ask_user("Should the export for Zorblatt be CSV?", "Yes")
    session.edit("export.py")
    session.answer("The export is written. Zorblatt gets it as CSV.")

    texts = " ".join([*list_contents(home), read_handover(home), str(read_import(home, session.path))])

    assert "The export is written." in texts
    assert "Zorblatt" not in texts


@each_client
def test_password_in_a_dialog_is_removed(home, client):
    session = begin_session(home, client)
    session.ask("Migrate the staging database")
    session.ask_user("What is the password of the staging database?", "Xk9mQ2vLp7Rt")
    session.ask_user("Where should the token be stored?", "In the keychain")
    session.edit("migrate.py")
    session.answer("The migration is done. I signed in with Xk9mQ2vLp7Rt.")

    texts = " ".join([*list_contents(home), read_handover(home), read_learn_request(home)])
    imported = str(read_import(home, session.path))

    assert "Xk9mQ2vLp7Rt" not in texts
    assert "Xk9mQ2vLp7Rt" not in imported
    assert "In the keychain" in imported


def test_dialogs_and_client_messages_do_not_change_the_numbers_of_imported_turns(home):
    session = begin_session(home)
    session.write_prompt(TASK)
    session.ask_user("Which format?", "CSV")
    session.write_prompt("Tool loaded.")
    session.write_answer("It is exported.")

    home.run("import", str(session.path))

    numbers = {fact["content"]: fact["seq"] for fact in json.loads(home.run("list", "--json"))["facts"]}
    assert numbers == {f"user: {TASK}": 0, "user: Which format? → CSV": 0, "assistant: It is exported.": 2}


def test_import_with_the_hooks_off_ends_nothing(home):
    session = begin_session(home)
    session.write_prompt(TASK)
    home.run("import", str(session.path))

    home.run("import", str(session.path), "--end-missing", CORTEX_HOOKS="off")

    assert list_contents(home) == [f"user: {TASK}"]


def test_script_that_was_cut_off_after_a_command_is_handed_over(home):
    session = begin_session(home, entrypoint="sdk-cli")
    session.ask(TASK)
    session.call("Bash", {"command": "git mv orders.py export.py"})
    session.hit_limit()
    session.end()

    assert TASK in read_handover(home)


@each_client
def test_handover_omits_the_answers_in_undone_dialogs(home, client):
    session = begin_session(home, client)
    session.ask(WITHDRAWN)
    session.ask_user("Keep a backup?", "No backup is needed")
    session.answer("The old rows are gone.")

    take_back(session, WITHDRAWN)

    assert "backup" not in read_handover(home)


def test_handover_of_many_long_prompts_keeps_its_limit(home):
    session = begin_session(home)
    details = "Keep the order of its columns, and check each total against the ledger. " * 12
    for number in range(60):
        session.write_prompt(f"Migrate the table orders_{number}. {details}")
        session.ask_user(f"Which index for orders_{number}?", details)
        session.write_answer("The table is migrated.")
    session.ask(TASK)
    session.edit("export.py")
    session.hit_limit()

    handover = read_handover(home).partition("Recalled facts")[0]

    assert token_count.count(handover.strip()) <= 800
    assert f'Task: "{TASK}"' in handover
    assert "Migrate the table orders_59" in handover
    assert "export.py" in handover


@pytest.fixture(params=SESSIONS)
def unknown(home, request):
    """A session in an unknown format, between two others."""
    begin_session(home).work(TASK, "The export is ready.", "export.py")
    session = begin_session(home, request.param)
    session.ask(WITHDRAWN)
    session.path.unlink()
    for role in ("human", "robot"):
        append_line(session.path, {"schema": 9, "actor": role, "utterance": WITHDRAWN})
    session.end()
    later = begin_session(home, request.param)
    later.work(REPLACEMENT, "The header is in place.", "header.py")
    return session


def test_unknown_format_loses_no_other_session(home, unknown):
    assert len(home.episodes()) == 2
    assert REPLACEMENT in read_handover(home)
    request = read_learn_request(home, exit_code=1)
    assert TASK in request
    assert REPLACEMENT in request
    assert f"user: {REPLACEMENT}" in read_import(home, unknown.path.parent)


def test_doctor_names_a_transcript_in_an_unknown_format(home, unknown):
    _, output = run_command(home, "doctor")

    assert unknown.path.name in output


def test_doctor_names_no_transcript_that_it_can_read(home):
    for client in SESSIONS:
        begin_session(home, client)
        begin_session(home, client).work(TASK, "The export is ready.", "export.py")

    _, output = run_command(home, "doctor")

    assert ".jsonl" not in output


class CopilotSession(ClientSession):
    """Copilot CLI, whose rewind cuts the transcript and leaves no trace in it."""

    host = "copilot"

    def create_transcript(self):
        self.offsets = {}
        path = self.home.folder / ".copilot/session-state" / self.id / "events.jsonl"
        append_line(path, {"type": "session.start", "data": {"sessionId": self.id, "context": {"cwd": str(self.cwd)}}})
        return path

    def write(self, kind, **data):
        append_line(self.path, {"type": kind, "data": data, "id": create_id(), "timestamp": format_now()})

    def write_prompt(self, prompt):
        self.offsets[prompt] = self.path.stat().st_size
        self.write("user.message", content=prompt)

    def write_answer(self, text):
        self.write("assistant.message", content=text, toolRequests=[])

    def edit(self, name):
        self.write("tool.execution_start", toolCallId=name, toolName="create", arguments={"path": str(self.cwd / name)})
        self.write("tool.execution_complete", toolCallId=name, success=True)

    def rewind(self, prompt):
        os.truncate(self.path, self.offsets[prompt])


@pytest.mark.parametrize("is_rewound", [True, False])
@pytest.mark.parametrize("prompt", ["The password is Tr0ub4dor-x9.", "Log in as <private>Tr0ub4dor-x9</private>."])
def test_secret_of_a_prompt_that_copilot_deleted_stays_out(home, prompt, is_rewound):
    session = CopilotSession(home)
    session.work(TASK, "The export is ready.", "export.py")
    session.ask("The token of the test account is <private>blue-heron</private>.")  # interrupted
    session.work(prompt, "It is in the settings.", "settings.py")
    if is_rewound:
        session.rewind(prompt)
    session.work(REPLACEMENT, "The header is in place. The export still uses Tr0ub4dor-x9 there.", "header.py")
    session.end()

    assert TASK in read_handover(home)
    for text in (" ".join(list_contents(home)), read_handover(home)):
        assert "Tr0ub4dor" not in text
        assert ("The header is in place" in text) == (not is_rewound)


def test_secret_that_copilot_deleted_stays_out_after_its_session_has_left_the_list(home):
    session = CopilotSession(home)
    prompt = "Use the password Tr0ub4dor-x9 for the export."
    session.work(TASK, "The export is ready.", "export.py")
    session.work(prompt, "It is in the settings.", "settings.py")
    session.rewind(prompt)
    session.work(REPLACEMENT, "The header is in place. The export still uses Tr0ub4dor-x9 there.", "header.py")
    home.save()
    with recent_sessions.change_sessions(home.cortex_home) as entries:
        entries.clear()

    session.work("Add a footer to the export too", "The footer is in place.", "footer.py")
    session.end()

    assert "Tr0ub4dor" not in " ".join([*list_contents(home), read_handover(home)])


def test_rewind_of_an_ordinary_prompt_keeps_copilots_answers(home):
    session = CopilotSession(home)
    prompt = f"{TASK}. The password is Tr0ub4dor-x9."
    session.hook("UserPromptSubmit", prompt=prompt)  # Copilot CLI also runs the hooks of other clients
    session.work(prompt, "The export is ready.", "export.py")
    session.work(WITHDRAWN)

    take_back(session, WITHDRAWN)

    assert "The header is in place" in read_handover(home)
