"""Job types for anchors. Clients import this module, so it must not import anything slow."""

from msgspec import Struct

from cortex.base.anchors import AnchorRecord, CheckedAnchor, CheckedAnchors  # noqa: F401 - an old import path
from cortex.code.jobs import TreeJob


class Citations(Struct, frozen=True):
    """The anchor records for each requested name."""

    records: dict[str, list[AnchorRecord]]


class CiteUnits(TreeJob[Citations], frozen=True, kw_only=True):
    """Create anchor records for the named symbols. An unknown or ambiguous name is an error."""

    names: list[str]


class CiteMentions(TreeJob[Citations], frozen=True, kw_only=True):
    """Create anchor records for the names in a text that match exactly one symbol.

    This never registers a workspace or builds an index.
    """

    names: list[str]


class CheckAnchors(TreeJob[CheckedAnchors], frozen=True, kw_only=True):
    """Check each record in the caller's tree. A record from another repository is checked in its own workspace."""

    records: list[AnchorRecord]
    # Whether to wait for indexing to finish before searching for a moved symbol.
    wait: bool = False
    # Whether to return an updated record for each symbol.
    renew: bool = False


class SelectAnchors(TreeJob[CheckedAnchors], frozen=True, kw_only=True):
    """Check the records that cite code in `paths` (default: the files that the caller is working on)."""

    records: list[AnchorRecord]
    paths: list[str] = []


class SelectEditedAnchors(TreeJob[CheckedAnchors], frozen=True, kw_only=True):
    """Check the records affected by the latest edit of `paths`, which defaults to all recently edited files."""

    records: list[AnchorRecord]
    paths: list[str] = []


class TouchedUnits(Struct, frozen=True):
    """Addresses of changed symbols. A changed file in which no named symbol changed is listed by its path."""

    addresses: list[str]


class ListTouchedUnits(TreeJob[TouchedUnits], frozen=True, kw_only=True):
    """List the symbols changed since the revision `since` (default: HEAD), optionally only in `paths`."""

    since: str | None = None
    paths: list[str] = []
