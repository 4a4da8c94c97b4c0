"""All operations except those of code memory, in the order used for help, tools and routes."""

from cortex.admin import database_file, doctor, edge, health
from cortex.documents.following import import_counts
from cortex.documents.imports import documents, import_files
from cortex.documents.team import operations as team
from cortex.memory.ops.erasure import operations as erasure
from cortex.memory.ops.erasure import retention
from cortex.memory.ops.erasure.moving import move
from cortex.memory.ops.export import export
from cortex.memory.ops.facts import (
    audit,
    copying,
    day_counts,
    dismissals,
    graph,
    items,
    learned_messages,
    pin,
    project_includes,
    projects,
    read,
    retract_many,
    threads,
    write,
)
from cortex.memory.ops.review import deciding, listing, undoing
from cortex.memory.ops.search import candidates, embed, hook_facts, model, recall, search
from cortex.memory.ops.users import operations as users
from cortex.memory.ops.users.listing import list_users
from cortex.ops.operation import Operation
from cortex.sessions.learning import operations as learning
from cortex.sessions.ops.activity import operations as activity
from cortex.sync.ops.cluster import conflicts, membership, peer_probes, status
from cortex.sync.ops.hub import hub
from cortex.sync.ops.subscriptions import operations as subscriptions
from cortex.trust.ops.admission import project_policy
from cortex.trust.ops.agents import operations as agents
from cortex.trust.ops.ledger import operations as ledger
from cortex.trust.ops.people import api_keys, people, people_adding, roles
from cortex.trust.ops.votes import operations as votes
from cortex.trust.ops.votes import submit_event

OPERATIONS: tuple[Operation, ...] = (
    database_file.init,
    database_file.status,
    doctor.doctor,
    write.store,
    write.store_batch,
    import_files.import_files,
    documents.list_documents,
    documents.end_documents,
    export.export_facts,
    import_counts.count_imports,
    import_counts.read_followed,
    import_counts.update_followed,
    *team.OPERATIONS,
    search.find,
    recall.brief,
    hook_facts.select_hook_facts,
    candidates.read_candidates,
    day_counts.count_days,
    audit.audit,
    read.show,
    read.list_facts,
    read.history,
    dismissals.list_dismissals,
    items.search_items,
    items.list_namespaces,
    threads.list_messages,
    threads.list_threads,
    retention.forget_messages,
    retention.expire_messages,
    learned_messages.list_unread,
    learned_messages.store_learned,
    *users.OPERATIONS,
    learning.build_prompt,
    learning.apply_reply,
    *users.CHAIN_OPERATIONS,
    list_users,
    write.revise,
    pin.pin,
    pin.unpin,
    write.retract,
    copying.unretract,
    move,
    retract_many.retract_many,
    erasure.forget,
    erasure.forget_many,
    erasure.forget_tagged,
    graph.relate,
    graph.entities,
    graph.show,
    graph.path,
    projects.list_projects,
    projects.rename,
    project_policy.set_project,
    project_includes.include_project,
    *subscriptions.OPERATIONS,
    erasure.delete_project,
    listing.list_queue,
    deciding.decide,
    deciding.propose,
    undoing.undo,
    *activity.OPERATIONS,
    *votes.VOTING,
    *agents.AGENTS,
    submit_event.submit,
    *agents.ADMIN_KEY,
    *votes.VOTES_LOG,
    *ledger.OPERATIONS,
    health.health,
    edge.health,
    edge.metrics,
    edge.invalidate,
    database_file.make_backup,
    database_file.reindex,
    api_keys.create,
    api_keys.list_keys,
    api_keys.read_key_info,
    api_keys.update,
    api_keys.revoke,
    people_adding.add_person,
    roles.set_role,
    people.list_people,
    people.remove_person,
    people.allow_person,
    embed.embed,
    model.pull,
    model.status,
    membership.init_cluster,
    membership.create_token,
    membership.join_cluster,
    membership.leave_cluster,
    status.show_status,
    status.list_nodes,
    conflicts.list_conflicts,
    conflicts.settle_conflict,
    peer_probes.check_cluster,
    peer_probes.rejoin_cluster,
    *hub.OPERATIONS,
)
