"""The restore step that ends all OAuth grants, and keeps removed people out."""

from cortex.backup.sides import Side
from cortex.base import times
from cortex.base.plurals import format_count
from cortex.db.connect import Tx, query_integer, query_value
from cortex.settings import Settings
from cortex.trust.access import grants

_UNKNOWN_REMOVALS = (
    "cannot tell which people were removed since the backup, so they can sign in again if the provider lets them;"
    " check `cortex people list`, and run `cortex people remove PERSON`"
)


def end_sign_ins(settings: Settings, side: Side) -> tuple[list[str], list[str]]:
    """Change the shared database of a backup. Return notes and warnings for the report.

    No grant survives, because the backup has refresh tokens that were rotated or revoked since.
    """
    tx = side.backup
    if tx is None or not side.is_restored:
        return [], []
    notes = []
    warnings = []
    grants.end_grants(tx, "1", (), "the database was restored", times.now())
    copies = [copy for copy in (tx, side.current) if copy is not None]
    if any(query_value(copy, "SELECT 1 FROM oauth_grant") for copy in copies):
        notes.append("the restore ended all grants, so everyone must sign in again")
    if side.current is not None:
        _carry_removals(tx)
    if removed := query_integer(tx, "SELECT count(removed_at) FROM person"):
        notes.append(f"{format_count(removed, 'person stays', 'people stay')} removed; see `cortex people list`")
    if notes or settings.oidc_issuer is not None:
        # As with API keys, a new machine is expected to lack later changes, but damage is a failure.
        if "person" in side.lost:
            warnings.append(_UNKNOWN_REMOVALS)
        elif side.is_gone:
            notes.append(_UNKNOWN_REMOVALS)
    return notes, warnings


def _carry_removals(tx: Tx) -> None:
    """Copy the people and their removals. A removal in the backup stays, since the backup may be the newer copy."""
    tx.execute(
        "INSERT INTO main.person SELECT * FROM replaced.person WHERE true"
        " ON CONFLICT DO UPDATE SET removed_at = ifnull(excluded.removed_at, removed_at)"
    )
