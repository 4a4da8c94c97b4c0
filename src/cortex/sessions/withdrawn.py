"""What the user has asked to forget, as far as it concerns one agent session."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import cached_property
from itertools import product
from pathlib import Path

import apsw
from msgspec import Struct

from cortex.base import ids, times
from cortex.db.connect import Tx, connect_reader, query_value
from cortex.db.sqlite_errors import translate
from cortex.documents.stored.file_parts import hash_words
from cortex.ledger.mark_entries import WITHDRAWN_EPISODE, WITHDRAWN_PHRASE, WITHDRAWN_PROJECT, WITHDRAWN_SESSION
from cortex.memory.erasure import forgotten_phrases, withdrawal_records
from cortex.memory.erasure.forgotten_phrases import Finder, KeyedLines, ListedPhrases, SaltedPhrases
from cortex.memory.erasure.withdrawal_records import Period, Record
from cortex.memory.projects import private_record
from cortex.memory.projects.projects import ProjectRename
from cortex.sessions.kept import kept_sessions, recent_sessions, turns
from cortex.sessions.ops import kept_turns
from cortex.settings import Settings, unkept

# Release 0.4.0 replaced an episode that lost a quote by a copy, within this time.
_COPY_SECONDS = 60
# An entry keeps the name that its project had then.
_WAS_SAVED_IN = (
    "SELECT 1 FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id"
    " CROSS JOIN transactions AS t ON (t.log, t.idx) = (r.log, r.idx)"
    " WHERE p.name = :new AND t.project = :old AND r.{column} = :value"
)
_HAS_COPY = (
    "SELECT 1 FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id WHERE r.key = ? AND r.recorded_at < ?"
)


class Withdrawn(Struct, dict=True):
    """The withdrawals that may concern a session. `position` is that of the latest record, whatever it concerns."""

    position: int = 0
    # True if the user forgot its episode, which must then not be saved again.
    lacks_episode: bool = False
    turn_ids: set[str] = set()
    periods: list[Period] = []
    # Those of the sessions that it was forked from, which do not cover the turns that it has added.
    inherited_periods: list[Period] = []
    phrases: list[tuple[bytes, Period]] = []
    hashed: list[KeyedLines | ListedPhrases] = []

    def covers(self, turn_id: str, began: float, *, is_added: bool) -> bool:
        """Check whether a turn that began at this Unix time is forgotten completely."""
        periods = self.periods if is_added else [*self.periods, *self.inherited_periods]
        return turn_id in self.turn_ids or any(period.covers(began) for period in periods)

    def has_phrases(self, began: float) -> bool:
        return bool(self.hashed) or any(period.covers(began) for _, period in self.phrases)

    def mask(self, text: str, began: float) -> str:
        """Replace the forgotten phrases in a text of a turn that began at this Unix time."""
        return forgotten_phrases.mask_text(text, began, self._finders) if self.hashed or self.phrases else text

    @cached_property
    def _finders(self) -> list[Finder]:
        salted = SaltedPhrases((digest, period.covers) for digest, period in self.phrases)
        return [salted.find, *(hashes.find for hashes in self.hashed)]


def load_withdrawn(
    settings: Settings,
    session_ids: Sequence[str],
    project: str,
    turn_ids: Sequence[str],
    began: float = 0,
    origin: str = "",
) -> Withdrawn:
    """Read the withdrawals for a session and its ancestors, which `began` then. Raises OSError or a CortexError.

    If it is read into another project than its `origin`, the phrases that were forgotten there count too.
    """
    private_record.refuse_loss(settings)
    withdrawn = Withdrawn()
    session_id = next(iter(session_ids), "")
    with ExitStack() as stack:
        private = stack.enter_context(read_database(settings, settings.private_db))
        shared = [stack.enter_context(read_database(settings, path)) for path in settings.place.shared_files]
        databases = [tx for tx in (private, *shared) if tx is not None]
        renames = withdrawal_records.list_renames(databases, settings)
        renamed_at = _find_rename(databases, session_id, [rename for rename in renames if rename.new == project])
        names = {project, *(name for one in renames if project in (one.old, one.new) for name in (one.old, one.new))}
        records = list(_read_earlier_deletions(settings, names))
        if private is not None:
            withdrawn.position = withdrawal_records.read_position(private)
            withdrawn.turn_ids = {turn_id for turn_id in turn_ids if kept_turns.is_forgotten(private, turn_id)}
            episode_id = ids.uuid8(kept_sessions.make_session_key(session_id))
            withdrawn.lacks_episode = withdrawal_records.is_recorded(private, WITHDRAWN_EPISODE, episode_id)
            records += withdrawal_records.list_timed(private, began)
        if any(query_value(tx, "SELECT 1 FROM forgotten_part") for tx in databases):
            _add_keyed_lines(withdrawn, settings, databases, session_ids, names, began)
    _add_sessions(withdrawn, records, session_ids)
    _add_earlier_files(withdrawn, settings, session_ids)
    for record, period in withdrawal_records.select_for_project(records, WITHDRAWN_PROJECT, project, renames):
        if record.project != project or period.until >= renamed_at:
            withdrawn.periods.append(period)
    for name in {project, origin or project}:
        for record, period in withdrawal_records.select_for_project(records, WITHDRAWN_PHRASE, name, renames):
            withdrawn.phrases.append((record.digest, period))
    return withdrawn


def has_changed(settings: Settings, withdrawn: Withdrawn) -> bool:
    """Check whether the user has forgotten anything since these were read. Raises a CortexError."""
    with read_database(settings, settings.private_db) as tx:
        return tx is not None and withdrawal_records.read_position(tx) != withdrawn.position


@contextmanager
def read_database(settings: Settings, path: Path) -> Iterator[Tx | None]:
    """Open a database for reading, if it exists. Raises a CortexError."""
    if not private_record.has_content(path):
        yield None
        return
    try:
        with closing(connect_reader(path, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            yield tx if tx.table_exists("main", "forgotten_part") else None  # it may be new, or not migrated yet
    except apsw.Error as error:
        raise translate(error, str(path)) from error


def _find_rename(databases: list[Tx], session_id: str, renames: list[ProjectRename]) -> float:
    """Return the Unix time at which a session's project got its name, or 0. A deleted one may have had it before."""
    labels = {"thread": turns.name_thread(session_id), "key": kept_sessions.make_session_key(session_id)}
    for rename, tx, column in product(reversed(renames), databases, labels):
        bindings = {"old": rename.old, "new": rename.new, "value": labels[column]}
        if query_value(tx, _WAS_SAVED_IN.format(column=column), bindings):
            return times.to_micros(rename.at) / 1e6
    return 0


def _add_sessions(withdrawn: Withdrawn, records: list[Record], session_ids: Sequence[str]) -> None:
    hashed_ids = [ids.uuid8(session_id) for session_id in session_ids]
    for record in records:
        if record.mark != WITHDRAWN_SESSION or record.id not in hashed_ids:
            continue
        if record.id == hashed_ids[0]:
            withdrawn.periods.append(record.period)
        else:
            withdrawn.inherited_periods.append(record.period)


def _add_keyed_lines(
    withdrawn: Withdrawn,
    settings: Settings,
    databases: list[Tx],
    session_ids: Sequence[str],
    names: set[str],
    began: float,
) -> None:
    """Add the facts that have only the hashes of their lines. An episode that 0.4.0 forgot took its session along."""
    from cortex.ledger.node_key import NodeKey  # these are slow to import, and many memories have forgotten nothing
    from cortex.memory.erasure import forgotten_lines

    undated_until = unkept.date_hashes(settings, lambda: any(map(forgotten_lines.list_undated, databases)))
    hashes: list[tuple[float, bytes]] = []
    for tx in databases:
        erased_at = forgotten_lines.list_unrecorded(tx, names, began)
        if undated_until and began <= undated_until:
            erased_at |= dict.fromkeys(forgotten_lines.list_undated(tx), undated_until)
        hashes += forgotten_lines.read_hashes(tx, databases[-1], erased_at)
    lines = forgotten_lines.index_hashes(NodeKey(settings.node_key_path), hashes)
    if lines.hashes:
        withdrawn.hashed.append(lines)
    for key in map(kept_sessions.make_session_key, session_ids):
        if until := lines.hashes.get(hash_words(lines.secret, b"entry", [key])):
            latest = times.from_micros(int((until + _COPY_SECONDS) * 1e6))
            if not any(query_value(tx, _HAS_COPY, (key, latest)) for tx in databases):
                withdrawn.periods.append(Period(until))


def _read_earlier_deletions(settings: Settings, names: set[str]) -> Iterator[Record]:
    """Yield a record for each time that release 0.4.0 emptied one of these projects."""
    for name in names:
        for _, ended in unkept.list_erasures(settings.home, [("project", name)]):
            yield from withdrawal_records.make_timed([(WITHDRAWN_PROJECT, name, b"")], [ended])


def _add_earlier_files(withdrawn: Withdrawn, settings: Settings, session_ids: Sequence[str]) -> None:
    """Add what release 0.4.0 recorded about these sessions in the hooks' files."""
    subjects: list[unkept.Subject] = [("session", session_id) for session_id in session_ids]
    withdrawn.periods += [Period(ended) for _, ended in unkept.list_erasures(settings.home, subjects)]
    for entry in recent_sessions.read_sessions(settings.home):
        if entry.session in session_ids and entry.forgotten:
            withdrawn.hashed.append(ListedPhrases(entry.salt, entry.forgotten))
        if entry.session in session_ids and entry.lacks_phrases and entry.since:
            withdrawn.periods.append(Period(entry.since))
