"""A node with a repository, and a browser that signs in to it with keys of each scope."""

import itertools
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from typing import Any

from test_dashboard_browser import Reader, RestNode

from nodes import run_server
from suites import needs

MARKUP = "</textarea><img src=x onerror=alert(1)><b>"
PHONE = {"viewport": {"width": 390, "height": 800}}
_UNNAMED = """[...document.querySelectorAll('button, summary, a[href], input:not([type=hidden]), select, textarea')]
    .filter((e) => !(e.getAttribute('aria-label') || e.textContent.trim() && !e.matches('select, textarea')
      || e.labels?.length || e.hidden)).map((e) => e.outerHTML)"""

AXE = Path(__file__).parents[3] / ".venv" / "clients" / "node_modules" / "axe-core" / "axe.min.js"
needs_axe = needs("axe-core", AXE.exists(), "make clients")

_POLLS_MAX = 600
_project_numbers = itertools.count()


@contextmanager
def run_node(folder: Path) -> Iterator[RestNode]:
    with run_server(folder, CORTEX_CODE_WORKER="off", CORTEX_CODE_DEADLINE_MS="120000") as node:
        yield RestNode(node.url, node.key, node.db, node.process)


def wait_for(condition: Callable[[], object]) -> None:
    """Wait for the node's background work."""
    for _ in range(_POLLS_MAX):
        if condition():
            return
        time.sleep(0.1)
    raise AssertionError("the node did not get there")


@cache
def _create_key(node: RestNode, name: str, scope: str) -> str:
    return str(node.ask("POST", "/v1/keys", name=name, scopes=[scope])["secret"])


@dataclass
class Desk:
    """One test's project on a shared node, and the pages that the test opened."""

    chromium: Any
    node: RestNode
    project: str = field(default_factory=lambda: f"shop{next(_project_numbers)}")
    readers: list[Reader] = field(default_factory=list)

    def store(self, content: str, agent: str = "scout", **fields: Any) -> str:
        """Store a fact as an agent, and return its id."""
        return str(self.act_as(agent).ask("POST", "/v1/facts", content=content, project=self.project, **fields)["id"])

    def act_as(self, name: str, scope: str = "write") -> RestNode:
        """Return a client for the node that uses an API key with this name and scope."""
        return replace(self.node, key=_create_key(self.node, name, scope))

    def show(self, fact: str) -> Any:
        return self.node.ask("GET", f"/v1/facts/{fact}")

    def list_texts(self, query: str = "") -> set[str]:
        facts = self.node.ask("GET", f"/v1/facts?project={self.project}&limit=100&{query}")["facts"]
        return {fact["content"] for fact in facts}

    def store_update(self) -> tuple[str, str]:
        """Store a fact and a later one on its subject, and wait until the node has linked them in the background."""
        old = self.store("The invoice worker retries 3 times <b>", valid_from="2026-01-01")
        new = self.store("The invoice worker now retries 5 times <b>")
        wait_for(lambda: self.show(old)["later"])
        return old, new

    def store_stale(self, folder: Path, content: str) -> str:
        """Store a fact that cites a function, then change the function."""
        source = folder / "code" / "pay.py"
        source.parent.mkdir()
        source.write_text("def charge(amount):\n    return amount + 1\n")
        self.node.ask("POST", "/v1/workspaces", name=self.project, root_path=str(source.parent))
        fact = self.node.ask("POST", "/v1/facts", content=content, project=self.project, at=["pay.py:charge"])["id"]
        source.write_text(f"def charge(amount):\n    return amount + len('{MARKUP}')\n")
        return str(fact)

    def open_page(self, path: str, scope: str = "admin", **options: Any) -> Any:
        """Sign in and open a page in a new browser context. Rejected forms do not count as errors."""
        key = self.act_as({"admin": "ana", "write": "writer", "read": "reader"}[scope], scope).key
        context = self.chromium.new_context(**options)
        context.request.post(
            f"{self.node.url}/login", form={"key": key}, headers={"origin": self.node.url}, max_redirects=0
        )
        reader = Reader(context.new_page(), self.node).watch()
        self.readers.append(reader)
        reader.go(path)
        return reader.page

    def close(self) -> None:
        """Close the pages, and fail on any script error or content security policy violation."""
        for reader in self.readers:
            reader.page.context.close()
        assert [fault for one in self.readers for fault in one.faults if "Failed to load resource" not in fault] == []


def list_axe_violations(page: Any) -> list[tuple[str, str]]:
    """Return the rule and the first element of each accessibility violation. Mark the test with `needs_axe`."""
    page.evaluate(AXE.read_text())
    return [(violation["id"], violation["nodes"][0]["html"]) for violation in page.evaluate("axe.run()")["violations"]]


def check_layout(page: Any) -> None:
    """Check that the page fits its window, its controls have names, and no stored markup became an element."""
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    assert page.evaluate(_UNNAMED) == []
    assert page.locator("main img, main b").count() == 0
