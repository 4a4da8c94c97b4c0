"""The private folders in the Cortex home that hold the hooks' state."""

from pathlib import Path


def make_folder(home: Path, *names: str) -> Path:
    folder = home.joinpath("hooks", *names)
    if folder.is_dir():
        return folder
    folder = home
    home.parent.mkdir(parents=True, exist_ok=True)
    for name in ("", "hooks", *names):  # one by one, since `parents=True` would ignore the mode
        folder /= name
        folder.mkdir(mode=0o700, exist_ok=True)
    return folder
