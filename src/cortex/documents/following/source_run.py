"""The state of one import of a followed source."""

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from msgspec import structs

from cortex.documents.formats.discovery import Discovered
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.watchlist import check, checkouts, sources
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.documents.watchlist.stamps import Stamps
from cortex.settings import document_naming
from cortex.settings.document_naming import NamingContext

# A failure may have a passing cause, such as a full disk, so unchanged files are tried again after this time.
RETRY_SECONDS = 300


@dataclass
class SourceRun:
    """One import. It updates `state`, and adds everything that it reads to `stamps`."""

    access: MemoryAccess
    source: FollowedSource
    state: SourceState
    stamps: Stamps
    deadline: float
    is_complete: bool = True
    # True if the user ran the import. Every file is then read and reported, whatever the branch.
    is_requested: bool = False
    # True if a hook waits for the import. It then reads only edited files, and the next run adds git's dates.
    postpones_blame: bool = False
    # True if the memory is shared, so that only the remote's default branch counts.
    is_published: bool = False
    # False on a device that could not sync first, and so cannot know whether its clone is behind.
    is_synced: bool = True
    # True if the user asked to replace the shared text, whichever commit it came from.
    replaces: bool = False
    # True for a dry run of the published files.
    is_preview: bool = False
    # Tells whether the project has stopped following a shared document of the source.
    is_stopped: Callable[[str], bool] = lambda _name: False
    # True if the project has stopped following the whole source, which then leaves the list.
    has_ended: bool = False
    # The rule files that were found, by the path in their reports. In a preview, also the start of their facts.
    discovered: dict[str, Discovered] = field(default_factory=dict)
    previews: dict[str, list[str]] = field(default_factory=dict)
    # The ids of the outdated facts of each document that was imported except for single entries.
    outdated_facts: dict[str, list[str]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._head = self._stamp_head()

    def may_continue(self) -> bool:
        """Check the time and the checkout, which must have stayed on its branch. If not, the run is incomplete."""
        if not self.is_requested and (
            time.monotonic() > self.deadline or check.explain_pause(self.source) or self._stamp_head() != self._head
        ):
            self.is_complete = False
        return self.is_complete

    def save_state(self) -> None:
        if not self.is_preview:
            sources.write_state(self.access.settings, self.source, self.state)

    def _stamp_head(self) -> object:
        return checkouts.stamp_head(Path(self.source.repository)) if self.source.repository else None


def build_naming(source: FollowedSource, *, shared: bool) -> NamingContext:
    naming = document_naming.build_naming_context(Path(source.base or source.path), source.first_project, shared=shared)
    return structs.replace(naming, project=naming.own) if source.base else naming
