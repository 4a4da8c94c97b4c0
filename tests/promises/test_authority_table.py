"""The outcome of every writing operation depends on who acts, and never on the interface."""

import itertools
import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.cli import argv

from cortex.dispatch.catalog import OPERATIONS
from cortex.dispatch.invoke import decode
from cortex.ops.operation import Operation
from cortex.server.request_info import FOR_MODEL, PROJECT
from nodes import Node, run_server

WRITES = {operation.name: operation for operation in OPERATIONS if operation.effect == "write"}

# MCP is always used by an agent, and the dashboard by a person.
ROUTES = {
    "contributor": ("cli", "mcp", "rest", "dashboard"),
    "agent": ("cli", "mcp", "rest"),
    "maintainer": ("cli", "rest", "dashboard"),
}

# The outcomes. An allowed call changes no fact of the project, and may fail for another reason than permission.
REFUSED = "refused"
ALLOWED = "allowed"
PROPOSED = "proposed"
CHANGED = "changed"

TEXT = "Invoices are sent on the 5th"
NO_ID = "01a0c4f2-7b3e-7c11-9d52-6e8a4f3a9c2e"
NO_WORKSPACE = {"workspace": "missing"}
ANA = {"user": "ana"}


@dataclass(frozen=True)
class Row:
    """A request, and its outcome for a contributor in an open and in a reviewed project.

    A maintainer's agent gets the same outcomes. In the fields, `$fact` is a colleague's fact in `$project`, after the
    maintainer's request `first`. `$item` is the review item of a colleague's proposal, and `$name` an unused name.
    """

    fields: dict[str, Any]
    if_open: str
    if_reviewed: str
    maintainer: str = CHANGED
    first: str | None = None
    # The dashboard's page and form for the operation.
    form: tuple[str, dict[str, str]] | None = None


def for_anyone(fields: dict[str, Any], form: tuple[str, dict[str, str]] | None = None) -> Row:
    return Row(fields, ALLOWED, ALLOWED, ALLOWED, form=form)


def for_maintainer(fields: dict[str, Any], form: tuple[str, dict[str, str]] | None = None) -> Row:
    return Row(fields, REFUSED, REFUSED, ALLOWED, form=form)


def on_fact_page(action: str, **fields: str) -> tuple[str, dict[str, str]]:
    return "/facts/$fact", {"action": action, "revision": "1", **fields}


FACT = {"id": "$fact"}
CONFIRMED = {"ids": ["$fact"], "project": "$project", "yes": True}
TEAM_COMMIT = {"repository": "0" * 40, "commit": "1" * 40, "seconds": 1, "files": []}

# These rows get a new project for each call.
FACT_ROWS = {
    "fact.store": Row(
        {"content": TEXT},
        CHANGED,
        PROPOSED,
        form=("/facts", {"action": "add", "content": TEXT, "project": "$project"}),
    ),
    "fact.store_batch": Row({"facts": [{"content": TEXT, "project": "$project"}]}, CHANGED, PROPOSED),
    "fact.revise": Row(FACT | {"content": TEXT}, CHANGED, PROPOSED, form=on_fact_page("edit", content=TEXT)),
    "fact.pin": Row(FACT, CHANGED, REFUSED, form=on_fact_page("pin")),
    "fact.unpin": Row(FACT, CHANGED, REFUSED, first="fact.pin", form=on_fact_page("unpin")),
    "fact.retract": Row(FACT, CHANGED, REFUSED, form=on_fact_page("retract")),
    "fact.unretract": Row(FACT, CHANGED, REFUSED, first="fact.retract"),
    "fact.move": Row(FACT | {"project": "$name", "erase_source": True}, REFUSED, REFUSED),
    "fact.forget": Row(FACT, REFUSED, REFUSED, form=on_fact_page("forget", confirmed="yes")),
    "fact.retract_many": Row(CONFIRMED, REFUSED, REFUSED),
    "fact.forget_many": Row(CONFIRMED, REFUSED, REFUSED),
    "fact.forget_tagged": Row({"tags": ["dates"], "yes": True}, REFUSED, REFUSED),
    "memory.relate": Row({"subject": "billing", "predicate": "uses", "object": "Postgres"}, CHANGED, PROPOSED),
    "episode.record": Row({"task": "Send the invoices"}, CHANGED, PROPOSED),
    "pattern.draw": Row({}, ALLOWED, REFUSED, ALLOWED),
    "transfer.import": Row({"paths": ["notes.md"]}, CHANGED, PROPOSED),
    "transfer.end_documents": Row({"names": ["$document"]}, CHANGED, REFUSED, first="transfer.import"),
    "transfer.update_followed": Row({"entries": [{"id": NO_ID, "is_followed": True}]}, ALLOWED, REFUSED, ALLOWED),
    "team.update": Row(TEAM_COMMIT, ALLOWED, REFUSED, ALLOWED),
    "project.rename": Row({"old": "$project", "new": "$project-new"}, REFUSED, REFUSED),
    "project.delete": Row({"name": "$project", "yes": True}, REFUSED, REFUSED),
    "review.decide": Row(
        {"items": ["$item"], "action": "accept"},
        ALLOWED,
        ALLOWED,
        form=("/review", {"id": "$item", "action": "accept"}),
    ),
    "vote.cast": for_anyone(FACT | {"vote": 1}, on_fact_page("vote_for")),
    "vote.resolve": for_maintainer(FACT | {"truth": "true"}, on_fact_page("resolve_true")),
}

# Most of these name something that does not exist, so that they leave the server as it is.
OTHER_ROWS = {
    "team.link": for_anyone({"links": []}),
    "review.propose": for_anyone({"items": ["junk-8c1d4f3a9c2e-5b07e1"], "action": "retract"}),
    "review.undo": for_maintainer({"decisions": [NO_ID]}, ("/review", {"id": NO_ID, "action": "undo"})),
    "vote.cast_batch": for_anyone({"votes": [{"id": NO_ID, "vote": 1}]}),
    "event.submit": for_anyone({"kind": "trust", "event": {}, "sigs": ["0" * 128]}),
    "message.learn": for_anyone({"read": [NO_ID]}),
    "message.forget": for_maintainer({"thread": "missing"}),
    "message.expire": for_maintainer({"before": "90d"}),
    "project.set": for_maintainer({"project": "$name", "admit": "open"}),
    "project.include": for_maintainer({"pattern": "$name", "included": "missing", "remove": True}),
    "project.subscribe": for_maintainer({"url": "$url", "name": "missing", "key": "ctx_wrong"}),
    "project.unsubscribe": for_maintainer({"source": "subscribed:missing/missing"}),
    "agent.add": for_maintainer({"name": "$name"}),
    "agent.trust": for_maintainer({"name": "missing", "level": "standard"}),
    "agent.revoke": for_maintainer({"name": "missing"}),
    "agent.key": Row({"name": "missing", "out": "$name.key"}, REFUSED, REFUSED, REFUSED),  # it names a server's file
    "agent.rotate": for_maintainer({"name": "missing"}),
    "policy.set": for_maintainer({}),
    "policy.confirm_clock": for_maintainer({"preview": True}),
    "vote_ledger.init": for_maintainer({}),
    "vote_ledger.checkpoint": for_anyone({}),
    "vote_ledger.resubmit": for_maintainer({}),
    "vote_ledger.export": for_maintainer({"path": "$name.zip"}),
    "vote_ledger.prove": for_anyone({"vote": NO_ID}),
    "ledger.checkpoint": for_anyone({}),
    "ledger.export": for_maintainer({"path": "$name.zip"}),
    "ledger.prove": for_anyone({"id": NO_ID}),
    "key.create": for_maintainer({"name": "$name"}, ("/keys", {"name": "$name"})),
    "key.update": for_maintainer({"id": "missing", "clear": True}),
    "key.revoke": for_maintainer({"id": "missing"}, ("/keys/revoke", {"id": "missing"})),
    "people.add": for_maintainer({"person": "$name"}),
    "people.set": for_maintainer({"person": "missing", "role": "maintainer"}),
    "people.remove": for_maintainer({"person": "missing"}, ("/people/remove", {"id": "missing"})),
    "people.allow": for_maintainer({"person": "missing"}, ("/people/allow", {"id": "missing"})),
    "node.init": for_maintainer({}),
    "node.reindex": for_maintainer({}),
    "node.repair_clock": for_maintainer({}),
    "memory.embed": for_maintainer({}),
    "edge.invalidate": for_maintainer({}),
    "cluster.token": for_maintainer({}),
    "cluster.join": for_maintainer({"token": "wrong"}),
    "cluster.leave": for_maintainer({}),
    "cluster.rejoin": for_maintainer({}),
    "cluster.settle": for_anyone({"id": NO_ID, "keep": "other"}, ("/conflicts", {"id": NO_ID, "keep": "other"})),
    "hub.set": for_maintainer({"url": "$url", "key": "ctx_wrong", "dry_run": True}),
    "hub.sync": for_anyone({}),
    "hub.unset": for_maintainer({}),
    "hub.admit": for_maintainer({"device": "missing"}),
    "code.stop": for_maintainer({}),
    "command.set": for_maintainer(NO_WORKSPACE | {"name": "test", "command": "true"}),
    "command.unset": for_maintainer(NO_WORKSPACE | {"name": "test"}),
}

# An application's users are closed to a contributor, but a maintainer's agent may manage them.
USER_ROWS = {
    "user.add": ANA | {"messages": [{"role": "user", "content": "I like tea"}]},
    "user.store": ANA | {"content": "Drinks green tea"},
    "user.revise": ANA | {"id": NO_ID, "content": "I like coffee"},
    "user.retract": ANA | {"id": NO_ID},
    "user.delete": ANA | {"id": NO_ID},
    "user.erase_messages": ANA | {"thread": "missing"},
    "user.learn_reply": ANA | {"ticket": "wrong", "reply": "{}"},
    "user.erase": {"user": "missing"},
}
USER_FORMS = {"user.erase": ("/users", {"action": "erase", "user": "missing"})}

# These tools reach the server's folders. They need a maintainer's API key, and are meant for agents.
FOLDER_ROWS = {
    "workspace.create": {"name": "shop", "root_path": "notes.md/inside"},
    "workspace.delete": NO_WORKSPACE,
    "workspace.import": NO_WORKSPACE | {"folder": "missing"},
    "vfs.forget": NO_WORKSPACE | {"path": "a"},
    "vfs.watch": NO_WORKSPACE,
}

FILE = {"path": "a", "content": "a"}
SESSION = {"session": "missing"}
WORKSPACE_ROWS = {
    "code.index": {},
    "vfs.write": FILE,
    "vfs.create_file": FILE,
    "vfs.update_file": FILE,
    "vfs.edit": {"path": "a", "old_text": "a", "new_text": "b"},
    "vfs.move": {"path": "a", "to": "b"},
    "vfs.copy": {"path": "a", "to": "b"},
    "vfs.delete": {"path": "a"},
    "vfs.restore": {},
    "vfs.snapshot": {},
    "vfs.drop": {"name": "draft"},
    "workspace.fork": {"name": "draft"},
    "session.use": SESSION | {"action": "start"},
    "session.start": {},
    "session.extend": SESSION,
    "session.update": SESSION,
    "session.merge": SESSION,
    "session.resolve": SESSION | {"conflict": "3f2a9c01b7de", "take": "proposal"},
    "session.abandon": SESSION,
    "session.clean": {},
    "flush.run": {},
    "flush.resolve": {"tree": "draft", "path": "a", "use": "merge"},
    "command.run": {"name": "test"},
    "lock.take": {"target": "a"},
    "lock.release": {"target": "a"},
}

# Only the command line has these, and they need a database of the caller's own.
OWN_MACHINE = {"admin.lock", "admin.unlock", "admin.rotate", "cluster.init", "private.enable", "private.share"}

# The command signs with the agent's own key file, and sends `event.submit` instead.
SIGNED_BY_CLIENT = {"agent.key", "agent.rotate"}

ROWS = {
    **FACT_ROWS,
    **OTHER_ROWS,
    **{name: for_maintainer(fields, USER_FORMS.get(name)) for name, fields in USER_ROWS.items()},
    **{name: for_maintainer(fields) for name, fields in FOLDER_ROWS.items()},
    **{name: for_anyone(NO_WORKSPACE | fields) for name, fields in WORKSPACE_ROWS.items()},
}


class Team:
    """A server with a maintainer and two contributors. Each `call_by_*` returns whether the call was refused."""

    def __init__(self, node: Node, cleanup: ExitStack) -> None:
        self.node = node
        self._numbers = itertools.count()
        self._http = cleanup.enter_context(httpx2.Client(base_url=node.url, timeout=60, trust_env=False))
        self._keys = {"owner": node.key}
        for person, role in (("maintainer", "maintainer"), ("contributor", "contributor"), ("cy", "contributor")):
            self._keys[person] = self.ask("owner", "people.add", {"person": person, "role": role})["secret"]
        self._keys["agent"] = self._keys["maintainer"]
        self.ask("owner", "project.set", {"project": "reviewed/*", "admit": "reviewed", "yes": True})
        self.ask("owner", "user.store", USER_ROWS["user.store"])
        self._cookies = {actor: self._sign_in(actor) for actor in ("contributor", "maintainer")}
        self._sessions = {actor: self._start_mcp(actor) for actor in ("contributor", "agent")}

    def _sign_in(self, actor: str) -> str:
        reply = self._http.post("/login", data={"key": self._keys[actor]}, headers={"origin": self.node.url})
        self._http.cookies.clear()
        return reply.headers["set-cookie"].partition(";")[0]

    def _start_mcp(self, actor: str) -> dict[str, str]:
        hello = {"protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
        reply = self._send_mcp(actor, "initialize", hello, {})
        return {"mcp-session-id": reply.headers["mcp-session-id"]}

    def _authorize(self, actor: str) -> dict[str, str]:
        return {"authorization": f"Bearer {self._keys[actor]}"}

    def _send_mcp(self, actor: str, method: str, params: object, headers: dict[str, str]) -> httpx2.Response:
        headers = headers | self._authorize(actor) | {"accept": "application/json, text/event-stream"}
        message = {"jsonrpc": "2.0", "id": next(self._numbers), "method": method, "params": params}
        return self._http.post("/mcp?tools=all", json=message, headers=headers)

    def _send_rest(self, actor: str, operation: Operation, fields: dict[str, Any], project: str) -> httpx2.Response:
        method, path = operation.http[0].split()
        body = dict(fields)
        path = re.sub(r"\{(\w+)\}", lambda field: body.pop(field[1]).replace("/", "%2F"), path)
        headers = self._authorize(actor) | {PROJECT: project} | ({FOR_MODEL: "1"} if actor == "agent" else {})
        if "paths" in body:
            files = [("paths", (name, Path(name).read_bytes())) for name in body["paths"]]
            return self._http.post(path, files=files, headers=headers)
        return self._http.request(method, path, json=body or None, headers=headers)

    def ask(self, actor: str, name: str, fields: dict[str, Any], project: str = "here") -> Any:
        reply = self._send_rest(actor, WRITES[name], fields, project)
        assert reply.is_success, reply.text
        return reply.json()

    def read(self, path: str, **query: str) -> Any:
        return self._http.get(path, params=query, headers=self._authorize("maintainer")).raise_for_status().json()

    def call_by_rest(self, actor: str, operation: Operation, fields: dict[str, Any], project: str) -> bool:
        reply = self._send_rest(actor, operation, fields, project)
        assert reply.status_code != 500, reply.text
        return reply.status_code == 403

    def call_by_mcp(self, actor: str, operation: Operation, fields: dict[str, Any], project: str) -> bool:
        if "project" in operation.request.__struct_fields__:
            fields = {"project": project} | fields
        call = {"name": operation.tool_name, "arguments": fields}
        reply = self._send_mcp(actor, "tools/call", call, self._sessions[actor]).raise_for_status()
        return "Unknown tool" in reply.text or "forbidden" in reply.text

    def call_by_cli(self, actor: str, operation: Operation, fields: dict[str, Any], project: str) -> bool:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("CORTEX_URL", self.node.url)
            patch.setenv("CORTEX_KEY", self._keys[actor])
            patch.setenv("CORTEX_PROJECT", project)
            if actor == "agent":
                patch.setenv("CLAUDECODE", "1")
            return argv.call(operation, decode(operation, fields)).error_kind == "forbidden"

    def submit_form(self, actor: str, page: str, form: dict[str, str], project: str) -> bool:
        headers = {"cookie": self._cookies[actor], "origin": self.node.url}
        reply = self._http.post(page, params={"project": project}, data=form, headers=headers)
        assert reply.status_code != 500, reply.text
        return reply.status_code == 403

    def prepare(self, name: str, policy: str) -> dict[str, str]:
        """Create what a row refers to, and return the values of its placeholders."""
        number = next(self._numbers)
        project = f"{policy}/{number}"
        values = {"project": project, "name": f"name{number}", "url": self.node.url}
        if name not in FACT_ROWS:
            return values
        fact = {"content": "Invoices are sent on the 3rd", "tags": ["dates"]}
        values["fact"] = self.ask("owner", "fact.store", fact, project)["id"]
        if first := ROWS[name].first:
            self.ask("owner", first, fill(ROWS[first].fields, values), project)
        if name == "transfer.end_documents":
            values["document"] = self.read("/v1/documents", project=project)["documents"][0]["name"]
        if name == "review.decide":
            self.ask("cy", "fact.store", {"content": TEXT}, project)
            values["item"] = self.read("/v1/review", project=project, kinds="unconfirmed")["items"][0]["id"]
        return values

    def list_facts(self, project: str) -> tuple[set[object], set[object]]:
        """Return the states of a project's admitted facts, and of its proposals."""
        admitted, proposed = set(), set()
        for fact in self.read("/v1/facts", project=project)["facts"]:
            state = fact["id"], fact["project"], fact["content"], fact["pinned"]
            (proposed if "proposed, not admitted" in fact["caveats"] else admitted).add(state)
        return admitted, proposed

    def call(self, name: str, actor: str, route: str, values: dict[str, str]) -> str:
        if route == "dashboard":
            is_refused = self.submit_form(actor, *fill(ROWS[name].form, values), values["project"])
        else:
            send = {"cli": self.call_by_cli, "mcp": self.call_by_mcp, "rest": self.call_by_rest}[route]
            is_refused = send(actor, WRITES[name], fill(ROWS[name].fields, values), values["project"])
        return REFUSED if is_refused else ALLOWED

    def observe(self, name: str, actor: str, route: str, policy: str) -> str:
        values = self.prepare(name, policy)
        if name not in FACT_ROWS:
            return self.call(name, actor, route, values)
        admitted, proposed = self.list_facts(values["project"])
        reply = self.call(name, actor, route, values)
        admitted_after, proposed_after = self.list_facts(values["project"])
        if admitted_after != admitted:
            return CHANGED
        return reply if proposed_after == proposed else PROPOSED


def fill(template: Any, values: dict[str, str]) -> Any:
    return json.loads(re.sub(r"\$([a-z]+)", lambda name: values[name[1]], json.dumps(template)))


def list_routes(name: str, actor: str) -> list[str]:
    operation = WRITES[name]
    offered = {"cli": operation.cli, "mcp": operation.mcp, "rest": operation.http, "dashboard": ROWS[name].form}
    if name in SIGNED_BY_CLIENT:
        del offered["cli"]
    return [route for route in ROUTES[actor] if offered.get(route)]


def list_policies(name: str) -> list[str]:
    # An open project has no proposals to decide on.
    return ["open", "reviewed"] if name in FACT_ROWS and name != "review.decide" else ["reviewed"]


def expect(name: str, actor: str, policy: str) -> str:
    row = ROWS[name]
    if actor == "maintainer" or (actor == "agent" and name in USER_ROWS | FOLDER_ROWS):
        return row.maintainer
    return row.if_open if policy == "open" else row.if_reviewed


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    with run_server(tmp_path_factory.mktemp("team"), CORTEX_CODE_WORKER="off") as node, ExitStack() as cleanup:
        yield Team(node, cleanup)


def test_every_writing_operation_has_a_row() -> None:
    assert set(ROWS) | OWN_MACHINE == set(WRITES)
    assert [name for name in OWN_MACHINE if WRITES[name].http or WRITES[name].mcp] == []


@pytest.mark.parametrize("name", ROWS)
def test_outcome_depends_only_on_who_acts(
    team: Team, name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.chdir(tmp_path)
    Path("notes.md").write_text("- Parcels to Malta take nine days\n")
    cells = [
        (actor, route, policy)
        for actor in ROUTES
        for route in list_routes(name, actor)
        for policy in list_policies(name)
    ]

    outcomes = {cell: team.observe(name, *cell) for cell in cells}

    assert outcomes == {(actor, route, policy): expect(name, actor, policy) for actor, route, policy in cells}
