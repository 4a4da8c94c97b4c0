"""Which API key may end sessions and drop trees, and which texts are refused for holding a secret."""

from typing import Any

import pytest
from tests.code.sessions.shop import merge, read
from tests.repositories import Repository

from cortex import errors, requests
from cortex.base import times
from cortex.ops.permissions import Permissions

PASSWORD = "use postgres://shop:Xk29vLq81mZp@db.internal/shop"
TOKEN = "ghp_" + "a1B2c3D4e5F6g7H8i9J0k1L2m3N4o5P6q7R8"


def as_key(key: str, scope: Any = "write", agent: str | None = None) -> dict[str, Any]:
    """Every key calls itself alice."""
    return {"grant": Permissions(scope, agent=agent, key=key), "folder": None, "actor": "alice"}


OWNER = as_key("first")
OTHER = as_key("second")


@pytest.fixture
def owned_workspace(shop: Repository) -> Repository:
    """A workspace in which the key `first` has a session, a snapshot and a fork."""
    shop.ask(requests.CreateWorkspace(name="shop"))
    for job in (requests.StartSession(name="task"), requests.SnapshotTree(name="kept"), requests.ForkTree(name="fork")):
        shop.ask(job, **OWNER)
    shop.ask(requests.WriteFile(tree="task", path="a.txt", content="work"), **OWNER)
    return shop


@pytest.mark.parametrize("allowed", [OWNER, as_key("third", "admin"), as_key("rotated", agent="alice"), {}])
def test_only_the_owner_or_an_admin_ends_unmerged_work(owned_workspace: Repository, allowed: dict[str, Any]) -> None:
    drops = [requests.DropTree(name=name, force=True) for name in ("task", "kept", "fork")]
    for job in (requests.AbandonSession(session="task"), *drops):
        with pytest.raises(errors.Forbidden, match="does not belong to you"):
            owned_workspace.ask(job, **OTHER)
        owned_workspace.ask(job, **allowed)


def test_a_write_key_does_not_own_the_local_users_work(owned_workspace: Repository) -> None:
    owned_workspace.ask(requests.StartSession(name="local", virtual=True), actor="alice")

    with pytest.raises(errors.Forbidden):
        owned_workspace.ask(requests.AbandonSession(session="local"), **OWNER)


def test_clean_skips_the_sessions_of_other_keys(owned_workspace: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    next_week = times.add_seconds(times.now(), seconds=7 * 86_400)
    clean = requests.CleanSessions
    monkeypatch.setattr(times, "now", lambda: next_week)

    expiry = owned_workspace.ask(clean(expired=True), **OTHER)
    owned_workspace.ask(clean(expired=True), **OWNER)
    deletion = owned_workspace.ask(clean(older_than_days=0, force=True), **OTHER)

    assert [(one.refused, one.exit_code) for one in (expiry, deletion)] == [(["task"], 1)] * 2
    assert read(owned_workspace, "a.txt", "task") == "work"
    assert owned_workspace.ask(clean(older_than_days=0, force=True), **OWNER).deleted_sessions == 1


def test_other_key_may_merge_or_delete_a_session_but_not_discard_work(owned_workspace: Repository) -> None:
    owned_workspace.write({"a.txt": "other"})
    for options in ({"strategy": "ours"}, {"into": "fork"}):
        with pytest.raises(errors.Forbidden):
            owned_workspace.ask(requests.MergeSession(session="task", **options), **OTHER)
    owned_workspace.write({"a.txt": None})

    assert owned_workspace.ask(requests.MergeSession(session="task"), **OTHER).merged
    assert owned_workspace.ask(requests.CleanSessions(older_than_days=0), **OTHER).deleted_sessions == 1


def test_stored_texts_may_not_hold_a_secret(owned_workspace: Repository) -> None:
    for job in (
        requests.StartSession(purpose=PASSWORD),
        requests.StartSession(name=TOKEN),
        requests.UseSession(action="start", purpose=PASSWORD),
        requests.MergeSession(session="task", lessons=["fine", PASSWORD]),
        requests.AbandonSession(session="task", lessons=[PASSWORD]),
        requests.SnapshotTree(name=TOKEN),
        requests.ForkTree(name=TOKEN),
        requests.CreateWorkspace(name=TOKEN),
        requests.TakeLock(target="notes.txt", reason=PASSWORD),
        requests.RunFlush(tree="task", branch="new", message=PASSWORD),
        requests.SetCommand(name="test", command=PASSWORD),
    ):
        with pytest.raises(errors.Sensitive) as refusal:
            owned_workspace.ask(job)
        assert "Xk29" not in str(refusal.value)
    assert merge(owned_workspace).merged


def test_a_secret_that_was_allowed_in_a_command_is_masked_for_other_keys(owned_workspace: Repository) -> None:
    owned_workspace.ask(requests.SetCommand(name="test", command=PASSWORD, allow_secret=True))

    assert owned_workspace.ask(requests.ListCommands()).commands[0].command == PASSWORD
    assert "Xk29" not in str(owned_workspace.ask(requests.ListCommands(), **OTHER))
