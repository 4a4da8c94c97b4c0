"""The operations that write but are not in the model, each with the reason. Every other one must be exercised."""

from cortex.dispatch import catalog

_NAMES_BY_REASON = {
    "It changes votes, agents or their keys. A verdict labels a fact, but never stores, ends or erases it.": (
        "vote.cast vote.cast_batch vote.resolve event.submit agent.add agent.trust agent.revoke agent.key agent.rotate "
        "admin.lock admin.unlock admin.rotate policy.set policy.confirm_clock vote_ledger.init vote_ledger.resubmit"
    ),
    "It only signs a checkpoint of a ledger.": (
        "ledger.checkpoint ledger.export ledger.prove vote_ledger.checkpoint vote_ledger.export vote_ledger.prove"
    ),
    "It changes only vectors or the query cache. The model runs without an embedder.": "memory.embed edge.invalidate",
    "It records a suggestion, and no fact changes.": "review.propose",
    "It needs a user's view, and stores with the code of `fact.store_batch`. See tests/sessions/learning.": "message.learn",
    "It runs `fact.forget_many` in users' views. See tests/client.": "message.forget message.expire",
    "It only sends other operations' requests in a user's view. See tests/client.": (
        "user.add user.store user.retract user.revise user.delete user.erase user.erase_messages user.learn_reply"
    ),
    "It ends access, and no fact changes.": "key.revoke key.update hub.unset people.remove",
    "It gives a person a role, and no fact changes.": "people.add people.set",
    "It lets a person sign in, and no fact changes.": "people.allow",
    "It changes no fact. tests/model/admission covers reviewed projects.": "project.set",
    "It changes no fact. tests/client/test_includes.py covers it.": "project.include",
    "It changes only a copy of another server's project. See tests/sync/subscriptions.": (
        "project.subscribe project.unsubscribe"
    ),
    "It needs etcd. Members exchange facts with the same code as a hub and its device.": (
        "cluster.init cluster.token cluster.join cluster.leave"
    ),
    "It repairs a forked log, a wrong clock or a refused entry. The model has none; tests/sync/hub does.": (
        "cluster.rejoin node.repair_clock hub.admit"
    ),
    "It needs the code worker. The only fact that it can store is an episode, with the code of `episode.record`.": (
        "session.use session.merge session.abandon session.clean"
    ),
    "It changes the files, versions or locks of code memory, which has its own databases.": (
        "code.index code.stop workspace.create workspace.delete workspace.fork workspace.import vfs.write "
        "vfs.create_file vfs.update_file vfs.edit vfs.move vfs.copy vfs.delete vfs.restore vfs.snapshot vfs.drop "
        "vfs.forget vfs.watch session.start session.extend session.update session.resolve flush.run flush.resolve "
        "command.set command.unset command.run lock.take lock.release"
    ),
}
EXEMPT = {name: reason for reason, names in _NAMES_BY_REASON.items() for name in names.split()}


def list_writing_operations() -> set[str]:
    return {operation.name for operation in catalog.OPERATIONS if operation.effect != "read"}
