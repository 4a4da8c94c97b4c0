"""The identifiers of marks (`memory/facts/marks.py`) in the ledger and in exports."""

from cortex.base.ids import compute_sha256

ENTRY_KIND = "import"
# The prefix of a mark's subject. It cannot collide with a real import id, a UUIDv7 that starts with a time.
PREFIX = "fffffc"
PIN = f"{PREFIX}01"  #: A pin
# The marks of the review queue (`memory/DESIGN.md`).
DECISION = f"{PREFIX}02"  #: A decision in the review
PROPOSAL = f"{PREFIX}03"  #: A proposed decision
UNDO_STEP = f"{PREFIX}04"  #: A step that undoes a decision
# The marks of team memory (`documents/DESIGN.md`).
TEAM_LINK = f"{PREFIX}05"  #: The link from a fact to its team file
TEAM_VERSION = f"{PREFIX}06"  #: The last commit whose team files were read
# The links of a statement's history (`memory/versions/histories.py`). Only a private database has those of a share.
CONTINUES = f"{PREFIX}07"  #: The link to a statement's earlier version
CONTINUED_BY = f"{PREFIX}08"  #: The link to its later version
SHARED_AS = f"{PREFIX}09"  #: The link from a private fact to the shared one
SHARED_FROM = f"{PREFIX}0a"  #: The link from a shared fact to the private one
SHARE_FORGOTTEN = f"{PREFIX}0b"  #: The shared fact was forgotten
SHARED_AGAIN = f"{PREFIX}10"  #: The link to the id under which a restore of the server lost the fact
# The `meta` key with which a clone names that id.
LOST_ID_KEY = "cortex.lost_id"
# The marks of `memory/versions/moves.py`.
MOVED = f"{PREFIX}0c"  #: The fact was moved to another project
MOVE_SPARED = f"{PREFIX}0d"  #: An admin skipped its erasure, which spares the moved copy
FOLLOWS_MOVES = f"{PREFIX}0e"  #: Its erasure includes a moved copy
SOURCE_ERASED = f"{PREFIX}0f"  #: A move erased it, but the statement is not forgotten
# The `meta` key that marks a fact as pinned in an export. It has no effect in a stored fact.
PIN_EXPORT_KEY = "cortex.pinned"
# The `meta` key for a fact's review decisions in an export (`carried_decisions.py`).
REVIEW_EXPORT_KEY = "cortex.review"
# The `meta` key of a revision in which a file overruled a person's correction. It holds that revision's number.
OVERRULES_KEY = "cortex.overrules"
# The number of the revision with the file's latest text, if that is not the next one.
OVERRULED_BY_KEY = "cortex.overruled_by"
# The marks of a fact from a file (`documents/DESIGN.md`).
RESTATED = f"{PREFIX}20"  #: A fact from a file was also stored by hand
ENTRY_GONE = f"{PREFIX}21"  #: The fact has outlived its entry in the file
FROM_COMMIT = f"{PREFIX}22"  #: The other entries of its batch were imported from a published commit
FOLLOWED = f"{PREFIX}23"  #: A project follows a path, or has stopped. It holds only a hash of the path
# The mark of `memory/facts/lookup.py`.
REPEATED = f"{PREFIX}24"  #: A fact was stated again. The value is the time, in microseconds since 1970
# The marks of `sync/ops/hub/follow_ups.py`.
RESTORED = f"{PREFIX}28"  #: A device imported the fact with `--restore-forgotten`
HELD_BACK = f"{PREFIX}29"  #: An imported fact was erased as forgotten text or a draft, but not its other versions
# The marks of reviewed projects (`trust/DESIGN.md`). Only a server writes them, and it sets their actor.
ADMITTED = f"{PREFIX}30"  #: A fact was admitted: 1 by a maintainer, 2 a publisher, 3 votes or a checker, 0 undone
POLICY_SET = f"{PREFIX}31"  #: A project became reviewed (1), which admits the facts that it had, or open (0)
# The marks of subscriptions (`sync/DESIGN.md`).
COPY_OUTDATED = f"{PREFIX}40"  #: A copy has stopped or has failed for long. The value is the time of its last refresh
COPY_KEPT = f"{PREFIX}41"  #: The API key that the actor names keeps a copy of the project
# The mark of `memory/erasure/erased_users.py`.
USER_ERASED = f"{PREFIX}50"  #: An application's user was erased completely
# The marks of `memory/erasure/withdrawal_records.py`. Only a private database has them.
WITHDRAWN_SESSION = f"{PREFIX}60"  #: An agent session is forgotten up to a time
WITHDRAWN_PROJECT = f"{PREFIX}61"  #: The agent sessions of a project are forgotten up to a time
WITHDRAWN_PHRASE = f"{PREFIX}62"  #: A phrase is forgotten in the agent sessions up to a time
WITHDRAWN_TURN = f"{PREFIX}63"  #: A turn is forgotten, with the facts that came from it
WITHDRAWN_EPISODE = f"{PREFIX}64"  #: The episode of an agent session is forgotten
CLOCK_AHEAD = f"{PREFIX}65"  #: The time of such a mark was in the future, so its clock was wrong
SETTLED = f"{PREFIX}66"  #: The position in the ledger up to which those marks are applied
# The marks of `sessions/kept/turn_links.py` and `hidden_turns.py`. Only a private database has them.
SOURCE_TURN = f"{PREFIX}68"  #: The link from a fact to a turn that it came from
DERIVED = f"{PREFIX}69"  #: The link from the turn to that fact
STATED_BY = f"{PREFIX}6a"  #: The link from one statement of a fact to its turn
SESSION_TURN = f"{PREFIX}6b"  #: The link from an agent session to a turn that has a fact
REWOUND = f"{PREFIX}6c"  #: A turn was rewound, or all turns of a fact were
FORKED = f"{PREFIX}6d"  #: A fork still has a turn (1), its source has rewound it (2), or both
# The `meta` key for the ids of the previous and the next version of a fact in an export. Either can be null.
VERSIONS_EXPORT_KEY = "cortex.versions"

ENDING_DIGITS = 12
# Decision topics. A dismissed link is marked on the later fact, and its topic is the earlier fact's id suffix.
REVIEWED = f"{1:012x}"
KEPT_REPEAT = f"{2:012x}"


def stamp_revision(salt: bytes, valid_until: str | None) -> int:
    """Return the value of a REVIEWED mark. It hides the text, and stays valid after an undo or a sync renumbering."""
    return int.from_bytes(compute_sha256(b"cortex-review/v1" + salt + (valid_until or "").encode())[:6]) | 1


def select_marked_sql(mark: str, counts: str = "1") -> str:
    """Return a query for the ids of the facts that have a mark. `counts` is an SQL filter on entries (alias `m`)."""
    return (
        "SELECT lower(hex(substr(max(m.digest), 1, 4))) || substr(m.subject, 9) FROM transactions AS m"
        f" WHERE {is_of_kind_sql(mark)} AND {counts} GROUP BY m.subject HAVING substr(max(m.digest), 25) > zeroblob(8)"
    )


def is_of_kind_sql(mark: str) -> str:
    """Return an SQL condition for this mark's entries (alias `m`). It is a range, so it can use the subject index."""
    return f"m.subject > '{mark}' AND m.subject < '{mark}.' AND m.kind = '{ENTRY_KIND}'"
