"""A clone of this repository with three working agents, for the screenshots of the code pages."""

import subprocess
from contextlib import chdir
from pathlib import Path

import cortex

PLURALS = "src/cortex/base/plurals.py"
UNIT = "src/cortex/dispatch/invoke.py:validate"

# Each work session's agent, purpose and text replacements.
SESSIONS = {
    "zero-counts": (
        "codex",
        "Use the singular for zero, as French does.",
        [(PLURALS, "count == 1", "count in (0, 1)")],
    ),
    "irregular-plurals": (
        "claude-code",
        "Make irregular plurals a keyword argument.",
        [(PLURALS, "singular: str, plural", "singular: str, *, plural")],
    ),
    "ages-in-words": (
        "cursor",
        "Spell out the ages on the dashboard.",
        [("src/cortex/server/dashboard/rendering.py", '"just now"', 'format_count(int(seconds), "second", "seconds")')],
    ),
}


def populate_workspace(home: Path) -> None:
    """Create the workspace `cortex` with overlapping sessions, a conflict, a lock and a stale fact."""
    root = home / "cortex"
    subprocess.run(["git", "clone", "-q", str(Path(__file__).parents[2]), str(root)], check=True)
    subprocess.run(["git", "checkout", "-qB", "main"], cwd=root, check=True)
    options = {"home": home / ".cortex", "embedder_kind": "none"}
    for name, (agent, purpose, edits) in SESSIONS.items():
        with chdir(root), cortex.open(agent=agent, **options) as memory:
            memory.session_start(name, purpose=purpose, virtual=True)
            for path, old, new in edits:
                memory.vfs_edit(path, old_text=old, new_text=new, tree=name)
    with chdir(root), cortex.open(agent="lena", **options) as memory:
        memory.code_index()
        memory.store("Only a count of exactly 1 takes the singular.", at=[f"{PLURALS}:format_count"])
        memory.vfs_edit(PLURALS, old_text="count == 1", new_text="abs(count) == 1")
        memory.lock_take("src/cortex/db/migrations", reason="adding a migration")


def stop_worker(home: Path) -> None:
    with cortex.open(home=home / ".cortex", embedder_kind="none") as memory:
        memory.code_stop()
