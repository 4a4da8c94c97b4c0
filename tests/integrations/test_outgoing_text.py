"""No secret, private text, ignored file or personal fact reaches a server, a hub, an embedder or a model."""

import json
import os
import re
import shlex
import subprocess
import zlib
from contextlib import closing, suppress
from urllib.parse import unquote_plus

import pytest
from msgspec import inspect
from tests.cli.argv import drive
from tests.mcp.client import connect_client
from tests.sessions.agent_sessions import AgentSession
from tests.sessions.learning.mock_model import serve_replies
from tests.sessions.learning.transcript_files import write_transcript

import cortex
import forked
from cortex.base import limits
from cortex.base.system import child_process
from cortex.dispatch.catalog import OPERATIONS
from cortex.errors import Sensitive
from cortex.memory.prompts.terms import PROMPT_CHARS_MAX
from cortex.ops.client import http
from embedding_server import Server

TOKEN = "ghp_" + "Zq7Lm2Xv9Rt4Kd8Wn3Bc6Hs1Fy5Jp0GaUeTo"
PASSWORD = "Tr0ub4dor-vex9"
# Each text has the word that must not cross. "lighthouse" is harmless, and shows that the relay sees the rest.
PLANTS = {
    TOKEN[4:]: f"The lighthouse job uses {TOKEN} for deploys",
    PASSWORD: f"The lighthouse database password is {PASSWORD}",
    "chemotherapy": "The lighthouse audit moved <private>for my chemotherapy</private> to May",
}
PROJECT = "acme/shop"
IGNORED = "zanzibar"
PERSONAL = "migraines"
# The commands that send each operation's text. {text} is a planted text, and {id} a shared fact.
COMMANDS = {
    "fact.store": ["store {text}", "store 'A lighthouse' --source {secret}", "store 'A tower' --meta {secret_meta}"],
    "fact.store_batch": ["store-batch {batch}"],
    "fact.revise": ["revise {id} {text}"],
    "transfer.import": [
        "import notes.md",
        "import notes.txt",
        "import table.csv",
        "import chat.json",
        "import s.jsonl",
    ],
    "memory.search": ["search {text}"],
    "memory.candidates": ["search {text} --all-projects"],
    "memory.recall": ["recall {text}"],
    "memory.hook_facts": ["hook-facts --prompt {text}"],
    "memory.relate": ["relate {text} uses postgres"],
    "graph.entities": ["entities {text}"],
    "graph.show": ["graph {text}"],
    "graph.path": ["path {text} postgres"],
    "episode.record": ["episode record {text}", "episode record Task --lesson {text} --pattern {text}"],
    "episode.list": ["episode list --query {text}"],
    "pattern.list": ["pattern list --query {text}"],
    "review.decide": ["review {item} --decide edit --text {text}"],
    "vote.cast": ["vote {id} -1 --reason {text}"],
    "vote.cast_batch": ["vote-batch {votes}"],
    "vote.resolve": ["resolve {id} false --reason {text}"],
    "event.submit": ["agent submit vote '{{}}' --sig {signature} --reason {text}"],
    "team.update": ["share --follow"],
}
# An application's calls. <private> is no markup in its users' messages.
CALLS = {
    "user.add": lambda user, text: user.add(text),
    "user.store": lambda user, text: user.store(text),
    "user.search": lambda user, text: user.search(text),
    "user.recall": lambda user, text: user.recall(text),
    "user.revise": lambda user, text: user.revise(user.store("I keep a lighthouse").id, content=text),
}
# These send a model's reply, or search an adapter's items, in fields that the rows above have too.
COVERED_BY_FIELD = {"item.search", "message.learn", "user.learn_reply"}
# The other fields that can hold any text. They name or select something, and are sent as typed.
NAME_FIELDS = """
    accept agent at ballot before buckets ca checker checkpoint client columns containing cursor decisions device digest
    encoding event expires fact format former_names former_projects gone id ids if_digest included items kept key_out
    kind known logs message message_id name named names namespace new object_kind old only origin origins other out
    output parameters path paths pattern peers person prefix project project_prefix projects published publishers read
    read_projects receipts received recorded_at refused repeats replaces repository scopes separator server_url session
    sheets shown since subject_kind target ticket timezone token types unread url user user_prefix valid_until vote
    where without without_documents without_tag
"""


def list_text_fields(kind, name=""):
    match kind:
        case inspect.Metadata(type=inner) | inspect.ListType(item_type=inner) | inspect.VarTupleType(item_type=inner):
            return list_text_fields(inner, name)
        case inspect.UnionType(types=types) | inspect.TupleType(item_types=types):
            return {field for each in types for field in list_text_fields(each, name)}
        case inspect.StructType(fields=fields):
            return {field for each in fields for field in list_text_fields(each.type, each.encode_name)}
        case inspect.StrType(pattern=None) | inspect.DictType() | inspect.AnyType():
            return {name}
    return set()


@pytest.mark.quick
def test_every_operation_that_sends_text_has_a_row():
    screened = http.SEARCH_FIELDS | http.TEXT_FIELDS
    sending = set()
    for operation in OPERATIONS:
        if operation.http and operation.order != "home":
            fields = list_text_fields(inspect.type_info(operation.request))
            assert fields - screened - http.LABEL_FIELDS - set(NAME_FIELDS.split()) == set(), operation.name
            if fields & screened:
                sending.add(operation.name)

    assert sending | {"transfer.import"} == {*COMMANDS, *CALLS, *COVERED_BY_FIELD}


def run(line):
    code, out, err = drive(shlex.split(line))
    assert b"internal error" not in err, (line, err)
    return code, (out + err).decode()


def read_traffic(team):
    """Return what the relay saw, with its compressed bodies and its URLs decoded."""
    parts = [team.received]
    for body in re.finditer(b"\r\n\r\n", team.received):
        with suppress(zlib.error):
            parts.append(zlib.decompressobj().decompress(team.received[body.end() :]))
    return unquote_plus(b"\n".join(parts).decode(errors="replace"))


@pytest.fixture
def laptop(home, monkeypatch):
    """Commands run in this process, in a git repository of the home folder."""
    monkeypatch.setattr(limits, "HOOK_SECONDS", 20)
    home.environ = {name: value for name, value in home.environ.items() if not name.upper().endswith("_PROXY")}
    monkeypatch.chdir(home.work)
    subprocess.run(["git", "init", "-q", "-b", "main"], check=True)
    subprocess.run(["git", "remote", "add", "origin", f"git@git.invalid:{PROJECT}.git"], check=True)
    del home.environ["CORTEX_PROJECT"]  # a fact for a named project is never taken for a personal one
    (home.work / ".gitignore").write_text("CLAUDE.local.md\n")
    (home.work / "CLAUDE.local.md").write_text(f"# Mine\n\nMy sandbox is in {IGNORED}.\n")
    home.use = lambda **variables: _use_environment(home, monkeypatch, variables)
    home.use(CORTEX_CODE_WORKER="off")
    started = []

    def start_child(command, **options):
        started.append(forked.Popen(command, **options))
        return started[-1]

    with forked.replace_popen(child_process, start_child):
        yield home
    for process in started:  # idle parsers, and the imports that hooks do not wait for
        with process:
            process.kill()


def _use_environment(home, monkeypatch, variables):
    home.environ |= variables
    for name in os.environ.keys() - home.environ.keys():
        monkeypatch.delenv(name)
    for name, value in home.environ.items():
        monkeypatch.setenv(name, value)


def write_files(home, text):
    chat = [{"role": "user", "content": text}, {"role": "assistant", "content": "Understood."}]
    (home.work / "notes.md").write_text(f"# Safe\n\nThe lighthouse is white.\n\n# Risky\n\n{text}\n")
    (home.work / "notes.txt").write_text(f"The lighthouse is tall.\n\n{text}\n")
    (home.work / "table.csv").write_text(f"content,tags\nThe lighthouse is old,a\n{text},b\n")
    (home.work / "chat.json").write_text(json.dumps(chat))
    write_transcript(home.folder, home.work, [(text, "Understood.")]).replace(home.work / "s.jsonl")


def commit_all():
    identity = ["-c", "user.name=Ana", "-c", "user.email=ana@example.org"]
    subprocess.run(["git", "add", "."], check=True)
    subprocess.run(["git", *identity, "commit", "-qm", "Notes"], check=True)


def run_everything(home, fact_id):
    """Run each command, tool and hook with each planted text. Yield the name of each step after it."""
    assert run(f"store 'I prefer short answers because of my {PERSONAL}'")[0] == 0
    assert run(f"store 'I get {PERSONAL} on Mondays' --project user")[0] == 0
    assert run("import CLAUDE.local.md")[0] == 0
    yield "personal facts"
    for text in PLANTS.values():
        write_files(home, text)
        values = {
            "text": text,
            "id": fact_id,
            "item": "junk-8c1d4f3a9c2e-5b07e1",
            "secret": PLANTS[PASSWORD],
            "secret_meta": json.dumps({"password": PASSWORD}),
            "batch": json.dumps([{"content": text}]),
            "votes": json.dumps([{"id": fact_id, "vote": -1, "reason": text}]),
            "signature": "0" * 128,
        }
        for lines in COMMANDS.values():
            for line in lines:
                _, output = run(line.format(**{name: shlex.quote(value) for name, value in values.items()}))
                assert "Usage:" not in output, (line, output)
                yield line
    with connect_client(home.folder, **{name: home.environ[name] for name in home.environ if "CORTEX_" in name}) as mcp:
        for text in PLANTS.values():
            for tool, field in (("cortex_store", "content"), ("cortex_search", "query"), ("cortex_recall", "query")):
                mcp.ask("tools/call", {"name": tool, "arguments": {field: text}})
                yield tool
    session = AgentSession(home, "chat", "--keep-conversations")
    session.start()
    for text in PLANTS.values():
        session.ask(f"From now on, remember this. {text}")
        session.edit("notes.md")
        session.hook("SubagentStart", agent_id="a", prompt=text)
        session.answer(f"I fixed it, because {text}")
        yield "the hooks of a turn"
    session.hook("PreCompact")
    session.end()
    yield "the end of a session"


def find_words(traffic, words):
    return [word for word in words if word in traffic]


@pytest.mark.parametrize("route", ["connection", "url", "hub"])
def test_nothing_planted_reaches_a_server(laptop, team, route):
    key = team.site.make_key(name="ana", scopes=["admin"])
    fact = team.site.store("Parcels leave at noon", project=PROJECT)
    if route == "connection":
        laptop.use(CORTEX_KEY=key)
        assert run(f"connect {team.url} --yes")[0] == 0
        del laptop.environ["CORTEX_KEY"]
        laptop.use()
    elif route == "url":
        laptop.use(CORTEX_URL=team.url, CORTEX_KEY=key)
    else:
        assert run(f"hub set {team.url} --key {key}")[0] == 0

    for step in run_everything(laptop, fact.id):
        if route == "hub":
            assert run("hub sync")[0] == 0
        assert find_words(read_traffic(team), [*PLANTS, IGNORED, PERSONAL]) == [], step

    assert "The lighthouse is white" in read_traffic(team)
    assert "Withheld" not in "\n".join(team.site.texts())


def test_configured_embedder_and_model_get_no_secrets(laptop):
    with closing(Server()) as embedder, serve_replies() as model:
        laptop.use(CORTEX_EMBEDDER_KIND="http", CORTEX_EMBEDDER_URL=embedder.url, CORTEX_EMBEDDER_MODEL="m")
        laptop.use(**model.environ)
        fact_id = json.loads(run("store 'The lighthouse in notes.md is red' --json")[1])["id"]
        for text in PLANTS.values():
            assert run(f"store {shlex.quote(text)} --allow-secret")[0] == 0
        long_text = "The harbour is calm today. " * 200
        hidden = f"{long_text}<private>{long_text} chemotherapy {long_text}</private>"
        assert run(f"store {shlex.quote(hidden)} --private")[0] == 0
        for step in run_everything(laptop, fact_id):
            assert find_words(json.dumps(embedder.asked), PLANTS) == [], step
        write_transcript(
            laptop.folder, laptop.work, [(f"Always keep this. {text}", "Yes.") for text in PLANTS.values()]
        )
        (laptop.work / "notes.md").write_text("\n".join(PLANTS.values()))
        commit_all()

        for line in ("embed", "code index", "code embed", "learn --yes", "check --yes"):
            asked = len(model.prompts)
            output = run(line)[1]
            assert find_words(json.dumps([embedder.asked, model.prompts]), PLANTS) == [], line
            assert (len(model.prompts) > asked) == line.endswith("--yes"), output

    assert "lighthouse" in json.dumps(embedder.asked)
    assert "lighthouse" in json.dumps(model.prompts)


@pytest.mark.parametrize("call", CALLS)
def test_application_sends_no_secret_to_its_server(laptop, team, call):
    with cortex.open(url=team.url, key=team.key.secret) as memory:
        for word in (TOKEN[4:], PASSWORD):
            with suppress(Sensitive):
                CALLS[call](memory.for_user("bo"), PLANTS[word])

    assert find_words(read_traffic(team), PLANTS) == []
    assert "lighthouse" in read_traffic(team)


def test_server_masks_a_withheld_password_and_its_repeat(laptop, team):
    order = "Ab3dK9xQ2mZ7pL5vR8nT4wY6"
    messages = [("user", f"Try {PASSWORD} for order {order}"), ("assistant", PLANTS[PASSWORD])]

    with cortex.open(url=team.url, key=team.key.secret) as memory:
        added = memory.for_user("bo").add(messages)

    assert PASSWORD not in read_traffic(team)
    assert added.masked
    stored = "\n".join(team.site.texts())
    assert stored.count("[password removed]") == 2
    assert order in stored


def test_import_into_a_server_skips_the_same_section_as_a_local_one(laptop, team):
    write_files(laptop, PLANTS[TOKEN[4:]])
    local = json.loads(drive(["import", "notes.md", "--json"])[1])
    laptop.use(CORTEX_URL=team.url, CORTEX_KEY=team.key.secret)

    remote = json.loads(drive(["import", "notes.md", "--json"])[1])

    assert remote["stored"] == local["stored"] == 1
    assert remote["files"][0]["skips"] == local["files"][0]["skips"]


@pytest.mark.parametrize(
    ("name", "content", "stored"),
    [
        ("a.csv", "content,tags\nIt moved <private>for chemotherapy</private>,a\nThe lighthouse is old,b\n", 1),
        ("a.json", '[{"content": "It moved \\u003cprivate\\u003efor chemotherapy\\u003c/private\\u003e"}]', 0),
        ("a.md", "# Wifi\n\nThe wifi password is 12345\n\n# Ticket\n\nTicket 123456 is about the lighthouse\n", 1),
    ],
)
def test_upload_withholds_only_the_affected_entries(laptop, team, name, content, stored):
    (laptop.work / name).write_text(content)
    laptop.use(CORTEX_URL=team.url, CORTEX_KEY=team.key.secret)

    code, out, _ = drive(["import", name, "--json"])

    assert code == 1
    assert json.loads(out)["stored"] == stored
    assert find_words(read_traffic(team), ["chemotherapy", "is 12345"]) == []


def test_long_prompt_is_screened_before_it_is_cut(laptop, team):
    laptop.use(CORTEX_URL=team.url, CORTEX_KEY=team.key.secret)
    tail = f"{PASSWORD} and the lighthouse ".ljust(PROMPT_CHARS_MAX // 2, ".")

    AgentSession(laptop, "chat").ask(f"{'Fix the harbour. ' * 2000}My password is {tail}")

    assert "lighthouse" in read_traffic(team)
    assert PASSWORD not in read_traffic(team)


def test_programs_revision_is_screened(laptop, team):
    with cortex.open(url=team.url, key=team.key.secret) as memory, pytest.raises(Sensitive):
        memory.revise(team.fact.id, content=PLANTS["chemotherapy"])

    assert "chemotherapy" not in read_traffic(team)


def test_allowed_secret_reaches_the_server(laptop, team):
    laptop.use(CORTEX_URL=team.url, CORTEX_KEY=team.key.secret)

    assert run(f"store {shlex.quote(PLANTS[PASSWORD])} --allow-secret")[0] == 0

    assert PLANTS[PASSWORD] in team.site.texts()


def test_search_says_that_it_left_out_a_secret(laptop, team):
    laptop.use(CORTEX_URL=team.url, CORTEX_KEY=team.key.secret)

    assert "was not sent to the server" in run(f"search {TOKEN}")[1]


def test_programs_own_embedder_gets_no_secrets(laptop):
    class Embedder:
        name = "own"

        def embed(self, batch):
            texts.extend(batch)
            return [[len(text), 1.0] * 4 for text in batch]

    texts = []
    with cortex.open(embedder=Embedder()) as memory:
        for text in PLANTS.values():
            memory.store(text, allow_secret=True)
            memory.search(text)

    assert "lighthouse" in " ".join(texts)
    assert find_words(" ".join(texts), PLANTS) == []
