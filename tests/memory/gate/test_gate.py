"""Every way of reading facts gets what its purpose allows, and reads their text only through the gate."""

import json
import pkgutil
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import zip_longest
from pathlib import Path
from typing import Any, get_args

import msgspec
import pytest
from authorizer import EXCEPTIONS, TextAuthorizer, watch_connections
from planted import FILE, NAMES, PROJECT, SUBJECT, SYMBOL, USER, Planted, Team, open_team

from cortex.base import times
from cortex.base.request_base import encode_custom
from cortex.cli.output import renderers
from cortex.cli.terminal import Screen
from cortex.dispatch.catalog import OPERATIONS
from cortex.errors import CortexError
from cortex.hooks.events import HookAction, get_action
from cortex.mcp import resources
from cortex.mcp.output import text
from cortex.memory.facts import lookup
from cortex.memory.gate.states import Purpose, Withheld

pytestmark = pytest.mark.quick

# "apart": a briefing may show it, but only under a heading of its own. "owner": only the database's owner may get it.
PURPOSES = ("told", "asked", "derived", "published", "maintenance")
TABLE = {
    "plain":                ("shown",  "shown",    "shown",  "shown",    "shown"),
    "disputed":             ("absent", "labelled", "absent", "labelled", "labelled"),
    "false":                ("absent", "absent",   "absent", "absent",   "labelled"),
    "proposed":             ("absent", "labelled", "absent", "absent",   "labelled"),
    "unvouched":            ("apart",  "shown",    "absent", "labelled", "shown"),
    "another's preference": ("absent", "shown",    "absent", "absent",   "shown"),
    "private":              ("owner",  "owner",    "owner",  "absent",   "owner"),
    "out of reach":         ("owner",  "owner",    "owner",  "absent",   "owner"),
    "turn":                 ("absent", "absent",   "absent", "absent",   "absent"),
    "rewound":              ("absent", "absent",   "absent", "absent",   "absent"),
}  # fmt: skip
# A pattern for the label of each state that is "labelled" somewhere, in JSON and in text.
LABELS = {
    "disputed": "disputed",
    "false": 'disputed|"state": "false"',
    "proposed": "proposed, not admitted",
    "unvouched": '"briefed": false',
}


@dataclass(frozen=True)
class Row:
    """A way of reading. It must show the planted `kinds` as its purpose says. Without a purpose, it shows no fact.

    With `for_each`, it runs once for each planted fact, with the arguments that this function returns.
    """

    purpose: Purpose | None = None
    kinds: tuple[str, ...] = ("fact",)
    arguments: dict[str, Any] = field(default_factory=dict)
    for_each: Callable[[Planted], dict[str, Any]] | None = None
    # The states that it withholds although its purpose need not.
    withholds: tuple[str, ...] = ()
    # False if it needs a folder or a file on the owner's machine.
    is_remote: bool = True
    # False if it has only the stored fields of a fact, from which the labels follow again.
    has_labels: bool = True
    # True if the owner must get the turn of a kept conversation, although its purpose withholds it.
    admits_turns: bool = False


BOTH = ("fact", "episode")
WORDS = {"query": "billingworks tried", "top_k": 50}


def by_id(fact: Planted) -> dict[str, Any]:
    return {"id": fact.id}


def list_textless(names: str, **row: Any) -> dict[str, list[Row]]:
    return {name: [Row(**row)] for name in names.split()}


OPERATION_ROWS = {
    "memory.recall": [
        Row("told"),
        Row("told", ("episode",), {"types": ["episode"]}),
        Row("told", BOTH, {"query": f"{SUBJECT} in {FILE}"}),
    ],
    "memory.hook_facts": [
        Row("told"),
        Row("told", arguments={"anchored": True}),
        Row("told", for_each=lambda fact: {"prompt": f"Why does {SUBJECT} use {fact.name}?"}),
        Row("told", BOTH, for_each=lambda fact: {"prompt": "", "named": [fact.id]}),
        Row("told", (), for_each=lambda fact: {"prompt": "", "received": {fact.id: "2020-01-01T00:00:00.000000Z"}}),
    ],
    "code.show": [Row("told", arguments={"name": SYMBOL}, is_remote=False)],
    "memory.search": [
        Row("asked", BOTH, WORDS, admits_turns=True),
        Row("asked", BOTH, WORDS | {"all_projects": True, "context": 1}, admits_turns=True),
    ],
    "code.facts": [Row("asked", is_remote=False)],
    "episode.list": [
        Row("asked", ("episode",), withholds=("proposed",)),
        Row("asked", ("episode",), {"at": FILE}, withholds=("proposed",)),
    ],
    "vfs.history": [Row("asked", ("episode",), {"path": FILE}, withholds=("proposed",), is_remote=False)],
    "graph.entities": [Row("derived")],
    "graph.show": [Row("derived", arguments={"entity": SUBJECT})],
    "graph.path": [Row("derived", for_each=lambda fact: {"start": SUBJECT, "end": fact.name})],
    "project.feed": [Row("published", for_each=lambda fact: {"project": PROJECT, "facts_wanted": [fact.id]})],
    "fact.list": [Row("maintenance", BOTH), Row("maintenance", BOTH, {"all_projects": True, "every": True})],
    "fact.show": [
        Row("maintenance", BOTH, {"history": True}, by_id, admits_turns=True),
        Row("maintenance", (), for_each=by_id, admits_turns=True),
    ],
    "fact.history": [Row("maintenance", BOTH, for_each=by_id, admits_turns=True)],
    "activity.facts": [
        Row(
            "maintenance",
            BOTH,
            for_each=lambda fact: {"revisions": [{"id": fact.id, "revision": 1}]},
            admits_turns=True,
        )
    ],
    "transfer.export": [Row("maintenance", BOTH, {"output": "export.jsonl"}, is_remote=False, has_labels=False)],
    # These select a few facts for a person to judge.
    "review.list": [Row("maintenance", ())],
    "memory.audit": [Row("maintenance", ())],
    "fact.dismissals": [Row("maintenance", ())],
    **list_textless("vote.read user.show user.history", for_each=by_id),
    **list_textless("vote_ledger.history ledger.history", for_each=lambda fact: {"fact": fact.id}),
    # The planted facts are no application's, and `test_derived_text.py` has the patterns.
    **list_textless("item.search item.namespaces message.list message.threads message.unread pattern.list"),
    **list_textless("user.search user.recall user.list user.messages user.threads user.export user.learn_prompt"),
    **list_textless("user.checkpoint user.verify user.ledger project.list_users project.list vote.check_history"),
    **list_textless("memory.candidates memory.days activity.list team.read"),
    **list_textless("transfer.documents transfer.count_imports transfer.read_followed"),
    **list_textless("node.status node.doctor node.health node.backup edge.health edge.metrics model.status"),
    **list_textless("model.pull", arguments={"source": "."}),  # a folder, so that nothing is downloaded
    **list_textless("agent.show agent.history", arguments={"name": "stranger"}),
    **list_textless("agent.list admin.show key.list key.info people.list"),
    **list_textless("vote_ledger.verify vote_ledger.accept vote_ledger.exports"),
    **list_textless("ledger.checkpoints ledger.growth ledger.verify ledger.accept ledger.verify_external"),
    **list_textless("cluster.status cluster.nodes cluster.conflicts cluster.check hub.status hub.info hub.verdicts"),
    **list_textless("code.search search.semantic code.similar code.embed code.map code.outline code.list_units"),
    **list_textless("code.callers code.callees code.references code.hierarchy code.impact code.tests"),
    **list_textless("code.dependencies code.cycles code.unused code.paths code.graph code.status"),
    **list_textless("workspace.list workspace.show workspace.verify vfs.read vfs.list vfs.diff vfs.status"),
    **list_textless("session.list session.show session.status session.diff session.preview flush.preview"),
    **list_textless("command.list command.results lock.list"),
}
# The values of the required fields that a row leaves out.
REQUIRED = {"query": SUBJECT, "name": SYMBOL, "source": SYMBOL, "target": "backup", "path": FILE, "user": USER}
REQUIRED |= {"names": [FILE]}

EDIT = {"tool_name": "Edit", "tool_input": {"file_path": FILE}}
HOOK_ROWS = {
    "SessionStart": Row("told"),
    "SubagentStart": Row("told", arguments={"agent_id": "helper"}),
    "UserPromptSubmit": Row(
        "told", for_each=lambda fact: {"prompt": f"Why does {SUBJECT} use {fact.name}?"}, admits_turns=True
    ),
    "PostToolUse": Row("told", arguments=EDIT),
    "PreToolUse": Row(arguments={"tool_name": "Bash", "tool_input": {"command": f"cat {FILE}"}}),
    "PreCompact": Row(),
    "Stop": Row(),
    "SessionEnd": Row(),
}
RESOURCE_ROWS = {
    "cortex://facts/{id}": Row("maintenance", BOTH, for_each=by_id),
    "cortex://projects/{project}": Row("maintenance", BOTH, {"project": PROJECT}),
    "cortex://ledger/checkpoint": Row(),
}
PAGE_ROWS = {
    "/": Row("maintenance", ()),
    "/facts": Row("maintenance", BOTH),
    "/facts/{id}": Row("maintenance", BOTH, for_each=by_id),
    "/review": Row("maintenance", ()),
    "/search?q=billingworks+tried": Row("asked", BOTH),
    "/graph?entity=Billingworks": Row("derived"),
}


@pytest.fixture(scope="module")
def authorizer() -> Iterator[TextAuthorizer]:
    with watch_connections() as watching:
        yield watching


@pytest.fixture(scope="module")
def team(authorizer, tmp_path_factory) -> Iterator[Team]:
    with open_team(tmp_path_factory.mktemp("team")) as opened:
        yield opened


def list_arguments(team: Team, row: Row) -> list[dict[str, Any]]:
    return [row.arguments | row.for_each(fact) for fact in team.facts] if row.for_each else [row.arguments]


def list_records(value: Any, name: str) -> Iterator[str]:
    """Yield the JSON of the innermost objects that have an id and contain this name."""
    children = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    inner = [record for child in children for record in list_records(child, name)]
    yield from inner
    if not inner and isinstance(value, dict) and "id" in value and name in json.dumps(value):
        yield json.dumps(value)


def check_outputs(team: Team, row: Row, caller: str, texts: list[str], data: Any = None, *, is_html=False) -> None:
    """Compare what a caller got, as texts and as JSON, with the table."""
    everything = "\n".join([*texts, json.dumps(data)])
    for fact in team.facts:
        expected = TABLE[fact.state][PURPOSES.index(row.purpose)] if row.purpose else "absent"
        if fact.state == "turn" and row.admits_turns and caller == "owner":
            assert fact.name in everything
            continue
        if fact.state in row.withholds or (expected == "owner" and caller != "owner"):
            expected = "absent"
        about = f"the {fact.state} {fact.kind}, for the {caller}"
        if expected == "absent":
            assert fact.name not in everything, about
        elif expected == "apart":
            for shown, fields in zip_longest(texts, data or ()):
                is_listed = fact.id in (fields or {}).get("unvouched", ())
                assert is_listed or fact.name not in shown.partition("Set apart")[0], about
        elif expected != "owner" and fact.kind in row.kinds:
            assert fact.name in everything, about
        if expected == "labelled" and row.has_labels and not is_html:
            lines = [line for each in texts for line in each.splitlines() if fact.name in line]
            # `show` has these lines below the one with the labels.
            lines = [line for line in lines if not line.lstrip().startswith(("meta", "| "))]
            for quote in (*lines, *list_records(data, fact.name)):
                assert re.search(LABELS[fact.state], quote), f"{about}: {quote}"


def run_operation(team: Team, operation: Any, caller: str, arguments: dict[str, Any]) -> tuple[str, Any]:
    """Return an operation's texts for a model and a terminal, and its JSON. An error's text omits the request."""
    required = {field.name for field in msgspec.structs.fields(operation.request) if field.required}
    values = {name: REQUIRED[name] for name in required - arguments.keys()} | arguments
    try:
        response = team.call(caller, msgspec.convert(values, operation.request))
    except CortexError as error:
        return re.sub("|".join(re.escape(repr(each)) for each in values.values()), "", str(error)), None
    if "output" in values:
        return "", list(map(json.loads, Path(values["output"]).read_text().splitlines()))
    now = times.parse(times.now())
    lines = [text.render(response, now)] if operation.mcp else []
    if operation.cli:
        lines += renderers.render_result(response, Screen(width=None, color=False, now=now))
    return "\n".join(lines), msgspec.to_builtins(response, enc_hook=encode_custom, str_keys=True)


def test_the_table_has_every_purpose_and_state():
    assert get_args(Purpose) == PURPOSES
    assert TABLE.keys() == NAMES.keys()
    # The planted proposal is another's. See `test_derived_text.py` for patterns, and `test_subscribed_copies.py`.
    tested_elsewhere = {"another's proposal", "source withheld", "unbriefed copy", "hidden message"}
    assert set(get_args(Withheld)) - TABLE.keys() == tested_elsewhere


@pytest.mark.parametrize("name", EXCEPTIONS)
def test_an_exception_names_existing_code(name):
    assert pkgutil.resolve_name(f"cortex.{name}")


def test_every_way_of_reading_has_a_row(team):
    assert OPERATION_ROWS.keys() == {operation.name for operation in OPERATIONS if operation.effect == "read"}
    assert set(map(get_action, HOOK_ROWS)) == set(get_args(HookAction))
    templates = team.memory.run(resources.list_templates(None, None)).resource_templates
    fixed = team.memory.run(resources.list_resources(None, None)).resources
    assert RESOURCE_ROWS.keys() == {*(each.uri_template for each in templates), *(str(each.uri) for each in fixed)}


@pytest.mark.parametrize("operation", [each for each in OPERATIONS if each.effect == "read"], ids=lambda op: op.name)
def test_operation(team, authorizer, operation, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for row in OPERATION_ROWS[operation.name]:
        for caller in ("owner", "member") if row.is_remote else ("owner",):
            with authorizer.enforce():
                outputs = [run_operation(team, operation, caller, each) for each in list_arguments(team, row)]
            texts, data = zip(*outputs, strict=True)
            check_outputs(team, row, caller, list(texts), list(data))


@pytest.mark.parametrize("event", HOOK_ROWS)
def test_hook(team, authorizer, event):
    row = HOOK_ROWS[event]
    code = team.home.work / FILE
    original = code.read_text()
    code.write_text(original.replace("[]", "[1]") if event == "PostToolUse" else original)
    try:
        with authorizer.enforce():
            texts = [team.run_hook(event, **payload) for payload in list_arguments(team, row)]
    finally:
        code.write_text(original)

    check_outputs(team, row, "owner", texts)


@pytest.mark.parametrize("uri", RESOURCE_ROWS)
def test_resource(team, authorizer, uri):
    row = RESOURCE_ROWS[uri]
    with authorizer.enforce():
        texts = team.read_resources([uri.format(**values) for values in list_arguments(team, row)])

    check_outputs(team, row, "member", texts)


@pytest.mark.parametrize("path", PAGE_ROWS)
def test_page(team, authorizer, path):
    row = PAGE_ROWS[path]
    with authorizer.enforce():
        pages = team.read_pages([path.format(**values) for values in list_arguments(team, row)])

    check_outputs(team, row, "member", pages, is_html=True)


@pytest.mark.parametrize(
    "read",
    [lambda tx, _: tx.execute("SELECT content FROM revision").fetchall(), lookup.get_current],
    ids=["own SQL", "by id"],
)
def test_a_read_outside_the_gate_is_refused(team, authorizer, read):
    connection = team.memory.sql()

    with pytest.raises(AssertionError, match="EXCEPTIONS") as failure, authorizer.enforce():
        read(connection, team.find("plain").id)

    assert "revision.content is prohibited" in str(failure.value.__context__)
    connection.close()
