"""Write the table of routes in docs/rest.md anew, from the catalog."""

import re
from pathlib import Path

from cortex.ops.catalog import OPERATIONS
from cortex.server.rest.openapi import SUBJECTS, subject
from cortex.server.rest.routes import HttpRoute, declared_routes

PAGE = Path(__file__).parent.parent / "docs" / "rest.md"
HEAD = "| Route | What it does | Scope |\n|---|---|---|\n"


def line(route: HttpRoute) -> str:
    about = route.operation.about.partition("\n")[0]
    scope = f"`{route.operation.scope}`" if route.path.startswith("/v1/") else "none"
    return f"| `{route.method} {route.path}` | {about} | {scope} |\n"


def table() -> str:
    places = list(SUBJECTS)
    routes = sorted(declared_routes(OPERATIONS), key=lambda route: places.index(subject(route.path)))
    return HEAD + "".join(map(line, routes))


if __name__ == "__main__":
    text = PAGE.read_text()
    PAGE.write_text(re.sub(re.escape(HEAD) + r"(\|.*\n)*", lambda _: table(), text))
