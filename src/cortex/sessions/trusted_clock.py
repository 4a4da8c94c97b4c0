"""The time by which kept turns expire. A clock that jumps ahead is trusted only after it has run on for a day."""

from pathlib import Path

from cortex.base import times
from cortex.base.system import files

_DAY_SECONDS = 86_400
# A jump counts at once by this much, so that a holiday does not delay the expiry.
_JUMP_SECONDS_MAX = 30 * _DAY_SECONDS


def limit_jump(home: Path, now: str) -> str:
    """Return `now`, or an earlier time if the clock has just jumped. Raises OSError."""
    path = home / "hooks" / "clock"
    stored = path.read_text("ascii", "replace").split() if path.exists() else []
    is_valid = len(stored) == 2 and all(map(times.is_stored, stored))
    # `seen` is a time that the clock showed, and `trusted` the one before it.
    trusted, seen = stored if is_valid else (now, now)
    if now < seen:
        trusted = min(trusted, now)
        seen = now
    elif now >= times.add_seconds(seen, seconds=_DAY_SECONDS):
        trusted = seen
        seen = now
    if [trusted, seen] != stored:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace_atomically(path, f"{trusted} {seen}".encode())
    return min(now, times.add_seconds(trusted, seconds=_JUMP_SECONDS_MAX))
