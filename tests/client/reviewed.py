"""A server with a reviewed project, its maintainer Ana, three members and a publisher."""

from contextlib import ExitStack

import httpx2
import pytest
from tests.sync.hub.sites import Site

import cortex
from cortex.server.request_info import FOR_MODEL
from cortex.trust.ops.admission.project_policy import SetProject

SHOP = "acme/shop"
WIKI = "acme/wiki"
RULE = "Old invoices are compressed after a year"
WRONG = "Old invoices are deleted after a year"
NEW = "Refunds need the approval of a second person"
PROMPTS = ("What happens to old invoices after a year?", "Do refunds need the approval of a second person?")
TOOLS = ("claude-code", "codex", "cursor")


class ReviewedTeam:
    """SHOP is reviewed, and had `rule` before that. WIKI is open."""

    def __init__(self, root, cleanup):
        self.root = root
        self._cleanup = cleanup
        self.site = Site(root / "server", "node").serve()
        cleanup.callback(self.site.close)
        self.keys = {name: self.site.make_key(name=name) for name in ("ben", "cy", "dee", "ci")}
        self.keys["ana"] = self.site.make_key(name="ana", scopes=["admin"])
        self.ana, self.ben, self.cy, self.dee, self.ci = map(self.open, ("ana", "ben", "cy", "dee", "ci"))
        self.rule = self.ana.store(RULE, key="invoices.old", type="decision")
        self.site.call(SetProject(project=SHOP, admit="reviewed", publishers=["ci"], yes=True))

    def open(self, name, agent=None, project=SHOP):
        home = self.root / name
        return self._cleanup.enter_context(
            cortex.open(self.site.url, key=self.keys[name], project=project, agent=agent or name, home=home)
        )

    def send(self, name, method, path, *, for_model=False, **options):
        headers = {"Authorization": f"Bearer {self.keys[name]}", "Cortex-Project": SHOP}
        if for_model:
            headers[FOR_MODEL] = "1"
        return httpx2.request(method, self.site.url + path, headers=headers, **options)

    def list_proposals(self):
        return [item for item in self.ana.review(kinds=["unconfirmed"]).items if item.facts[0].role == "proposed"]

    def decide(self, fact_id, action="accept", **options):
        [item] = [item for item in self.list_proposals() if item.facts[0].fact.id == fact_id]
        outcome = self.ana.review_decide([item.id], action, **options)
        assert outcome.ok, outcome
        return outcome


def list_briefed(memory):
    """Return the texts that reach a person's agents without a search."""
    selections = [memory.recall(), memory.hook_facts(), memory.hook_facts(anchored=True)]
    selections += [select(prompt) for prompt in PROMPTS for select in (memory.recall, memory.hook_facts)]
    return {fact.content for selection in selections for fact in selection.facts}


@pytest.fixture
def team(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.setenv("USERPROFILE", str(tmp_path / "home"))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    with ExitStack() as cleanup:
        yield ReviewedTeam(tmp_path, cleanup)
