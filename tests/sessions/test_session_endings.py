"""Each client's way of recording the end of a turn, a plan and a failed command is understood."""

import json

import pytest
from tests.hooks.homes import read_session_log
from tests.sessions.agent_sessions import AgentSession

from cortex.sessions.transcripts.endings import ENDING_BYTES, read_ending

TASK = "Stream the ledger export"
LIMIT = "No quota is left today"
COMMAND = "./export --all"
ERROR = "BrokenPipeError in flush_rows"
STEPS = [("Flush each row", "in_progress"), ("Update the docs", "pending")]


def claude(role, *content, stop_reason=None, **fields):
    return {"type": role, "message": {"role": role, "content": content, "stop_reason": stop_reason}, **fields}


def text(words):
    return {"type": "text", "text": words}


def claude_call(name, arguments, result="", *, is_error=False):
    return [
        claude("assistant", {"type": "tool_use", "id": "1", "name": name, "input": arguments}, stop_reason="tool_use"),
        claude("user", {"type": "tool_result", "tool_use_id": "1", "content": result, "is_error": is_error}),
    ]


def codex(kind, **fields):
    return {"type": "event_msg", "payload": {"type": kind, **fields}}


def codex_item(kind, **fields):
    return codex("item_completed", item={"type": kind, **fields})


def codex_call(name, arguments, output=""):
    return [
        codex("function_call", call_id="1", name=name, arguments=json.dumps(arguments)),
        codex("function_call_output", call_id="1", output=output),
    ]


def codex_script(script, *items):
    return [
        codex("custom_tool_call", call_id="1", name="exec", input=script),
        *items,
        codex("custom_tool_call_output", call_id="1", output=[{"type": "input_text", "text": "Script completed"}]),
    ]


def gemini_call(name, arguments, output="", call="1"):
    """Return the lines of a call. Gemini CLI writes the message again when the call has ended."""
    fields = {"id": call, "name": name, "args": arguments}
    result = [{"functionResponse": {"id": call, "name": name, "response": {"output": output}}}]
    return [
        {"type": "gemini", "content": "", "toolCalls": [fields | {"status": "scheduled"}]},
        {"type": "gemini", "content": "", "toolCalls": [fields | {"status": "success", "result": result}]},
        {"type": "user", "content": result},
    ]


def copilot(kind, **data):
    return {"type": kind, "data": data}


def run_command(client, output, code):
    """Return the lines of a shell command that exits with `code`."""
    if client == "claude-code":
        return claude_call("Bash", {"command": COMMAND}, output, is_error=bool(code))
    if client == "codex":
        return codex_call("exec_command", {"cmd": COMMAND}, f"Process exited with code {code}\nOutput:\n{output}")
    if client == "codex-script":
        item = codex_item("CommandExecution", command=["sh", "-lc", COMMAND], aggregated_output=output, exit_code=code)
        return codex_script(f'text(await tools.exec_command({{cmd: "{COMMAND}"}}))', item)
    if client == "gemini":
        status = f"Exit Code: {code}\n" if code else ""
        result = f"<untrusted_context>\nOutput: {output}\n{status}Process Group PGID: 7\n</untrusted_context>"
        return gemini_call("run_shell_command", {"command": COMMAND}, result, call=f"exit-{code}")
    end = {"success": True, "shellExecution": {"exitCode": code}, "result": {"content": output}}
    return [
        copilot("tool.execution_start", toolCallId="1", toolName="bash", arguments={"command": COMMAND}),
        copilot("tool.execution_complete", toolCallId="1", **end),
    ]


PROMPTS = {
    "claude-code": claude("user", text(TASK)),
    "codex": codex_item("UserMessage", content=[text(TASK)]),
    "gemini": {"type": "user", "content": [{"text": TASK}]},
    "copilot": copilot("user.message", content=TASK),
}
ANSWERS = {
    "claude-code": [claude("assistant", text("Done."), stop_reason="end_turn"), {"type": "last-prompt"}],
    "codex": [codex_item("AgentMessage", content=[text("Done.")]), codex("task_complete", last_agent_message="Done.")],
    "gemini": [{"type": "gemini", "content": "Done."}, {"$set": {"lastUpdated": "2026-11-12T09:00:00Z"}}],
    "copilot": [copilot("assistant.message", content="Done.", toolRequests=[]), copilot("assistant.turn_end")],
}
LIMITS = {
    "claude-code": claude("assistant", text(LIMIT), stop_reason="stop_sequence", isApiErrorMessage=True),
    "codex": codex("task_complete", last_agent_message=None, error={"message": LIMIT}),
    "gemini": {"type": "error", "content": f"[API Error: {LIMIT}]"},
    "copilot": copilot("session.error", errorType="rate_limit", message=LIMIT),
}
INTERRUPTIONS = {
    "claude-code": claude("user", text("[Request interrupted by user]")),
    "codex": codex("turn_aborted", reason="interrupted"),
    "gemini": {"type": "info", "content": "Request cancelled."},
    "copilot": copilot("abort", reason="user_initiated"),
}
PLANS = {
    "claude-code": [
        *claude_call("TaskCreate", {"subject": "Flush each row"}, "Task #1 created"),
        *claude_call("TaskCreate", {"subject": "Update the docs"}, "Task #2 created"),
        *claude_call("TaskUpdate", {"taskId": "1", "status": "in_progress"}),
    ],
    "codex": codex_call("update_plan", {"plan": [{"step": step, "status": status} for step, status in STEPS]}),
    "codex-script": codex_script(
        "await tools.update_plan({plan: [{step: 'Add a generator', status: 'completed'},\n"
        '{status: "in_progress", step: "Flush each row"}, {"step": `Update the docs`, "status": "pending"}]})'
    ),
    "gemini": gemini_call(
        "write_todos", {"todos": [{"description": step, "status": status} for step, status in STEPS]}
    ),
}

each_client = pytest.mark.parametrize("client", PROMPTS)


def write(path, *lines):
    path.write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    return path


def read_progress(folder, *lines):
    return read_session_log(write(folder / "session.jsonl", *lines)).progress


def is_offered(home, client, *lines, has_answered=False):
    """Run a turn with these lines after its prompt, and return whether the next session is told of it."""
    session = AgentSession(home, "first", host=client)
    session.hook("UserPromptSubmit", prompt=TASK)
    write(session.path, PROMPTS[client], *lines)
    if has_answered:
        session.hook("Stop")
        home.save()
    return "Unfinished work" in AgentSession(home, "second").start()


@each_client
def test_finished_turn_is_not_offered(home, client):
    assert not is_offered(home, client, *run_command(client, ERROR, 1), *ANSWERS[client], has_answered=True)


@each_client
def test_killed_turn_is_offered(home, client):
    assert is_offered(home, client, *run_command(client, "", 0))


@each_client
def test_limit_is_offered_with_its_message(home, client):
    assert is_offered(home, client, *run_command(client, "", 0), LIMITS[client], has_answered=True)
    assert LIMIT in read_ending(home.folder / "first.jsonl").error


@each_client
def test_interruption_counts_only_after_some_work(tmp_path, client):
    early = write(tmp_path / "early.jsonl", PROMPTS[client], INTERRUPTIONS[client])
    late = write(tmp_path / "late.jsonl", PROMPTS[client], *run_command(client, "", 0), INTERRUPTIONS[client])

    assert read_ending(early).kind == "answer"
    assert read_ending(late).kind == "interruption"


def test_error_of_a_gemini_command_does_not_reopen_the_turn(home):
    error = {"type": "error", "content": "There is no checkpoint with that name."}

    assert not is_offered(home, "gemini", *ANSWERS["gemini"], error, has_answered=True)


@pytest.mark.parametrize(("client", "mark"), [("claude-code", {"isSidechain": True}), ("copilot", {"agentId": "a"})])
def test_answer_of_a_subagent_does_not_end_the_turn(home, client, mark):
    assert is_offered(home, client, *run_command(client, "", 0), ANSWERS[client][0] | mark)


def test_incomplete_and_long_lines_are_not_an_answer(tmp_path):
    path = write(tmp_path / "long.jsonl", *ANSWERS["codex"], *run_command("codex", "x" * ENDING_BYTES, 0))
    with path.open("a") as file:
        file.write(json.dumps(ANSWERS["codex"][-1])[:-5])

    assert read_ending(path).kind == "long"


@pytest.mark.parametrize("client", [*PROMPTS, "codex-script"])
def test_command_counts_as_failed_until_it_succeeds(tmp_path, client):
    failed = read_progress(tmp_path, *run_command(client, ERROR, 3))
    fixed = read_progress(tmp_path, *run_command(client, ERROR, 3), *run_command(client, "All rows written", 0))

    assert [action.partition(" ")[2] for action in failed.actions] == [COMMAND]
    assert ERROR in failed.failure.output
    assert failed.failure.number == failed.calls
    assert fixed.failure is None


@pytest.mark.parametrize("client", [*PROMPTS, "codex-script"])
def test_command_that_prints_an_exit_code_has_not_failed(tmp_path, client):
    output = "Job 1\nExit Code: 2\nExit code: 2\nJob 2 is running"

    assert read_progress(tmp_path, *run_command(client, output, 0)).failure is None


def test_calls_of_one_gemini_message_are_listed_once(tmp_path):
    first = gemini_call("read_file", {"file_path": "export.py"})
    second = gemini_call("read_file", {"file_path": "writer.py"}, call="2")
    lines = [first[place] | {"toolCalls": first[place]["toolCalls"] + second[place]["toolCalls"]} for place in (0, 1)]

    assert list(read_progress(tmp_path, *lines).actions) == ["read_file export.py", "read_file writer.py"]


@pytest.mark.parametrize("client", PLANS)
def test_plan_is_read(tmp_path, client):
    progress = read_progress(tmp_path, *PLANS[client])

    assert progress.list_open_steps() == STEPS
    assert not progress.actions


@pytest.mark.parametrize("plan", PLANS)
def test_answer_with_steps_left_is_offered(home, plan):
    client = plan.removesuffix("-script")

    assert is_offered(home, client, *PLANS[plan], *ANSWERS[client], has_answered=True)


def test_codex_script_is_described_by_the_tools_that_it_calls(tmp_path):
    patch = codex_script("await tools.apply_patch(patch)", codex_item("FileChange", changes={"export.py": {}}))
    running = codex_script(r'await tools.exec_command({cmd: "grep \"a b\" log", workdir: "/"})')[0]

    progress = read_progress(tmp_path, *patch, running)

    assert list(progress.actions) == ["apply_patch export.py", 'exec_command grep "a b" log']


def test_command_in_gemini_skips_its_own_session(home):
    home.open().close()
    for name, task in (("first", TASK), ("own", "Round taxes per invoice line")):
        session = AgentSession(home, name, host="gemini")
        session.hook("BeforeAgent", prompt=task)
        write(session.path, {"type": "user", "content": task}, *run_command("gemini", "", 0))
        session.let_pass(600 if name == "first" else 300)  # The user took a while to allow the command.

    handover = home.run("recall", "continue", GEMINI_CLI="1")

    assert f'Task: "{TASK}"' in handover
    assert "taxes" not in handover
