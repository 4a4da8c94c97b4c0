"""A user's home folder in which tests run `cortex hook` as an AI client would."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import cortex
import forked
from cortex.hooks import background, command, error_log, gone_names
from cortex.memory.model import Fact
from cortex.sessions import session_log
from cortex.sessions.opening import OpenedSession, open_session
from cortex.settings import load
from cortex.settings.connections import Connection, update_connections
from hook_timeouts import PATIENT_CORTEX

_TIMEOUT_SECONDS = 60
_POINTER = re.compile(r"- \[([0-9a-f]{8}) \d{4}-\d\d-\d\d, (?:\d+ turns?|summary)\]")
_NOTES_HEADING = "Cortex: read a note below"


class Home:
    """The home folder `folder`, and a project folder in it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.work = folder / "work"
        self.work.mkdir()
        self.cortex_home = folder / ".cortex"
        # Tests of a hook's time limit turn this off.
        self.is_patient = True
        # Tests of a process's start turn this on. Otherwise commands run in forks.
        self.is_fresh = False
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("CORTEX_", "CURSOR_"))}
        self.environ = inherited | {"HOME": str(folder), "USERPROFILE": str(folder), "CORTEX_EMBEDDER_KIND": "none"}
        self.environ["CORTEX_RESIDENT"] = "off"
        self.environ["CORTEX_PROJECT"] = "here"
        self.environ["CORTEX_CODE_MEMORY_MB"] = "1000"  # a forked worker counts all the preloaded modules
        self.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # without cached bytecode, a hook misses its deadline

    def start(self, *words: str, **environ: str) -> subprocess.Popen[bytes]:
        """Start Cortex in the project folder, with pipes for its three standard streams."""
        streams: Any = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        program = (
            PATIENT_CORTEX if self.is_patient and words[:1] == ("hook",) else (sys.executable, "-P", "-m", "cortex")
        )
        return forked.Popen(
            [*program, *words], cwd=self.work, env=self.environ | environ, fresh=self.is_fresh, **streams
        )

    def run(self, *words: str, stdin: bytes = b"", **environ: str) -> str:
        """Run Cortex and return its output. It must exit with 0 and write only its targets to standard error."""
        process = self.start(*words, **environ)
        out, err = process.communicate(stdin, _TIMEOUT_SECONDS)
        assert process.returncode == 0, err
        assert all(line.startswith(b"target: ") for line in err.splitlines()), err
        return out.decode()

    def hook(self, host: str, event: str, **payload: Any) -> str:
        """Run a hook in a subprocess, and return its reply."""
        return self.run("hook", host, event, stdin=json.dumps({"cwd": str(self.work), **payload}).encode())

    def open(self, db: Path | None = None, agent: str = "tester") -> Any:
        """Open the database `db`, by default the one that hooks use."""
        return cortex.open(
            db or self.cortex_home / "cortex.db",
            home=self.cortex_home,
            project="here",
            agent=agent,
            embedder_kind="none",
        )

    def store(self, content: str, **fields: Any) -> None:
        """Store a fact of the project."""
        with self.open() as memory:
            memory.store(content, **fields)

    def bind(self, url: str, key: str) -> None:
        """Bind the project to a server, without uploading its facts."""
        with self.open() as memory:
            memory.enable_private()
        connection = Connection(url=url, key=key, projects=("here",))
        update_connections(load(environ=self.environ, cwd=self.work), lambda _: [connection])

    def save(self) -> None:
        """Save the data that hooks have queued. Wait first if another process is saving it."""
        with mock.patch.dict(os.environ, self.environ, clear=True):
            command._save_waiting(patient=True)

    def episodes(self) -> list[Fact]:
        """Save the queued data, and return the episodes."""
        self.save()
        with self.open() as memory:
            return list(memory.list_facts(types=["episode"]))

    def answer(self, host: str, event: str, *options: str, **payload: Any) -> str:
        """Run a hook in this process, and return its reply. Nothing is saved until `save` is called."""
        payload = {"cwd": str(self.work), "session_id": "1", "transcript_path": "", **payload}
        with (
            mock.patch.dict(os.environ, self.environ, clear=True),
            mock.patch.object(command, "_read_standard_input", json.dumps(payload).encode),
            mock.patch.object(background, "start_command"),
            mock.patch.object(gone_names, "_wait_for_update"),  # no command has started that would finish the update
        ):
            return "".join(command._handle_event([host, event, *options]))

    def open_pointers(self, reply: str) -> str:
        """Return the output of `cortex show` for each pointer in a hook's reply."""
        return "".join(self.run("show", fact_id) for fact_id in list_pointers(reply))

    def open_notes(self, reply: str) -> str:
        """Return the output of `cortex show` for each note that a hook's text points to."""
        return "".join(self.run("show", fact_id) for fact_id in list_note_pointers(reply))

    def end_session(self, *lines: dict[str, Any], session: str = "1") -> None:
        """End and save a session of Claude Code with this transcript."""
        self.answer("claude-code", "SessionEnd", session_id=session, transcript_path=self.transcript(*lines))
        self.save()

    def private_facts(self) -> list[Fact]:
        """Save the queued data, and return the current facts of the private database."""
        self.save()
        path = self.cortex_home / "cortex.db.private"
        if not path.exists():
            return []
        with self.open(path) as memory:
            return list(memory.list_facts(all_projects=True))

    def read_error_log(self) -> str:
        """Return the hooks' error log."""
        return "\n".join(error_log.read_lines(self.cortex_home))

    def transcript(self, *lines: dict[str, Any]) -> str:
        """Write a transcript with these lines, and return its path."""
        path = self.folder / "transcript.jsonl"
        path.write_text("".join(json.dumps(line) + "\n" for line in lines))
        return str(path)


def list_pointers(reply: str) -> list[str]:
    """Return the short ids of the earlier sessions that a hook's reply points to."""
    return _POINTER.findall(reply)


def list_note_pointers(reply: str) -> list[str]:
    """Return the short ids of the sections that a hook's text points to. Those lines follow the quoted facts."""
    return re.findall(r"(?:\n|\\n)- \[([0-9a-f]{8})\b", reply.partition(_NOTES_HEADING)[2])


def open_transcript(path: Path) -> OpenedSession:
    return open_session(load(flags={}, cwd=path.parent), path, project="work")


def read_session_log(path: Path) -> session_log.SessionLog:
    log = session_log.SessionLog()
    session_log.add_session(log, open_transcript(path))
    return log
