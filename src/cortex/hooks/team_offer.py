"""The notice that a clone has a team memory which the user has not agreed to follow. It starts no git process."""

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from cortex.base import ids
from cortex.documents.stored.team import TEAM_FOLDER
from cortex.errors import Unavailable
from cortex.hooks import folders
from cortex.settings import Settings, known_folders, project_detection

if TYPE_CHECKING:
    from cortex.documents.watchlist.sources import FollowedSource

OFFER_SECONDS = 7 * 86_400
# The notice quotes nothing from the repository, because a model may see it.
OFFER = "This repository has a team memory. `cortex share` previews it, and `cortex share --follow` agrees to read it."


def find_main_root(folder: Path) -> Path:
    """Return the folder that identifies a clone. Its linked worktrees have the same one."""
    checkout = known_folders.find_checkout(folder)
    return folder if checkout is None else checkout.root


def find_followed(settings: Settings, folder: Path) -> FollowedSource | None:
    from cortex.documents.watchlist import sources  # most repositories have no team files
    from cortex.hooks import events

    root = str(find_main_root(folder))
    followed = sources.list_sources(events.bind_folder(settings, folder))
    return next((one for one in followed if (one.kind, one.path) == ("team", root)), None)


def list_offers(settings: Settings, folder: Path) -> list[str]:
    """Return the notice if it applies to the folder."""
    with suppress(Unavailable):  # `doctor` reports a damaged list of followed files
        if _has_team_files(folder) and find_followed(settings, folder) is None:
            return [OFFER]
    return []


def list_weekly_offers(settings: Settings, folder: Path) -> list[str]:
    """Return the notice at most once a week for each clone."""
    if not (offers := list_offers(settings, folder)):
        return []
    record = settings.home / "hooks" / "team-offers" / ids.uuid8(ascii(str(find_main_root(folder))))
    try:
        if record.exists() and abs(time.time() - record.stat().st_mtime) < OFFER_SECONDS:
            return []
        folders.make_folder(settings.home, "team-offers")
        record.touch()
    except OSError:  # if the time cannot be recorded, every session would show the notice
        return []
    return offers


def _has_team_files(folder: Path) -> bool:
    root = project_detection.find_repository_root(folder, home=project_detection.find_user_home() or Path("/"))
    return root is not None and os.access(root / TEAM_FOLDER, os.F_OK)
