"""`tests` follows URLs, templates and commands in web applications, and says where it cannot."""

from collections.abc import Iterator

import pytest

from cortex.code.answers.questions import AssessImpact, FindTests
from cortex.code.answers.text import format_answer
from repositories import CodeHome, Repository

DJANGO = {
    "manage.py": "import django\n",
    "config/__init__.py": "",
    "config/settings.py": 'MIDDLEWARE = ["shop.hooks.timing"]\n',
    "config/urls.py": """from django.urls import include, path
from shop.api import router
urlpatterns = [path("shop/", include("shop.urls")), path("blog/", include("blog.urls"))]
urlpatterns += [path("api/", include([path("v1/", include(router.urls))]))]
""",
    "blog/__init__.py": "",
    "blog/urls.py": """from django.urls import path
def posts(request): pass
app_name = "blog"
urlpatterns = [path("", posts, name="index")]
""",
    "shop/__init__.py": "",
    "shop/urls.py": r"""from django.contrib.auth.decorators import login_required
from django.urls import path, re_path
from . import views
app_name = "shop"
urlpatterns = [
    path("", views.index, name="index"),
    path("item/<int:pk>/", login_required(views.item), name="item"),
    re_path(r"^year/(?P<year>[0-9]{4})/$", views.archive),
    path(
        "order/",
        views.OrderView.as_view(),
        name="order",
    ),
    path("old/", views.moved),
    path("confirm/<token>/", views.confirm),
]
""",
    "shop/views.py": """from django import forms
from django.shortcuts import redirect, render
from django.views.generic import FormView
def count_visit(): pass
def index(request): count_visit()
def item(request, pk): return render(request, "shop/item.html")
def archive(request, year): pass
def moved(request): return redirect("shop:index")
def confirm(request, token): count_visit()
class OrderForm(forms.Form):
    def clean_amount(self): pass
class OrderView(FormView):
    form_class = OrderForm
    def delete(self, request): pass
""",
    "shop/models.py": "from django.db import models\nclass Item(models.Model):\n    def gross(self): pass\n",
    "shop/templates/shop/item.html": '{% include "shop/price.html" %}',
    "shop/templates/shop/price.html": "{{ item.gross|euro }}",
    "shop/templates/404.html": "{% apologize %}",
    "shop/templatetags/money.py": """@register.filter(name="euro")
def format_euro(value): pass
@register.simple_tag
def apologize(): pass
""",
    "shop/api.py": """from rest_framework import routers, viewsets
class Items(viewsets.ModelViewSet):
    queryset = Item.objects.all()
    def list(self, request): pass
    def destroy(self, request, pk): pass
    @action(detail=True, methods=["post"])
    def mark_sold(self, request, pk): pass
router = routers.DefaultRouter()
router.register("items", Items)
""",
    "shop/hooks.py": """def timing(get_response): pass
@receiver(post_save)
def on_save(sender): pass
@shared_task
def send_digest(): pass
""",
    "shop/management/commands/restock.py": "class Command(BaseCommand):\n    def handle(self): pass\n",
    "shop/management/commands/purge.py": "class Command(BaseCommand):\n    def handle(self): pass\n",
    "shop/tests_pages.py": """from django.test import TestCase
class Pages(TestCase):
    def open_item(self, pk): return self.client.get(f"/shop/item/{pk}/?full=1")
    def test_index(self): self.client.get(reverse("shop:index"))
    def test_blog(self): self.client.get(reverse("blog:index"))
    def test_item(self): self.open_item(1)
    def test_archive(self): self.client.get("/shop/year/%d/" % year)
    def test_followed(self): self.client.get("/shop/old/", follow=True)
    def test_moved(self): self.client.get("/shop/old/")
    def test_order_page(self): self.client.get("/shop/order/")
    def test_restock(self): call_command("restock")
class Orders(TestCase):
    def setUp(self): self.url = reverse("shop:order")
    def test_cancel(self): self.client.delete(self.url)
class Api(TestCase):
    def test_list(self): self.client.get("/api/v1/items/")
    def test_destroy(self): self.client.delete("{}{}/".format(reverse("item-list"), pk))
    def test_sold(self): self.client.post(reverse("item-mark-sold", args=[1]))
""",
}
FLASK = {
    "app/__init__.py": """from flask import Flask
from app import users
def create_app():
    app = Flask(__name__)
    app.register_blueprint(users.bp, url_prefix="/people")
    app.add_url_rule("/notes", view_func=users.Notes.as_view("notes"))
    @app.route("/health")
    def health(): pass
    return app
""",
    "app/users.py": """from flask import Blueprint, g
from flask.views import MethodView
bp = Blueprint("users", __name__, url_prefix="/users")
def guarded(view):
    def check(): return view()
    return check
@bp.route("/<name>")
@guarded
def show(name): pass
@bp.route("/<name>", methods=["POST"])
@guarded
def rename(name): pass
@bp.get("/me")
def profile(): g.account.describe()
class Account:
    def describe(self): pass
@bp.before_request
def load_user(): pass
@bp.cli.command("add-user")
def add(): pass
class Notes(MethodView):
    def get(self): pass
    def post(self): pass
class Tags(Resource):
    def put(self, name): pass
api = Api(bp)
api.add_resource(Tags, "/<name>/tags")
""",
    "tests/conftest.py": "from app import create_app\n@pytest.fixture\ndef client(): return create_app()\n",
    "tests/test_app.py": """import pytest
def test_show(client): client.get("/people/" + name)
def test_rename(client): client.post("/people/ann")
def test_me(client): client.get("/people/me")
def test_named(client): client.get(url_for("users.profile"))
def test_read(client): client.get("/notes")
def test_write(client): client.post("/notes")
def test_tags(client): client.put("/people/ann/tags")
def test_add(runner): runner.invoke(args=["users", "add-user"])
@pytest.mark.parametrize("url", ["/health"])
def test_health(client, url): client.get(url)
""",
}
FASTAPI = {
    "app/__init__.py": "",
    "app/config.py": 'class Settings:\n    PREFIX: str = "/api/v1"\nsettings = Settings()\n',
    "app/main.py": """from fastapi import FastAPI
from app import books
from app.config import settings
from app.shelves import router as shelf_router
app = FastAPI()
app.include_router(books.router, prefix=settings.PREFIX)
app.include_router(shelf_router, prefix=read_prefix())
@app.middleware("http")
async def add_header(request, call_next): pass
""",
    "app/books.py": """from fastapi import APIRouter, Depends
router = APIRouter(prefix="/books")
def find_user(): pass
def open_database(): pass
User = Annotated[str, Depends(find_user)]
class Book(BaseModel):
    @field_validator("title")
    def check_title(cls, title): pass
@router.get("/{book_id}")
async def read_book(book_id: int, db=Depends(open_database)): pass
@router.post("/")
async def add_book(book: Book, user: User): pass
""",
    "app/shelves.py": 'router = APIRouter(prefix="/shelves")\n@router.get("/{name:path}")\ndef read_shelf(name): pass\n',
    "tests/test_api.py": """from app.config import settings
BOOKS = f"{settings.PREFIX}/books"
def test_read(client): client.get(f"{BOOKS}/{book.id}")
def test_add(client): client.post("/api/v1/books/")
def test_with_base_url(client): client.get("/books/1")
def test_shelf(client): client.get("http://testserver/v2/shelves/top/left")
""",
}

Sites = dict[str, Repository]


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    with CodeHome(tmp_path_factory.mktemp("home"), code_deadline_ms=120_000) as home:
        projects = {"django": DJANGO, "flask": FLASK, "fastapi": FASTAPI}
        yield {name: Repository(tmp_path_factory.mktemp(name), home).write(files) for name, files in projects.items()}


@pytest.mark.parametrize(
    ("site", "name", "expected"),
    [
        ("django", "index", "followed index"),
        ("django", "posts", "blog"),
        ("django", "item", "item"),
        ("django", "archive", "archive"),
        ("django", "OrderView.delete", "cancel"),
        ("django", "clean_amount", "cancel order_page"),
        ("django", "gross", "item"),
        ("django", "format_euro", "item"),
        ("django", "Items.list", "list"),
        ("django", "Items.destroy", "destroy"),
        ("django", "mark_sold", "sold"),
        ("django", "shop/management/commands/restock.py:Command.handle", "restock"),
        ("flask", "show", "show"),
        ("flask", "rename", "rename"),
        ("flask", "profile", "me named"),
        ("flask", "describe", "me named"),
        ("flask", "guarded.check", "rename show"),
        ("flask", "Notes.post", "write"),
        ("flask", "Tags.put", "tags"),
        ("flask", "health", "health"),
        ("flask", "add", "add"),
        ("fastapi", "read_book", "read with_base_url"),
        ("fastapi", "open_database", "read with_base_url"),
        ("fastapi", "find_user", "add read"),
        ("fastapi", "check_title", "add read"),
        ("fastapi", "read_shelf", "shelf"),
    ],
)
def test_finds_tests_through_the_framework(sites: Sites, site: str, name: str, expected: str) -> None:
    report = sites[site].ask(FindTests(name=name))

    assert expected.split() == sorted(test.name.removeprefix("test_") for test in report.tests)
    assert all(test.name in report.commands[0] for test in report.tests)
    assert report.wider_commands == []
    assert report.commands == sites[site].ask(AssessImpact(name=name)).commands


@pytest.mark.parametrize(
    ("site", "name", "kind"),
    [
        ("django", "confirm", "route"),
        ("django", "timing", "setting"),
        ("django", "on_save", "signal handler"),
        ("django", "send_digest", "task"),
        ("django", "apologize", "template"),
        ("django", "shop/management/commands/purge.py:Command.handle", "command"),
        ("flask", "load_user", "request hook"),
        ("fastapi", "add_header", "middleware"),
    ],
)
def test_unfollowed_entry_point_runs_the_whole_suite(sites: Sites, site: str, name: str, kind: str) -> None:
    report = sites[site].ask(FindTests(name=name))

    assert report.commands == ["python manage.py test" if site == "django" else "python -m pytest"]
    assert any("could not follow" in note and f"({kind})" in note for note in report.notes)


def test_partly_followed_code_gets_both_commands(repository: Repository) -> None:
    tests = "class Links(TestCase):\n    def test_link(self): self.client.get(read_link(outbox[0]))\n"
    repository.write(DJANGO | {"shop/test_links.py": tests})
    text = "\n".join(format_answer(repository.ask(FindTests(name="count_visit"))))

    assert "shop.tests_pages.Pages.test_index\nTo be sure, run the whole suite: python manage.py test\n" in text
    assert "could not follow shop/views.py:confirm (route)" in text


def test_one_unfollowed_change_widens_the_command(repository: Repository) -> None:
    repository.write(DJANGO).commit()
    views = DJANGO["shop/views.py"].replace("year): pass", "year): return 1")
    repository.write({"shop/views.py": views})
    assert repository.ask(FindTests()).commands == ["python manage.py test shop.tests_pages.Pages.test_archive"]

    repository.write({"shop/views.py": views.replace("token): count_visit()", "token): pass")})

    assert repository.ask(FindTests()).commands == ["python manage.py test"]


@pytest.mark.parametrize(
    ("path", "old", "new"),
    [("shop/urls.py", "^year/", "^years/"), ("shop/views.py", "def delete(self, request): pass", "pass")],
)
def test_changed_routes_and_removed_handlers_run_the_suite(
    repository: Repository, path: str, old: str, new: str
) -> None:
    repository.write(DJANGO).commit()
    repository.write({path: DJANGO[path].replace(old, new)})

    assert repository.ask(FindTests()).commands == ["python manage.py test"]


def test_inherited_tests_use_the_url_of_their_subclass(repository: Repository) -> None:
    tests = """from django.test import TestCase
class Checks:
    url = None
    def test_opens(self): self.client.get(self.url)
class Confirms(Checks, TestCase):
    url = "/shop/confirm/abc/"
class Archives(Checks, TestCase):
    url = "/shop/year/2020/"
"""
    report = repository.write(DJANGO | {"shop/test_more.py": tests}).ask(FindTests(name="confirm"))

    assert report.commands == ["python manage.py test shop.test_more.Confirms"]


def test_helper_class_does_not_make_django_tests_need_pytest(repository: Repository) -> None:
    tests = """from django.test import TestCase
class TestBase:
    class PageTestCase(TestCase):
        def test_opens(self): self.client.get("/shop/confirm/abc/")
class Confirms(TestBase.PageTestCase): pass
"""
    report = repository.write(DJANGO | {"shop/tests.py": tests}).ask(FindTests(name="confirm"))

    assert report.commands == ["python manage.py test shop.tests"]


def test_django_command_has_the_options_of_the_projects_scripts(repository: Repository) -> None:
    script = "test:\n\tpython manage.py test --settings=config.ci \\\n --exclude-tag browser\n"
    report = repository.write(DJANGO | {"Makefile": script, "config/ci.py": ""}).ask(FindTests(name="on_save"))

    assert report.commands == ["python manage.py test --settings=config.ci --exclude-tag=browser"]
    assert any("skips the tests with these tags: browser" in note for note in report.notes)


def test_a_few_tests_of_a_large_file_are_named(repository: Repository) -> None:
    tests = "".join(f"def test_{n}(client): client.get('/{'health' if n < 10 else 'notes'}')\n" for n in range(50))
    repository.write(FLASK | {"tests/test_app.py": tests})

    assert repository.ask(FindTests(name="health")).commands[0].count("::") == 10
    assert repository.ask(FindTests(name="Notes.get")).commands == ["python -m pytest tests/test_app.py"]


def test_command_outside_a_web_application_gets_the_wider_command(repository: Repository) -> None:
    files = {"tool.py": "def load(): pass\n@cli.command()\ndef sync(): load()\n", "test_cli.py": "def test_it(): pass"}
    report = repository.write(files).ask(FindTests(name="load"))

    assert report.commands == ["python -m pytest"]
    assert any("tool.py:sync (command)" in note for note in report.notes)


@pytest.mark.parametrize("path", ["shop/templates/shop/item.html", "shop/templates/shop/price.html"])
def test_template_selects_the_tests_of_its_views(repository: Repository, path: str) -> None:
    expected = ["python manage.py test shop.tests_pages.Pages.test_item"]
    repository.write(DJANGO).commit()
    assert repository.ask(FindTests(name=path)).commands == expected

    repository.write({path: "<h1 id='top'>{{ broken </h1>", "docs/index.html": "{{ title }}"})
    assert f"Run from the root: {expected[0]}" in format_answer(repository.ask(AssessImpact()))

    (repository.root / path).unlink()
    assert repository.write({}).ask(FindTests()).commands == expected


def test_template_without_a_view_widens_the_command(repository: Repository) -> None:
    repository.write(DJANGO).commit()
    repository.write({"shop/templates/404.html": "Sorry", "shop/templates/shop/item.html": "Item"})
    report = repository.ask(FindTests())

    assert report.commands == ["python manage.py test"]
    assert any("404.html (template)" in note for note in report.notes)


def test_route_may_name_its_template(repository: Repository) -> None:
    urls = DJANGO["blog/urls.py"].replace('"", posts', '"", TemplateView.as_view(template_name="blog.html")')
    repository.write(DJANGO | {"blog/urls.py": urls, "blog/templates/blog.html": "Blog"})

    assert repository.ask(FindTests(name="blog.html")).commands[0].endswith("Pages.test_blog")


def test_template_of_another_language_runs_the_suite(repository: Repository) -> None:
    tests = 'package site\nimport "testing"\nfunc TestPage(t *testing.T) {}\n'
    repository.write({"go.mod": "module site\n", "site_test.go": tests}).commit()

    assert repository.write({"page.tmpl": "{{ .Title }}"}).ask(FindTests()).commands[0].startswith("go test")


@pytest.mark.parametrize(
    ("code", "is_named"),
    [
        ("client.get(response.headers['Location'])", True),
        ("url = read_link(outbox[0]); client.get(url)", True),
        ("client.get(f'{response.location}?page=2')", True),
        ("url = response.location; url += '?page=2'; client.get(url)", True),
        ("url = '/notes'; url = url + '?page=2'; url += '&all=1'; client.get(url)", False),
        ("client.post(response.location)", False),
        ("client.get(client.get('/health').location)", False),
    ],
)
def test_computed_url_adds_a_warning(repository: Repository, code: str, *, is_named: bool) -> None:
    repository.write(FLASK | {"tests/test_links.py": f"def test_link(client): {code}"})
    report = repository.ask(FindTests(name="health"))

    assert "::test_health" in report.commands[0]
    assert report.wider_commands == []
    assert is_named == any("test_link (computed URL)" in note for note in report.notes)


def test_unrelated_tests_stay_out_of_the_command(repository: Repository) -> None:
    tests = """from django.test import TestCase
class Base(TestCase): pass
class Confirms(Base):
    @classmethod
    def setUpClass(cls):
        super(Confirms, cls).setUpClass()
        cls.client.get("/shop/confirm/abc/")
    def test_it(self): pass
class Others(Base):
    @classmethod
    def setUpClass(cls): super(Others, cls).setUpClass()
    def test_it(self): responses.get(remote + "/shop/confirm/abc/")
"""
    report = repository.write(DJANGO | {"shop/tests.py": tests}).ask(FindTests(name="confirm"))

    assert report.commands == ["python manage.py test shop.tests.Confirms.test_it"]


def test_command_may_be_named_in_a_variable(repository: Repository) -> None:
    tests = "def test_all():\n    arguments = ('restock', '--all')\n    call_command(*arguments)\n"
    repository.write(DJANGO | {"shop/tests.py": tests})
    report = repository.ask(FindTests(name="shop/management/commands/restock.py:Command.handle"))

    assert {test.name for test in report.tests} == {"test_all", "test_restock"}


def test_method_of_a_user_model_selects_only_its_callers(repository: Repository) -> None:
    files = {
        "shop/people.py": "from django.contrib.auth.models import AbstractUser\n"
        "class User(AbstractUser):\n    def archive(self): pass\n",
        "shop/views.py": DJANGO["shop/views.py"].replace("year): pass", "year): request.user.archive()"),
        "shop/tests.py": "from shop.people import User\ndef test_user(): User()\n",
    }
    report = repository.write(DJANGO | files).ask(FindTests(name="User.archive"))

    assert [test.name for test in report.tests] == ["test_archive"]
