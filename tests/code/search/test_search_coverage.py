"""Code search finds a text, or names what it did not search."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cortex.code.answers.questions import FindCallers
from cortex.code.search.jobs import SearchCode
from cortex.code.syntax.decoding import decode_source
from cortex.errors import NotFound
from repositories import CodeHome, Repository

MESSAGES = {
    "gbk": "订单金额不能为空",
    "big5": "訂單金額不能為空",
    "cp932": "注文の金額を表示できません",
    "euc-jp": "ファイルが見つかりません",
    "euc-kr": "주문 금액이 없습니다",
    "cp1251": "Сумма заказа не указана",
    "cp1250": "Zamówienie zostało złożone",
    "cp1252": "Bestellung ungültig für Käufer",
    "utf-16": "数据库连接已经关闭",
}
NESTED_NOTE = "Not searched: vendor/lib. To search a separate repository, run the query inside it."


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Repository]:
    with CodeHome(tmp_path / "home", embedder_kind="none", code_file_kb=16) as home:
        yield Repository(tmp_path / "shop", home).write({"pay.py": "def charge(card):\n    send(card)\n"}).commit()


def test_text_in_other_encodings_is_found(shop: Repository) -> None:
    for encoding, message in MESSAGES.items():
        source = f'def check():\n    raise ValueError("{message}")\n'
        shop.write({f"{encoding}.py": source.encode(encoding), f"{encoding}.tpl": f"\n{message}\n".encode(encoding)})

    for encoding, message in MESSAGES.items():
        hits = shop.ask(SearchCode(query=f'"{message}"', mode="words")).files[:2]

        assert {(hit.path, hit.line) for hit in hits} == {(f"{encoding}.py", 2), (f"{encoding}.tpl", 2)}
        assert message in hits[0].code


def test_guessed_encoding_is_named_for_non_ascii_query(shop: Repository) -> None:
    shop.write({"order.py": f'fail("{MESSAGES["gbk"]}")\n'.encode("gbk"), "plain.py": f"# {MESSAGES['gbk']}\n"})

    hits = shop.ask(SearchCode(query=f'fail("{MESSAGES["gbk"]}")', mode="pattern"))

    assert [hit.path for hit in hits.results] == ["order.py"]
    assert hits.notes == ["The encoding was guessed, so text may be missed in: 1 file (gb18030)."]
    assert shop.ask(SearchCode(query="charge", mode="words")).notes == []


def test_only_unusual_guesses_are_named(shop: Repository) -> None:
    shop.write({f"app/{name}.py": f"# {MESSAGES['gbk']}\n".encode("gbk") for name in "abc"})
    shop.write({"old.py": f"# {MESSAGES['big5']}\n".encode("big5")})

    for path, listed in [
        (None, "3 files (gb18030), old.py (cp950)"),
        ("app", "3 files (gb18030)"),
        ("old.py", "old.py (cp950)"),
    ]:
        hits = shop.ask(SearchCode(query="订单", mode="words", path=path))

        assert hits.notes == [f"The encoding was guessed, so text may be missed in: {listed}."]
    assert shop.ask(SearchCode(query="订单", mode="words", path="pay.py")).notes == []


@pytest.mark.parametrize("encoding", ["gbk", "cp932", "euc-jp", "euc-kr"])
@pytest.mark.parametrize("width", [10, 400])
def test_box_around_comment_does_not_change_the_guess(encoding: str, width: int) -> None:
    source = f"/*┏{'━' * width}┓\n  ┃{MESSAGES[encoding]}┃\n  ┗{'━' * width}┛*/\n"

    assert decode_source(source.encode(encoding)) == source


def test_one_bad_byte_does_not_hide_utf8_text() -> None:
    assert decode_source("# 订单金额不能为空\n".encode() + b"# \xff\n") == "# 订单金额不能为空\n# \ufffd\n"


@pytest.mark.parametrize(("mode", "query"), [("words", "refund"), ("pattern", "refund($X)")])
def test_nested_repository_is_named(shop: Repository, mode: str, query: str) -> None:
    nested = Repository(shop.root / "vendor/lib", shop.home).write({"lib.py": "refund(1)\n"}).commit()

    assert shop.ask(SearchCode(query=query, mode=mode)).notes == [NESTED_NOTE]
    assert [hit.path for hit in nested.ask(SearchCode(query=query, mode=mode)).results] == ["lib.py"]


@pytest.mark.parametrize("mode", ["callers", "references", "impact", "tests"])
def test_nested_repository_is_named_if_nothing_is_found(shop: Repository, mode: Any) -> None:
    shop.write({"test_mail.py": "def notify():\n    pass\n\ndef test_notify():\n    notify()\n"}).commit()
    Repository(shop.root / "vendor/lib", shop.home).write({"lib.py": "def refund():\n    charge(1)\n"}).commit()

    assert NESTED_NOTE in shop.ask(FindCallers(name="charge", mode=mode)).notes
    assert NESTED_NOTE not in shop.ask(FindCallers(name="notify", mode=mode)).notes
    with pytest.raises(NotFound) as raised:
        shop.ask(FindCallers(name="refund", mode=mode))
    assert NESTED_NOTE in str(raised.value.hint)


@pytest.mark.parametrize("path", ["vendor", "vendor/lib", "vendor/lib/lib.py", "vendor/lib/*.py"])
def test_path_in_nested_repository_is_explained(shop: Repository, path: str) -> None:
    Repository(shop.root / "vendor/lib", shop.home).write({"lib.py": "refund(1)\n"}).commit()

    with pytest.raises(NotFound, match="vendor/lib is a separate repository"):
        shop.ask(SearchCode(query="refund", mode="words", path=path))
    with pytest.raises(NotFound, match="no such file or folder"):
        shop.ask(SearchCode(query="refund", mode="words", path="vendor/library"))


def test_skipped_files_are_named(shop: Repository) -> None:
    long_text = "refund the order\n" * 1_000
    shop.write({"guide.md": long_text, "mail.tpl": long_text, "app.js": "refund();" * 1_000})
    shop.write({"package-lock.json": long_text, "image.raw": b"\0\1\2"})

    assert shop.ask(SearchCode(query="refund", mode="words")).notes == [
        "Not searched: app.js (minified), guide.md (over code.file_kb), mail.tpl (over code.file_kb)."
    ]
    assert shop.ask(SearchCode(query="refund", mode="words", path="pay.py")).notes == []
