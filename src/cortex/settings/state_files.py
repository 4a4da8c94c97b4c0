"""The registry of the files in which Cortex keeps its state.

Backup and restore take their files from it, `forget` and `doctor` take the places that can hold a fact's text, and
docs/reference/files.md is generated from it. Add a row for every new file, then run `make lists`.

A pattern starts with a root: `<db>` is the database, `<key>` its signing key, `<data>` the folder of the database, and
`<home>` the Cortex home. A pattern that matches a folder covers everything in it.
"""

import glob
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Literal, NamedTuple

from cortex.base.system.files import UNFINISHED, refuse_unreadable, stat_or_none
from cortex.errors import Unavailable
from cortex.settings.table import Settings

# What `forget` does about a file. `none`: the file never holds a fact's text. `erased`: `forget` removes the text, or
# the data derived from it. `named`: `forget` never changes the file, and names it instead.
type FactText = Literal["none", "erased", "named"]
# The backups that contain a file.
type BackedUp = Literal["every", "encrypted", "none"]


class StateFile(NamedTuple):
    """One kind of file. `loss` says what happens if it is deleted or destroyed."""

    name: str
    patterns: tuple[str, ...]
    contents: str
    loss: str
    text: FactText = "none"
    backup: BackedUp = "none"
    # The command that removes forgotten text from a `named` file. By default the file is deleted.
    remedy: str = ""
    # True if it must be copied through SQLite, because other processes may be writing to it.
    is_database: bool = False


_REBUILT = "Nothing. It is created again."

# A path belongs to the first row that matches it, so a row comes before the row of the folder that contains it.
STATE_FILES: tuple[StateFile, ...] = (
    StateFile(
        "database",
        ("<db>", "<db>-wal", "<db>-shm"),
        "The shared facts, the ledger, votes and API keys.",
        "Restore a backup.",
        is_database=True,
        text="erased",
        backup="every",
    ),
    StateFile(
        "private database",
        ("<db>.private", "<db>.private-wal", "<db>.private-shm"),
        "The private facts and their ledger.",
        "Restore a backup with `--only private`.",
        is_database=True,
        text="erased",
        backup="every",
    ),
    StateFile(
        "database copies",
        (
            "<db>.schema-*.bak*",
            "<db>.before-restore-*.bak",
            "<db>.damaged-*",
            "<db>.v4.bak*",
            "<db>.private.schema-*.bak*",
            "<db>.private.before-restore-*.bak",
            "<db>.private.damaged-*",
        ),
        "A database as it was before an upgrade or a restore.",
        "You cannot go back to that state.",
        text="named",
    ),
    StateFile(
        "replaced files",
        ("<db>.*.before-restore-*.bak", "<home>/config.toml.*", "<data>/code/*/work.db.before-restore-*"),
        "Keys, settings and workspaces as they were before a restore.",
        "You cannot go back to that state.",
    ),
    StateFile(
        "signing key",
        ("<key>", "<key>.votes", "<key>.cluster"),
        "The key that signs the ledger, and the keys that the members of a cluster share.",
        "The ledger continues under a new key, and imports no longer recognize forgotten text.",
        backup="encrypted",
    ),
    StateFile(
        "sign-in key",
        ("<db>.sign-in-key",),
        "The key that encrypts the identity provider's tokens and the registrations of OAuth clients.",
        "Clients register again, and everyone signs in again.",
    ),
    StateFile(
        "sign-in warning",
        ("<db>.sign-in-warning",),
        "The marker that the identity provider has not confirmed offline access.",
        "`doctor` does not warn until the next sign-in or refresh.",
    ),
    StateFile("settings", ("<home>/config.toml",), "Your settings.", "The defaults apply.", backup="encrypted"),
    StateFile(
        "vote receipts",
        ("<home>/agents/*/*.receipts",),
        "Each agent's proof of its votes, with their reasons.",
        "Votes that a restore dropped cannot be replayed.",
        text="erased",
        backup="encrypted",
    ),
    StateFile(
        "voting keys",
        ("<home>/admin", "<home>/agents", "<home>/custody"),
        "The admin key and the agents' signing keys.",
        "Agents need new keys. Without the admin key, nobody can set trust or resolve disputes.",
        backup="encrypted",
    ),
    StateFile(
        "restored keys",
        ("<home>/keys",),
        "Keys and certificates that a restore placed here. They are backed up through the settings that name them.",
        "Those settings stop working.",
    ),
    StateFile(
        "project aliases",
        ("<home>/remote-*.aliases",),
        "The former names of a server's projects.",
        "Private facts are missing under a former name until a search reaches the server.",
    ),
    StateFile(
        "known folders",
        ("<db>.folders", "<home>/remote.folders"),
        "The folders in which each project was used.",
        "Cortex does not notice that a folder was renamed.",
        backup="encrypted",
    ),
    StateFile(
        "consents",
        ("<db>.consents", "<home>/remote.consents"),
        "The repositories that may use another folder's project.",
        "Cortex asks again.",
    ),
    StateFile(
        "connections",
        ("<db>.connections",),
        "The server and API key of each connected project. A restore only adds lost ones, without their keys.",
        "The projects are local until you run `cortex connect` again.",
    ),
    StateFile(
        "sign-ins",
        ("<db>.sign-ins",),
        "The tokens with which `cortex connect` signed in. A restore never changes them.",
        "The servers refuse you until you run `cortex connect` again.",
    ),
    StateFile(
        "recent writes",
        ("<db>.servers/*/writes",),
        "A copy of each fact that you wrote to a connected server in the last 30 days.",
        "If a restore of the server loses those facts, they are not offered again.",
        text="erased",
    ),
    StateFile(
        "server histories",
        ("<db>.servers",),
        "The pinned key and the checkpoints of each connected server. A restore never changes them.",
        "The clone trusts the key and the history that it sees next.",
    ),
    StateFile(
        "subscriptions",
        ("<db>.subscriptions",),
        "The URL, API key and verified history of each source server. A restore never changes them.",
        "The copies are not refreshed until you run `cortex project subscribe` again.",
    ),
    StateFile(
        "upload record",
        ("<db>.uploads",),
        "The servers' ids for the facts that `cortex connect` uploaded. A restore only replaces a missing record.",
        "`forget` misses the local copies until you connect again, which can upload facts that the team forgot.",
        backup="every",
    ),
    StateFile(
        "daily learning",
        ("<home>/daily-learning.json",),
        "Your consent to background runs of `cortex learn`, with each project's spent budget and last attempt.",
        "Background learning is off until you run `cortex learn --auto`.",
    ),
    StateFile(
        "privacy record",
        ("<db>.privacy",),
        "The record that the private database exists, and whether it keeps `user` facts and episodes.",
        "It is written again from the private database.",
    ),
    StateFile(
        "server record",
        ("<db>.served",),
        "The record that a server has served the database, so that it counts as shared.",
        "It is written again when a server starts.",
    ),
    StateFile(
        "followed list",
        ("<db>.followed/sources.json", "<home>/remote-*.followed/sources.json"),
        "The files and folders that this machine follows.",
        "Edits are no longer imported.",
        backup="every",
    ),
    StateFile(
        "adopted clones",
        ("<home>/remote-*.followed/adopted.json",),
        "The clones that keep their project's followed documents up to date.",
        _REBUILT,
    ),
    StateFile(
        "followed state",
        ("<db>.followed/*.state", "<home>/remote-*.followed/*.state"),
        "The files that each followed source had at its last import. The name of a team file repeats part of its text.",
        "The files are read again.",
        text="erased",
        backup="every",
    ),
    StateFile(
        "followed stamps",
        ("<db>.followed", "<home>/remote-*.followed"),
        "The sizes and times of followed files.",
        _REBUILT,
    ),
    StateFile(
        "repository caches",
        ("<db>.repositories", "<home>/remote.repositories"),
        "The paths and scripts that were removed from each repository's default branch, as read from git.",
        _REBUILT,
    ),
    StateFile(
        "hub address",
        ("<db>.hub/hub.json", "<db>.hub/ca.pem"),
        "The URL, API key and certificate of a device's hub.",
        "The device stops syncing until you run `cortex hub set`.",
        backup="encrypted",
    ),
    StateFile("sync position", ("<db>.hub",), "The last ledger entry that a device sent.", _REBUILT),
    StateFile(
        "cluster membership",
        ("<db>.cluster", "<db>.download"),
        "A member's identity and etcd's data, which must never be rolled back.",
        "The member must join its cluster again.",
    ),
    StateFile(
        "workspaces",
        ("<data>/code/*/work.db", "<data>/code/*/work.db-wal", "<data>/code/*/work.db-shm"),
        "File versions, work sessions and commands.",
        "Restore a backup with `--workspace NAME`.",
        is_database=True,
        backup="every",
    ),
    StateFile(
        "code indexes", ("<data>/code",), "Code indexes and the code worker's files, except `work.db`.", _REBUILT
    ),
    StateFile(
        "vector graphs",
        ("<db>.hnsw-*", "<db>.private.hnsw-*"),
        "The semantic search index of a large database.",
        "Searches are slower until you run `cortex embed`.",
        text="erased",
    ),
    StateFile(
        "activity record",
        ("<db>.activity*",),
        "The ids of the facts that each client stored or was shown, and that a server sent to each person.",
        "`cortex activity` starts empty.",
        text="erased",
    ),
    StateFile(
        "mirror",
        ("<db>.mirror",),
        "The SurrealDB mirror.",
        "Run `cortex mirror rebuild`.",
        text="named",
        remedy="cortex mirror rebuild",
    ),
    StateFile(
        "save queue",
        ("<home>/hooks/waiting",),
        "Rules and agent sessions that a hook captured. An entry is deleted when it becomes a fact.",
        "Those rules and sessions are not saved.",
        text="erased",
    ),
    StateFile(
        "recent sessions",
        ("<home>/hooks/recent.*",),
        "The titles and transcript paths of the last week's agent sessions.",
        "Those sessions are not handed over.",
        text="erased",
    ),
    StateFile(
        "hook state",
        (
            "<home>/hooks/sessions",
            "<home>/hooks/review*",
            "<home>/hooks/learned",
            "<home>/hooks/team-offers",
            "<home>/hooks/trouble.log",
        ),
        "Each session's folders, ids and checksums of the facts and notices that it was shown, and the hooks' errors.",
        "A fact or notice may be shown twice, and a running session may miss a correction.",
    ),
    StateFile(
        "sessions turned off",
        ("<home>/hooks/off",),
        "An empty file for each agent session that ran with `hooks` set to `off`.",
        "`learn`, `import` and the hooks of a resumed session may read those sessions.",
    ),
    StateFile(
        "unkept turns",
        ("<home>/hooks/unkept",),
        "An empty file for each past pause, time without keeping and session with `--no-keep`, and for the time up to"
        " which the hashes of forgotten text apply if their fact is unknown.",
        "Those turns are kept if their transcript is read again.",
    ),
    StateFile(
        "expiry clock",
        ("<home>/hooks/clock",),
        "The last two days on which kept turns could expire, against a clock that jumps.",
        "The next expiry trusts the clock.",
    ),
    StateFile("hook pause", ("<home>/hooks/paused",), "The marker of `cortex pause`.", "The hooks run again."),
    StateFile(
        "verified state",
        ("<home>/verified",),
        "The state of each ledger at its last verification.",
        "The next verification cannot detect a rollback.",
    ),
    StateFile(
        "backup record",
        ("<db>.backup.json", "<db>.backups.json"),
        "The outcome of the last backup, and the locations of the backups.",
        "`forget` and `doctor` cannot name the earlier backups.",
    ),
    StateFile(
        "unfinished restore",
        ("<db>.restoring", "<data>/.<name>.restoring.cortex-*"),
        "The plan of a restore that is being installed. The next command finishes it.",
        "The restore stays incomplete until you repeat it.",
    ),
    StateFile(
        "work folders",
        ("<data>/.<name>.????????", "<data>/.<name>.migrating", "<data>/.export-*"),
        "The temporary copies of a backup, restore, migration or export that is running or was killed.",
        "Nothing, unless that command is still running.",
        text="named",
    ),
    StateFile(
        "client installation",
        ("<home>/hosts", "<home>/git-merge", "<home>/program"),
        "The settings that `cortex install` changed, and its copy of the program.",
        "Run `cortex install` again.",
    ),
    StateFile(
        "witness",
        ("<home>/witness.*",),
        "The state, key and list of logs of `cortex witness serve`.",
        "The witness gets a new key and forgets the checkpoints that it signed.",
    ),
    StateFile(
        "quickstart proof",
        ("<data>/proof.json", "<data>/trust.txt", "<data>/chat.jsonl"),
        "The example proof and chat of `cortex quickstart`.",
        "Nothing.",
    ),
    StateFile("models", ("<home>/models",), "Embedding models, if there is no cache folder.", "Install them again."),
    StateFile(
        "mount locks",
        ("<db>.mount-lock", "<db>.private.mount-lock"),
        "The system that has a database open.",
        "Running processes refuse further calls until you restart them.",
    ),
    StateFile(
        "process files",
        (
            "<db>.node",
            "<db>.reserve",
            "<db>.*lock",
            "<home>/*.lock",
            "<home>/.resident",
            "<home>/hooks/saving",
            "<home>/hooks/hanging",
            "<home>/notices.txt",
        ),
        "Locks, sockets, a server's address and reserved disk space, and the notices that were shown once.",
        _REBUILT,
    ),
)


def get_state_file(name: str) -> StateFile:
    return next(row for row in STATE_FILES if row.name == name)


def list_paths(settings: Settings, row: StateFile) -> list[Path]:
    """List the existing files and folders that match a row's patterns."""
    return sorted({path for folder, pattern in _expand_patterns(settings, row) for path in folder.glob(pattern)})


def list_entries(settings: Settings, backup: BackedUp) -> dict[str, Path]:
    """List the files of this kind of backup by their names in it, apart from the databases and the signing key.

    A name is `home/PATH`, or `beside/PATH` for `<db>.PATH`, so a backup can be restored to other paths.
    """
    database = settings.place.db
    entries: dict[str, Path] = {}
    for pattern in _list_entry_patterns(backup):
        root, _, rest = pattern.partition("/")
        if root == "beside" and settings.url is not None:
            continue  # A local database is not part of a server's memory.
        folder, start = (settings.home, "") if root == "home" else (database.parent, f"{database.name}.")
        refuse_unreadable(folder, glob.escape(start) + rest)
        for path in sorted(folder.glob(glob.escape(start) + rest)):
            entries.update(_walk_files(f"{root}/{path.relative_to(folder).as_posix().removeprefix(start)}", path))
    return entries


def is_entry(name: str, backup: BackedUp) -> bool:
    """Check whether a restore may write the file with this name in a backup."""
    parts = tuple(name.split("/"))
    is_plain = {"", ".", ".."}.isdisjoint(parts) and {"\\", ":", "\0"}.isdisjoint(name)
    return is_plain and any(_is_covered(parts, pattern.split("/")) for pattern in _list_entry_patterns(backup))


def locate_entry(settings: Settings, name: str) -> Path:
    root, _, rest = name.partition("/")
    return settings.home / rest if root == "home" else Path(f"{settings.place.db}.{rest}")


def _list_entry_patterns(backup: BackedUp) -> list[str]:
    patterns = (one for row in STATE_FILES if row.backup == backup and not row.is_database for one in row.patterns)
    return [one.replace("<home>", "home").replace("<db>.", "beside/") for one in patterns if "<key>" not in one]


def _walk_files(name: str, path: Path) -> Iterator[tuple[str, Path]]:
    if name.endswith((".lock", ".bak")) or UNFINISHED in path.name:
        return
    try:
        if stat_or_none(path) and path.is_dir():  # `is_dir` alone would take an inaccessible path for a missing one
            for child in sorted(path.iterdir()):
                yield from _walk_files(f"{name}/{child.name}", child)
        elif path.is_file():
            if ":" in name or "\\" in name:
                raise Unavailable(
                    f"cannot back up {path}: its name has a colon or backslash", "rename or move the file"
                )
            yield name, path
    except OSError as error:
        raise Unavailable(f"cannot read {path}: {error.strerror}", "no backup was written") from None


def _expand_patterns(settings: Settings, row: StateFile) -> Iterator[tuple[Path, str]]:
    """Yield each of a row's patterns as a folder and a glob pattern inside it."""
    database = settings.place.db
    name = glob.escape(database.name)
    roots = {
        "<db": (database.parent, name),
        "<key": (settings.node_key_path.parent, glob.escape(settings.node_key_path.name)),
        "<data": (database.parent, ""),
        "<home": (settings.home, ""),
    }
    for pattern in row.patterns:
        root, _, rest = pattern.partition(">")
        folder, start = roots[root]
        yield folder, start + rest.removeprefix("/").replace("<name>", name)


def _is_covered(parts: tuple[str, ...], patterns: list[str]) -> bool:
    return len(parts) >= len(patterns) and all(map(fnmatchcase, parts, patterns, strict=False))
