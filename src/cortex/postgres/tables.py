"""The rows that PostgreSQL and a working copy have in common."""

from msgspec import Struct

from cortex.ledger.fact_fields import FACT_FIELDS

# A working copy has one project and one log.
PROJECT_ID = 1
LOG_ID = 1
# The kind and the task of the vectors that format 2 has for dialogue windows.
WINDOW_KIND = 2

# The columns that both sides have. `content` comes first, because it alone is escaped.
REVISION_COLUMNS = (
    *FACT_FIELDS, "id", "fact_id", "number", "rev", "parent", "actor", "recorded_at", "retired_at", "salt", "idx",
    "retired_idx", "fingerprint", "grams",
)  # fmt: skip
ENTRY_COLUMNS = (
    "idx", "kind", "parent", "v", "subject", "rev", "digest", "actor", "ts", "batch", "batch_n", "prev", "hash",
)  # fmt: skip
# These tables have the same name on both sides.
PLAIN_TABLES = {
    "pending": ("task", "revision_id"),
    "forgotten_part": ("mark", "fact_id"),
    "attribution": ("seq", "origin", "first", "last", "entry_hash", "key_id", "key_name", "synced"),
    "import_run": (
        "id", "project_id", "name", "format", "digest", "salt", "position", "stored", "duplicates", "skipped",
        "started_at", "finished_at", "log", "idx",
    ),
}  # fmt: skip
# The tables in `chain.links`. They are small, because messages are never linked.
LINK_TABLES = ("link_queue", "link_progress", "revision_trait", "fact_repeat", "fact_link")

# PostgreSQL's text cannot hold NUL. The escape character is a noncharacter, so real texts stay as they are.
_ESCAPE = "\uffff"


class ChainRow(Struct, frozen=True):
    """A user's row in the table `chain`. The defaults describe a user who has never been written."""

    stamp: int = 0
    size: int = 0
    head: bytes = b""
    range: bytes = b""
    ts: str = ""
    clock: int = 0
    checkpoint: str = ""
    attribution_head: str | None = None
    hash_secret: bytes | None = None
    changed_at: str | None = None
    oldest_message_at: str | None = None
    oldest_learned_at: str | None = None
    has_erasure: bool = False
    image_size: int = 0
    links: str = "{}"


def escape_content(content: str) -> str:
    return content.replace(_ESCAPE, f"{_ESCAPE}1").replace("\0", f"{_ESCAPE}0")


def unescape_content(stored: str) -> str:
    return stored.replace(f"{_ESCAPE}0", "\0").replace(f"{_ESCAPE}1", _ESCAPE)
