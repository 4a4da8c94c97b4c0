"""A session skips the check for corrections after most commits, and still gets every notice of the complete check."""

import asyncio
import random
import re
from contextlib import ExitStack, closing, suppress
from dataclasses import replace

import pytest
from tests.sync.hub.sites import Site

from cortex import requests as r
from cortex.app import App, open_app
from cortex.backup.restore_database import restore
from cortex.base import times
from cortex.base.progress import ignore_progress
from cortex.errors import CortexError
from cortex.mcp.corrections import FactWatch
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.prompts import unchanged
from cortex.server.authentication import Authenticator
from cortex.sessions.activity.events import make_fact_ref
from sampling import examples

VOTERS = ("ben", "cy", "dee")


class CompleteWatch(FactWatch):
    async def _are_unchanged(self, *_arguments):
        return False


class Session:
    """Two watches of the same facts. One runs the complete check after every commit."""

    def __init__(self, app, world, **caller):
        self.app = app
        self.run = world.runner.run
        self.ctx = replace(app.context, clock=world.now, caller=replace(app.context.caller, **caller))
        self.restart()

    def restart(self):
        self.watch = FactWatch(self.ctx.settings, self.app)
        self.complete = CompleteWatch(self.ctx.settings, self.app)

    def receive(self, fact_id):
        with suppress(CortexError):  # the caller cannot read it
            ref = make_fact_ref(self.run(self.app.call(r.ShowFact(id=fact_id), context=self.ctx)))
            self.watch.observe([ref], [], [])
            self.complete.observe([ref], [], [])

    def take_notice(self, watch):
        notice, _ = self.run(watch.take_notice(self.ctx))
        return re.sub(r" by [^]]*", "", notice)  # without the age of a quoted fact


class World:
    """A hub and its device. Each session reads through other connections than the writers, as another process does."""

    def __init__(self, folder, stack):
        self.hours = 0
        self.stores = 0
        self.hub = stack.enter_context(closing(Site(folder / "hub").serve()))
        self.device = stack.enter_context(closing(Site(folder / "device").join(self.hub)))
        self.hub.store("My notes are private", private=True)
        self.runner = stack.enter_context(asyncio.Runner())
        self.grants = {}
        for name in VOTERS:
            self.grants[name] = self.runner.run(self.admit(self.hub.make_key(name=name)))
            self.hub.call(r.TrustAgent(name=f"person:{name}", level="trusted"))
        hub = stack.enter_context(closing(open_app(self.hub.settings, face="cli")))
        device = stack.enter_context(closing(open_app(self.device.settings, face="cli")))
        view = replace(self.grants["ben"], reach=ProjectAccess(("users/alice",)), is_user_view=True)
        self.sessions = [
            Session(hub, self),
            Session(hub, self, grant=self.grants["ben"]),
            Session(hub, self, grant=view, project="users/alice"),
            Session(device, self),
        ]

    async def admit(self, secret):
        return Authenticator(self.hub.app).admit({"authorization": f"Bearer {secret}"}).grant

    def now(self, minutes=0):
        """The sessions' time, which can jump ahead."""
        return times.add_seconds(times.now(), seconds=3_600 * self.hours + 60 * minutes)

    def call_as(self, name, request):
        ctx = self.hub.app.context
        caller = replace(ctx.caller, actor=name, grant=self.grants[name])
        return asyncio.run(self.hub.app.call(request, context=replace(ctx, caller=caller)))

    def store(self, site=None, **fields):
        self.stores += 1
        return (site or self.hub).store(f"Service {self.stores} has a port", **fields)

    def compare(self):
        notices = [session.take_notice(session.watch) for session in self.sessions]
        assert notices == [session.take_notice(session.complete) for session in self.sessions]
        return notices

    def sync(self):
        with suppress(CortexError):  # the hub may refuse a change
            self.device.sync()


def dispute(world, _site, fact):
    for name in VOTERS:
        world.call_as(name, r.CastVote(id=fact.id, vote=-1, reason="I checked it"))


def reuse_rows_after_restore(world, _site, fact):
    backup = world.hub.back_up(world.hub.folder / f"{world.stores}.backup")
    world.store(project=fact.project)
    world.compare()
    restore(world.hub.settings, backup, ignore_progress)
    world.store(project=fact.project, key=fact.key)


def move_and_retract(world, site, fact):
    site.call(r.MoveFact(id=fact.id, project=f"moved{world.stores}"))
    world.compare()
    moved = site.call(r.ListFacts(project=f"moved{world.stores}")).facts[0]
    site.call(r.RetractFact(id=moved.id))


def send(build):
    """Make a change from a function that builds a request for a fact."""
    return lambda _world, site, fact: site.call(build(fact))


CHANGES = [
    lambda world, site, fact: world.store(site, project=fact.project),
    lambda world, site, fact: world.store(site, project=fact.project, key=fact.key),
    lambda world, site, fact: world.store(site, project="user", key=fact.key),
    lambda world, site, fact: world.store(site, project=fact.project, key=fact.key, private=True),
    lambda world, site, fact: world.store(site, project=fact.project, key=fact.key, valid_from=world.now(30)),
    lambda world, site, fact: world.store(site, project=fact.project, replaces=[fact.id]),
    lambda world, site, fact: site.call(r.ReviseFact(id=fact.id, valid_until=world.now(30))),
    send(lambda fact: r.ReviseFact(id=fact.id, content=f"{fact.content} too")),
    send(lambda fact: r.ReviseFact(id=fact.id, tags=["ports"])),
    send(lambda fact: r.RetractFact(id=fact.id)),
    send(lambda fact: r.ForgetFact(id=fact.id)),
    send(lambda fact: r.SharePrivate(ids=[fact.id])),
    send(lambda fact: r.RenameProject(old=fact.project, new=f"{fact.project}-renamed")),
    send(lambda fact: r.RenameProject(old=fact.project, new="unrelated", join=True)),
    send(lambda fact: r.ResolveFact(id=fact.id, truth="false")),
    send(lambda fact: r.SetProject(project=fact.project, admit="reviewed", yes=True)),
    dispute,
    move_and_retract,
    reuse_rows_after_restore,
]


@pytest.fixture
def world(tmp_path):
    with ExitStack() as stack:
        yield World(tmp_path, stack)


@pytest.mark.parametrize("seed", range(examples(1, 10)))
def test_notices_are_those_of_the_complete_check(world, seed):
    chance = random.Random(seed)
    notices = set()
    for step, first in enumerate(chance.sample(CHANGES, len(CHANGES))):
        fact = world.store(
            project=chance.choice([f"work{step}"] * 4 + ["user", "users/alice"]),
            key=f"port{step}",
            private=chance.random() < 0.15,
            valid_until=chance.choice([None, None, world.now(30)]),
        )
        world.sync()
        for session in world.sessions:
            if chance.random() < 0.5:
                session.restart()
            session.receive(fact.id)
        world.compare()

        for change in (first, chance.choice(CHANGES)):
            with suppress(CortexError):  # not every change is possible
                change(world, chance.choice([world.hub, world.hub, world.device]), fact)
            world.sync()
            notices.update(world.compare())
        world.hours += 1
        world.store(project="unrelated")  # a session checks only after a commit
        world.sync()
        notices.update(world.compare())

    assert len(notices) > len(CHANGES) / 2


@pytest.mark.parametrize("fields", [{"project": "other", "key": "port"}, {}, {"private": True}])
def test_unrelated_stores_cause_no_check(world, monkeypatch, fields):
    facts = [world.store(key="port"), world.store(project="users/alice"), world.store(private=True)]
    world.sync()
    for session in world.sessions:
        for fact in facts:
            session.receive(fact.id)
    world.hub.call(r.ReviseFact(id=facts[0].id, tags=["ports"]))
    world.sync()
    world.compare()
    checked = []
    call = App.call
    check_received = unchanged.check_received

    async def count_call(app, request, **options):
        checked.extend(getattr(request, "received", ()))
        return await call(app, request, **options)

    def count_check(sources, now, received):
        checked.extend(received)
        return check_received(sources, now, received)

    monkeypatch.setattr(App, "call", count_call)
    monkeypatch.setattr(unchanged, "check_received", count_check)
    for _ in range(3):
        latest = world.store(**fields)
        world.sync()
        assert [session.take_notice(session.watch) for session in world.sessions] == [""] * 4
    assert checked == []

    owner = world.sessions[0]
    owner.receive(latest.id)
    world.store(project="unrelated")
    owner.take_notice(owner.watch)
    assert checked == [latest.id]
