"""The reference model: what a user expects the memory to hold. It knows nothing of how Cortex works.

Every sentence contains a unique marker, by which it is traced through new ids, copies and raw files. The marker
`zq004007x` has the subject 4, which chooses the other words, and the serial number 7. An edit keeps the subject.
"""

import re
from dataclasses import dataclass, field, replace
from typing import Literal

Markers = tuple[str, ...]
# A `dropped` statement was deleted from its file. An `absent` one is not in the database at all. A `waiting` one
# was learned, and is only in the review.
Status = Literal["absent", "current", "dropped", "replaced", "retracted", "forgotten", "waiting"]

MARKER = re.compile(r"zq\d{6}x")
MARKER_CHARS = 9

# Unrelated sentences share few words, as in real notes. The lengths of these lists have no common factor.
_WORDS = (
    "Red Old Spare Heavy Narrow Wooden Rented Folding Painted Borrowed Electric",
    "crate ladder pallet scanner trolley barrel toolbox printer forklift helmet bucket shelf drill",
    "stands waits sits stays remains belongs rests",
    "beside behind near under above",
    "north south east west upper lower inner outer main",
    "ramp balcony floor table gate dock office cellar garage kitchen stairs window yard roof hall lift porch",
)


def write_sentence(marker: str) -> str:
    subject = int(marker[2:5])
    words = [choices[subject % len(choices)] for choices in map(str.split, _WORDS)]
    return " ".join([*words[:2], marker, *words[2:]]) + "."


def write_text(markers: Markers, separator: str = " ") -> str:
    return separator.join(map(write_sentence, markers))


def find_markers(text: str) -> Markers:
    return tuple(dict.fromkeys(MARKER.findall(text)))


@dataclass(frozen=True)
class State:
    """What the database knows about a statement. A restore rolls this back."""

    status: Status = "absent"
    markers: Markers = ()
    # The markers of all its versions, which `forget` must erase.
    history: frozenset[str] = frozenset()
    # The sentences that the user retracted. The entry stays out until it has another one, and then returns whole.
    retracted: frozenset[str] = frozenset()
    # The ids under which it was listed, oldest first.
    ids: tuple[str, ...] = ()
    # The text that its file had when Cortex last read it.
    imported: Markers = ()
    # The number of columns that its table had gained by then.
    columns: int = 0
    is_private: bool = False
    is_pinned: bool = False
    # True if the user rewrote the file's text, shared it, or also stored it by hand. It then outlives its file.
    is_adopted: bool = False

    def rewrite(self, markers: Markers) -> State:
        return replace(self, status="current", markers=markers, history=self.history | set(markers))


@dataclass(eq=False)
class Statement:
    """One statement, through all its edits, moves, undone retractions and shares."""

    number: int
    # `hand`, `rule`, `episode`, `lesson`, `learned`, `relation`, or the name of a source of files.
    origin: str
    state: State = field(default_factory=State)
    # Its text in its file now. Empty if it has no file, or was deleted there.
    in_file: Markers = ()
    columns_in_file: int = 0
    is_personal: bool = False
    key: str | None = None
    replaces: Statement | None = None
    quoted_by: Statement | None = None
    # The replacement that was written to this statement's team file.
    file_heir: Statement | None = None
    replaced_id: str | None = None
    replaces_private: bool = False
    # For a learned statement: the markers of its first text and of its quote, and the run that stored it.
    proposal: Markers = ()
    run: str | None = None
    # True if a restore dropped a correction or replacement, which may still keep it from being learned again.
    was_overruled: bool = False
    # Other acceptable results of the last action. The next check adopts the one that it finds.
    alternatives: list[State] = field(default_factory=list)

    @property
    def is_current(self) -> bool:
        return self.state.status == "current"

    @property
    def id(self) -> str:
        return self.state.ids[-1]

    def change(self, **fields: object) -> None:
        self.state = replace(self.state, **fields)

    def retract(self) -> None:
        self.change(status="retracted", retracted=self.state.retracted.union(self.state.markers, self.in_file))


@dataclass
class Expected:
    """All statements, the most recently used first, and the markers that must not appear in certain places."""

    statements: list[Statement] = field(default_factory=list)
    private: set[str] = field(default_factory=set)
    forgotten: set[str] = field(default_factory=set)
    # Every text that an entry or a correction has had.
    written: set[Markers] = field(default_factory=set)
    counter: int = 0

    def take_number(self) -> int:
        self.counter += 1
        return self.counter

    def create_marker(self, *, is_private: bool = False, edits: str | None = None) -> str:
        number = f"{self.take_number():03}"
        marker = f"zq{edits[2:5] if edits else number}{number}x"
        if is_private:
            self.private.add(marker)
        return marker

    def add_absent(self, origin: str, *, is_private: bool = False) -> Statement:
        statement = Statement(self.take_number(), origin, State(is_private=is_private))
        self.statements.insert(0, statement)
        return statement

    def add(self, origin: str, *, is_private: bool = False) -> Statement:
        statement = self.add_absent(origin, is_private=is_private)
        statement.state = statement.state.rewrite((self.create_marker(is_private=is_private),))
        return statement

    def touch(self, statement: Statement) -> None:
        self.statements.remove(statement)
        self.statements.insert(0, statement)

    def list_current(self) -> list[Statement]:
        return [statement for statement in self.statements if statement.is_current]

    def correct(self, statement: Statement) -> str:
        """Rewrite the first sentence of a statement, and return its new text."""
        marker = self.create_marker(is_private=statement.state.is_private, edits=statement.state.markers[0])
        statement.state = statement.state.rewrite((marker, *statement.state.markers[1:]))
        statement.change(is_adopted=True)
        self.written.add(statement.state.markers)
        return write_text(statement.state.markers)

    def forget(self, statement: Statement) -> None:
        state = statement.state
        self.forgotten |= state.history
        if statement.quoted_by is not None:  # the episode is erased, and stored again without the quote
            statement.quoted_by.change(ids=())
        statement.state = State(
            "forgotten", imported=state.imported, columns=state.columns, is_private=state.is_private
        )

    def drop_forgotten(self, markers: Markers) -> Markers:
        return tuple(marker for marker in markers if marker not in self.forgotten)

    def follow_file(self, statement: Statement) -> None:
        """Leave the fact of an unchanged entry alone, and replace that of a changed entry whole."""
        # A new column changes a row, but does not undo its dismissal.
        has_new_column = statement.is_current and statement.columns_in_file != statement.state.columns
        statement.change(columns=statement.columns_in_file)
        if statement.in_file == statement.state.imported and not (has_new_column and statement.in_file):
            return
        statement.change(imported=statement.in_file)
        before = statement.state
        markers = self.drop_forgotten(statement.in_file)
        if before.retracted.issuperset(markers):
            if statement.is_current and not before.is_adopted:
                statement.change(status="dropped")
            return
        if before.status == "forgotten":
            self._release_file_owners(statement)
        statement.state = replace(before.rewrite(markers), is_adopted=False)
        if before.status in {"retracted", "replaced"}:  # nothing is promised about the pin of a withdrawn fact
            statement.alternatives.append(replace(statement.state, is_pinned=not before.is_pinned))

    def _release_file_owners(self, heir: Statement) -> None:
        """Once a replacement is forgotten, an edit of its team file revises the fact that had the file before."""
        for owner in self.statements:
            if owner.file_heir is heir:
                owner.change(ids=())
                self._release_file_owners(owner)

    def roll_back(self, statement: Statement, saved: State) -> None:
        """Return a statement to its state in a backup. What the user removed since then stays removed."""
        now = statement.state
        statement.was_overruled |= now.status == "replaced" or bool(now.history.difference(statement.proposal))
        if statement.origin == "team" and statement.is_current and saved.is_private:
            return  # git has the text, so it cannot become private again
        if statement.is_current and saved.is_private and not now.is_private and now.retracted - saved.retracted:
            statement.change(ids=())
            return  # only the share keeps its retracted sentences out
        statement.state = saved
        stays_adopted = saved.is_adopted and now.is_adopted
        was_shared_since = statement.origin == "team" and not (saved.imported or stays_adopted or saved.is_private)
        if was_shared_since and statement.is_current and not statement.in_file:
            statement.change(status="dropped")  # its team file stays deleted, or has another text
        is_deleted = now.status == "dropped" and not statement.in_file and statement.origin in {"team", "memory"}
        if is_deleted and statement.is_current and saved.is_adopted:
            # It keeps its id through edits, so a restore may repeat its end although the backup has a correction.
            statement.alternatives.append(replace(saved, status="dropped", imported=now.imported))
        if saved.history & self.forgotten or now.status == "forgotten":
            self.forget(statement)
        if now.retracted - saved.retracted:
            statement.change(status="retracted", retracted=now.retracted)
            # The restore keeps the retracted entry as a version, so a later `forget` covers its text too.
            kept = now.retracted.intersection(now.imported) - self.forgotten
            statement.change(history=statement.state.history | kept)
            if saved.is_private and not now.is_private:  # it may stay shared, so its private ids may be gone
                statement.change(is_private=False, ids=())
