"""Old import paths, which keep working after a module or a class has moved.

Every process imports this module, so it imports nothing until an old path is used.
"""

import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType

# Maps each old module to its new modules, separated by spaces. All names are relative to `cortex`. A row for a package
# covers its submodules. An old module that still exists re-exports the moved classes.
ALIASES = {
    "_version": "base.version",
    "activity": "memory.activity",
    "anchors": "base.anchors",
    "api": "client.api",
    "background": "memory.background",
    "backup.mirror.code_records": "code.backup.mirror_sync",
    "backup.mirror.code_sync": "code.backup.mirror_sync",
    "backup.staged_workspaces": "code.backup.staged_workspaces",
    "backup.storage.chunk_reader": "backup.chunk_reader",
    "backup.workspace_restore": "code.backup.workspace_restore",
    "base.sensitive.encoded_identifiers": "base.sensitive.credentials",
    "channel": "base.channel",
    "cli.commands.merge_file": "code.cli.merge_file",
    "cli.help": "cli.command_tree",
    "cli.output.later_facts": "cli.output.facts",
    "cli.output.votes_log": "cli.output.ledger",
    "cli.session_merge": "code.cli.session_merge",
    "client.messages": "ops.facts.messages memory.messages.shapes memory.messages.rules",
    "cluster.membership.readiness": "cluster.membership.member",
    "cluster.sync.missing_facts": "cluster.sync.loop",
    "code.answers.edit_notes": "code.queries.edit_notes",
    "code.answers.handlers": "code.queries.handlers",
    "code.flush.commands": "code.commands.runs",
    "code.flush.import_redirect": "code.commands.import_redirect",
    "code.flush.interpreters": "code.commands.interpreters",
    "code.flush.isolation": "code.commands.isolation",
    "code.flush.journal": "code.writing.disk",
    "code.flush.marks": "code.sessions.flush_marks",
    "code.flush.model": "code.commands.model",
    "code.flush.recovery": "code.journal.recovery",
    "code.flush.scratch": "code.commands.scratch",
    "code.flush.shell": "code.commands.shell",
    "code.flush.staging": "code.journal.staging",
    "code.flush.targets": "code.journal.targets",
    "code.form.expression_builder": "code.form.builder",
    "code.index.child_process": "base.system.child_process",
    "code.index.frames": "base.system.child_main",
    "code.index.process_limits": "base.system.child_main",
    "code.index.rankings": "code.answers.overview",
    "code.index.vector_rescue": "code.index.index_file",
    "code.languages.go.types": "code.languages.go.lowering",
    "code.languages.javascript.bindings": "code.languages.javascript.declarations",
    "code.languages.javascript.types": "code.languages.javascript.declarations",
    "code.languages.php.declarations": "code.languages.php.lowering",
    "code.languages.python.calls": "code.languages.python.expressions",
    "code.languages.python.statements": "code.languages.python.lowering",
    "code.languages.ruby.declarations": "code.languages.ruby.lowering",
    "code.languages.typed.c_expressions": "code.languages.typed.c",
    "code.languages.typed.kotlin_expressions": "code.languages.typed.kotlin",
    "code.languages.typed.rust_expressions": "code.languages.typed.rust",
    "code.locks.clock": "code.locks.leases",
    "code.locks.edit_warnings": "code.queries.edit_notes",
    "code.locks.fencing": "code.writing.fencing",
    "code.locks.moves": "code.writing.lock_moves",
    "code.merge.gates.validity": "code.merge.gates.integrity",
    "code.merge.worktree.model": "code.model",
    "code.merging": "code.merge.worktree",
    "code.resolve.evaluate.memo": "code.resolve.evaluate.solver",
    "code.resolve.evaluate.static.type_arguments": "code.resolve.evaluate.type_arguments",
    "code.resolve.rules": "code.languages.rules",
    "code.resolve.tree_view": "code.languages.tree_view",
    "code.search.documents": "code.index.documents",
    "code.search.embedder_process": "code.worker.embedder_process",
    "code.search.embedding": "code.worker.embedding",
    "code.search.rows": "code.index.search_rows",
    "code.search.terms": "code.index.terms",
    "code.sessions.commits.listing": "code.sessions.own_commits",
    "code.sessions.environments": "code.commands.environments",
    "code.sessions.flushed": "code.sessions.flush_marks",
    "code.sessions.guards": "code.workspaces.session_guards",
    "code.sessions.rows": "code.workspaces.session_rows",
    "code.trees.blobs": "git.blobs",
    "code.trees.git": "git.program",
    "code.trees.git_layout": "git.git_layout",
    "code.trees.model": "git.model",
    "code.trees.packed_files": "git.packed_files",
    "code.trees.paths": "git.paths",
    "code.versions.secret_files": "base.sensitive.secret_files",
    "code.vfs.authors": "code.queries.handlers",
    "code.vfs.exposure": "code.writing.exposure",
    "code.vfs.writing": "code.writing.files",
    "code.worker.context": "code.context",
    "code.worker.residents": "code.residents",
    "code.workspaces.model": "code.model",
    "code.workspaces.open_trees": "code.trees.open_trees",
    "code.workspaces.projects": "code.workspaces.registry",
    "code.workspaces.work_file": "code.work_file",
    "dashboard": "server.dashboard",
    "embed": "retrieval.embed",
    "ids": "base.ids",
    "importers.batches": "ingest.imports.import_file",
    "index": "retrieval.index",
    "integrations.access_check": "integrations.find_installed",
    "integrations.frameworks.json_text": "memory.items.json_text",
    "integrations.frameworks.names": "memory.items.names",
    "integrations.git_driver": "code.hooks.git_driver",
    "integrations.hooks.anchored_facts": "code.hooks.anchored_facts",
    "integrations.hooks.before_shell": "code.hooks.before_shell",
    "integrations.hooks.code_notes": "code.hooks.code_notes",
    "integrations.hooks.code_questions": "code.hooks.code_questions",
    "integrations.hooks.memory_changes": "ingest.notes.changes",
    "integrations.hooks.memory_notes": "ingest.notes.splitting",
    "integrations.hooks.options": "integrations.hook_options",
    "integrations.hooks.output": "integrations.hooks.command",
    "limits": "base.limits",
    "maintenance": "backup",
    "mcp.output.project_notice": "mcp.call_tool",
    "memory.activity.processes": "integrations.hooks.activity",
    "memory.dismissals": "memory.versions.dismissals",
    "memory.import_marks": "memory.facts.file_parts",
    "memory.projects": "memory.projects.projects",
    "memory.recall": "memory.recall.briefings",
    "memory.search.first_recorded": "memory.search.search",
    "memory.search.fitting_passage": "memory.search.search",
    "memory.time_view": "memory.gate.time_view",
    "memory.updates.repeats": "memory.updates.reading",
    "merge": "code.merge",
    "metrics": "base.metrics",
    "mirror": "backup.mirror",
    "node": "cli.node",
    "ops.admin": "ops.agents.admin_key",
    "ops.agent_changes": "ops.agents.trust_level",
    "ops.agent_keys": "ops.agents.keys",
    "ops.agents": "ops.agents.agents",
    "ops.agents.client_names": "ops.agents.persons",
    "ops.anchors": "ops.anchor_states code.ops.anchor_jobs",
    "ops.anchors.auditing": "ops.facts.audit",
    "ops.anchors.code_jobs": "code.ops.anchor_jobs",
    "ops.anchors.reading": "ops.anchor_states",
    "ops.anchors.with_code": "code.ops.anchored_facts",
    "ops.anchors.writing": "ops.facts.anchoring",
    "ops.audit": "ops.facts.audit",
    "ops.balloting": "ops.votes.vote_checker",
    "ops.careers": "ops.agents.history",
    "ops.catalog": "dispatch.catalog",
    "ops.checking": "ops.verification.run",
    "ops.checkpoints": "ops.ledger.checkpoints",
    "ops.cluster.model": "ops.node_state.cluster",
    "ops.cluster.operations": "dispatch.memory_operations",
    "ops.cluster.running_member": "ops.node_state.cluster",
    "ops.code": "code.ops",
    "ops.code.declare": "code.ops.running",
    "ops.code_jobs": "code.ops.running",
    "ops.days": "ops.facts.day_counts",
    "ops.doctor": "ops.node.doctor",
    "ops.documents": "ingest.imports.documents",
    "ops.earlier_arguments": "dispatch.earlier_arguments",
    "ops.earlier_votes": "ingest.imports.import_cortex4_votes",
    "ops.edge": "ops.node.edge",
    "ops.embed": "ops.search.embed",
    "ops.exporting": "ops.transfer.export",
    "ops.external": "ops.ledger.verify_external",
    "ops.fact_votes": "ops.votes.fact_votes",
    "ops.facts": "ops.facts.write",
    "ops.facts.deciding": "ops.facts.write",
    "ops.facts.forget_many": "ops.erasure.requests",
    "ops.facts.keyed_store": "dispatch.idempotency",
    "ops.facts.operations": "dispatch.memory_operations",
    "ops.flush": "code.ops.flush code.ops.flush_output",
    "ops.flush.operations": "code.ops.flush",
    "ops.flush.output": "code.ops.flush_output",
    "ops.following": "ingest.following",
    "ops.graph": "ops.facts.graph",
    "ops.health": "ops.node.health",
    "ops.idempotency": "dispatch.idempotency",
    "ops.invoke": "dispatch.invoke",
    "ops.keys": "ops.node.api_keys",
    "ops.ledger": "ops.ledger.ledger",
    "ops.ledger.offline_verifier": "ops.verification.offline_verifier",
    "ops.memory_operations": "dispatch.memory_operations",
    "ops.model": "ops.search.model",
    "ops.node": "ops.node.database_file",
    "ops.node.api_key_expiry": "ops.node_state.api_key_expiry",
    "ops.node.api_key_records": "ops.node_state.api_key_records",
    "ops.node.code_files": "ops.node_state.code_files",
    "ops.node.operations": "dispatch.memory_operations",
    "ops.node.removed_member": "ops.node_state.removed_member",
    "ops.policies": "ops.votes.policies",
    "ops.private.api_keys": "ops.facts.write",
    "ops.private.backups": "ops.node.private_backups",
    "ops.private.handle": "ops.context",
    "ops.private.importing": "ingest.imports.import_private",
    "ops.private.marks": "ops.transfer.private_labels",
    "ops.private.routing": "dispatch.routing",
    "ops.projects": "ops.facts.projects",
    "ops.registry": "ops.operation",
    "ops.resolving": "ops.votes.resolve",
    "ops.resubmitting": "ops.votes.resubmit",
    "ops.review.operations": "dispatch.memory_operations",
    "ops.routing": "dispatch.routing",
    "ops.runs": "ops.verification.run_history",
    "ops.search": "ops.search.recall ops.search.search",
    "ops.search.operations": "dispatch.memory_operations",
    "ops.session": "code.ops.session code.ops.session_output",
    "ops.session.episodes": "code.ops.session_episodes",
    "ops.session.operations": "code.ops.session",
    "ops.session.output": "code.ops.session_output",
    "ops.session.tool": "code.ops.session_tool",
    "ops.settled": "ops.votes.last_resolution",
    "ops.submitting": "ops.votes.submit_event",
    "ops.sync.devices": "ops.node_state.devices",
    "ops.sync.handle": "ops.sync_handle",
    "ops.sync.hub_state": "ops.node_state.hub_state",
    "ops.sync.scrubbing": "ops.sync.exchange",
    "ops.sync.write_guard": "ops.facts.write_guard",
    "ops.team": "ingest.team",
    "ops.transfer": "ingest.imports.import_files",
    "ops.transfer.document_endings": "ingest.imports.document_endings",
    "ops.transfer.document_facts": "ingest.imports.document_facts",
    "ops.transfer.document_matching": "ingest.imports.document_matching",
    "ops.transfer.document_updates": "ingest.imports.document_updates",
    "ops.transfer.documents": "ingest.imports.documents",
    "ops.transfer.former_parts": "ingest.imports.former_parts",
    "ops.transfer.import_changes": "ingest.imports.import_changes",
    "ops.transfer.import_cortex4_votes": "ingest.imports.import_cortex4_votes",
    "ops.transfer.import_decisions": "ingest.imports.import_decisions",
    "ops.transfer.import_edits": "ingest.imports.import_edits",
    "ops.transfer.import_file": "ingest.imports.import_file",
    "ops.transfer.import_files": "ingest.imports.import_files",
    "ops.transfer.import_private": "ingest.imports.import_private",
    "ops.transfer.import_request": "ingest.imports.import_request",
    "ops.transfer.import_reviews": "ingest.imports.import_reviews",
    "ops.transfer.import_sources": "ingest.imports.import_sources",
    "ops.transfer.import_task": "ingest.imports.import_task",
    "ops.transfer.memory_access": "ingest.imports.memory_access",
    "ops.transfer.operations": "dispatch.memory_operations",
    "ops.transfer.private_marks": "ops.transfer.private_labels",
    "ops.transfer.restore": "ingest.imports.import_task",
    "ops.verification.pass_timer": "ops.verification.votes_log",
    "ops.verification.skipped_passes": "ops.verification.lines",
    "ops.vfs": "code.ops.vfs code.ops.vfs_output",
    "ops.vfs.operations": "code.ops.vfs",
    "ops.vfs.output": "code.ops.vfs_output",
    "ops.views": "ops.facts.read",
    "ops.vote_ledger": "ops.votes.log",
    "ops.vote_records": "ops.votes.exports ops.votes.history_and_proofs",
    "ops.votes": "ops.votes.ballots",
    "ops.witnessing": "ops.verification.witnesses",
    "ops.workspace": "code.ops.workspace code.ops.workspace_output",
    "ops.workspace.operations": "code.ops.workspace",
    "ops.workspace.output": "code.ops.workspace_output",
    "plurals": "base.plurals",
    "progress": "base.progress",
    "quoting": "base.quoting",
    "remote": "client",
    "request_base": "base.request_base",
    "resident": "base.resident",
    "rest": "server.rest",
    "runtime": "memory.runtime",
    "sensitive": "base.sensitive",
    "server.dashboard.code": "code.dashboard",
    "server.dashboard.next_briefing": "server.dashboard.overview_page",
    "serving": "server",
    "syntax": "code.syntax",
    "system": "base.system",
    "system.wildcards": "base.project_patterns",
    "times": "base.times",
    "token_count": "base.token_count",
    "tracing": "base.tracing",
    "transcripts": "importers.transcripts",
    "trust": "votes",
    "witness_server": "ledger.witness_server",
    "witness_server.http": "server.witness",
}
# Maps each old module to its renamed classes.
RENAMED_CLASSES = {
    "ops.audit": {"ToSettle": "AuditSuggestion"},
    "ops.settled": {"PersonsWord": "AdminResolution"},
    "ops.witnessing": {"Vouched": "WitnessResult"},
}
# The old modules that still exist. A file at any other old path was left by an earlier installation, and is ignored.
REMAINING_MODULES = {
    "code.flush.model",
    "code.merge.worktree.model",
    "code.trees.model",
    "memory.projects",
    "memory.recall",
    "ops.agents",
    "ops.facts",
    "ops.ledger",
    "ops.node",
    "ops.search",
    "ops.transfer",
    "ops.votes",
}
_PREFIX = "cortex."


class AliasFinder:
    """The `sys.meta_path` finder for the paths in `ALIASES`."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, _target: object = None) -> ModuleSpec | None:
        """Return the spec for an old path, or None to leave the import to the usual finders."""
        if not name.startswith(_PREFIX):
            return None
        targets = [_PREFIX + target for target in ALIASES.get(name.removeprefix(_PREFIX), "").split()]
        parent, _, child = name.rpartition(".")
        current_parent = getattr(sys.modules.get(parent), "__name__", parent)
        if not targets and current_parent == parent:
            return None

        from importlib.machinery import ModuleSpec, PathFinder

        if current_parent != parent and not targets:
            from importlib.util import find_spec

            targets = [f"{current_parent}.{child}"]
            if find_spec(targets[0]) is None:
                return None
        existing = PathFinder.find_spec(name, path) if name.removeprefix(_PREFIX) in REMAINING_MODULES else None
        spec = existing or ModuleSpec(name, None, is_package=True)
        spec.loader = _AliasLoader(spec, targets)  # type: ignore[assignment]
        return spec


class _AliasLoader:
    def __init__(self, spec: ModuleSpec, targets: list[str]) -> None:
        self._spec = spec
        self._file_loader = spec.loader
        self._targets = targets
        self._renamed = RENAMED_CLASSES.get(spec.name.removeprefix(_PREFIX), {})

    def create_module(self, _spec: ModuleSpec) -> None:
        """Use the default module type."""

    def exec_module(self, module: ModuleType) -> None:
        if self._file_loader:
            module.__loader__ = self._spec.loader = self._file_loader
            self._file_loader.exec_module(module)
        elif len(self._targets) == 1 and not self._renamed:
            sys.modules[module.__name__] = _import_module(self._targets[0])
            return
        vars(module)["__getattr__"] = self._find_class

    def _find_class(self, name: str) -> object:
        # Python also looks up submodules as package attributes before loading them. Their names are lowercase.
        if name[:1].isupper():
            name = self._renamed.get(name, name)
            for module in map(_import_module, self._targets):
                if name in vars(module):
                    return vars(module)[name]
        raise AttributeError(f"module {self._spec.name!r} has no attribute {name!r}")


def _import_module(name: str) -> ModuleType:
    __import__(name)
    return sys.modules[name]


def install_finder() -> None:
    """Make the old paths importable.

    This finder goes first. The default finder would load a moved package's files again under their old names.
    """
    sys.meta_path.insert(0, AliasFinder)
