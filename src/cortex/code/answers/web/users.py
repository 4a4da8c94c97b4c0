"""The users of a symbol in a web application, including those that only the framework connects to it."""

import posixpath
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.answers.common_names import drop_other_receivers, is_test_helper
from cortex.code.answers.entry_points import AMBIENT_KINDS, COMPUTED_URL, UNCALLED, OpenEntry, classify_entry
from cortex.code.answers.inquiry import Inquiry, make_file_unit_id
from cortex.code.answers.results import Sureness
from cortex.code.answers.steps import GUESSES_FOLLOWED_MAX, UnitStep, merge_edges
from cortex.code.answers.text_search import find_files, find_lines
from cortex.code.answers.web.patterns import UrlFit
from cortex.code.answers.web.routes import WebRoute
from cortex.code.answers.web.views import ViewFinder, find_unit_at, read_code
from cortex.code.resolve.edges import CodeEdge
from cortex.code.testing import is_fixture, is_test_case, is_test_code, is_test_file
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, VARIABLE_KINDS, UnitId

_FRAMEWORKS = ("django", "flask", "fastapi", "starlette", "quart")
_SETUP = re.compile(r"(?i)(async)?(set_?up|tear_?down)_?(class|method|testdata)?")
# Methods that frameworks call, even if the project calls them too.
_HOOK = re.compile(
    r"(clean|validate|perform|to|form|filter|process)(_\w+)?|has_\w*permission|dispatch|handle|render"
    r"|get_(queryset|object|context\w*|form\w*|serializer\w*|initial|\w+_url)"
)
_HOOK_DECORATOR = re.compile(r"\.setter|validat|serializer|computed_field|(pre|post)_(load|dump)")
_DJANGO_HOOK = re.compile(
    r"save|create|update|delete|has_\w*perms?|\w+_password|get_(\w*name|\w+_permissions|session_\w+)"
    r"|is_(active|staff|superuser|authenticated|anonymous)"
)
_INVOCATION = re.compile(r"(command|invoke)\w*\(")
_CONTEXT_OBJECT = r"\b(?:current_user|objects|query|(?:g|request|state|current_app)\.\w+)(?:\.\w+)?"
_CONTEXT_FORM = r"\b(?:g|request|state|current_app)\.(?!user)[a-z]\w*"
_FORM_MEMBER = re.compile(r"(Form|Serializer|Schema|Filter|View|ViewSet|Meta)\.\w+$")
_MODEL_BASES = ("Model", "Base", "Query", "QuerySet", "AbstractUser", "AbstractBaseUser")
_PLAIN_BASES = frozenset({"object", "ABC", "Generic", "Protocol", "NamedTuple", "Enum", "Exception"})

_TEMPLATE = re.compile(r"(^|/)(templates|jinja2)/.*\.(txt|xml|md|js|json|css|svg|eml)$|\.(html?|j2|jinja2?)$")
# The templates of any language. A page outside such a folder may be mere documentation.
_ANY_TEMPLATE = re.compile(
    r"(^|/)(templates|jinja2|views)/.*\.(html?|txt|xml|eml)$"
    r"|\.(j2|jinja2?|mako|erb|haml|slim|ejs|pug|hbs|njk|twig|tmpl|gohtml|cshtml|jsp|ftl)$"
)
_FOLDER = re.compile(r"(?:^|/)(?:templates|jinja2)/(.*)")
_TAG = re.compile(r"\{[{%](?:(?!\{[{%]).)*?[%}]\}", re.DOTALL)
_STRING = re.compile(r"""["']([^"'\n]*)["']""")
_NAME = re.compile(r"\.?[^\W\d]\w*")


class SymbolUsers(NamedTuple):
    """The steps to a symbol's users, and the entry points behind which it may have more."""

    steps: list[UnitStep]
    entries: list[OpenEntry]


class WebUsers:
    """Finds users through URLs, templates, commands, and the classes that frameworks drive, for one query."""

    def __init__(self, inquiry: Inquiry) -> None:
        self._inquiry = inquiry

    def covers(self, unit: UnitId) -> bool:
        return unit.path.endswith(".py") and unit.ordinal != MODULE_UNIT and bool(self._frameworks)

    def is_template(self, path: str) -> bool:
        return not path.endswith(".py") and is_template(self._inquiry, path, is_python_site=bool(self._frameworks))

    def list_renderers(self, template: UnitId) -> SymbolUsers:
        """List the code that renders a template, or one that includes or extends it."""
        users = SymbolUsers([], [])
        if self._frameworks:
            self._add_renderers(template, self._templates.add_includers([template.path]), users)
        if not users.steps and not users.entries:
            users.entries.append(OpenEntry("template", template.path, is_ambient=True))
        return users

    def list_users(self, unit_id: UnitId, edges: Sequence[CodeEdge]) -> SymbolUsers:
        """Turn the resolver's edges into steps, and add the users that have no edge."""
        inquiry = self._inquiry
        unit = inquiry.get_unit(unit_id)
        address = inquiry.locate(unit_id).address
        users = SymbolUsers(self._convert_edges(unit_id, edges), [])
        is_common = sum(step.is_guess for step in users.steps) > GUESSES_FOLLOWED_MAX
        if is_test_code(unit_id.path):
            if is_common:
                # The tests that get such an object or function are found through its class or its fixture.
                users.steps[:] = [step for step in users.steps if not step.is_guess]
                users.entries.append(OpenEntry("common name", address))
                if unit.parent:
                    self._add_owner(unit_id, users)
            self._add_test_users(unit_id, users)
            return users
        kind = classify_entry(unit_id.path, unit)
        is_followed = False
        if routes := self._views.list_routes(unit_id):
            kind = "route"
            # `client.get` and `session.delete` are not calls of a view with that name.
            users.steps[:] = [step for step in users.steps if not step.is_guess and not self._is_wrapper(step)]
            is_followed = self._add_requests(unit_id, routes, users)
        elif kind == "command":
            users.steps.extend(self._find_invocations(unit_id))
            is_followed = any(is_test_code(step.unit.path) for step in users.steps)
        else:
            is_followed = self._add_template_users(unit_id, kind, users) and kind == "template tag"
            self._add_string_users(unit_id, users)
            users.steps.extend(self._find_context_users(unit_id))
            if (is_common and unit.parent) or self._is_run_by_owner(unit_id, users.steps):
                self._add_owner(unit_id, users)
            if is_common:
                users.entries.append(OpenEntry("common name", address))
        if kind and not is_followed:
            users.entries.append(OpenEntry(kind, address, kind in AMBIENT_KINDS))
        elif not users.steps and not users.entries:
            users.entries.append(OpenEntry(UNCALLED, address, bool(unit.decorators)))
        for step in users.steps:
            if step.unit.ordinal == MODULE_UNIT and step.relation != "route" and not is_test_file(step.site):
                is_script = any(
                    line.startswith("if __name__") for line in inquiry.read_lines(step.site)[: step.lines[0]]
                )
                is_ambient = not is_script and not step.is_guess
                users.entries.append(OpenEntry("top-level code", f"{step.site}:{step.lines[0]}", is_ambient))
        best = {step.unit: step for step in sorted(users.steps, key=lambda step: (-step.doubt, not step.is_guess))}
        return SymbolUsers([best[user] for user in sorted(best)], users.entries)

    def inherits_tests(self, unit_id: UnitId) -> bool:
        inquiry = self._inquiry
        if not is_test_code(unit_id.path) or inquiry.get_unit(unit_id).kind != "class" or not self.covers(unit_id):
            return False
        return any(self._list_tests(edge.target) for edge in self._list_bases(unit_id) if edge.target)

    @cached_property
    def _frameworks(self) -> list[str]:
        memo = self._inquiry.view.memo
        if WebUsers not in memo:
            memo[WebUsers] = [name for name in _FRAMEWORKS if _is_imported(self._inquiry, name)]
        return list(memo[WebUsers])

    @cached_property
    def _views(self) -> ViewFinder:
        # Starlette's test client follows redirects by default.
        return ViewFinder(self._inquiry, follows_redirects=bool({"fastapi", "starlette"} & {*self._frameworks}))

    @cached_property
    def _templates(self) -> TemplateTable:
        table: TemplateTable = self._inquiry.view.memo.get(TemplateTable) or TemplateTable(self._inquiry)
        if not self._inquiry.partial:
            self._inquiry.view.memo[TemplateTable] = table
        return table

    def _convert_edges(self, unit_id: UnitId, edges: Sequence[CodeEdge]) -> list[UnitStep]:
        inquiry = self._inquiry
        address = inquiry.locate(unit_id).address
        uses = []
        registrations = []
        for edge in edges:
            if edge.kind in ("import", "type_import") or self._is_own_wrapper(unit_id, edge):
                continue
            if not is_test_code(unit_id.path) and self._views.list_registrations(edge.source.path, edge.line):
                # Registering a view does not run it, so the walk must not go on to all users of the application.
                registrations.append((make_file_unit_id(edge.source.path), edge))
            elif (source := find_unit_at(inquiry, edge.source.path, edge.line)) != unit_id:
                uses.append((source, edge))
        steps = merge_edges(address, uses)
        name = inquiry.get_unit(unit_id).name
        is_specific = "_" in name.strip("_") and not _HOOK.fullmatch(name)
        if any(step.is_guess for step in steps) and is_test_helper(inquiry, unit_id):
            steps = drop_other_receivers(inquiry, unit_id, steps)
            is_specific = True
        elif is_test_code(unit_id.path):
            steps = [step for step in steps if is_test_code(step.site) or not step.is_guess]
        if inquiry.get_unit(unit_id).kind in VARIABLE_KINDS and _FORM_MEMBER.search(address):
            # A form repeats the names of its model's fields. Its own users are found through its class.
            steps = [step for step in steps if not step.is_guess]
        # Models and fixtures are rarely typed, so their methods have many callers that match only by name.
        if is_specific:
            steps = [step._replace(relation="name") if step.is_guess else step for step in steps]
        elif not inquiry.get_unit(unit_id).parent:
            # `reader.parse()` is hardly a call of a top-level function `parse`, unless the file names its module.
            module = _name_module(unit_id.path)
            imported = re.compile(rf"import.*\b{re.escape(module)}\b")
            steps = [step for step in steps if not step.is_guess or imported.search(inquiry.read_text(step.site))]
        return steps + [step._replace(relation="route") for step in merge_edges(address, registrations)]

    def _is_own_wrapper(self, unit_id: UnitId, edge: CodeEdge) -> bool:
        """Check whether a decorator calls the symbol that it wraps. Its other users do not reach that symbol."""
        decorators = {text.partition("(")[0].rpartition(".")[2] for text in self._inquiry.get_unit(unit_id).decorators}
        scopes = self._inquiry.get_unit(edge.source).qualified_name.split(".")
        return edge.certainty != "certain" and not decorators.isdisjoint(scopes)

    def _is_wrapper(self, step: UnitStep) -> bool:
        """Check whether a view is only handed to a decorator's wrapper, whose other users serve other routes."""
        decorators = self._inquiry.get_unit(step.unit).decorators
        return step.relation == "callback" and any("wraps(" in decorator for decorator in decorators)

    def _is_guessed_super_call(self, step: UnitStep) -> bool:
        if step.certainty != "possible":
            return False
        return all("super(" in "".join(self._inquiry.read_lines(step.site)[line - 1 : line]) for line in step.lines)

    def _make_step(self, origin: UnitId, path: str, line: int, relation: str, certainty: Sureness) -> UnitStep:
        via = self._inquiry.locate(origin).address
        return UnitStep(find_unit_at(self._inquiry, path, line), via, certainty, relation, path, [line])

    def _add_requests(self, view: UnitId, routes: Sequence[WebRoute], users: SymbolUsers) -> bool:
        """Add the test code that may request a view. Return whether any certainly does."""
        inquiry = self._inquiry
        requests = sorted(set(self._views.find_requests(routes)))
        for use, fit in requests:
            certainty: Sureness = "certain" if fit == UrlFit.GOOD else "possible"
            users.steps.append(self._make_step(view, use.path, use.line, "url", certainty))
        for use in self._views.list_computed_requests(routes):
            sender = inquiry.locate(find_unit_at(inquiry, use.path, use.line))
            users.entries.append(OpenEntry(COMPUTED_URL, sender.address))
        return any(fit == UrlFit.GOOD for _, fit in requests)

    def _make_member_step(self, origin: UnitId, other: UnitId, certainty: Sureness) -> UnitStep:
        via = self._inquiry.locate(origin).address
        return UnitStep(other, via, certainty, "framework", other.path, [self._inquiry.get_unit(other).name_line])

    def _add_owner(self, member: UnitId, users: SymbolUsers) -> None:
        """Add a step to a member's class, and drop the doubtful steps that the class and its subclasses cover."""
        unit = self._inquiry.get_unit(member)
        owner = UnitId(member.path, unit.parent or MODULE_UNIT)
        steps = [step for step in users.steps if not self._is_guessed_super_call(step)]
        if self._is_form_method(member):
            steps = [step for step in steps if not step.is_guess and step.relation != "dispatch"]
        users.steps[:] = [*steps, self._make_member_step(member, owner, "possible")]

    def _is_form_method(self, member: UnitId) -> bool:
        """Check for a method of a form or a view. Unlike a model, it gets instances only from code that names it."""
        unit = self._inquiry.get_unit(member)
        if unit.kind != "method" or not _FORM_MEMBER.search(unit.qualified_name):
            return False
        return not self._is_model(UnitId(member.path, unit.parent or MODULE_UNIT))

    def _is_model(self, owner: UnitId) -> bool:
        return any(edge.name.endswith(_MODEL_BASES) for edge in self._list_bases(owner) if edge.target is None)

    def _list_tests(self, owner: UnitId) -> list[UnitId]:
        inquiry = self._inquiry
        return [member for member in inquiry.list_members(owner) if is_test_case(owner.path, inquiry.get_unit(member))]

    def _list_bases(self, owner: UnitId) -> list[CodeEdge]:
        inquiry = self._inquiry
        edges = list(inquiry.ask(inquiry.resolver.bases, owner))
        for edge in edges:  # the list grows
            if edge.target:
                edges += [base for base in inquiry.ask(inquiry.resolver.bases, edge.target) if base not in edges]
        return edges

    def _add_test_users(self, unit_id: UnitId, users: SymbolUsers) -> None:
        """Lead from the set-up code and the attributes of a test class to all of its tests."""
        unit = self._inquiry.get_unit(unit_id)
        if unit.kind == "class":
            users.steps.extend(self._make_member_step(unit_id, test, "certain") for test in self._list_tests(unit_id))
        if is_test_case(unit_id.path, unit):
            return
        is_called = unit.kind in CALLABLE_KINDS and users.steps and not _SETUP.fullmatch(unit.name)
        if unit.parent and not is_called:
            # A base class's tests see this member only when they run in this class, and not in its siblings.
            bases = [edge.target for edge in self._list_bases(UnitId(unit_id.path, unit.parent)) if edge.target]
            inherited = {test for base in bases for test in self._list_tests(base)}
            users.steps[:] = [step for step in users.steps if step.unit not in inherited]
            self._add_owner(unit_id, users)
        elif not users.steps and not is_test_file(unit_id.path) and not is_fixture(unit):
            users.entries.append(OpenEntry("test helper", self._inquiry.locate(unit_id).address))

    def _is_run_by_owner(self, unit_id: UnitId, steps: Sequence[UnitStep]) -> bool:
        """Check whether code that uses the enclosing class or function may run a symbol without naming it."""
        inquiry = self._inquiry
        unit = inquiry.get_unit(unit_id)
        if not unit.parent:
            return False
        owner = UnitId(unit_id.path, unit.parent)
        if unit.kind not in CALLABLE_KINDS or inquiry.get_unit(owner).kind != "class" or unit.name.endswith("__"):
            return True
        callers = [step for step in steps if not inquiry.get_unit(step.unit).qualified_name.endswith(f".{unit.name}")]
        if not callers or any(map(_HOOK_DECORATOR.search, unit.decorators)):
            return True
        bases = {edge.name.rpartition(".")[2] for edge in self._list_bases(owner) if edge.target is None}
        if not bases - _PLAIN_BASES and not inquiry.get_unit(owner).name.endswith("Mixin"):
            return False
        if _DJANGO_HOOK.fullmatch(unit.name) and "django" in self._frameworks:
            return True
        if _HOOK.fullmatch(unit.name) or f").{unit.name}(" in read_code(inquiry, unit_id):
            return True
        if self._is_model(owner):
            return False
        return all(step.certainty == "possible" or is_test_code(step.site) for step in callers)

    def _search_code(self, origin: UnitId, word: str, pattern: str, relation: str) -> Iterator[UnitStep]:
        """Yield a step to each match of a pattern in the Python files that have a word."""
        inquiry = self._inquiry
        for path in inquiry.iterate_until_deadline(sorted(find_files(inquiry, [word]))):
            if path.endswith(".py") and "/migrations/" not in path and word in inquiry.read_text(path):
                for line, _ in find_lines(inquiry, path, re.compile(pattern)):
                    if (step := self._make_step(origin, path, line, relation, "possible")).unit != origin:
                        yield step

    def _list_public_names(self, unit_id: UnitId) -> list[str]:
        """List a symbol's name, and the names under which its decorators register it."""
        unit = self._inquiry.get_unit(unit_id)
        return [unit.name, *re.findall(r"""(?:\( ?|name ?= ?)["'](\w[\w-]*)["']""", " ".join(unit.decorators))]

    def _find_invocations(self, command: UnitId) -> Iterator[UnitStep]:
        names = self._list_public_names(command)
        if names == ["Command"]:
            names = [posixpath.basename(command.path).removesuffix(".py")]
        for name in sorted({*names, names[0].replace("_", "-")}):
            pattern = rf"""(?:command|invoke)\([^()]*["']{re.escape(name)}["' ]"""
            yield from self._search_code(command, name, pattern, "command")
            # A test may keep the arguments in a variable, or pass them to a helper.
            for step in self._search_code(command, name, rf"""["']{re.escape(name)}["' ]""", "command"):
                if is_test_code(step.site) and _INVOCATION.search(self._inquiry.read_text(step.site)):
                    yield step

    def _find_context_users(self, unit_id: UnitId) -> Iterator[UnitStep]:
        """Find the uses of a method on an object that a library provides, as in `g.user.name`. They have no edge."""
        unit = self._inquiry.get_unit(unit_id)
        if unit.kind not in ("method", "property") or unit.name in dir(dict) or _HOOK.fullmatch(unit.name):
            return
        is_unique = "_" in unit.name.strip("_") and len(self._inquiry.find_named(unit.name, 2)) == 1
        receiver = "" if is_unique else _CONTEXT_OBJECT
        if not is_unique and self._is_form_method(unit_id):
            receiver = _CONTEXT_FORM  # `objects.create` is not a serializer's `create`
        yield from self._search_code(unit_id, unit.name, rf"{receiver}\.{re.escape(unit.name)}\b", "name")

    def _add_string_users(self, unit_id: UnitId, users: SymbolUsers) -> None:
        """Add the settings that have a symbol's dotted path, and the lists of fields that name a member."""
        inquiry = self._inquiry
        unit = inquiry.get_unit(unit_id)
        name = re.escape(unit.name)
        if unit.kind in ("method", "property"):
            steps = self._search_code(unit_id, unit.name, rf"""["'.]{name}["']""", "name")
            fields = (step for step in steps if inquiry.get_unit(step.unit).kind not in (*CALLABLE_KINDS, "module"))
            for step in fields:
                # `@method_decorator(..., name="dispatch")` names a method of the decorated class itself.
                is_own = "method_decorator(" in inquiry.read_lines(step.site)[step.lines[0] - 1]
                if not is_own and not is_test_code(step.site):
                    users.steps.append(step)
        elif not unit.parent:
            module = re.escape(_name_module(unit_id.path))
            steps = self._search_code(unit_id, unit.name, rf"""{module}[.:]{name}["']""", "name")
            places = [f"{step.site}:{step.lines[0]}" for step in steps if not is_test_file(step.site)]
            users.entries.extend(OpenEntry("setting", place, is_ambient=True) for place in places)

    def _add_template_users(self, unit_id: UnitId, kind: str, users: SymbolUsers) -> bool:
        """Add the code that renders a template that uses a symbol. Return whether there is any."""
        unit = self._inquiry.get_unit(unit_id)
        count = len(users.steps)
        if kind == "template tag" or ("templatetags/" in unit_id.path and not unit.parent):
            names = self._list_public_names(unit_id)
            for name in names:
                users.steps.extend(self._search_code(unit_id, name, rf"(?:\{{%|\|) ?{re.escape(name)}\b", "template"))
        elif unit.kind in ("method", "property"):
            names = [f".{unit.name}"]
        else:
            return False
        self._add_renderers(unit_id, {path for name in names for path in self._templates.list_users(name)}, users)
        return len(users.steps) > count

    def _add_renderers(self, unit_id: UnitId, templates: Iterable[str], users: SymbolUsers) -> None:
        for path in sorted(templates):
            template = _name_template(path)
            stem = posixpath.basename(template).partition(".")[0]
            renderers = list(self._search_code(unit_id, stem, rf"""["']{re.escape(template)}["']""", "template"))
            # Django's generic views derive the template's name from their model.
            if default := re.fullmatch(r"([a-z0-9]+)_(list|detail|form|confirm_delete)", stem):
                pattern = rf"(?:model|queryset) = (?:\w+\.)*(?i:{default[1]})\b"
                renderers += self._search_code(unit_id, "View", pattern, "template")
            if all(is_test_code(step.site) for step in renderers) and not self._templates.is_included(path):
                users.entries.append(OpenEntry("template", path, is_ambient=True))
            for step in renderers:
                # A route may name its template, as in `TemplateView.as_view(template_name="about.html")`.
                routes = self._views.list_registrations(step.site, step.lines[0])
                if not routes or not self._add_requests(unit_id, routes, users):
                    users.steps.append(step)


def _name_module(path: str) -> str:
    return posixpath.basename(path.removesuffix(".py").removesuffix("/__init__"))


def _is_imported(inquiry: Inquiry, package: str) -> bool:
    statement = re.compile(rf"^[ \t]*(?:from|import) {package}\b", re.MULTILINE)
    paths = (path for path in find_files(inquiry, [package]) if path.endswith(".py") and not is_test_code(path))
    return any(statement.search(inquiry.read_text(path)) for path in paths)


class TemplateTable:
    """The templates of a tree. It lasts until the tree changes."""

    def __init__(self, inquiry: Inquiry) -> None:
        self._users: dict[str, set[str]] = defaultdict(set)
        self._includers: dict[str, set[str]] = defaultdict(set)
        for path in inquiry.iterate_until_deadline(filter(_TEMPLATE.search, inquiry.view.files)):
            if is_secret_file(path):
                continue
            code = "\n".join(_TAG.findall(inquiry.read_text(path)))
            for name in _STRING.findall(code):
                self._includers[name.removeprefix("./")].add(path)
            for name in _NAME.findall(_STRING.sub("", code)):
                self._users[name].add(path)

    def list_users(self, name: str) -> list[str]:
        """List the templates that use a tag, a filter or an `.attribute`, and those that include or extend them."""
        return self.add_includers(self._users.get(name, ()))

    def add_includers(self, paths: Iterable[str]) -> list[str]:
        users = sorted(paths)
        for path in users:  # the list grows
            users += sorted(self._includers.get(_name_template(path), set()).difference(users))
        return users

    def is_included(self, path: str) -> bool:
        return _name_template(path) in self._includers


def is_template(inquiry: Inquiry, path: str, *, is_python_site: bool) -> bool:
    if is_secret_file(path) or path.startswith(("doc/", "docs/", ".")):
        return False
    if _ANY_TEMPLATE.search(path):
        return True
    if not is_python_site or not _TEMPLATE.search(path):
        return False
    return bool(_FOLDER.search(path) or _TAG.search(inquiry.read_text(path)))


def _name_template(path: str) -> str:
    """Return the name by which code loads a template."""
    below = _FOLDER.search(path)
    return below[1] if below else path.rpartition("/")[2]
