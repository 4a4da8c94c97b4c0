"""One API key writes some projects and only reads others."""

import json
from contextlib import ExitStack, closing
from types import SimpleNamespace

import apsw
import httpx2
import pytest
from tests.client.connected import SHOP
from tests.client.connected import laptop as laptop  # noqa: PLC0414 - a fixture
from tests.sync.hub.sites import Site, wait_for

import cortex
from cortex.base import ids
from cortex.base.project_patterns import MixedAccess
from cortex.base.user_projects import make_user_project
from cortex.dispatch.catalog import load_operations
from cortex.dispatch.invoke import is_permitted
from cortex.documents.imports.documents import FollowedEntry
from cortex.documents.team.files import TeamFile
from cortex.documents.team.model import TeamLink
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, NotFound
from cortex.memory.ops.facts.write import NewFact
from cortex.requests import ForgetMessages, StoreLearned
from cortex.trust.access.api_key_records import KeysChanged, read_records
from cortex.trust.ops.people.api_key_cache import build_permissions
from cortex.trust.ops.people.api_keys import CreateKey, RevokeKey, UpdateKey
from cortex.trust.ops.votes.vote_checker import NewVote

HANDBOOK = "acme/handbook"
RULE = "Old invoices are compressed after a year"
OTHER = "Refunds need the approval of a second person"
FILE = "0123456789ab"
READ_ONLY = "is read-only for this API key"


class Server:
    """`dev` is an admin of acme/* and users/*, but only reads HANDBOOK and the user `reader`."""

    def __init__(self, root, cleanup):
        self.root = root
        self._cleanup = cleanup
        self.site = Site(root / "server", "node").serve()
        cleanup.callback(self.site.close)
        self.admin_key = self.site.make_key(name="ana", scopes=["admin"])
        self.key = self.site.make_key(
            name="dev",
            scopes=["admin"],
            projects=["acme/*", "users/*"],
            read_projects=[HANDBOOK, make_user_project("reader")],
        )

    def open(self, key, project=None, agent="dev"):
        memory = cortex.open(self.site.url, key=key, project=project, agent=agent, home=self.root / agent)
        return self._cleanup.enter_context(memory)

    def send(self, key, method, path, **body):
        return httpx2.request(
            method, self.site.url + path, headers={"Authorization": f"Bearer {key}"}, json=body or None
        )

    def read_state(self):
        tables = ("transactions", "vote_ledger", "admission_policy", "project_include")
        return [self.site.column(f"SELECT count(*) FROM {table}") for table in tables]


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.setenv("USERPROFILE", str(tmp_path / "home"))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    with ExitStack() as cleanup:
        yield Server(tmp_path, cleanup)


class Target:
    """A project with facts. `dev` has another default project, as it would in the clone of a third repository."""

    def __init__(self, server, project, user):
        self.server = server
        self.project = project
        self.user = user
        self.ana = server.open(server.admin_key, project, "ana")
        self.dev = server.open(server.key, "acme/web")
        self.fact = self.ana.store(RULE, tags=[user]).id
        self.notes = server.root / "notes.md"
        self.notes.write_text("# Parcels\n\nParcels leave the warehouse at noon\n")

    def find_item(self):
        self.ana.store(f"Note: {RULE}")
        wait_for(lambda: self.ana.review(kinds=["duplicates"]).items)  # a busy server links the two facts later
        return self.ana.review(kinds=["duplicates"]).items[0]

    def decide(self):
        self.ana.store("TODO")
        [item] = self.ana.review(kinds=["junk"]).items
        return self.ana.review_decide([item.id], "retract").outcomes[0].undo

    def add_message(self):
        return self.ana.for_user(self.user).add("I drink tea every morning", thread="chat")

    def send_as_user(self, path, **body):
        response = self.server.send(self.server.key, "POST", f"/v1/users/{path}", user=self.user, **body)
        if response.status_code == 403:
            raise Forbidden(response.text)
        assert response.is_success, response.text

    def open_user(self):
        return self.dev.for_user(self.user)

    def draw_from_episodes(self):
        for number in range(3):
            self.ana.record_episode(f"Deploy release {number}", outcome="success", lessons=["Run the migrations first"])


def review(call, item):
    raise_failure(call([item.id], "merge"))


def raise_failure(outcome):
    if not outcome.ok:
        raise Forbidden(outcome.outcomes[0].summary)


def attempt(change, prepare=lambda target: None):
    """`change` gets the target and the result of `prepare`, which runs with full access."""
    return SimpleNamespace(change=change, prepare=prepare)


def store_elsewhere(target):
    return target.ana.store(OTHER, project="acme/web").id


def store_in_own_project(target):
    target.ana.store(OTHER, project=f"acme/{target.user}")


def store_for_user(target):
    return target.ana.for_user(target.user).store("Drinks tea").id


def move_away(target):
    return target.ana.move_fact(target.fact, "acme/web").id


ATTEMPTS = {
    "fact.store": [
        attempt(lambda t, _: t.dev.store(OTHER, project=t.project)),
        attempt(lambda t, _: t.dev.store(RULE, project=t.project)),
        attempt(lambda t, _: t.dev.store("Parcels leave at noon", project=t.project.replace("/h", "/H"))),
    ],
    "fact.store_batch": [
        attempt(lambda t, _: t.dev.store_batch([NewFact(content=OTHER), NewFact(content=OTHER, project=t.project)]))
    ],
    "fact.revise": [attempt(lambda t, _: t.dev.revise(t.fact, content=OTHER))],
    "fact.retract": [attempt(lambda t, _: t.dev.retract(t.fact))],
    "fact.unretract": [attempt(lambda t, _: t.dev.unretract(t.fact), lambda t: t.ana.retract(t.fact))],
    "fact.pin": [attempt(lambda t, _: t.dev.pin(t.fact))],
    "fact.unpin": [attempt(lambda t, _: t.dev.unpin(t.fact), lambda t: t.ana.pin(t.fact))],
    "fact.move": [
        attempt(lambda t, other: t.dev.move_fact(other, t.project), store_elsewhere),
        attempt(lambda t, _: t.dev.move_fact(t.fact, "acme/web")),
    ],
    "fact.move erasing": [attempt(lambda t, moved: t.dev.move_fact(moved, "acme/api", erase_source=True), move_away)],
    "fact.forget": [attempt(lambda t, _: t.dev.forget(t.fact))],
    "fact.forget moved": [attempt(lambda t, moved: t.dev.forget(moved), move_away)],
    "fact.retract_many": [attempt(lambda t, _: t.dev.retract_many(tags=[t.user], all_projects=True, yes=True))],
    "fact.forget_many": [attempt(lambda t, other: t.dev.forget_many([other, t.fact], yes=True), store_elsewhere)],
    "fact.forget_tagged": [attempt(lambda t, _: t.dev.forget_tagged([t.user], all_projects=True, yes=True))],
    "project.delete": [attempt(lambda t, _: t.dev.delete_project(t.project, yes=True))],
    "project.include": [attempt(lambda t, _: t.dev.include_project(t.project, f"acme/{t.user}"), store_in_own_project)],
    "project.rename": [
        attempt(lambda t, _: t.dev.rename_project(f"acme/{t.user}", t.project, join=True), store_in_own_project),
        attempt(lambda t, _: t.dev.rename_project(t.project, "acme/renamed")),
    ],
    "project.set": [attempt(lambda t, _: t.dev.set_project(t.project, admit="reviewed", yes=True))],
    "memory.relate": [attempt(lambda t, _: t.dev.relate("invoices", "go to", "the archive", project=t.project))],
    "transfer.import": [attempt(lambda t, _: t.dev.import_files([str(t.notes)], project=t.project))],
    "transfer.end_documents": [
        attempt(
            lambda t, _: t.dev.end_documents(names=["notes.md"], project=t.project),
            lambda t: t.ana.import_files([str(t.notes)], name="notes.md"),
        )
    ],
    "transfer.update_followed": [
        attempt(
            lambda t, _: t.dev.update_followed(
                entries=[FollowedEntry(id=ids.uuid8("notes.md"), is_followed=True)], project=t.project
            )
        )
    ],
    "team.link": [
        attempt(
            lambda t, _: t.dev.link_team_files(links=[TeamLink(fact=t.fact, file=FILE, revision=1)], project=t.project)
        )
    ],
    "team.update": [
        attempt(
            lambda t, _: t.dev.update_team_memory(
                repository=t.project,
                commit="a" * 40,
                seconds=1,
                files=[TeamFile(id=FILE, path="a.md", content=OTHER)],
                project=t.project,
            )
        )
    ],
    "review.decide": [attempt(lambda t, item: review(t.dev.review_decide, item), Target.find_item)],
    "review.propose": [attempt(lambda t, item: review(t.dev.review_propose, item), Target.find_item)],
    "review.undo": [attempt(lambda t, name: raise_failure(t.dev.review_undo([name])), Target.decide)],
    "vote.cast": [attempt(lambda t, _: t.dev.vote(t.fact, 1), lambda t: t.ana.vote(t.fact, 1))],
    "vote.cast_batch": [
        attempt(lambda t, _: t.dev.vote_batch([NewVote(id=t.fact, vote=1)]), lambda t: t.ana.vote(t.fact, 1))
    ],
    "episode.record": [attempt(lambda t, _: t.dev.record_episode("Deploy", outcome="success", project=t.project))],
    "pattern.draw": [attempt(lambda t, _: t.dev.draw_patterns(project=t.project), Target.draw_from_episodes)],
    "message.forget": [attempt(lambda t, _: t.open_user().call(ForgetMessages(thread="chat")), Target.add_message)],
    "message.expire": [attempt(lambda t, _: t.dev.expire_messages("2999-01-01"), Target.add_message)],
    "message.learn": [
        attempt(
            lambda t, added: t.open_user().call(StoreLearned(read=[each.id for each in added.facts])),
            Target.add_message,
        )
    ],
    "user.add": [attempt(lambda t, _: t.send_as_user("add", messages=[{"role": "user", "content": OTHER}]))],
    "user.revise": [attempt(lambda t, fact: t.send_as_user("revise", id=fact, content=OTHER), store_for_user)],
    "user.store": [attempt(lambda t, _: t.send_as_user("store", content=OTHER))],
    "user.retract": [attempt(lambda t, fact: t.send_as_user("retract", id=fact), store_for_user)],
    "user.delete": [attempt(lambda t, fact: t.send_as_user("delete", id=fact), store_for_user)],
    "user.erase": [attempt(lambda t, _: t.send_as_user("erase"), store_for_user)],
    "user.erase_messages": [attempt(lambda t, _: t.send_as_user("erase/messages", thread="chat"), Target.add_message)],
}
# These only sign a checkpoint.
PROOFS = {"ledger.prove", "vote_ledger.prove"}
# One sends `message.learn`. The other needs a conflict between two nodes, and commits like `fact.revise`.
INDIRECT = {"user.learn_reply", "cluster.settle"}


def test_every_writing_operation_is_tried_or_refused(server):
    key = CreateKey(name="all", scopes=["admin"], projects=["*"], read_projects=[HANDBOOK])
    grant = build_permissions(server.site.call(key), frozenset())

    # Code memory has its own databases, and is tested in tests/code/test_code_access_by_face.py.
    permitted = {
        operation.name
        for operation in load_operations()
        if operation.effect == "write" and operation.order != "home" and is_permitted(grant, operation)
    }

    assert permitted == {name.split()[0] for name in ATTEMPTS} | PROOFS | INDIRECT


@pytest.mark.parametrize("name", ATTEMPTS)
def test_write_is_refused_only_in_the_read_only_project(server, name):
    writable = Target(server, SHOP, "writer")
    for each in ATTEMPTS[name]:
        each.change(writable, each.prepare(writable))

    read_only = Target(server, HANDBOOK, "reader")
    for each in ATTEMPTS[name]:
        prepared = each.prepare(read_only)
        before = server.read_state()

        with pytest.raises(Forbidden, match=READ_ONLY):
            each.change(read_only, prepared)

        assert server.read_state() == before
    assert read_only.ana.verify().ok


def test_read_only_project_can_be_read_and_proved(server):
    target = Target(server, HANDBOOK, "reader")
    vote = target.ana.vote(target.fact, 1)

    assert target.dev.show(target.fact).content == RULE
    assert RULE in target.dev.recall(project=HANDBOOK).text
    assert target.dev.prove(target.fact).disclosure is not None
    assert target.dev.prove_vote(vote.vote_id).proof


def test_fact_of_a_read_only_project_cannot_be_replaced_or_linked_from_another(server):
    target = Target(server, HANDBOOK, "reader")
    before = server.read_state()

    with pytest.raises((Forbidden, Invalid)):
        target.dev.store(OTHER, replaces=[target.fact])
    with pytest.raises((Forbidden, Invalid, NotFound)):
        target.dev.link_team_files(links=[TeamLink(fact=target.fact, file=FILE, revision=1)])

    assert server.read_state() == before


def test_import_of_several_projects_reports_the_read_only_facts(server):
    records = server.root / "facts.jsonl"
    records.write_text("\n".join(json.dumps({"content": RULE, "project": name}) for name in (HANDBOOK, SHOP)))

    imported = server.open(server.key, SHOP).import_files([str(records)], all_projects=True)

    assert not imported.complete
    assert READ_ONLY in json.dumps(imported.to_dict())
    assert server.site.column("SELECT name FROM project JOIN fact ON project_id = project.id") == [SHOP]


def test_policy_cannot_be_set_through_a_pattern(server):
    with pytest.raises(Forbidden, match="read-only"):
        server.open(server.key, SHOP).set_project("acme/*", admit="reviewed", yes=True)


@pytest.mark.parametrize(
    ("projects", "read_projects", "read_only"),
    [
        (["acme/shop"], ["acme/handbook"], ["acme/handbook"]),
        (["acme/*"], ["acme/handbook"], ["acme/handbook"]),
        (["acme/shop"], ["*"], ["acme/handbook", "acme/help"]),
        (["acme/*"], ["*/handbook"], ["acme/handbook"]),
        (["acme/*", "acme/help"], ["acme/h*"], ["acme/handbook"]),
        (["acme/shop"], ["acme/shop"], ["acme/shop"]),
    ],
)
def test_narrower_pattern_decides(projects, read_projects, read_only):
    access = MixedAccess(tuple(projects), tuple(read_projects))

    assert list(filter(access.is_read_only, ["acme/handbook", "acme/help", "acme/shop"])) == read_only


@pytest.mark.parametrize(
    "fields", [{"read_projects": [HANDBOOK]}, {"projects": ["*"], "read_projects": [" "]}, {"read_projects": ["a\n"]}]
)
def test_unclear_key_is_refused(server, fields):
    with pytest.raises(Invalid):
        server.site.call(CreateKey(name="unclear", **fields))


def test_device_cannot_sync_with_read_only_projects(server):
    with closing(Site(server.root / "device")) as device, pytest.raises(CortexError, match="limited to some"):
        device.join(server.site, projects=["*"], read_projects=[HANDBOOK])


def test_existing_key_gets_read_access_and_keeps_its_default_project(server):
    fact = server.site.store(RULE, project=HANDBOOK)
    key = server.site.make_key(name="cy", projects=[SHOP])
    assert server.send(key, "GET", f"/v1/facts/{fact.id}").status_code == 404

    server.site.call(UpdateKey(id="cy", read_projects=[HANDBOOK]))

    assert server.send(key, "GET", f"/v1/facts/{fact.id}").status_code == 200
    assert server.send(key, "GET", "/v1/key").json()["read_projects"] == [HANDBOOK]
    assert server.send(key, "POST", "/v1/facts", content=OTHER).json()["project"] == SHOP

    server.site.call(UpdateKey(id="cy", clear=True))

    assert server.send(key, "GET", f"/v1/facts/{fact.id}").status_code == 404


def test_update_needs_a_limited_key_that_is_in_use(server):
    server.site.call(RevokeKey(id="dev"))

    with pytest.raises(NotFound):
        server.site.call(UpdateKey(id="dev", read_projects=[HANDBOOK]))
    with pytest.raises(Conflict, match="already reads all projects"):
        server.site.call(UpdateKey(id="ana", read_projects=[HANDBOOK]))
    with pytest.raises(Invalid, match="exactly one"):
        server.site.call(UpdateKey(id="ana"))


def test_earlier_copy_of_a_key_does_not_undo_an_update(server):
    with closing(apsw.Connection(str(server.site.db))) as tx:
        tx.set_busy_timeout(60_000)
        earlier = read_records(tx)
        server.site.call(UpdateKey(id="dev", read_projects=[SHOP]))

        KeysChanged(earlier).apply(tx)

        assert [key.read_projects for key in read_records(tx, "dev")] == [f'["{SHOP}"]']


def test_restore_keeps_a_later_update(server):
    backup = server.site.back_up(server.root / "backup.db")
    server.site.call(UpdateKey(id="dev", read_projects=[SHOP]))

    server.site.restore(backup)

    assert READ_ONLY in server.send(server.key, "POST", "/v1/facts", content=RULE, project=SHOP).text


def test_connected_clone_of_a_read_only_project_keeps_its_facts_private(laptop):
    laptop.acme.store(RULE, project=HANDBOOK)
    created = laptop.ask(
        SHOP, "key", "create", "--name=cy", "--scopes=write", "--projects=acme/*", "--read-projects", HANDBOOK
    )
    assert f"projects acme/*  read-only {HANDBOOK}" in laptop.run(SHOP, "key", "list")[1]
    laptop.ask(SHOP, "disconnect", "--projects", "acme/*")
    laptop.ask(SHOP, "store", OTHER, "--project", HANDBOOK)
    connect = ("connect", laptop.acme.url, "--key", created["secret"], "--yes")

    code, output = laptop.run(SHOP, *connect, "--projects", "acme/*")

    assert code == 0, output
    assert OTHER not in laptop.acme.texts()
    assert OTHER in laptop.run(SHOP, "list", "--project", HANDBOOK)[1]
    assert f"read-only in {HANDBOOK}, so nothing is uploaded" in laptop.run(SHOP, *connect, "--projects", HANDBOOK)[1]
    code, output = laptop.run(SHOP, "store", "Be kind", "--project", HANDBOOK)
    assert code == 1
    assert READ_ONLY in output
    assert "keep the fact on this machine" in output
    assert f"read-only in {HANDBOOK}" in laptop.run(SHOP, "doctor")[1]
    assert "you may only read" not in laptop.run(SHOP, "status")[1]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("CORTEX_PROJECT", HANDBOOK)
        assert "you may only read" in laptop.run(SHOP, "status")[1]


def test_rename_does_not_make_a_project_writable(server):
    admin = server.open(server.admin_key, HANDBOOK, "ana")
    admin.store(RULE)

    with pytest.raises(Conflict, match="read-only for dev, and would be writable as 'acme/rules'"):
        admin.rename_project(HANDBOOK, "acme/rules")
    admin.call(UpdateKey(id="dev", read_projects=[HANDBOOK, "acme/rules"]))

    assert admin.rename_project(HANDBOOK, "acme/rules").name == "acme/rules"
