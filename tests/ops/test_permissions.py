"""The permissions that each operation requires."""

import pytest

from cortex.dispatch.catalog import BY_NAME, OPERATIONS
from cortex.dispatch.invoke import is_permitted
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.permissions import SCOPES, Permissions, Scope

# By scope: operations for callers who are limited to some projects too, which keep to those and are asked in
# test_isolation.py; and those that such callers are refused, since they are about the memory as a whole.
IN_REACH: dict[Scope, str] = {
    "read": """
        transfer.export memory.search memory.recall fact.show cluster.conflicts fact.list fact.history graph.entities
        graph.show graph.path project.list vote.read vote_ledger.history ledger.history memory.days node.health
        memory.candidates fact.dismissals item.search item.namespaces
        message.unread message.list message.threads project.list_users
        user.search user.recall user.list user.messages user.threads user.export user.learn_prompt user.show user.history
        user.checkpoint user.verify user.ledger
        agent.list memory.audit transfer.documents memory.hook_facts code.search search.semantic code.similar
        code.embed code.map code.show code.outline code.callers code.callees code.references code.hierarchy
        code.impact code.tests code.dependencies code.cycles code.unused code.paths code.graph code.list_units
        flush.preview command.list command.results lock.list activity.list activity.facts review.list
        code.status workspace.list workspace.show workspace.verify
        vfs.read vfs.list vfs.history vfs.diff vfs.status
        code.facts episode.list pattern.list team.read transfer.count_imports transfer.read_followed
        session.list session.show session.status session.diff session.preview key.info project.feed
        ledger.growth
    """,
    "write": """
        fact.store fact.store_batch transfer.import transfer.end_documents fact.revise cluster.settle fact.retract
        user.add user.store user.retract user.revise user.delete user.erase user.erase_messages user.learn_reply
        message.learn fact.pin fact.unpin fact.move fact.unretract review.decide review.propose
        fact.forget memory.relate vote.cast vote.cast_batch vote_ledger.prove ledger.prove code.index
        vfs.write vfs.create_file vfs.update_file vfs.edit vfs.move vfs.copy vfs.delete vfs.restore vfs.snapshot
        vfs.drop workspace.fork
        flush.run flush.resolve command.run lock.take lock.release
        vote.check_history episode.record pattern.draw team.link team.update transfer.update_followed
        session.use session.start session.extend session.update session.merge session.resolve session.abandon
        session.clean
    """,
    "admin": """
        project.rename project.delete fact.forget_tagged fact.forget_many fact.retract_many workspace.create
        command.set command.unset workspace.delete workspace.import vfs.forget vfs.watch review.undo
        message.forget message.expire project.set project.include
    """,
}
OF_THE_WHOLE: dict[Scope, str] = {
    "read": """
        node.status agent.show edge.health edge.metrics
        hub.status hub.verdicts agent.history ledger.checkpoints vote_ledger.verify
        ledger.verify ledger.verify_external model.status cluster.status cluster.nodes cluster.check
    """,
    "write": "event.submit hub.sync hub.info vote_ledger.checkpoint ledger.checkpoint",
    "admin": """
        node.init node.doctor vote.resolve agent.add agent.trust agent.revoke agent.key agent.rotate admin.show
        admin.lock admin.unlock admin.rotate policy.set policy.confirm_clock vote_ledger.init vote_ledger.accept
        vote_ledger.resubmit vote_ledger.export ledger.accept ledger.export node.backup node.reindex key.create
        key.update people.list people.remove people.allow people.add people.set
        key.list key.revoke memory.embed model.pull vote_ledger.exports edge.invalidate cluster.init cluster.token
        hub.admit node.repair_clock project.subscribe project.unsubscribe
        cluster.join cluster.leave cluster.rejoin hub.set hub.unset private.enable private.share code.stop
    """,
}


def test_every_operation_has_the_expected_permissions() -> None:
    decided = {
        name: (scope, confined)
        for confined, names in ((True, IN_REACH), (False, OF_THE_WHOLE))
        for scope in SCOPES
        for name in names[scope].split()
    }

    assert decided == {operation.name: (operation.scope, operation.access.confined) for operation in OPERATIONS}


@pytest.mark.parametrize("scope", SCOPES)
def test_scope_includes_exactly_the_lower_scopes(scope: Scope) -> None:
    included = SCOPES[: SCOPES.index(scope) + 1]

    everywhere = {operation.name for operation in OPERATIONS if is_permitted(Permissions(scope), operation)}
    limited = {
        name for name in everywhere if is_permitted(Permissions(scope, ProjectAccess(("billing",))), BY_NAME[name])
    }

    assert everywhere == {
        name for each in included for names in (IN_REACH, OF_THE_WHOLE) for name in names[each].split()
    }
    assert limited == {name for each in included for name in IN_REACH[each].split()}
