"""Hooks on one side of a shared folder, while the other side has the databases open or has crashed."""

import json

import pytest
from tests import forked
from tests.hook_timeouts import PATIENT_CORTEX
from tests.neighbours.shared_folder import build_command, build_environment
from tests.neighbours.test_shared_folder import BOTH_WAYS, HOLDER, sides, store  # noqa: F401 - `sides` is a fixture
from tests.resident.machines import wait_until

from suites import needs_program

pytestmark = needs_program("bindfs")

FACT = "Invoices are exported with the pelican script"
PROMPT = "How are invoices exported with the pelican script?"
HOLDER_OF_BOTH = HOLDER.replace("line.strip())", "line.strip()); memory.store('Mine', private=True)")


@pytest.fixture
def both(request, monkeypatch):
    monkeypatch.setenv("CORTEX_RESIDENT", "off")
    return request.getfixturevalue("sides")


def run_hook(both, side, name, session, *, client="claude-code", command=PATIENT_CORTEX):
    event = {"session_id": session, "cwd": str(both.project), "transcript_path": "", "prompt": PROMPT}
    environment = build_environment(both.folder / side)
    return forked.check_output([*command, "hook", client, name], input=json.dumps(event), env=environment, text=True)


@BOTH_WAYS
def test_user_is_told_once_a_session(both, first, second):
    with both.hold_open(first) as holder:
        assert store(holder, FACT) == "stored"
        start = run_hook(both, second, "SessionStart", "one")
        repeated = run_hook(both, second, "UserPromptSubmit", "one")
        prompt = run_hook(both, second, "UserPromptSubmit", "two")
        without_notices = run_hook(both, second, "SessionStart", "three", client="codex")
    recovered = run_hook(both, second, "UserPromptSubmit", "one")

    for reply in map(json.loads, (start, prompt)):
        assert f"process {holder.pid} on " in reply["systemMessage"]
        assert "`cortex connect`" in reply["systemMessage"]
        assert "the memory is unavailable" in reply["hookSpecificOutput"]["additionalContext"]
    assert repeated == ""
    assert "Tell the user" in without_notices
    assert FACT in recovered
    log = (both.folder / "disk/.cortex/hooks/trouble.log").read_text()
    assert "full-text" not in log
    assert log.count("another mount") == 4  # Each further attempt would use a quarter of a hook's time.


@pytest.mark.parametrize(
    ("first", "second"), [("disk", "guest"), pytest.param("guest", "disk", marks=pytest.mark.soak)]
)
def test_start_of_a_session_takes_over_after_a_crash(both, first, second):
    with both.hold_open(first, HOLDER_OF_BOTH) as holder:
        assert store(holder, FACT) == "stored"
        holder.kill()
    home = both.folder / "disk/.cortex"
    assert (home / "cortex.db.private.mount-lock").exists()

    assert run_hook(both, second, "SessionStart", "one", command=build_command()) == ""
    wait_until(lambda: not any(home.glob("*.mount-lock")))

    assert FACT in run_hook(both, second, "SessionStart", "two")
