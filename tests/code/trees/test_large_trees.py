"""The compact structures of large trees behave like the plain ones, and take less memory."""

import random
import tracemalloc
from contextlib import closing

import pytest
from msgspec import msgpack

from cortex.bench.code.accuracy import build_tree
from cortex.code import work_file
from cortex.code.answers.questions import FindCallers
from cortex.code.compression import compress, decompress
from cortex.code.index.view import FolderIndex
from cortex.code.resolve.cache import ResolverCache
from cortex.code.resolve.resolver import Resolver
from cortex.code.trees.tree import Tree
from cortex.code.units import UnitId
from cortex.code.versions import listings
from cortex.errors import Corrupt, Unavailable
from cortex.git import packed_files
from cortex.git import program as git
from cortex.git.git_layout import find_git_folders
from cortex.git.model import EXECUTABLE, LINK, REGULAR, FileEntry, compare_files
from cortex.git.packed_files import collect_files, repack_files
from cortex.git.paths import list_folders, parent

CALLERS = {
    "pay.py": "def charge(): pass\n",
    **{f"use_{n}.py": f"from pay import charge\ndef buy_{n}(): charge()\n" for n in range(80)},
}


@pytest.fixture(autouse=True)
def treat_small_trees_as_large(monkeypatch):
    monkeypatch.setattr(packed_files, "PACKED_FILES_MIN", 3)
    monkeypatch.setattr(git, "_STREAM_BYTES", 50)


def make_entry(rng):
    return FileEntry(rng.randbytes(rng.choice([20] * 30 + [32])).hex(), rng.choice([REGULAR, EXECUTABLE, LINK]))


def make_tree(files):
    tree = Tree("", "", "commit", lambda _: None)
    tree.replace_files(files)
    return tree


def test_packed_files_behave_like_a_dict():
    rng = random.Random(1)
    paths = [f"{folder}{n}" for folder in ("a/", "a.", "é/") for n in range(50)]
    items = [(rng.choice(paths), make_entry(rng)) for _ in range(200)]
    history = [(dict(items), collect_files(items))]
    for path in rng.choices(paths, k=200):
        plain = history[-1][0].copy()
        packed = repack_files(history[-1][1].copy())
        if rng.random() < 0.4:
            assert plain.pop(path, None) == packed.pop(path, None)
        else:
            plain[path] = packed[path] = make_entry(rng)
        earlier_plain, earlier_packed = rng.choice(history[-12:])
        history.append((plain, packed))

        assert plain == dict(packed.items())
        assert sorted(plain) == sorted(packed) == sorted(path for path in paths if path in packed)
        assert len(plain) == len(packed)
        assert compare_files(earlier_plain, plain) == compare_files(earlier_packed, packed)
        assert compare_files(earlier_plain, packed) == compare_files(earlier_packed, plain)
    assert make_tree(plain).revision == make_tree(packed).revision


def test_trees_with_the_same_files_share_their_memory():
    items = [(f"src/{n:05}.py", FileEntry(f"{n:040x}")) for n in range(5_000)]
    first = make_tree(collect_files(items))

    tracemalloc.start()
    try:
        second = make_tree(collect_files(items))
        allocated = tracemalloc.take_snapshot().filter_traces(
            [tracemalloc.Filter(inclusive=True, filename_pattern="*code?trees*")]
        )
    finally:
        tracemalloc.stop()

    assert first.files == second.files
    assert sum(trace.size for trace in allocated.traces) < 4 * len(items)


@pytest.mark.parametrize("count", [0, 2, 200])
def test_stored_listings_are_plain_messagepack(tmp_path, count):
    rng = random.Random(1)
    tree = make_tree({"é" * length: make_entry(rng) for length in range(1, count + 1)})
    plain = {path: [entry.blob, entry.mode] for path, entry in tree.files.items()}
    (tmp_path / "work.db").touch()

    with closing(work_file.open_work_file(tmp_path / "work.db")) as db:
        listings.store_listing(db, tree)
        written = db.execute("SELECT files FROM listing").get
        db.execute("INSERT INTO listing VALUES ('plain', NULL, ?)", (compress(msgpack.encode(plain)),))

        assert plain == msgpack.decode(decompress(written))
        assert tree.files == listings.read_listing(db, "plain") == listings.read_listing(db, tree.revision)


def test_worktrees_that_share_a_listing_keep_their_own_edits(repository):
    task = repository.write(dict(list(CALLERS.items())[:5])).commit().add_worktree("task")

    def list_callers(worktree):
        return sorted(caller.path for caller in worktree.ask(FindCallers(name="charge")).callers)

    before = list_callers(repository)
    task.write({"use_0.py": None, "use_1.py": "", "copy.py": CALLERS["use_2.py"]})

    assert list_callers(task) == ["copy.py", "use_2.py", "use_3.py"]
    assert list_callers(task.write({"use_2.py": None})) == ["copy.py", "use_3.py"]
    assert [f"use_{n}.py" for n in range(4)] == before == list_callers(repository)


def test_folder_lookups_follow_added_and_removed_files():
    rng = random.Random(1)
    index = FolderIndex([])
    files = set()
    for path in rng.choices(["a/a", "a/b/a", "a/b.c", "a/b0", "a.b/b/c", "a0", "b/a/c", "c"], k=100):
        (index.discard if path in files else index.add)(path)
        files ^= {path}
        folders = list_folders(files)

        assert sorted(file for file in files if "/" not in file) == index.list_files_in("")
        for name in "abc":
            assert (name in folders) == index.has_folder(name)
            assert sorted(file for file in files if parent(file) == name) == index.list_files_in(name)
            assert sorted(file for file in files if file.split("/")[-1] == name) == index.list_files_named(name)
            assert sorted(one for one in folders if one.split("/")[-1] == name) == index.list_folders_named(name)


def test_a_damaged_listing_is_reported(tmp_path):
    stored = compress(msgpack.encode({"a.py": ["0" * 40, REGULAR]}))
    (tmp_path / "work.db").touch()

    with closing(work_file.open_work_file(tmp_path / "work.db")) as db:
        for damaged in (b"", stored[:-1], stored[:-4] + bytes(4), stored.replace(b"a.py", b"b.py")):
            db.execute("REPLACE INTO listing VALUES ('damaged', NULL, ?)", (damaged,))
            with pytest.raises(Corrupt, match="is damaged"):
                listings.read_listing(db, "damaged")


def test_a_failed_listing_is_an_error(repository):
    with pytest.raises(Unavailable, match="git failed"):
        git.Git(repository.root, find_git_folders(repository.root)).list_commit("0" * 40)


@pytest.mark.parametrize(
    ("source_files", "room_mb", "shrinks"),
    [(65_000, 20, True), (15_000, 20, False), (65_000, 99, False), (99, 0, False)],
)
def test_resolver_cache_shrinks_if_a_large_tree_leaves_no_room(source_files, room_mb, shrinks):
    cache = ResolverCache(form_bytes_max=1_000_000)
    cache.source_files = source_files
    cache.measure_room_mb = lambda: room_mb
    resolver = Resolver(build_tree({path: text.encode() for path, text in CALLERS.items()}), cache=cache)

    callers = resolver.callers(UnitId("pay.py", 1))

    assert len(callers.edges) == 80
    assert shrinks == (len(cache.forms) < len(CALLERS))


def test_a_large_result_survives_in_a_small_cache():
    cache = ResolverCache(memo_bytes_max=8_000)
    resolver = Resolver(build_tree({path: text.encode() for path, text in CALLERS.items()}), cache=cache)
    callers = resolver.callers(UnitId("pay.py", 1))

    resolver.keep_only_answers()

    assert callers == resolver.callers(UnitId("pay.py", 1), deadline=0)
