"""The progress of an agent session: the steps of its plan, its latest tool calls and its last failure."""

import re
from collections import deque
from collections.abc import Mapping
from typing import Any, NamedTuple

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.documents.formats.json_fields import get_text, list_objects
from cortex.sessions.transcripts.model import (
    PATH_ARGUMENTS,
    SCRIPT_TOOL,
    list_patched_files,
    list_script_calls,
    read_command,
)

ACTIONS_MAX = 6
# The end of an output has the error. This is longer than any credential, so the part that is shown has no piece of one.
_OUTPUT_CHARS = 16 << 10
_ACTION_CHARS = 16 << 10
# Claude Code assigns the id of a task, and names it only in the result.
_CREATED_TASK = re.compile(r"#(\d+)")
_WORD = re.compile(r"""[^\s"'=<>|;&()]+""")
_OPEN = ("pending", "in_progress", "in-progress", "not-started", "blocked")


class PlanStep(NamedTuple):
    text: str
    status: str


class CallFailure(NamedTuple):
    """A call that failed. `number` counts the session's calls up to it."""

    action: str
    output: str
    number: int


class SessionProgress:
    """The state of the work. `actions` and `failure` belong to the latest turn that called a tool."""

    def __init__(self) -> None:
        self.actions: deque[str] = deque(maxlen=ACTIONS_MAX)
        self.calls = 0
        # The text that the last call inserted, if it was an edit.
        self.last_edit = ""
        # The last call that failed, unless the same call has succeeded since.
        self.failure: CallFailure | None = None
        self._steps: dict[str, PlanStep] = {}
        self._running: dict[str, str] = {}
        self._created: dict[str, str] = {}
        self._is_new_turn = False
        self._is_plan_current = False

    def list_open_steps(self) -> list[PlanStep]:
        return [step for step in self._steps.values() if step.status in _OPEN]

    def has_steps_left(self) -> bool:
        """Check whether the latest work followed a plan and never reached its last step.

        Models often forget to tick off a step, and leave a plan behind when the user moves on.
        """
        statuses = [step.status for step in self._steps.values() if step.status in (*_OPEN, "completed")]
        return self._is_plan_current and statuses[-1:] in (["pending"], ["not-started"])

    def begin_turn(self) -> None:
        self._is_new_turn = True

    def add_call(self, call: str, tool: str, arguments: Mapping[str, Any]) -> None:
        if tool == SCRIPT_TOOL and (script := get_text(arguments, "")):
            for inner_tool, inner_arguments in list_script_calls(script[:_ACTION_CHARS]):
                self.add_call("", inner_tool, inner_arguments)  # The script succeeds even if this call fails.
            return
        if self._is_new_turn:
            self.actions.clear()
            self.failure = None
            self._is_new_turn = self._is_plan_current = False
        if self._update_plan(call, tool, arguments):
            self._is_plan_current = True
            return
        action = self._running[call] = _describe_call(tool, arguments)
        is_repeated = bool(self.actions) and self.actions[-1] == action
        if not is_repeated:
            self.actions.append(action)
        if call or not is_repeated:  # Codex reports a command a second time, without an id.
            self.calls += 1
        self.last_edit = get_text(arguments, "new_string", "new_str")[:_ACTION_CHARS]
        names = (word.replace("\\", "/") for word in _WORD.findall(action) if "." in word or "/" in word)
        if secret := next(filter(is_secret_file, names), None):
            # The call's text and output may have the file's content, which no pattern recognizes.
            self.actions[-1] = f"{tool} (uses the secrets file {secret})"
            self.last_edit = ""
            del self._running[call]

    def finish_call(self, call: str, output: str, *, failed: bool) -> None:
        if (subject := self._created.pop(call, None)) and (number := _CREATED_TASK.search(output)):
            self._steps[number[1]] = PlanStep(subject, "pending")
        action = self._running.pop(call, None)
        if action and failed:
            self.failure = CallFailure(action, output[-_OUTPUT_CHARS:], self.calls)
            self.last_edit = ""
        elif self.failure and self.failure.action == action:
            self.failure = None

    def _update_plan(self, call: str, tool: str, arguments: Mapping[str, Any]) -> bool:
        """Apply a call to the plan, and return whether it was about the plan."""
        if tool == "TaskCreate":
            self._created[call] = get_text(arguments, "subject")
        elif tool == "TaskUpdate":
            self._update_step(str(arguments.get("taskId")), arguments)
        elif isinstance(steps := arguments.get("todos", arguments.get("todoList", arguments.get("plan"))), list):
            if not arguments.get("merge"):
                self._steps = {}
            for place, step in enumerate(list_objects(steps)):
                self._update_step(str(step.get("id", place)), step)
        else:
            return False
        return True

    def _update_step(self, step_id: str, change: Mapping[str, Any]) -> None:
        before = self._steps.get(step_id, PlanStep("", "pending"))
        names = ("subject",) if "taskId" in change else ("content", "step", "title", "description")
        if text := get_text(change, *names) or before.text:
            self._steps[step_id] = PlanStep(text, get_text(change, "status") or before.status)


def _describe_call(tool: str, arguments: Mapping[str, Any]) -> str:
    subject = (
        " ".join(list_patched_files(arguments))
        or read_command(arguments)
        or get_text(arguments, "pattern", *PATH_ARGUMENTS, "description", "query", "url", "skill")
    )
    return f"{tool} {subject[:_ACTION_CHARS]}".strip()
