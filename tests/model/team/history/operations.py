"""What happens on the server: backups and restores, snapshots and rewrites, and failovers."""

import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import apsw
from tests.model.expected import write_sentence
from tests.model.invariants import require_none
from tests.model.team.history import invariants
from tests.model.team.history.hosts import list_entries, query_file
from tests.model.team.history.world import OTHER_PROJECT, PROJECT, History, HistoryWorld, Restore, Saved, history_action
from tests.model.team.sharing import require

# The backup guide names these folders, besides the signing key, for the restore of an unencrypted copy.
_KEY_FOLDERS = ("admin", "agents", "custody")
_CANNOT_KNOW = re.compile(r"cannot (know|tell)|unknown", re.IGNORECASE)


def _is_unreliable(world: HistoryWorld) -> bool:
    return not world.is_honest


def _can_forge(world: HistoryWorld) -> bool:
    return not world.is_honest and not world.forgery


def _is_sound(world: HistoryWorld) -> bool:
    return not world.forgery and (world.kind == "thread" or not world.is_honest)


def _in_cluster(condition: Callable[[HistoryWorld], object]) -> Callable[[HistoryWorld], object]:
    return lambda world: world.kind == "cluster" and condition(world.host)


@contextmanager
def _stop_server(world: HistoryWorld) -> Iterator[Path]:
    world.host.stop()
    yield world.host.db.parent
    world.host.start()


@contextmanager
def _change_past(world: HistoryWorld, *, is_declared: bool) -> Iterator[None]:
    before = world.read_entries()
    restores = world.history.restores
    yield
    invariants.expect_server_change(world, before, is_declared=is_declared)
    if not is_declared and restores - world.history.restores:
        invariants.expect_restore_undone(world)


def _require_same_ids(world: HistoryWorld, saved: Saved) -> None:
    """Skip a return to a fact that was since shared again. Only an erasure links its two ids."""
    markers = world.shared_offers & (saved.history.current | saved.history.recalled)
    require(all(saved.fact_ids[marker] == world.fact_ids[marker] for marker in markers))


def _store(world: HistoryWorld, project: str) -> tuple[str, str]:
    marker = world.expected.create_marker()
    return marker, world.host.call("POST", "/v1/facts", {"content": write_sentence(marker), "project": project})["id"]


def _store_in_project(world: HistoryWorld) -> None:
    marker, fact_id = _store(world, PROJECT)
    world.fact_ids[marker] = fact_id
    world.change_history(current=world.history.current | {marker})


def _resume_votes(world: HistoryWorld) -> None:
    world.host.call("POST", "/v1/vote-ledger/init", {})


@history_action(when=lambda world: not world.host.is_lagging, weight=4, change=("store", "retract", "forget", "vote"))
def work_in_other_project(world: HistoryWorld, change: str) -> None:
    """Store a fact of another team, and perhaps change that team's oldest one."""
    marker, fact_id = _store(world, OTHER_PROJECT)
    world.foreign |= {marker, fact_id[-8:]}
    *_, oldest = world.read_facts(OTHER_PROJECT).values()
    match change:
        case "retract":
            world.host.call("DELETE", f"/v1/facts/{oldest}")
        case "forget":
            world.host.call("POST", f"/v1/facts/{oldest}/forget", {})
        case "vote":
            world.host.call("POST", f"/v1/facts/{fact_id}/votes", {"vote": 1, "agent": "orbit"})


@history_action(when=lambda world: not world.host.is_lagging and not getattr(world.host, "absent", None))
def restart(world: HistoryWorld) -> None:
    world.host.stop()
    world.host.start()


@history_action(when=_is_sound, weight=3, is_encrypted=(False, False, True))
def back_up(world: HistoryWorld, *, is_encrypted: bool) -> None:
    path = world.name_file(".backup" if is_encrypted else ".db")
    code, output = world.host.run("backup", path, *["--all"] * is_encrypted)
    assert code == 0, f"REFUSED: `cortex backup` exited with {code}: {output}"
    _copy_keys(world.host.db.parent, path.with_suffix(".keys"))
    world.backups.insert(0, world.save(path))


def _copy_keys(source: Path, target: Path) -> None:
    for name in _KEY_FOLDERS:
        if (source / name).exists():
            shutil.copytree(source / name, target / name, dirs_exist_ok=True)


def _withdraw_revisions(world: HistoryWorld, erased: frozenset[str]) -> None:
    """Expect an erasure to take the revisions that were made in a history without that erasure too."""
    erased_ids = {world.fact_ids[marker] for marker in erased}
    world.withdrawn |= {marker for marker, fact_id in world.fact_ids.items() if fact_id in erased_ids}


def _restore(world: HistoryWorld, backup: Saved, *, is_blind: bool) -> None:
    code, output = world.host.run("restore", backup.path)
    assert code == 0, f"REFUSED: `cortex restore` exited with {code}: {output}"
    assert bool(_CANNOT_KNOW.search(output)) == is_blind, f"UNSAID by a restore with {is_blind=}: {output}"
    world.end_forgery()
    known = [backup.history] if is_blind else [backup.history, world.history]
    recalled = frozenset().union(*(history.recalled for history in known))
    erased = frozenset().union(*(history.erased for history in known))
    _withdraw_revisions(world, erased)
    refuted = frozenset().union(*(history.refuted for history in known))
    restores = frozenset({Restore(world.expected.take_number(), is_blind)}).union(
        *(history.restores for history in known)
    )
    # A restore may carry over a later correction. It may also leave out a revision whose fact has changed since.
    possible = frozenset().union(*(history.current for history in known)) - recalled - erased
    present = world.read_facts().keys()
    world.history = History(possible.intersection(present), recalled, refuted, erased, restores)
    require_none("LOST by a restore", backup.history.current - world.withdrawn - present)
    world.figures["restores after a lost disk" if is_blind else "restores over a readable database"] += 1


@history_action(lambda world: world.backups[:3], when=_is_unreliable, weight=3)
def restore(world: HistoryWorld, backup: Saved) -> None:
    """Restore a backup over the readable database."""
    _require_same_ids(world, backup)
    may_lack_keys = backup.path.suffix == ".db" and not backup.entries <= world.read_entries()
    with _change_past(world, is_declared=True):
        with _stop_server(world) as folder:
            if may_lack_keys:
                _copy_keys(backup.path.with_suffix(".keys"), folder)
            _restore(world, backup, is_blind=False)
        _resume_votes(world)
    invariants.check_restored(world)


@history_action(lambda world: world.backups[:3], when=_is_unreliable, weight=2, has_key=(True, True, False))
def lose_disk(world: HistoryWorld, backup: Saved, *, has_key: bool) -> None:
    """Restore into an empty folder. An encrypted backup has the keys, and an unencrypted one gets copies of them."""
    _require_same_ids(world, backup)
    with _change_past(world, is_declared=True):
        with _stop_server(world) as folder:
            key = Path(f"{world.host.db}.key")
            saved_key = key.rename(world.name_file(".key"))
            shutil.rmtree(folder)
            folder.mkdir(mode=0o700)
            if backup.path.suffix == ".db":
                _copy_keys(backup.path.with_suffix(".keys"), folder)
                if has_key:
                    saved_key.rename(key)
            _restore(world, backup, is_blind=True)
        _resume_votes(world)
    invariants.check_restored(world)


@history_action(when=_is_sound, weight=3)
def take_snapshot(world: HistoryWorld) -> None:
    with _stop_server(world) as folder:
        world.snapshots.insert(0, world.save(shutil.copytree(folder, world.name_file(".snapshot"))))


@history_action(lambda world: world.snapshots[:3], when=_is_unreliable, weight=3, rewrite=(None, "as long", "longer"))
def return_to_snapshot(world: HistoryWorld, snapshot: Saved, rewrite: str | None) -> None:
    """Return the whole folder to a snapshot, and perhaps store other facts until the log is no longer shorter."""
    _require_same_ids(world, snapshot)
    count = "SELECT count(*) FROM transactions"
    ((size,),) = query_file(world.host.db, count)
    with _change_past(world, is_declared=False):
        with _stop_server(world) as folder:
            shutil.rmtree(folder)
            shutil.copytree(snapshot.path, folder)
        world.history = snapshot.history
        _withdraw_revisions(world, snapshot.history.erased)
        world.end_forgery()
        while rewrite and query_file(world.host.db, count)[0][0] < size + (rewrite == "longer"):
            _store_in_project(world)


def _list_vote_snapshots(world: HistoryWorld) -> list[Saved]:
    """Return the snapshots that lack some of the present votes, and have no others."""
    entries = world.read_entries()
    votes = {entry for (entry,) in query_file(world.host.db, "SELECT hash FROM vote_ledger")}
    return [
        snapshot
        for snapshot in world.snapshots
        if snapshot.entries <= entries
        and votes - snapshot.entries
        and (snapshot.history.restores, snapshot.signing_key) == (world.history.restores, world.read_signing_key())
    ]


@history_action(_list_vote_snapshots, when=_can_forge, weight=3)
def roll_back_votes(world: HistoryWorld, snapshot: Saved) -> None:
    """Take the vote ledger from a snapshot, with the receipts and verifications that would betray that."""
    with _change_past(world, is_declared=False), _stop_server(world) as folder:
        _copy_vote_tables(snapshot.path / world.host.db.name, world.host.db)
        for name in ("agents", "custody", "verified"):
            shutil.rmtree(folder / name, ignore_errors=True)
            if (snapshot.path / name).exists():
                shutil.copytree(snapshot.path / name, folder / name)
    history = world.history
    revived = history.refuted - snapshot.history.refuted - history.erased
    world.change_history(
        current=history.current | revived, recalled=history.recalled - revived, refuted=history.refuted - revived
    )


def _copy_vote_tables(source: Path, target: Path) -> None:
    with closing(apsw.Connection(str(target))) as connection:
        connection.config(apsw.SQLITE_DBCONFIG_ENABLE_TRIGGER, 0)
        connection.execute("ATTACH ? AS earlier", (str(source),))
        tables = connection.execute("SELECT name FROM sqlite_schema WHERE type = 'table' AND name GLOB 'vote_*'")
        for (table,) in tables.fetchall():
            connection.execute(f"DELETE FROM {table}; INSERT INTO {table} SELECT * FROM earlier.{table}")


def _edit_text(world: HistoryWorld, old: str, new: str) -> bool:
    """Change a text in SQL, and return whether the server's own verification passes afterwards."""
    query_file(world.host.db, f"UPDATE revision SET content = replace(content, '{old}', '{new}')")
    return world.host.call("GET", "/v1/ledger/verify")["ok"]


@history_action(lambda world: sorted(world.history.current), when=_can_forge)
def forge_text(world: HistoryWorld, marker: str) -> None:
    world.forgery = marker, world.expected.create_marker(edits=marker)
    with _change_past(world, is_declared=False):
        assert not _edit_text(world, *world.forgery), "UNNOTICED: the server's verification passes with a forged text"
    world.figures["forged texts"] += 1


@history_action(when=lambda world: world.forgery, weight=12)
def undo_forgery(world: HistoryWorld) -> None:
    _edit_text(world, *reversed(world.forgery))
    world.end_forgery()


@history_action(when=_can_forge)
def replace_signing_key(world: HistoryWorld) -> None:
    """Delete the signing key. With the next fact, the ledger continues under a new one."""
    old = world.read_signing_key()
    with _change_past(world, is_declared=True):
        with _stop_server(world):
            Path(f"{world.host.db}.key").unlink()
        _store_in_project(world)
        _resume_votes(world)
    assert world.read_signing_key() != old
    world.figures["new signing keys"] += 1


@history_action(lambda world: world.host.list_others(), when=_in_cluster(lambda host: not host.is_lagging), weight=10)
def fail_over(world: HistoryWorld, node: object) -> None:
    world.host.wait_for_sync()
    world.host.node = node
    world.gateway.target = world.host.url
    world.figures["failovers"] += 1


@history_action(
    lambda world: world.host.list_others(),
    when=_in_cluster(lambda host: not (host.is_lagging or host.absent)),
    weight=6,
)
def stop_member(world: HistoryWorld, node: object) -> None:
    world.host.stop_member(node)


@history_action(when=_in_cluster(lambda host: host.absent), weight=8)
def fail_over_to_lagging(world: HistoryWorld) -> None:
    before = world.read_entries()
    require(before - list_entries(world.host.absent.db))
    world.host.switch_to_absent()
    world.gateway.target = world.host.url
    assert before - world.read_entries(), "the member has caught up"
    world.figures["failovers to a lagging member"] += 1


@history_action(when=_in_cluster(lambda host: host.is_lagging), weight=8)
def catch_up(world: HistoryWorld) -> None:
    world.host.heal()
