"""The names that Django and Jinja templates use, and the templates that include or extend each other."""

import re
from collections import defaultdict
from collections.abc import Iterable

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.answers.inquiry import Inquiry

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
            users += sorted(self._includers.get(name_template(path), set()).difference(users))
        return users

    def is_included(self, path: str) -> bool:
        return name_template(path) in self._includers


def is_template(inquiry: Inquiry, path: str, *, is_python_site: bool) -> bool:
    if is_secret_file(path) or path.startswith(("doc/", "docs/", ".")):
        return False
    if _ANY_TEMPLATE.search(path):
        return True
    if not is_python_site or not _TEMPLATE.search(path):
        return False
    return bool(_FOLDER.search(path) or _TAG.search(inquiry.read_text(path)))


def name_template(path: str) -> str:
    """Return the name by which code loads a template."""
    below = _FOLDER.search(path)
    return below[1] if below else path.rpartition("/")[2]
