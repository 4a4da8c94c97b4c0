"""A server's quick check that following has nothing to import and nothing to mark."""

from cortex.documents.watchlist import sources
from cortex.documents.watchlist.stamps import STAMPS_VERSION, UNSETTLED, Stamps
from cortex.errors import Unavailable
from cortex.settings import Settings

# The check runs on the event loop, so it gives up if it would have to look at more files and folders.
IDLE_CHECK_PATHS_MAX = 1_000


class IdleCheck:
    """Keeps the stamps of all sources in memory until any process replaces one of their records."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._folder = sources.locate_folder(settings)
        self._folder_stamp = UNSETTLED
        self._stamps: list[Stamps] | None = None

    def is_idle(self) -> bool:
        folder_stamp = Stamps().add_file(self._folder)
        if folder_stamp == UNSETTLED:
            return False
        if folder_stamp != self._folder_stamp:
            self._folder_stamp = folder_stamp
            self._stamps = self._read_stamps()
        if self._stamps and any(each.are_expired() or not each.are_current() for each in self._stamps):
            self._stamps = None
        return self._stamps is not None

    def _read_stamps(self) -> list[Stamps] | None:
        """Return None if a source was not imported completely, or if there are too many paths."""
        try:
            listed = [source for source in sources.list_sources(self._settings) if source.kind != "notes"]
        except Unavailable:
            return None
        all_stamps = []
        count = 0
        for source in listed:
            stamps = sources.read_record(sources.locate_record(self._settings, source, "stamps"), Stamps)
            if stamps is None or stamps.version != STAMPS_VERSION:
                return None
            count += len(stamps.folders) + sum(map(len, stamps.files.values()))
            if count > IDLE_CHECK_PATHS_MAX or sources.read_state(self._settings, source).outdated:
                return None
            all_stamps.append(stamps)
        return all_stamps
