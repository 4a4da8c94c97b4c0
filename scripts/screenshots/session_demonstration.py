"""Agent sessions for the screenshots. They run the real hooks, on transcripts in Claude Code's format."""

import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from demonstration import STORY, FakeClock

CORTEX = [sys.executable, "-m", "cortex"]


@dataclass
class DemoSession:
    """One of the story's sessions in the repository `folder`."""

    client: str
    days_ago: float
    transcript: Path
    folder: Path
    environment: dict[str, str]

    def run_hook(self, event: str, **fields: str) -> None:
        fields |= {"cwd": str(self.folder), "session_id": self.transcript.stem, "transcript_path": str(self.transcript)}
        self._run(self.client, event, payload=json.dumps(fields))
        self._run("--waiting")  # saves what the hook has queued, or waits for the process that does

    def play_turn(self, turn: dict[str, Any]) -> None:
        self.run_hook("UserPromptSubmit", prompt=turn["prompt"])
        if "answer" not in turn:
            return
        self._append("user", {"type": "text", "text": turn["prompt"]})
        for path in turn.get("edits", []):
            self._call_tool("Edit", "ok", file_path=str(self.folder / path))
        if "tests" in turn:
            self._call_tool("Bash", turn["tests"], command="pytest")
        self._append("assistant", {"type": "text", "text": turn["answer"]}, stop_reason="end_turn")
        self.run_hook("Stop", last_assistant_message=turn["answer"])

    def _call_tool(self, name: str, output: str, **arguments: str) -> None:
        call = f"call-{self.transcript.stat().st_size}"
        self._append("assistant", {"type": "tool_use", "id": call, "name": name, "input": arguments})
        self._append("user", {"type": "tool_result", "tool_use_id": call, "content": output})

    def _append(self, role: str, part: dict[str, Any], stop_reason: str | None = None) -> None:
        clock = FakeClock()
        clock.set_days_ago(self.days_ago)
        message = {"role": role, "content": [part], "stop_reason": stop_reason}
        with self.transcript.open("a") as file:
            print(json.dumps({"type": role, "message": message, "timestamp": clock()}), file=file)

    def _run(self, *words: str, payload: str = "") -> None:
        command = [*CORTEX, "hook", *words]
        subprocess.run(
            command,
            input=payload.encode(),
            env=self.environment,
            cwd=self.folder,
            stdout=subprocess.DEVNULL,
            check=True,
        )


def play_sessions(folder: Path, environment: dict[str, str]) -> None:
    for number, story in enumerate(STORY["sessions"]):
        transcript = folder.parent / f"session-{number}.jsonl"
        # By default, the author of a saved session includes the host name.
        named = environment | {"CORTEX_AGENT": story["client"]}
        session = DemoSession(story["client"], story["days_ago"], transcript, folder, named)
        session.run_hook("SessionStart", source="startup")
        for turn in story["turns"]:
            session.play_turn(turn)
        session.run_hook("SessionEnd")
