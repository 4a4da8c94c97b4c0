"""The probe that sends a timeline's events to the installed hooks. Nothing in a transcript is ever run."""

import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from cortex import settings
from cortex.base import ids, resident, token_count
from cortex.base.system.git_runner import run_git
from cortex.base.system.python_command import build_python_command
from cortex.bench.figures import Figure, Task
from cortex.bench.month import client, processes
from cortex.bench.sessions import records, resident_launcher
from cortex.bench.sessions.records import ReplayedLine, ReplayedPrompt, ReplayRecord
from cortex.bench.sessions.timeline import HookCall, Timeline
from cortex.db.connect import connect_reader
from cortex.errors import Unavailable
from cortex.hooks import error_log
from cortex.memory.embed import choose

RESIDENT_START_SECONDS = 120

_POLL_SECONDS = 0.05
_INSTALL = ("install", "--client", "claude-code", "--hooks", "--keep-conversations", "--yes")
_FACT_LINE = re.compile(r"^ *- \[([0-9a-f]{8})\b.*", re.MULTILINE)


def replay(task: Task) -> list[Figure]:
    """Replay the timeline in the task's folder, and write the record there."""
    record = _Replayer(task.path).replay_sessions()
    (task.path / records.REPLAYED).write_bytes(msgspec.json.encode(record))
    return []


class _Replayer:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._repository = folder / records.REPOSITORY
        self._timeline = msgspec.json.decode((folder / records.TIMELINE).read_bytes(), type=Timeline)
        self._user = processes.SimulatedUser(folder / "home", forks=sys.platform == "linux")
        self._settings = settings.load(environ=self._user.env, cwd=folder)
        self._clock_file = folder / "clock"
        self._clock_file.write_bytes(resident_launcher.SHIFT.pack(0))
        self._clock = resident_launcher.map_clock(self._clock_file)
        self._prompts: list[ReplayedPrompt] = []
        self._briefing_tokens: list[int] = []
        # The session during whose event each fact appeared, by short id.
        self._origins: dict[str, int] = {}
        self._compacted: set[int] = set()
        self._answers: dict[int, str] = {}

    def replay_sessions(self) -> ReplayRecord:
        calls = sorted(self._timeline.calls, key=lambda call: call.at)
        if self._user.forks:
            processes.preload_modules()
        self._user.home.mkdir()
        self._set_clock(calls[0].at - RESIDENT_START_SECONDS)
        run_git(self._user.home, "init", "-q", str(self._repository), env=self._user.env)
        self._user.run(_INSTALL, self._repository, {})
        hooks = json.loads((self._user.home / ".claude" / "settings.json").read_bytes())["hooks"]
        with self._run_resident():
            for call in calls:
                self._set_clock(max(call.at, self._user.read_clock().timestamp() + 1))
                for arguments in client.list_hook_commands(hooks, call.name):
                    self._run_hook(call, arguments)
        has_embedder = choose.explain_unavailable(self._settings) is None
        return ReplayRecord(
            embedder=choose.get_embedder_name(self._settings) if has_embedder else None,
            prompts=self._prompts,
            briefing_tokens=self._briefing_tokens,
            problems=error_log.read_lines(self._settings.home),
        )

    def _set_clock(self, at: float) -> None:
        self._user.set_clock(datetime.fromtimestamp(at, UTC))
        self._clock[:] = resident_launcher.SHIFT.pack(self._user.shift_seconds)

    @contextmanager
    def _run_resident(self) -> Iterator[None]:
        home = self._settings.home
        self._user.env["CORTEX_RESIDENT"] = "on"
        resident.locate_files(home).folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        command = build_python_command("-m", resident_launcher.__name__, str(self._clock_file), str(home))
        if self._settings.embedder_kind == "local":
            command += [str(self._settings.embedder_folder), self._settings.embedder_local_model]
        deadline = time.monotonic() + RESIDENT_START_SECONDS
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, env=self._user.env) as process:  # noqa: S603
            try:
                while resident.find_pid(home) is None:
                    if process.poll() is not None or time.monotonic() > deadline:
                        raise Unavailable("the resident process did not start")
                    time.sleep(_POLL_SECONDS)
                yield
                if process.poll() is not None:
                    raise Unavailable("the resident process exited during the replay")
            finally:
                process.kill()
                resident.dismiss(home)  # If it exited early, a hook has started another one.

    def _run_hook(self, call: HookCall, arguments: list[str]) -> None:
        event = {
            "session_id": self._timeline.sessions[call.session].name,
            "transcript_path": str(self._extend_transcript(call)),
            "cwd": str(self._repository),
            "hook_event_name": call.name,
        }
        is_prompt = call.name == "UserPromptSubmit"
        # The prompt hook is timed, so it must pay for its own start.
        self._user.forks = sys.platform == "linux" and not is_prompt
        started = time.perf_counter()
        process = self._user.start(arguments, self._repository, {"CLAUDE_PROJECT_DIR": str(self._repository)})
        shown = client.extract_context(process.finish(json.dumps(event | call.fields).encode()))
        hook_ms = 1000 * (time.perf_counter() - started)
        if is_prompt:
            self._record_prompt(call, shown, hook_ms)
        elif call.name == "SessionStart":
            self._briefing_tokens.append(token_count.count(shown))
        elif call.name == "PreCompact":
            self._compacted.add(call.session)
        elif call.name == "Stop":
            self._answers[call.session] = call.fields["last_assistant_message"]
        if self._user.spool.exists():
            self._user.run_background_commands()
            self._note_new_facts(call.session)

    def _extend_transcript(self, call: HookCall) -> Path:
        """Write the transcript as far as it existed at the event, and return its path."""
        path = self._user.home / f"{call.session}.jsonl"
        with (self._folder / records.TRANSCRIPTS / str(call.session)).open("rb") as complete, path.open("ab") as part:
            complete.seek(part.tell())
            part.write(complete.read(call.size - part.tell()))
        return path

    def _note_new_facts(self, session: int) -> None:
        for path in filter(Path.exists, (self._settings.db, self._settings.private_db)):
            with closing(connect_reader(path, busy_timeout_ms=self._settings.busy_timeout_ms)) as tx:
                for (fact_id,) in tx.execute("SELECT DISTINCT fact_id FROM revision"):
                    self._origins.setdefault(ids.shorten_id(str(fact_id)), session)

    def _record_prompt(self, call: HookCall, shown: str, hook_ms: float) -> None:
        session = self._timeline.sessions[call.session]
        in_context = set()
        if call.session not in self._compacted:
            in_context = {call.session, *session.parents} - self._compacted
        prompt = ReplayedPrompt(
            session=session.name,
            previous_answer=self._answers.get(call.session, ""),
            prompt=call.fields["prompt"],
            lines=[
                ReplayedLine(line[0], self._origins.get(line[1]) in in_context) for line in _FACT_LINE.finditer(shown)
            ],
            tokens=token_count.count(shown),
            pointer_tokens=token_count.count(client.extract_pointers(shown)),
            hook_ms=hook_ms,
        )
        self._prompts.append(prompt)
