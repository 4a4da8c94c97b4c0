"""`tests` names the nearest tests briefly, for a symbol, for uncommitted changes or for a whole branch."""

import re
from pathlib import Path

import pytest

from cortex.base import token_count
from cortex.code.answers.questions import AssessImpact, FindCallers, FindTests
from cortex.code.answers.results import CallReport
from cortex.code.answers.text import format_answer
from cortex.code.sessions.jobs import StartSession
from cortex.errors import Invalid, NotFound
from repositories import Repository

NAMES = ("pay", "ship", "tax")
SHOP = {f"{name}.py": f"def {name}(): pass\n" for name in NAMES} | {
    f"test_{name}.py": f"import {name}\ndef test_{name}(): {name}.{name}()\n" for name in NAMES
}
SITE = "from flask import Flask\napp = Flask(__name__)\n@app.route('/badge')\ndef badge(): pass\n"
OTHER_REQUESTS = "".join(f"def test_other_{number}(client): client.get('/other')\n" for number in range(12))


def edit(repository: Repository, name: str) -> Repository:
    return repository.write({f"{name}.py": f"def {name}(): return 1\n"})


def list_names(report: CallReport) -> list[str]:
    return [test.name for test in report.tests or ()]


def format_text(report: CallReport) -> str:
    return "\n".join(format_answer(report))


def read_advice(report: CallReport, argument: str) -> str:
    return str(re.findall(rf"set {argument} to (\S+)\.\n", format_text(report))[0])


@pytest.mark.parametrize("count", [20, 100, 130])
def test_brief_text_says_how_to_list_all_tests(repository: Repository, count: int) -> None:
    tests = "".join(f"def test_case_{number}(): pay.pay()\n" for number in range(count))
    report = repository.write(SHOP | {"test_pay.py": f"import pay\n{tests}"}).ask(FindTests(name="pay.py:pay"))
    full = repository.ask(FindTests(name="pay.py:pay", limit=int(read_advice(report, "the limit"))))

    assert token_count.count(format_text(report)) < 200
    assert len(list_names(report)) == min(count, 100)
    assert format_text(full).count("test_case_") == count


def test_nearest_tests_come_first_and_guesses_last(repository: Repository) -> None:
    files = {
        "cart.py": "class Cart:\n    def refund(self): pass\ndef cancel(): Cart().refund()\n",
        "test_a.py": "def test_guess(thing): thing.refund()\n",
        "test_b.py": "import cart\ndef test_far(): cart.cancel()\ndef test_direct(): cart.Cart().refund()\n",
        "test_c.py": "import cart\ndef helper(): cart.Cart().refund()\ndef test_refund(): helper()\n",
    }
    report = repository.write(files).ask(FindTests(name="Cart.refund"))

    assert list_names(report) == ["test_refund", "test_direct", "test_far", "test_guess"]


@pytest.mark.parametrize(
    "tests",
    [
        "class TestIt:\n    def get(self): self.client.get('/badge')\n    def test_it(self): self.get()\n",
        (
            "class Base:\n    def get(self): self.client.get('/badge')\nclass TestIt(Base):\n"
            "    def test_it(self): self.get()\n    def test_not(self): self.client.get('/other')\n"
        ),
        (
            "class Page:\n    def get(self): self.client.get('/badge')\n"
            "@pytest.fixture\ndef page(): return wrap(Page())\ndef test_it(page): page.get()\n"
        ),
        "def get(client): client.get('/badge')\ndef test_it(client): get(client)\n",
    ],
    ids=["method", "inherited", "page object", "function"],
)
def test_helper_named_get_selects_only_its_users(repository: Repository, tests: str) -> None:
    repository.write({"app.py": SITE, "test_badge.py": tests, "test_other.py": OTHER_REQUESTS})
    report = repository.ask(FindTests(name="badge"))

    assert list_names(report) == ["test_it"]
    assert report.wider_commands == []


def test_production_code_does_not_call_the_helper_of_a_test_class(repository: Repository) -> None:
    tests = "import pay\nclass TestPay:\n    def get(self): pay.pay()\n    def test_it(self): self.get()\n"
    repository.write(SHOP | {"test_pay.py": tests, "tax.py": "def tax(): load_rates().get()\n"})

    assert list_names(repository.ask(FindTests(name="pay.py:pay"))) == ["test_it"]


def test_common_method_name_selects_only_related_test_files(repository: Repository) -> None:
    files = {
        "cache.py": "class Cache:\n    def get(self, key): pass\n",
        "test_typed.py": "from cache import Cache\ndef test_typed(): Cache().get(1)\n",
        "test_untyped.py": "def test_untyped(cache): cache.get(1)\n",
        "test_other.py": OTHER_REQUESTS,
    }
    report = repository.write(files).ask(FindTests(name="Cache.get"))

    assert list_names(report) == ["test_typed", "test_untyped"]
    assert "Tests may be missing: left out 12 tests" in format_text(report)


@pytest.mark.parametrize(
    ("user", "kind", "is_reason"),
    [
        ("@app.before_request\ndef user(): Meter().bump()", "request hook", True),
        ("@app.before_request\ndef user(thing): thing.bump()", "request hook", False),
        ("@shared_task\ndef user(): Meter().bump()", "task", False),
        ("@app.route('/untested')\ndef user(): Meter().bump()", "route", False),
    ],
)
def test_whole_suite_needs_a_reason(repository: Repository, user: str, kind: str, *, is_reason: bool) -> None:
    files = {
        "app.py": f"{SITE}class Meter:\n    def bump(self): pass\n{user}\n",
        "test_app.py": "import app\ndef test_it(): app.Meter().bump()\n",
    }
    text = format_text(repository.write(files).ask(FindTests(name="bump")))

    assert f"Tests may be missing, because the search could not follow app.py:user ({kind})" in text
    assert ("whole suite" in text) == is_reason


def test_committed_branch_is_compared_with_its_merge_base(repository: Repository) -> None:
    branch = repository.write(SHOP).commit().add_worktree("feature")
    edit(repository, "tax").commit()
    edit(branch, "pay").commit().write({"notes.txt": "Not code"})
    report = branch.ask(FindTests())
    assert format_answer(report)[0] == "Changes since main: pay.py:pay (body)"
    assert list_names(report) == ["test_pay"]
    assert branch.ask(AssessImpact()).commands == report.commands

    report = edit(branch, "ship").ask(FindTests())
    whole = branch.ask(FindCallers(mode="tests", since=read_advice(report, "since")))

    assert list_names(report) == ["test_ship"]
    assert list_names(whole) == ["test_pay", "test_ship"]
    assert list_names(branch.ask(FindTests(since="HEAD"))) == ["test_ship"]


@pytest.mark.parametrize("globs", [[], ["*pay.py"]])
def test_work_session_is_compared_with_its_target(repository: Repository, globs: list[str]) -> None:
    repository.write(SHOP).commit().git("switch", "-qc", "release")
    edit(repository, "tax").commit()
    session = repository.ask(StartSession(name="task", write=globs, read=globs)).session
    report = edit(Repository(Path(str(session.folder)), repository.home), "pay").commit().ask(FindTests())

    assert format_answer(report)[0] == "Changes since release: pay.py:pay (body)"
    assert list_names(report) == ["test_pay"]


def test_default_branch_is_compared_with_its_remote(repository: Repository) -> None:
    edit(repository.write(SHOP).commit(), "pay").commit()
    since = read_advice(repository.ask(FindTests()), "since")
    assert list_names(repository.ask(FindTests(since=since))) == ["test_pay"]

    repository.git("remote", "add", "origin", str(repository.root))
    repository.git("fetch", "-q", "origin")
    report = edit(repository, "ship").commit().ask(FindTests())

    assert report.since == "origin/main"
    assert list_names(report) == ["test_ship"]


def test_unusable_base_is_refused(repository: Repository) -> None:
    repository.write(SHOP).commit().git("checkout", "-q", "--orphan", "unrelated")
    edit(repository, "pay").commit()

    with pytest.raises(NotFound, match="unknown revision"):
        repository.ask(FindTests(since="--all"))
    with pytest.raises(Invalid, match="shares no commit"):
        repository.ask(FindTests(since="main"))
    with pytest.raises(Invalid, match="cannot be used together"):
        repository.ask(FindTests(name="pay", since="main"))


def test_common_file_name_selects_only_its_own_test_file(repository: Repository) -> None:
    files = {f"src/part{number}/index.test.ts": "test('works', () => {})" for number in range(12)}
    repository.write(files | {"src/view/index.ts": "export function draw() {}"})
    assert list_names(repository.ask(FindTests(name="draw"))) == []

    repository.write({"src/view/index.test.tsx": "test('works', () => {})"})

    assert list_names(repository.ask(FindTests(name="draw"))) == ["index.test.tsx"]


@pytest.mark.parametrize("site", ["", SITE], ids=["library", "web"])
@pytest.mark.parametrize(
    ("helper", "use"),
    [
        ("login", "def test_it(self): flow(self)\ndef flow(actor): actor.login()"),
        ("login", "def test_it(self, api): api.login()\n@pytest.fixture\ndef api(): return TestPay()"),
        ("notify", "def test_it(self): bus.emit(self)"),
        ("place_order", "def test_it(self): find_actor().place_order()"),
    ],
)
def test_helper_is_followed_when_its_object_is_passed_on(
    repository: Repository, site: str, helper: str, use: str
) -> None:
    tests = f"import bus, pay\nclass TestPay:\n    def {helper}(self): pay.pay()\n"
    tests += f"    def test_own(self): self.{helper}()\n    {use}\n"
    repository.write(SHOP | {"app.py": site, "bus.py": "def emit(listener): listener.notify()", "test_pay.py": tests})

    assert list_names(repository.ask(FindTests(name="pay.py:pay"))) == ["test_own", "test_it"]


def test_many_doubtful_users_of_a_helper_are_left_out_with_a_warning(repository: Repository) -> None:
    tests = "class TestIt:\n    def get(self): self.client.get('/badge')\n    def test_it(self): self.get()\n"
    others = OTHER_REQUESTS.replace("client", "api")
    repository.write({"app.py": SITE, "test_badge.py": tests, "test_other.py": others})
    report = repository.ask(FindTests(name="badge"))

    assert list_names(report) == ["test_it"]
    assert "Tests may be missing" in format_text(report)


def test_fixture_is_followed_through_an_attribute_of_the_test_class(repository: Repository) -> None:
    fixture = "import pay, pytest\n@pytest.fixture\ndef shop(request): request.cls.shop = pay.pay()\n"
    tests = "".join(f"    def test_{number}(self): self.shop.open()\n" for number in range(12))
    tests = f"@pytest.mark.usefixtures('shop')\nclass TestShop:\n{tests}"
    repository.write(SHOP | {"app.py": SITE, "conftest.py": fixture, "test_shop.py": tests})

    assert repository.ask(FindTests(name="pay.py:pay")).tests_total == 13


def test_filter_is_followed_through_the_request_context(repository: Repository) -> None:
    site = f"from flask import g\n{SITE.replace('pass', 'g.filter.apply()')}class Filter:\n    def apply(self): pass\n"
    tests = "import app\ndef test_direct(): app.Filter().apply()\ndef test_page(client): client.get('/badge')\n"
    repository.write({"app.py": site, "test_app.py": tests})

    assert list_names(repository.ask(FindTests(name="Filter.apply"))) == ["test_direct", "test_page"]


def test_extended_url_may_be_set_further_down(repository: Repository) -> None:
    tests = (
        "class TestOther:\n    def setUp(self): self.url = '/other'\nclass TestBadge:\n"
        "    def test_it(self): self.url = self.url + '/new'; self.client.get(self.url)\n"
        "    def setUp(self): self.url = '/badge'\n"
    )
    repository.write({"app.py": SITE.replace("/badge", "/badge/new"), "test_pages.py": tests})

    assert list_names(repository.ask(FindTests(name="badge"))) == ["test_it"]


def test_submodule_replaces_a_name_from_an_earlier_wildcard_import(repository: Repository) -> None:
    files = {
        "views/__init__.py": "from .assets import *\nfrom .settings import *\nfrom .health import *\n",
        "views/assets.py": "from django.conf import settings\n",
        "views/settings.py": "def export(): pass\n",
        "views/health.py": "def health(): pass\n",
        "test_pages.py": "import views\ndef test_it(): views.settings.export(); views.health()\n",
    }
    repository.write(files)

    assert list_names(repository.ask(FindTests(name="export"))) == ["test_it"]
    assert list_names(repository.ask(FindTests(name="views/health.py:health"))) == ["test_it"]


def test_shallow_clone_says_how_to_include_the_branch(repository: Repository, tmp_path: Path) -> None:
    edit(repository.write(SHOP).commit().add_worktree("feature"), "pay").commit()
    folder = tmp_path / "shallow"
    repository.git("clone", "-q", "--depth=1", "--no-single-branch", "-bfeature", repository.root.as_uri(), str(folder))
    clone = Repository(folder, repository.home)
    with pytest.raises(NotFound) as refusal:
        clone.ask(FindTests(since="HEAD~1"))
    [advice] = re.findall(r"`git (.+)`", format_text(clone.ask(FindTests())))
    assert advice in str(refusal.value.hint)

    clone.git(*advice.split())

    assert list_names(clone.ask(FindTests())) == ["test_pay"]
    assert list_names(clone.ask(FindTests(since="HEAD~1"))) == ["test_pay"]


def test_script_that_maintains_tests_is_not_run(repository: Repository) -> None:
    files = {
        "pay.js": "export function pay() {}\n",
        "scripts/rebuild_specs.js": "import { pay } from '../pay.js'\npay()\n",
        "scripts/pay.test.js": "import { pay } from '../pay.js'\npay()\n",
    }

    report = repository.write(files).ask(FindTests(name="pay"))

    assert [test.path for test in report.tests] == ["scripts/pay.test.js"]
