"""The jobs about anchors. Clients import this module, so it imports nothing heavy."""

from msgspec import Struct

from cortex.base.anchors import Anchor, AnchorRecord
from cortex.code.jobs import TreeJob


class Citations(Struct, frozen=True):
    """The records for each name that was asked about."""

    records: dict[str, list[AnchorRecord]]


class CiteUnits(TreeJob[Citations], frozen=True, kw_only=True):
    """Cite the units that a caller named. A name that fits none, or several, is an error."""

    names: list[str]


class CiteMentions(TreeJob[Citations], frozen=True, kw_only=True):
    """Cite those names from a text that fit exactly one unit. Adopts no workspace and builds no index."""

    names: list[str]


class CheckedAnchor(Struct, frozen=True):
    """The state of a record. `renewed` cites the unit as it is now, if that was asked for and it was found."""

    record: AnchorRecord
    anchor: Anchor
    renewed: AnchorRecord | None = None


class CheckedAnchors(Struct, frozen=True):
    """The result of a check, in no particular order."""

    checked: list[CheckedAnchor]

    @property
    def by_record(self) -> dict[AnchorRecord, Anchor]:
        return {one.record: one.anchor for one in self.checked}


class CheckAnchors(TreeJob[CheckedAnchors], frozen=True, kw_only=True):
    """Check each record in the caller's tree, or in the workspace that it was made in if that is another repository."""

    records: list[AnchorRecord]
    # Whether to wait for the whole index when a unit has to be searched for.
    wait: bool = False
    # Whether to cite each unit again.
    renew: bool = False


class SelectAnchors(TreeJob[CheckedAnchors], frozen=True, kw_only=True):
    """Check the records that lead into these files; without any, into the files that the caller is working on."""

    records: list[AnchorRecord]
    paths: list[str] = []


class SelectEditedAnchors(TreeJob[CheckedAnchors], frozen=True, kw_only=True):
    """Check the records whose code the latest edit of these files changed; without any, of the files changed since."""

    records: list[AnchorRecord]
    paths: list[str] = []


class TouchedUnits(Struct, frozen=True):
    """Addresses of units, and paths of files in which no named unit changed."""

    addresses: list[str]


class ListTouchedUnits(TreeJob[TouchedUnits], frozen=True, kw_only=True):
    """List what differs from the revision `since`, or from HEAD; with `paths`, only in those files."""

    since: str | None = None
    paths: list[str] = []
