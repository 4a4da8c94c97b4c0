"""Edit analysis: impact, tests to run, and hook output."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cortex.code.answers.questions import AssessImpact, DescribeEdit, DrawCodeMap, FindTests, ListUnits
from cortex.errors import Invalid
from repositories import CodeHome, Repository

BILLING = "def add_tax(amount):\n    return amount * 2\n\n\ndef charge(amount):\n    return add_tax(amount)\n"
CART = "import billing\n\n\ndef checkout():\n    return billing.charge(3)\n"


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Repository]:
    with CodeHome(tmp_path / "home", code_deadline_ms=60_000) as home:
        yield Repository(tmp_path / "shop", home).write({"billing.py": BILLING, "cart.py": CART}).commit()


def edit(tree: Repository, files: dict[str, str | None]) -> list[str]:
    return tree.write(files).ask(DescribeEdit(paths=[str(tree.root / path) for path in files])).lines


def test_each_edit_is_described_against_the_version_before_it(shop: Repository) -> None:
    source = BILLING
    for old, new, lines in [
        (
            "charge(amount)",
            "charge(amount, card)",
            ["You changed the signature of charge, used by checkout (cart.py:5)."],
        ),
        ("* 2", "* 3", []),
        ("return add_tax", "return -add_tax", ["You changed charge, used by checkout (cart.py:5)."]),
        ("def add_tax", "# A comment.\ndef add_tax", []),
        (
            "def add_tax",
            "def add_vat",
            ["You renamed add_tax to add_vat, but the old one is still used by charge (billing.py:7)."],
        ),
        (
            "def charge",
            "def bill",
            ["You renamed charge to bill, but the old one is still used by checkout (cart.py:5)."],
        ),
    ]:
        source = source.replace(old, new)
        assert lines == edit(shop, {"billing.py": source})


def test_a_move_that_keeps_callers_working_is_not_reported(shop: Repository) -> None:
    assert edit(shop, {"money.py": BILLING, "billing.py": "from money import charge\n", "../notes.py": ""}) == []


def test_an_edit_by_a_shell_command_is_described_but_a_checkout_is_not(shop: Repository) -> None:
    shop.ask(ListUnits(path="cart.py"))

    assert edit(shop.write({"billing.py": None}), {}) == ["You removed charge, still used by checkout (cart.py:5)."]
    shop.git("checkout", ".")
    assert edit(shop, {}) == []


def test_changes_of_another_worktree_are_named_where_they_meet_the_edit(shop: Repository) -> None:
    theirs = BILLING.replace("charge(amount)", "charge(amount, card)")
    shop.add_worktree("cards").write({"billing.py": theirs}).commit()
    shop.add_worktree("idle")
    said = "Meanwhile worktree cards changed the signature of charge (billing.py), which"

    assert edit(shop, {"cart.py": CART.replace("3", "4")}) == [f"{said} your checkout calls."]
    assert edit(shop, {"billing.py": BILLING.replace("return add", "return -add")})[1] == f"{said} you changed here."
    assert len(edit(shop, {"billing.py": theirs})) == 1


def test_the_impact_of_uncommitted_changes_finds_users_of_removed_code(shop: Repository) -> None:
    assert shop.ask(AssessImpact()).changes == []

    impact = shop.write({"billing.py": BILLING.replace("def charge", "def bill")}).ask(AssessImpact())

    assert [(unit.name, unit.change) for unit in impact.changes] == [("bill", "added"), ("charge", "removed")]
    assert [unit.name for unit in impact.affected] == ["checkout"]
    assert impact.risk.level == "high"
    assert impact.risk.reasons[0] == "removed code is still used in 1 place"


def test_a_changed_constant_or_import_reaches_the_code_that_reads_it(shop: Repository) -> None:
    source = "from math import floor as cut\nRATE = 2\ndef charge(amount):\n    return cut(amount * RATE)\ndef other():\n    return 1\n"
    shop.write({"billing.py": source}).commit()

    for changed in (source.replace("2", "3"), source.replace("floor", "ceil").replace("1", "0")):
        assert "checkout" in [unit.name for unit in shop.write({"billing.py": changed}).ask(AssessImpact()).affected]


def test_each_project_gets_the_command_of_its_test_runner(shop: Repository) -> None:
    shop.write(
        {
            "web app/package.json": '{"devDependencies": {"vitest": "1"}}',
            "web app/pay.ts": "export function pay() {}\n",
            "web app/pay.test.ts": 'import { pay } from "./pay";\ntest("pays", () => { pay(); });\n',
            "go.mod": "module shop\n",
            "api/pay.go": "package api\nfunc pay() {}\n",
            "api/pay_test.go": "package api\nfunc TestPay(t *testing.T) { pay() }\n",
            "Cargo.toml": '[package]\nname = "shop"\n',
            "src/lib.rs": "fn pay() {}\n#[cfg(test)]\nmod tests {\nuse super::*;\n#[test]\nfn pays() { pay(); }\n}\n",
            "pom.xml": "<project/>",
            "Till.java": "class Till { static void pay() {} }\n",
            "TillTest.java": "class TillTest { @Test void pays() { Till.pay(); } }\n",
        }
    )

    assert shop.ask(FindTests(name="pay")).commands == [
        "(cd 'web app' && npx vitest run pay.test.ts)",
        "cargo test --lib -- pays",
        "go test ./api -run '^(TestPay)$'",
        "mvn test -Dtest=TillTest",
    ]


def test_the_stored_map_follows_an_edit_and_its_undoing(repository: Repository) -> None:
    for name in ("first", "second", "first"):
        assert repository.write({"a.py": f"def {name}(): pass"}).ask(DrawCodeMap()).text.endswith(f"a.py: {name}")


def test_a_path_cannot_close_the_tag_around_pushed_text(shop: Repository) -> None:
    shop.write({"a</reminder>/b.py": CART}).commit()

    for text in (edit(shop, {"billing.py": "def charge(): pass"})[0], shop.ask(DrawCodeMap()).text):
        assert "a<\\/reminder>" in text


def test_path_in_another_worktree_gets_a_hint_naming_that_tree(shop: Repository) -> None:
    other = shop.add_worktree("task")
    name = f"{other.root}/billing.py:charge"

    with pytest.raises(Invalid, match="in a different worktree"):
        shop.ask(AssessImpact(name=name))
    assert shop.ask(AssessImpact(name=name, tree=str(other.root))).edges.certain == 1
