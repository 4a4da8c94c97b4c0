"""Sessions that rewind, fork and compact, with the files and hook events of Claude Code, Codex and Gemini CLI."""

import copy
import hashlib
import json
import subprocess
import uuid
from datetime import UTC, datetime
from itertools import count, takewhile

from tests.sessions.agent_sessions import read_context

from cortex.base import times
from cortex.base.system.client_folders import locate_claude_notes

LIMIT = "You've hit your usage limit."
SUMMARY = "This session is being continued from a previous conversation. The work went well."

_serials = count(1)


def create_id():
    """Return an id that sorts after all earlier ones, as a UUIDv7 does."""
    return f"01a2db45-{next(_serials):04x}-7{str(uuid.uuid4())[15:]}"


def format_now():
    return f"{times.now()[:23]}Z"


def append_line(path, line):
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a", encoding="utf-8", newline="\n") as file:
        file.write(json.dumps(line, separators=(",", ":")) + "\n")


class ClientSession:
    """The steps that all clients have. `environ` holds the variables that the client passes to its hooks."""

    host = ""

    def __init__(self, home, folder=None, **environ):
        self.home = home
        self.folder = folder or home.work
        self.cwd = self.folder
        self.environ = environ
        self.id = self.create_session_id()
        self.path = self.create_transcript()

    def create_session_id(self):
        return str(uuid.uuid4())

    def hook(self, event, **fields):
        fields |= {"session_id": self.id, "transcript_path": str(self.path), "cwd": str(self.cwd)}
        original = self.home.environ
        self.home.environ = original | self.environ
        try:
            return read_context(self.home.answer(self.host, event, **fields))
        finally:
            self.home.environ = original

    def start(self, source="startup"):
        return self.hook("SessionStart", source=source)

    def ask(self, prompt):
        reply = self.hook("UserPromptSubmit", prompt=prompt)
        self.write_prompt(prompt)
        return reply

    def answer(self, text, **fields):
        self.write_answer(text)
        self.hook("Stop", last_assistant_message=text, **fields)
        self.home.save()

    def work(self, prompt, answer="Done.", *files):
        """Run a complete turn that writes these files."""
        self.ask(prompt)
        if files:
            self.edit(*files)
        self.answer(answer)

    def end(self):
        self.hook("SessionEnd", reason="other")
        self.home.save()

    def tear(self, prompt):
        """Leave the first part of this prompt's line, as a client does that is killed while it writes."""
        size = self.path.stat().st_size
        self.write_prompt(prompt)
        content = self.path.read_bytes()
        self.path.write_bytes(content[: content.index(prompt.encode(), size) + len(prompt)])


class ClaudeSession(ClientSession):
    host = "claude-code"

    def __init__(self, home, folder=None, *, entrypoint="cli", **environ):
        super().__init__(home, folder, **environ)
        self.environ.setdefault("CLAUDE_PROJECT_DIR", str(self.folder))
        self.entrypoint = entrypoint
        # The lines that lead to the next one, including the results of parallel calls.
        self.chain = []

    def create_transcript(self):
        return locate_claude_notes(self.home.folder / ".claude", self.cwd).with_name(f"{self.id}.jsonl")

    def write(self, kind, **fields):
        parent = self.chain[-1]["uuid"] if self.chain else None
        line = {"parentUuid": parent, "isSidechain": False, "type": kind, "uuid": str(uuid.uuid4())}
        line |= {"timestamp": format_now(), "entrypoint": self.entrypoint, "cwd": str(self.cwd), "sessionId": self.id}
        line |= fields
        append_line(self.path, line)
        self.chain.append(line)
        return line["uuid"]

    def write_block(self, block, stop_reason, **fields):
        message = {"role": "assistant", "content": [block], "stop_reason": stop_reason}
        return self.write("assistant", message=message, **fields)

    def write_prompt(self, prompt):
        self.write("user", message={"role": "user", "content": prompt})
        append_line(self.path, {"type": "last-prompt", "leafUuid": str(uuid.UUID(int=0)), "sessionId": self.id})

    def write_answer(self, text):
        self.write_block({"type": "text", "text": text}, "end_turn")
        self.write("system", subtype="turn_duration", durationMs=300)

    def call(self, tool, *inputs, **result_fields):
        """Call a tool once for each input, in parallel. Each result is a child of its own call."""
        calls = {}
        for arguments in inputs:
            block = {"type": "tool_use", "id": f"toolu_{next(_serials)}", "name": tool, "input": arguments}
            calls[block["id"]] = self.write_block(block, "tool_use")
        for call, parent in reversed(calls.items()):
            message = {"role": "user", "content": [{"type": "tool_result", "tool_use_id": call, "content": "ok"}]}
            self.write("user", message=message, parentUuid=parent, **result_fields)
        return list(calls)

    def edit(self, *names):
        inputs = [{"file_path": str(self.cwd / name), "content": "x"} for name in names]
        self.call("Write", *inputs)
        for arguments in inputs:
            self.hook("PostToolUse", tool_name="Write", tool_input=arguments)

    def change_folder(self, folder):
        self.call("Bash", {"command": f"cd {folder}"})
        self.cwd = folder

    def enter_worktree(self, folder):
        self.call("EnterWorktree", {"name": folder.name})
        self.cwd = folder
        moved = self.create_transcript()
        moved.parent.mkdir(parents=True)
        self.path = self.path.rename(moved)
        append_line(self.path, {"type": "relocated", "relocatedCwd": str(folder)})

    def ask_user(self, question, answer):
        questions = [{"question": question, "options": [{"label": "CSV"}, {"label": "JSON"}]}]
        result = {"questions": questions, "answers": {question: answer}, "annotations": {}}
        self.call("AskUserQuestion", {"questions": questions}, toolUseResult=result)

    def delegate(self, task, name):
        """Start a background subagent that writes a file, and return its entry in `background_tasks`."""
        agent = f"a{uuid.uuid4().hex[:16]}"
        result = {"isAsync": True, "status": "async_launched", "agentId": agent}
        (call,) = self.call("Agent", {"prompt": task, "run_in_background": True}, toolUseResult=result)
        subagent = copy.copy(self)
        subagent.chain = []
        subagent.path = self.path.with_suffix("") / "subagents" / f"agent-{agent}.jsonl"
        marks = {"isSidechain": True, "agentId": agent}
        subagent.write("user", message={"role": "user", "content": task}, **marks)
        arguments = {"file_path": str(self.cwd / name), "content": "x"}
        subagent.write_block({"type": "tool_use", "id": "w", "name": "Write", "input": arguments}, "tool_use", **marks)
        message = {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "w", "content": "ok"}]}
        subagent.write("user", message=message, **marks)
        append_line(subagent.path.with_suffix(".meta.json"), {"toolUseId": call, "requestShape": "background"})
        return {"id": agent, "type": "subagent", "status": "running", "agent_type": "general-purpose"}

    def hit_limit(self):
        self.write_block({"type": "text", "text": LIMIT}, "stop_sequence", isApiErrorMessage=True, error="rate_limit")

    def find_prompt(self, prompt):
        return [line.get("message", {}).get("content") for line in self.chain].index(prompt)

    def rewind(self, prompt):
        """Take back this prompt and all later ones. The file shows it only with the next line."""
        del self.chain[self.find_prompt(prompt) :]

    def open_window(self):
        """Return the same session in a second window. Each window continues from its own last line."""
        window = copy.copy(self)
        window.chain = list(self.chain)
        window.start("resume")
        return window

    def compact(self, variant="manual", prompt=None):
        """Compact by command or automatically, or summarize "from" or "up_to" a prompt."""
        self.hook("PreCompact", trigger="auto" if variant == "auto" else "manual")
        tail = self.chain[-1]["uuid"]
        parent = str(uuid.uuid4()) if variant == "auto" else tail
        marks = {"isCompactSummary": True}
        if prompt:
            parent = self.chain[self.find_prompt(prompt)]["parentUuid"]
            marks["summarizeMetadata"] = {"direction": variant}
        metadata = {"preservedSegment": {"tailUuid": parent if variant == "from" else tail}}
        self.write(
            "system", subtype="compact_boundary", parentUuid=None, logicalParentUuid=parent, compactMetadata=metadata
        )
        self.write("user", message={"role": "user", "content": SUMMARY}, **marks)
        self.start("compact")

    def fork(self, *, names_source=True):
        """Copy the surviving lines to a new session. `--fork-session` names their source only in the answers."""
        fork = ClaudeSession(self.home, self.folder, entrypoint=self.entrypoint)
        fork.start("fork")
        for line in self.chain:
            copied = line | {"sessionId": fork.id}
            if line["type"] == "assistant":
                copied.setdefault("requestSessionId", self.id)
            if names_source:
                copied["forkedFrom"] = {"sessionId": self.id, "messageUuid": line["uuid"]}
            append_line(fork.path, copied)
            fork.chain.append(copied)
        return fork


class CodexSession(ClientSession):
    host = "codex"

    def __init__(self, home, folder=None, *, source="cli", header=None, **environ):
        self.source = source
        self.header = header or {}
        self.ordinal = self.header.get("history_base", {}).get("end_ordinal_exclusive", 0)
        # For each surviving prompt, the history that precedes it.
        self.bases = {}
        self.is_reverted = False
        super().__init__(home, folder, **environ)

    def create_session_id(self):
        return create_id()

    def create_transcript(self, suffix=""):
        name = f"{datetime.now(UTC):%Y/%m/%d/rollout-%Y-%m-%dT%H-%M-%S}-{self.id}{suffix}.jsonl"
        self.path = self.home.folder / ".codex/sessions" / name
        header = {"session_id": self.id, "id": self.id, "timestamp": format_now(), "cwd": str(self.folder)}
        header |= {"originator": "codex_exec" if self.source == "exec" else "codex-tui", "source": self.source}
        self.write("session_meta", header | {"history_mode": "paginated"} | self.header)
        return self.path

    def write(self, kind, payload):
        append_line(self.path, {"timestamp": format_now(), "ordinal": self.ordinal, "type": kind, "payload": payload})
        self.ordinal += 1

    def write_message(self, role, text):
        part = {"type": "input_text" if role == "user" else "output_text", "text": text}
        self.write("response_item", {"type": "message", "role": role, "content": [part]})

    def write_item(self, kind, /, **fields):
        self.write("event_msg", {"type": "item_completed", "item": {"type": kind, "id": create_id(), **fields}})

    def start_turn(self, trigger):
        turn = create_id()
        self.write(
            "event_msg", {"type": "task_started", "turn_id": turn, "turn_attribution": {"turn_trigger": trigger}}
        )

    def describe_history(self):
        size = self.path.stat().st_size
        return {"thread_id": self.path.stem[-36:], "end_ordinal_exclusive": self.ordinal, "end_byte_offset": size}

    def ask(self, prompt):
        if self.is_reverted:
            self.start("resume")
            self.is_reverted = False
        return super().ask(prompt)

    def write_prompt(self, prompt):
        self.bases[prompt] = self.describe_history() if self.bases else None
        self.start_turn("exec" if self.source == "exec" else "user")
        self.write_message("user", prompt)
        self.write_item("UserMessage", content=[{"type": "text", "text": prompt}])

    def write_answer(self, text):
        self.write_item("AgentMessage", content=[{"type": "Text", "text": text}])
        self.write_message("assistant", text)
        self.write("event_msg", {"type": "task_complete", "last_agent_message": text})

    def write_patches(self, *names):
        patches = {create_id(): f"*** Begin Patch\n*** Add File: {name}\n+x\n*** End Patch\n" for name in names}
        for call, patch in patches.items():
            self.write(
                "response_item", {"type": "custom_tool_call", "call_id": call, "name": "apply_patch", "input": patch}
            )
        for call, name in zip(patches, names, strict=True):
            self.write_item("FileChange", id=call, changes={str(self.cwd / name): {"type": "add"}}, status="completed")
            self.write("response_item", {"type": "custom_tool_call_output", "call_id": call, "output": "Exit code: 0"})
        return patches.values()

    def edit(self, *names):
        for patch in self.write_patches(*names):
            self.hook("PostToolUse", tool_name="apply_patch", tool_input={"command": patch})

    def call(self, tool, arguments, output):
        call = create_id()
        self.write(
            "response_item",
            {"type": "function_call", "call_id": call, "name": tool, "arguments": json.dumps(arguments)},
        )
        self.write("response_item", {"type": "function_call_output", "call_id": call, "output": json.dumps(output)})
        return call

    def ask_user(self, question, answer):
        questions = [{"id": "format", "question": question}]
        self.call("request_user_input", {"questions": questions}, {"answers": {"format": {"answers": [answer]}}})

    def delegate(self, task, name):
        """Start a subagent that writes a file."""
        source = {"subagent": {"thread_spawn": {"parent_thread_id": self.id, "depth": 1}}}
        header = {"session_id": self.id, "parent_thread_id": self.id, "thread_source": "subagent"}
        subagent = CodexSession(self.home, self.folder, source=source, header=header)
        call = self.call("spawn_agent", {"task_name": "w", "message": task}, {"task_name": "/root/w"})
        self.write_item("SubAgentActivity", id=call, kind="started", agent_thread_id=subagent.id)
        subagent.start_turn("user")
        subagent.write_patches(name)

    def set_goal(self, goal):
        """Begin the session with `/goal`, for which Codex runs no prompt hook."""
        context = f'<codex_internal_context source="user_goal">\nUser set the goal: "{goal}"\n</codex_internal_context>'
        self.write_message("user", context)
        self.write("event_msg", {"type": "thread_goal_updated", "goal": {"objective": goal, "status": "active"}})
        self.start()
        self.pursue_goal(goal)

    def pursue_goal(self, goal):
        self.start_turn("goal")
        self.write("response_item", {"type": "function_call_output", "name": "goal_objective", "output": goal})
        self.write_message("user", '<codex_internal_context source="goal">\nContinue.\n</codex_internal_context>')

    def hit_limit(self):
        error = {"message": LIMIT, "codex_error_info": "usage_limit_exceeded"}
        self.write("event_msg", {"type": "task_complete", "last_agent_message": None, "error": error})

    def rewind(self, prompt):
        """Take back this prompt and all later ones, and continue in a new file."""
        base = self.bases[prompt]
        self.bases = dict(list(self.bases.items())[: list(self.bases).index(prompt)])
        self.hook("SessionEnd", reason="other")
        self.header = {key: value for key, value in self.header.items() if key != "history_base"}
        self.ordinal = 0
        if base:
            self.header["history_base"] = base
            self.ordinal = base["end_ordinal_exclusive"]
        self.create_transcript(f"_{create_id()}")
        self.is_reverted = True
        self.home.save()

    def compact(self):
        self.start_turn(None)
        self.hook("PreCompact", trigger="manual")
        self.write_message("assistant", SUMMARY)
        parts = [[{"type": "input_text", "text": prompt}] for prompt in self.bases]
        history = [{"type": "message", "role": "user", "content": content} for content in parts]
        self.write("compacted", {"message": SUMMARY, "replacement_history": history})
        self.write_item("ContextCompaction")
        self.write("event_msg", {"type": "task_complete", "last_agent_message": None})
        self.start("compact")

    def fork(self):
        header = {"forked_from_id": self.id, "history_base": self.describe_history()}
        fork = CodexSession(self.home, self.folder, source=self.source, header=header)
        fork.bases = dict(self.bases)
        fork.start("fork")
        return fork

    def copy_turns(self, original):
        """Write what `/import` does: every message of a Claude Code session, including the rewound ones."""
        turn = None
        numbers = count(1)
        for line in map(json.loads, original.path.read_bytes().splitlines()):
            content = line.get("message", {}).get("content", [])
            text = content if isinstance(content, str) else "\n\n".join(map(describe_copied_block, content))
            if line["type"] == "user" and isinstance(content, str):
                turn = {"turn_id": f"external-import-turn-{next(numbers)}"}
                turn["started_at"] = int(datetime.fromisoformat(line["timestamp"]).timestamp())
                self.bases[text] = self.describe_history() if self.bases else None
                self.write("event_msg", {"type": "task_started", **turn})
                self.write("event_msg", {"type": "user_message", "message": text})
                self.write_message("user", text)
            elif text:
                self.write("event_msg", {"type": "agent_message", "message": text})
                self.write_message("assistant", text)
        self.write("event_msg", {"type": "agent_message", "message": "<EXTERNAL SESSION IMPORTED>"})
        self.write("event_msg", {"type": "task_complete", "last_agent_message": None, **turn})
        imports = self.home.folder / ".codex/external_agent_session_imports.json"
        records = json.loads(imports.read_bytes())["records"] if imports.exists() else []
        records.append({"source_path": str(original.path), "imported_thread_id": self.id})
        imports.write_text(json.dumps({"records": records}))


def describe_copied_block(block):
    return block.get("text") or f"[external_agent_tool_call]\n{json.dumps(block)}\n[/external_agent_tool_call]"


def copy_to_codex(original):
    """Import a session of Claude Code into Codex, and return the new session, resumed."""
    session = CodexSession(original.home, original.folder)
    session.copy_turns(original)
    session.start("resume")
    return session


class GeminiSession(ClientSession):
    host = "gemini"

    def create_transcript(self):
        self.prompt_ids = {}
        # The messages that the model gets, by their ids.
        self.history = {}
        project = self.home.folder / ".gemini/tmp" / self.folder.name
        path = project / "chats" / f"session-{datetime.now(UTC):%Y-%m-%dT%H-%M}-{self.id[:8]}.jsonl"
        digest = hashlib.sha256(str(self.folder).encode()).hexdigest()
        append_line(path, {"sessionId": self.id, "projectHash": digest, "startTime": format_now(), "kind": "main"})
        (project / ".project_root").write_text(str(self.folder))
        return path

    def write(self, kind, content, **fields):
        line = {"id": str(uuid.uuid4()), "timestamp": format_now(), "type": kind, "content": content} | fields
        append_line(self.path, line)
        self.history[line["id"]] = line
        append_line(self.path, {"$set": {"lastUpdated": format_now()}})
        return line["id"]

    def ask(self, prompt):
        reply = self.hook("BeforeAgent", prompt=prompt)
        self.write_prompt(prompt)
        return reply

    def write_prompt(self, prompt):
        self.prompt_ids[prompt] = self.write("user", [{"text": prompt}])

    def answer(self, text):
        self.write("gemini", text)
        self.hook("AfterAgent", prompt_response=text)
        self.home.save()

    def call(self, tool, *inputs, output="ok"):
        """Call a tool once for each input. The message is written again as its calls progress."""
        calls = [{"id": create_id(), "name": tool, "args": arguments, "status": "scheduled"} for arguments in inputs]
        message = self.write("gemini", "", toolCalls=calls)
        responses = []
        for call in calls:
            response = {"functionResponse": {"id": call["id"], "name": tool, "response": {"output": output}}}
            call.update(status="success", result=[response])
            responses.append(response)
        self.write("gemini", "", id=message, toolCalls=calls)
        self.write("user", responses)

    def edit(self, *names):
        self.call("write_file", *({"file_path": str(self.cwd / name), "content": "x"} for name in names))

    def ask_user(self, question, answer):
        self.call("ask_user", {"questions": [{"question": question}]}, output=json.dumps({"answers": {"0": answer}}))

    def hit_limit(self):
        self.write("error", LIMIT)

    def rewind(self, prompt):
        """Take back this prompt and all later ones. After a compression, only the copied prompts can be chosen."""
        append_line(self.path, {"$rewindTo": self.prompt_ids[prompt]})
        self.history = dict(takewhile(lambda entry: entry[0] != self.prompt_ids[prompt], self.history.items()))

    def compact(self, copied=1, summary="<state_snapshot>The work went well.</state_snapshot>"):
        """Write a summary, copy this many of the latest turns under new ids, and remove all earlier ids."""
        earlier = list(self.history.values())
        is_prompt = [line["type"] == "user" and "text" in line["content"][0] for line in earlier]
        starts = [place for place in range(len(earlier)) if is_prompt[place]]
        self.history = {}
        append_line(self.path, {"$set": {"sessionId": self.id}})
        if summary:
            self.write("user", [{"text": summary}])
            self.write("gemini", [{"text": "Got it. Thanks for the additional context!"}])
        for line in earlier[starts[-copied:][0] :] if copied and starts else []:
            parts = line["content"] if isinstance(line["content"], list) else [{"text": line["content"]}]
            copy_id = self.write(line["type"], parts)
            if line["type"] == "user" and "text" in parts[0]:
                self.prompt_ids[parts[0]["text"]] = copy_id
        append_line(self.path, {"$patch": {"removeIds": [line["id"] for line in earlier]}})


SESSIONS = {session.host: session for session in (ClaudeSession, CodexSession, GeminiSession)}


def begin_session(home, client="claude-code", folder=None, **options):
    session = SESSIONS[client](home, folder, **options)
    session.start()
    return session


def run_command(home, *words, **environ):
    """Run a command that may fail or warn. Return its exit code, and its output followed by its errors."""
    process = home.start(*words, **environ)
    output, errors = process.communicate(b"", 60)
    return process.returncode, (output + errors).decode()


def read_handover(home):
    home.open().close()
    return home.run("recall", "continue")


def read_learn_request(home, *, exit_code=0):
    home.open().close()
    code, output = run_command(home, "learn", "--print", "--yes")
    assert code == exit_code, output
    return output


def list_facts(home, *options):
    home.save()
    home.open().close()
    return json.loads(home.run("list", "--json", *options))["facts"]


def list_contents(home, *options):
    return [fact["content"] for fact in list_facts(home, *options)]


def list_candidates(home):
    """Return the candidates that wait for the review."""
    home.save()
    home.open().close()
    items = json.loads(home.run("review", "--json"))["items"]
    facts = [entry["fact"] for item in items for entry in item["facts"]]
    return [fact["content"] for fact in facts if "candidate" in fact["tags"]]


def read_import(home, path):
    """Import transcripts into an empty project, and return the stored messages in their order."""
    project = f"imported-{next(_serials)}"
    run_command(home, "import", str(path), "--project", project)
    facts = list_facts(home, "--project", project)
    return [fact["content"] for fact in sorted(facts, key=lambda fact: (fact["valid_from"], fact["seq"]))]


def git(folder, *arguments):
    identity = ["-c", "user.name=Ana", "-c", "user.email=ana@example.org"]
    subprocess.run(["git", *identity, *arguments], cwd=folder, check=True, capture_output=True)


def create_repository(folder):
    folder.mkdir(parents=True, exist_ok=True)
    git(folder, "init", "-b", "main")
    git(folder, "commit", "--allow-empty", "-m", f"Begin {folder.name}")
    return folder
