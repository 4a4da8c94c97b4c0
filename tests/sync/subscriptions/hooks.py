"""A prompt hook in a process of its own."""

import json
import os
from pathlib import Path

import forked
from hook_timeouts import PATIENT_CORTEX


def run_hook(home: Path, prompt: str, variables: dict[str, str]) -> str:
    """Return the hook's output for the first prompt of a new session."""
    home.mkdir(exist_ok=True)
    event = {"session_id": os.urandom(8).hex(), "transcript_path": "/missing", "cwd": str(home), "prompt": prompt}
    environ = {**os.environ, "HOME": str(home), "CORTEX_EMBEDDER_KIND": "none", **variables}
    command = [*PATIENT_CORTEX, "hook", "claude-code", "UserPromptSubmit"]
    return forked.check_output(command, input=json.dumps(event), text=True, cwd=home, env=environ)
