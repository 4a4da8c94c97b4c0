"""A session of Claude Code that writes its transcript and runs its hooks step by step."""

import json
import os
from pathlib import Path

from tests.hooks.homes import Home

from cortex.base import times

LIMIT = "You've hit your limit · resets 2pm"


def read_context(reply):
    """Return the text that a hook's reply passes to the model."""
    return json.loads(reply)["hookSpecificOutput"]["additionalContext"] if reply.startswith("{") else reply


class AgentSession:
    def __init__(self, home: Home, name, *options, host="claude-code", folder=None):
        self.home = home
        self.name = name
        self.options = options
        self.host = host
        self.folder = folder or home.work
        self.path = Path(home.folder, f"{name}.jsonl")
        self.calls = 0

    def hook(self, event, **fields):
        fields |= {"session_id": self.name, "transcript_path": str(self.path), "cwd": str(self.folder)}
        return read_context(self.home.answer(self.host, event, *self.options, **fields))

    def write(self, who, *parts, stop_reason=None, **fields):
        content = [{"type": "text", "text": part} if isinstance(part, str) else part for part in parts]
        message = {"role": who, "content": content, "stop_reason": stop_reason}
        with self.path.open("a") as file:
            file.write(json.dumps({"type": who, "message": message, "timestamp": times.now(), **fields}) + "\n")

    def start(self, source="startup"):
        return self.hook("SessionStart", source=source)

    def ask(self, prompt):
        reply = self.hook("UserPromptSubmit", prompt=prompt)
        self.write("user", prompt)
        return reply

    def say(self, text):
        self.write("assistant", text, stop_reason="tool_use")

    def call(self, tool, result="ok", *, fails=False, **arguments):
        self.calls += 1
        call = f"call-{self.calls}"
        self.write("assistant", {"type": "tool_use", "id": call, "name": tool, "input": arguments})
        self.write("user", {"type": "tool_result", "tool_use_id": call, "content": result, "is_error": fails})

    def edit(self, name):
        self.call("Edit", file_path=str(self.folder / name))

    def plan(self, **statuses):
        steps = [{"content": name.replace("_", " "), "status": status} for name, status in statuses.items()]
        self.call("TodoWrite", todos=steps)

    def answer(self, text):
        self.write("assistant", text, stop_reason="end_turn")
        self.hook("Stop", last_assistant_message=text)
        self.home.save()

    def hit_limit(self):
        self.write("assistant", LIMIT, isApiErrorMessage=True)

    def end(self):
        self.hook("SessionEnd")
        self.home.save()

    def let_pass(self, seconds):
        past = self.path.stat().st_mtime - seconds
        os.utime(self.path, (past, past))
