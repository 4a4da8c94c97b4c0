"""Merging sessions: trees, strategies, resolutions, checks, concurrency and crashes."""

import os
import random
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from tests.code.sessions.shop import BILLING, CART, NOTES, list_conflicts, merge, read, start, start_virtual
from tests.kills import describe_folder, run_job, run_until_step
from tests.repositories import Repository

from cortex import errors
from cortex.code.flush.jobs import SetCommand
from cortex.code.locks.jobs import TakeLock
from cortex.code.sessions import jobs
from sampling import examples


def make_text(word: str) -> str:
    return NOTES.replace("note", word)


def list_files(shop: Repository) -> dict[str, object]:
    return {path: content for path, (_, content) in describe_folder(shop.root).items() if content is not False}


@pytest.mark.quick
def test_edits_follow_renames_and_keep_modes_line_ends_and_encodings(shop: Repository) -> None:
    old = make_text("café").replace("\n", "\r\n").encode("latin-1")
    task = start(shop.write({"old.txt": old, "run.sh": "a\n", "docs": "file"}).commit())
    task.write({"notes.txt": None, "docs": None, "docs/n.txt": f"{NOTES}end\n", "old.txt": old + b"end\r\n"})
    (task.root / "run.sh").chmod(0o755)
    shop.write({"notes.txt": f"top\n{NOTES}", "old.txt": None, "new.txt": b"top\r\n" + old, "run.sh": "b\n"})

    assert merge(shop).merged
    assert read(shop, "docs/n.txt") == f"top\n{NOTES}end\n"
    assert list_files(shop)["new.txt"] == b"top\r\n" + old + b"end\r\n"
    assert read(shop, "run.sh") == "b\n"
    assert os.access(shop.root / "run.sh", os.X_OK) is True
    assert not list_files(shop).keys() & {"notes.txt", "old.txt"}


@pytest.mark.parametrize("winner", ["ours", "theirs"])
@pytest.mark.parametrize("swapped", [False, True])
def test_each_conflict_of_trees_is_named_and_goes_to_the_winner(shop: Repository, winner: str, swapped: bool) -> None:
    text = {name: make_text(name) for name in ("a", "b", "c", "d", "lib/e")}
    task = start(shop.write({**text, "logo": b"\0"}).commit())
    one, other = (task, shop) if swapped else (shop, task)
    one.write(dict.fromkeys(text)).write(
        {"c1": text["c"], "d1": text["d"], "src/e": text["lib/e"], "f": "f", "logo": b"\0a"}
    )
    other.write({"a": "a", "b": None, "b2": text["b"], "c": None, "c2": text["c"], "d1": "d", "lib/new": "n"})
    other.write({"f/g": "g", "logo": b"\0b"})
    before = list_files(shop)
    expected = list_files(shop if winner == "ours" else task)
    expected["src/e"] = expected.pop("lib/e", text["lib/e"].encode())
    expected |= {} if "lib/new" in expected else {"src/new": b"n"}

    kinds = " ".join(sorted(conflict.kind for conflict in merge(shop).conflicts))

    assert kinds == "binary both_renamed deleted_and_changed deleted_and_renamed file_and_folder folder_moved same_path"
    assert list_files(shop) == before
    assert merge(shop, strategy=winner).merged is True
    assert list_files(shop) == expected


@pytest.mark.parametrize("swapped", [False, True])
def test_new_use_of_removed_code_conflicts_across_files(shop: Repository, swapped: bool) -> None:
    tax = "def tax():\n    return 7\n"
    fee = "def fee():\n    return 8\n"
    library = {
        "tax.py": tax,
        "fee.py": fee,
        "api.py": "from billing import refund\n",
        "pay.ts": "export function pay() {}\n",
    }
    task = start(shop.write(library | {"p/a.go": "package p\n\nfunc A() {}\n\nfunc B() {}\n"}).commit())
    remover, user = (task, shop) if swapped else (shop, task)
    remover.write({"billing.py": BILLING.replace("charge", "bill").replace("RATE", "FEE"), "api.py": "\n"})
    remover.write({"tax.py": None, "vat.py": tax, "fee.py": None, "fee/__init__.py": fee, "pay.ts": "export {}\n"})
    remover.write({"p/a.go": "package p\n", "p/z.go": "package p\n\nfunc B() {}\n"})
    broken = {
        "cart.py": CART,
        "constant.py": "import billing\nprint(billing.RATE)\n",
        "export.py": "from api import refund\nrefund(1)\n",
        "module.py": "import tax\n",
        "ui.ts": "import { pay } from './pay'\npay()\n",
        "p/b.go": "package p\n\nfunc C() { A() }\n",
    }
    user.write(broken).write({"p/fine.go": "package p\n\nfunc D() { B() }\n"})
    user.write({"fine.py": "from fee import fee\nfrom billing import refund\nrefund(fee())\n"})

    assert {(path, "reference") for path in broken} == set(list_conflicts(merge(shop, strategy="theirs")))


def test_a_resolution_holds_until_its_lines_change_and_is_checked(shop: Repository) -> None:
    start_virtual(shop, "task", {"billing.py": BILLING.replace("+ 1", "+ 3")})
    (first,) = merge(shop.write({"billing.py": BILLING.replace("+ 1", "+ 4")})).conflicts
    assert first.unit == "charge"
    assert [text[-2:] for text in first.texts.values()] == ["1\n", "4\n", "3\n"]
    assert shop.ask(jobs.ResolveConflict(conflict=first.id, take="theirs")).ok

    again = merge(shop.write({"billing.py": BILLING.replace("+ 1", "+ 5")}))

    assert [one.conflict for one in again.stale] == [first.id]
    assert again.session.state == "merging"
    with pytest.raises(errors.NotFound):
        shop.ask(jobs.ResolveConflict(conflict=first.id, take="theirs"))
    resolve = partial(jobs.ResolveConflict, conflict=again.conflicts[0].id)
    with pytest.raises(errors.Invalid, match="markers"):
        shop.ask(resolve(text="<<<<<<< ours\n"))
    assert list_conflicts(shop.ask(resolve(text="    return (amount +"))) == [("billing.py", "broken")]
    shop.ask(resolve(text="    return amount + 8"))
    assert merge(shop.write({"billing.py": "import os\n" + read(shop, "billing.py")})).merged
    assert "import os\n" + BILLING.replace("+ 1", "+ 8") == read(shop, "billing.py")


def test_manual_proposes_a_clean_merge_and_force_overwrites_with_a_record(shop: Repository) -> None:
    start_virtual(shop, "task", {"notes.txt": f"{NOTES}end\n"})
    shop.write({"notes.txt": f"top\n{NOTES}"})

    assert [conflict.proposal for conflict in merge(shop, strategy="manual").conflicts] == [f"top\n{NOTES}end\n"]
    assert merge(shop, strategy="force").merged is True
    assert read(shop, "notes.txt") == f"{NOTES}end\n"
    (record,) = shop.ask(jobs.ShowSession(session="task")).merges
    assert record.strategy == "force"
    assert record.author == "tester"
    assert record.overwritten == ["notes.txt"]


def test_a_merge_can_insist_on_the_previewed_revision(shop: Repository) -> None:
    start_virtual(shop, "task", {"a.txt": "a"})
    revision = shop.ask(jobs.PreviewMerge()).target_revision

    with pytest.raises(errors.VersionConflict):
        merge(shop.write({"b.txt": "b"}), expected_revision=revision)
    assert merge(shop.write({"b.txt": None}), expected_revision=revision).merged


def test_only_the_exact_checked_result_is_merged(shop: Repository) -> None:
    start_virtual(shop, "task", {"a.txt": "a"})
    shop.ask(SetCommand(name="test", command='touch "$WORKSPACE_ROOT/late.txt"; test ! -e late.txt'))
    shop.ask(SetCommand(name="build", command="cat a.txt late.txt"))

    failed = merge(shop, check_with="test")

    assert failed.ok is False
    assert failed.merged is False
    assert not (shop.root / "a.txt").exists()
    assert not merge(shop, check_with="build", preview=True).merged
    assert merge(shop, check_with="build").merged


def test_a_lock_blocks_the_merges_of_others_until_its_session_ends(shop: Repository) -> None:
    start_virtual(shop, "task", {"notes.txt": "a"})
    start_virtual(shop, "holder", {})
    shop.ask(TakeLock(tree="holder", target="notes.txt"))

    assert not shop.ask(jobs.PreviewMerge(session="task")).ok
    with pytest.raises(errors.LockConflict):
        merge(shop, strategy="force")
    assert merge(shop, "holder").merged is True
    assert merge(shop).merged is True


def test_two_processes_that_merge_at_once_both_arrive(shop: Repository) -> None:
    start_virtual(shop, "top", {"notes.txt": f"top\n{NOTES}"})
    start_virtual(shop, "end", {"notes.txt": f"{NOTES}end\n"})
    shop.home.environ["CORTEX_EMBEDDER_KIND"] = "none"

    with ThreadPoolExecutor() as pool:
        runs = list(pool.map(partial(shop.run_cli, "session", "merge"), ["top", "end"]))

    assert [run.returncode for run in runs] == [0, 0], runs
    assert read(shop, "notes.txt") == f"top\n{NOTES}end\n", runs


SOAK_RUNS = [pytest.param(seed, 125, marks=[pytest.mark.soak, pytest.mark.timeout(1_800)]) for seed in range(4)]


@pytest.mark.parametrize(("seed", "rounds"), [(22, examples(4, 8)), *SOAK_RUNS])
def test_killed_merge_is_atomic(shop: Repository, seed: int, rounds: int) -> None:
    chance = random.Random(seed)
    name = ""
    steps = None
    killed = 0
    is_merged = True
    shop.write({"swap": "file"}).commit()
    while killed < rounds:
        if is_merged:
            name = f"task{chance.getrandbits(32)}"
            task = start(shop.commit(), name)
            was_file = (task.root / "swap").is_file()
            task.git("rm", "-qr", "swap")
            task.write({"notes.txt": name, "swap/inner" if was_file else "swap": name, "deep/er/file": name})
            before = describe_folder(shop.root)
            after = describe_folder(task.root)
            shop.home.close()
        work = partial(run_job, shop, jobs.MergeSession(session=name))

        taken = run_until_step(work, chance.randrange(steps) if steps else None, after="write_files")

        steps = steps or taken
        killed = killed + (taken is None)
        is_merged = run_job(shop, jobs.ShowSession(session=name)).session.state == "merged"
        assert (after if is_merged else before) == describe_folder(shop.root)
        assert is_merged or after == describe_folder(task.root)
