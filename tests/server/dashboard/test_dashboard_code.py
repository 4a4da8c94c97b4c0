"""The pages of code memory, used through their links and forms."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from itertools import combinations
from pathlib import Path

import pytest
from dashboard_client import Elements, Visitor

from cortex import requests as r
from cortex.code.dashboard.graph_pages import PictureNode, lay_out_picture
from cortex.code.dashboard.visit import colour_source
from memory_harness import Memory
from repositories import CodeHome, Repository

PAY = "def charge(amount):\n    return amount + 1\n"
CART = "from shop.pay import charge\n\n\ndef checkout():\n    return charge(2)\n\n\ndef retry(x):\n    x.charge()\n"
MARKUP = "</textarea><blink>\u202e"


@pytest.fixture
def memory(memory_factory: Callable[..., Memory], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Memory:
    monkeypatch.chdir(tmp_path)
    return memory_factory(code_worker="off", code_deadline_ms=60_000, embedder_kind="none")


@pytest.fixture
def shop(memory: Memory, tmp_path: Path) -> Iterator[Repository]:
    with CodeHome(tmp_path / "git-home") as home:
        repository = Repository(tmp_path / "shop", home).write({"shop/pay.py": PAY, "shop/cart.py": CART}).commit()
        memory.call(r.CreateWorkspace(name="shop", root_path=str(repository.root)))
        yield repository


def read_page(visitor: Visitor, address: str) -> Elements:
    answer = visitor.get(address, follow_redirects=True)
    assert answer.status_code == 200, (address, Elements(answer.text).text)
    return Elements(answer.text)


def find_actions(page: Elements, name: str) -> list[str]:
    actions = [str(attributes["action"]) for _, attributes in page.found if attributes.get("method") == "post"]
    return [action for action in actions if action.startswith(f"/code/shop/{name}")]


def start_conflict(shop: Repository, memory: Memory, ending: str = "2") -> None:
    memory.call(r.StartSession(workspace="shop", name="fees", virtual=True, purpose=MARKUP))
    memory.call(r.WriteFile(workspace="shop", tree="fees", path="shop/pay.py", content=PAY.replace("1", ending)))
    shop.write({"shop/pay.py": PAY.replace("1", "3")})


def test_the_next_briefing_marks_a_fact_whose_code_changed(shop: Repository, visitor: Visitor) -> None:
    visitor.memory.call(r.StoreFact(content="A charge adds a fee of 1", at=["shop/pay.py:charge"]))
    shop.write({"shop/pay.py": PAY.replace("1", "3")})
    read_page(visitor, "/code/shop/file?path=shop/pay.py")  # a briefing does not wait for the index

    assert "stale" in visitor.get("/").text.partition('id="briefing"')[2].partition("</pre>")[0]


def test_code_is_escaped_on_every_linked_page(shop: Repository, visitor: Visitor) -> None:
    start_conflict(shop, visitor.memory, f"2  # {MARKUP}")
    odd_files = {"C#/a & 100%.py": f"def f():\n    '{MARKUP}'\n    f()\n", "empty.py": "", "broken.py": "def ("}
    shop.write({**odd_files, "logo.png": b"\0\xff", "binary.py": b"\0\xff", "docs/a.md": "# A: b\n", ".env": "A=1\n"})
    visitor.memory.call(r.TakeLock(workspace="shop", target="shop/cart.py", reason=MARKUP))
    addresses = ["/code", "/code/shop/search?q=charge", "/code/shop/search?q=charge($X)", "/code/shop?tree=HEAD"]

    for address in addresses:
        page = read_page(visitor, address)
        links = dict.fromkeys(str(attributes.get("href")).partition("#")[0] for _, attributes in page.found)
        if "tree=" not in address:
            addresses += [link for link in links if link.startswith("/code/") and link not in addresses]

        assert "\u202e" not in page.text, address
        assert [tag for tag, attributes in page.found if tag == "blink" or "style" in attributes] == [], address
    assert {"unit", "file", "history", "merge"} <= {address.split("?")[0].split("/")[-1] for address in addresses}


def test_symbol_page_shows_callers_and_facts_of_the_chosen_tree(shop: Repository, visitor: Visitor) -> None:
    fact = visitor.memory.call(r.StoreFact(content="The fee is one cent.", at=["shop/pay.py:charge"]), folder=shop.root)
    shop.write({"shop/pay.py": PAY.replace("1", "5") + "\n\ndef refund():\n    charge(-1)\n"})

    now, committed = (read_page(visitor, f"/code/shop/unit?name=charge&tree={tree}").text for tree in ("", "HEAD"))

    assert [text for text in ("checkout", "refund", "amount + 5", "one cent", "stale") if text not in now] == []
    assert "refund" not in committed
    assert "+    return amount + 5" in read_page(visitor, f"/facts/{fact.id}").text


def test_a_version_is_restored_unless_the_file_changed_meanwhile(shop: Repository, visitor: Visitor) -> None:
    address = "/code/shop/history?path=shop/pay.py&version=1"
    file = shop.root / "shop/pay.py"
    shop.write({"shop/pay.py": "seen = 1\n"})
    [outdated] = find_actions(read_page(visitor, address), "restore")
    shop.write({"shop/pay.py": None})

    refused = visitor.post(outdated)
    restored = visitor.post(*find_actions(read_page(visitor, address), "restore"))

    assert refused.status_code == 409
    assert restored.status_code == 303
    assert file.read_text() == PAY


def test_a_file_of_a_removed_worktree_is_restored_to_the_main_tree(shop: Repository, visitor: Visitor) -> None:
    worktree = shop.add_worktree("tax").write({"tax.py": "RATE = 19\n"})
    visitor.memory.call(r.ShowFileHistory(workspace="shop", tree="tax"))
    shop.git("worktree", "remove", "--force", str(worktree.root))
    links = [str(attributes.get("href")) for _, attributes in read_page(visitor, "/code/shop/versions").found]

    visitor.post(*find_actions(read_page(visitor, next(link for link in links if "tax.py" in link)), "restore"))

    assert (shop.root / "tax.py").read_text() == "RATE = 19\n"


@pytest.mark.parametrize(("take", "fee"), [("theirs", "2"), ("text", "5")])
def test_a_conflict_is_resolved_and_merged(shop: Repository, visitor: Visitor, take: str, fee: str) -> None:
    start_conflict(shop, visitor.memory)
    before = read_page(visitor, "/code/shop/merge?session=fees")

    resolved = visitor.post(find_actions(before, "resolve")[0], take=take, text="    return amount + 5\r\n")
    merged = visitor.post(*find_actions(read_page(visitor, resolved.headers["location"]), "merge"))

    assert all(f"amount + {number}" in before.text for number in (1, 2, 3))
    assert find_actions(before, "merge") == []
    assert merged.status_code == 200
    assert PAY.replace("1", fee).encode() == (shop.root / "shop/pay.py").read_bytes()
    assert "merged 1 file" in read_page(visitor, "/code/shop/session?session=fees").text


def test_forms_of_an_outdated_preview_change_nothing(shop: Repository, visitor: Visitor) -> None:
    start_conflict(shop, visitor.memory)
    resolve = find_actions(read_page(visitor, "/code/shop/merge?session=fees"), "resolve")[0]
    shop.write({"shop/pay.py": PAY})
    [merge] = find_actions(read_page(visitor, "/code/shop/merge?session=fees"), "merge")
    shop.write({"new.txt": "meanwhile"})

    resolved = visitor.post(resolve, take="text", text="my draft")
    merged = visitor.post(merge)

    assert resolved.status_code == 404
    assert merged.status_code == 409
    assert (shop.root / "shop/pay.py").read_text() == PAY
    assert "my draft" in resolved.text
    assert find_actions(Elements(merged.text), "merge")


def test_an_edit_of_the_session_after_the_preview_is_not_merged_unseen(shop: Repository, visitor: Visitor) -> None:
    start_conflict(shop, visitor.memory)
    [merge] = find_actions(read_page(visitor, "/code/shop/merge?session=fees&strategy=theirs"), "merge")
    visitor.memory.call(r.WriteFile(workspace="shop", tree="fees", path="late.py", content="LATE = 1\n"))

    refused = visitor.post(merge)

    assert refused.status_code == 409
    assert not (shop.root / "late.py").exists()
    assert visitor.post(*find_actions(Elements(refused.text), "merge")).status_code == 200
    assert PAY.replace("1", "2") == (shop.root / "shop/pay.py").read_text()


@pytest.mark.parametrize(
    ("strategy", "take", "in_target", "path", "content"),
    [
        ("auto", "proposal", PAY.replace("1", "3"), "shop/pay.py", PAY.replace("amount +", "abs(amount) +")),
        ("manual", "proposal", PAY.replace("1", "3"), "shop/pay.py", f"import math\n{PAY}"),
        ("auto", "accept", "FEE = 3\n", "shop/new.py", CART),
    ],
    ids=["proposal", "review", "reference"],
)
def test_a_proposal_is_taken_and_a_broken_reference_accepted(
    shop: Repository, visitor: Visitor, strategy: str, take: str, in_target: str, path: str, content: str
) -> None:
    visitor.memory.call(r.StartSession(workspace="shop", name="fees", virtual=True))
    visitor.memory.call(r.WriteFile(workspace="shop", tree="fees", path=path, content=content))
    shop.write({"shop/pay.py": in_target})
    page = read_page(visitor, f"/code/shop/merge?session=fees&strategy={strategy}")

    resolved = visitor.post(find_actions(page, "resolve")[0], take=take)
    visitor.post(*find_actions(read_page(visitor, resolved.headers["location"]), "merge"))

    assert take in [attributes.get("value") for tag, attributes in page.found if tag == "button"]
    assert content.replace("1", "3") == (shop.root / path).read_text()


def test_forms_need_their_scope_and_our_origin(shop: Repository, visitor: Visitor) -> None:
    start_conflict(shop, visitor.memory)
    visitor.memory.call(r.TakeLock(workspace="shop", target="shop/cart.py"))
    reader = Visitor(visitor.memory).enter(name="reader", scopes=["read"])
    forms = {"unlock": "sessions", "extend": "session?session=fees", "abandon": "session?session=fees"}

    for name, page in forms.items():
        [action] = find_actions(read_page(visitor, f"/code/shop/{page}"), name)
        answers = reader.post(action), visitor.post(action, origin=None), visitor.post(action)

        assert [answer.status_code for answer in answers] == [403, 403, 303], name
    text = read_page(reader, "/code/shop/sessions?state=all").text
    assert "abandoned" in text
    assert "There are no locks" in text


def test_a_key_for_another_project_sees_no_workspace(shop: Repository, memory: Memory) -> None:
    stranger = Visitor(memory).enter(scopes=["read"], projects=["other"])

    assert "There is no workspace" in read_page(stranger, "/code").text
    assert stranger.get("/code/shop/file?path=shop/pay.py").status_code == 404


def test_junk_in_a_url_is_a_client_error(shop: Repository, visitor: Visitor) -> None:
    pages = ("nothing", "unit", "file?path=../x", "file?line=x", "folder?offset=-1", "history?path=shop", "merge")

    assert [page for page in pages if not visitor.get(f"/code/shop/{page}").is_client_error] == []


def test_the_other_pages_import_no_code_memory() -> None:
    program = (
        "import sys, cortex.server.dashboard.routes; print([name for name in sys.modules if 'cortex.code' in name])"
    )

    assert subprocess.check_output([sys.executable, "-c", program], text=True).strip() == "[]"


def test_crowded_graph_counts_omitted_nodes_and_has_no_overlap() -> None:
    leaf = PictureNode("x" * 200, "", "")
    branches = [PictureNode("branch", "", "", further=[leaf] * count) for count in range(30)]

    picture = lay_out_picture(leaf, branches, branches[-2:])

    width = picture.box_width
    height = picture.box_height
    assert "23 more" in [box.label for box in picture.boxes]
    assert all(0 <= box.x <= picture.width - width and 0 <= box.y <= picture.height - height for box in picture.boxes)
    assert all(abs(a.x - b.x) >= width or abs(a.y - b.y) >= height for a, b in combinations(picture.boxes, 2))


@pytest.mark.parametrize("path", ["a.py", "a.ts", "a.rs", "a.txt"])
def test_colouring_keeps_every_character(path: str) -> None:
    text = 'if a: # it\'s\n\n\t"b\\"" /* c\n*/ `d """ never closed\n\\'

    assert text.split("\n") == ["".join(piece for _, piece in line) for line in colour_source(text, path)]
