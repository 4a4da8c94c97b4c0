"""The worker process, which isolates a probe's memory use, caches and imported products.

    python -m cortex.bench.worker '{"probe": "stores", ...}'

It writes its result as one line of JSON to standard output. It exits when its standard input closes, so that killing
a benchmark leaves no process behind.
"""

import os
import pkgutil
import sys
import threading

import msgspec

from cortex.bench.figures import Answer, Task
from cortex.bench.probe_process import exit_with_parent
from cortex.errors import CortexError

# The module and function of each probe. Only the running probe's module is imported, so that other imports do not
# inflate its measurements.
_PROBES = {
    "stores": "cortex.bench.memory.store:probe",
    "store growth": "cortex.bench.memory.store:compare_sizes",
    "slow disk": "cortex.bench.memory.slow_disk:probe",
    "fill": "cortex.bench.memory.search:fill",
    "searches": "cortex.bench.memory.search:probe",
    "integrity": "cortex.bench.memory.verify:probe",
    "processes": "cortex.bench.memory.processes:probe",
    "write": "cortex.bench.memory.processes:write",
    "version": "cortex.bench.memory.startup:measure_version",
    "mcp": "cortex.bench.memory.startup:measure_mcp_server",
    "hook": "cortex.bench.memory.startup:measure_start_hook",
    "prompt hook": "cortex.bench.memory.startup:measure_prompt_hook",
    "store command": "cortex.bench.memory.startup:measure_store",
    "commands": "cortex.bench.commands:probe",
    "dashboard": "cortex.bench.memory.dashboard:probe",
    "dashboard growth": "cortex.bench.memory.dashboard:compare_sizes",
    "fill review": "cortex.bench.memory.review:fill",
    "review": "cortex.bench.memory.review:probe",
    "review growth": "cortex.bench.memory.review:compare_sizes",
    "store questions": "cortex.bench.retrieval.probes:store",
    "embed questions": "cortex.bench.retrieval.probes:embed",
    "ask questions": "cortex.bench.retrieval.probes:ask",
    "many users": "cortex.bench.applications.growth:probe",
    "load messages": "cortex.bench.applications.scale:load",
    "memory among messages": "cortex.bench.applications.scale:measure_memory",
    "calls among messages": "cortex.bench.applications.scale:measure_calls",
    "sweep": "cortex.bench.applications.scale:measure_sweep",
    "searches on PostgreSQL": "cortex.bench.applications.postgres:compare_searches",
    "growth on PostgreSQL": "cortex.bench.applications.postgres:measure_growth",
    "turns on PostgreSQL": "cortex.bench.applications.postgres:measure_turns",
    "questions": "cortex.bench.applications.questions:probe",
    "recalled text": "cortex.bench.applications.conversations:probe_text",
    "conversations": "cortex.bench.applications.conversations:probe",
    "play month": "cortex.bench.month.player:play",
    "ask month": "cortex.bench.month.player:ask",
    "review month": "cortex.bench.month.player:review",
    "replay sessions": "cortex.bench.sessions.replay:replay",
    "note links": "cortex.bench.notes.links:probe",
    "note flags": "cortex.bench.notes.flags:probe",
    "embedder": "cortex.bench.vectors.index:measure_embedder",
    "make vectors": "cortex.bench.vectors.index:make",
    "fill vectors": "cortex.bench.vectors.index:fill",
    "vectors": "cortex.bench.vectors.index:probe",
    "meaning": "cortex.bench.vectors.hybrid_search:probe",
    "first answer": "cortex.bench.vectors.hybrid_search:measure_first_result",
    "mcp memory": "cortex.bench.vectors.hybrid_search:measure_mcp_memory",
    "graph": "cortex.bench.memory.graph:probe",
    "vault": "cortex.bench.memory.vault:probe",
    "subscription": "cortex.bench.node.subscription:probe",
    "voting": "cortex.bench.votes.cast:probe",
    "fill votes": "cortex.bench.votes.fixture:fill",
    "vote integrity": "cortex.bench.votes.verify:verification",
    "attacks": "cortex.bench.attacks.matrix:probe",
    "append votes": "cortex.bench.votes.verify:appending",
    "edge file": "cortex.bench.node.node_files:make",
    "edge vectors": "cortex.bench.node.node_files:embed",
    "edge boot": "cortex.bench.node.boot:measure_full_text_boot",
    "edge boot, embedding": "cortex.bench.node.boot:measure_hybrid_boot",
    "edge searches": "cortex.bench.node.rest:measure_searches",
    "edge recall": "cortex.bench.node.rest:measure_recall",
    "edge steady": "cortex.bench.node.steady:measure_full_text",
    "edge steady, embedding": "cortex.bench.node.steady:measure_hybrid",
    "edge steady, two workers": "cortex.bench.node.steady:measure_two_workers",
    "edge steady, team": "cortex.bench.node.steady:measure_team",
    "edge capacity": "cortex.bench.node.capacity:measure_workers",
    "edge overload": "cortex.bench.node.capacity:measure_overload",
    "edge stores": "cortex.bench.node.rest:measure_stores",
    "edge tools": "cortex.bench.node.mcp:measure_network",
    "edge stdio": "cortex.bench.node.mcp:measure_stdio",
    "edge meaning": "cortex.bench.node.rest:measure_with_embedder",
    "edge small": "cortex.bench.node.rest:measure_edge_mode",
    "edge verification": "cortex.bench.node.verify_under_load:measure_during_verification",
    "edge fresh": "cortex.bench.node.cache_freshness:probe",
    "cluster votes": "cortex.bench.cluster.throughput:probe",
    "cluster failover": "cortex.bench.cluster.failover:probe",
    "cluster availability": "cortex.bench.cluster.availability:probe",
    "cluster device": "cortex.bench.cluster.device:probe",
    "code project": "cortex.bench.code.fixture:prepare",
    "code answers": "cortex.bench.code.answers:probe",
    "code growth": "cortex.bench.code.answers:compare_sizes",
    "code footprint": "cortex.bench.code.footprint:probe",
    "code teamwork": "cortex.bench.code.teamwork:probe",
    "code accuracy": "cortex.bench.code.accuracy:probe",
    "verify command": "cortex.bench.votes.verify_command:probe",
    "trust": "cortex.bench.votes.simulation_suite:probe",
    "plot trust": "cortex.bench.votes.plots:probe",
    "peer vectors": "cortex.bench.vectors.peers:probe",
    "peer stores": "cortex.bench.memory.peers:measure_stores",
    "peer searches": "cortex.bench.memory.peers:measure_searches",
}


def main() -> None:
    task = msgspec.json.decode(sys.argv[1], type=Task)
    if task.probe == "write":
        pkgutil.resolve_name(_PROBES[task.probe])(task)
        return
    threading.Thread(target=exit_with_parent, daemon=True).start()
    # Redirect stdout to stderr, so that a peer's output cannot corrupt the result.
    result_fd = os.dup(1)
    os.dup2(2, 1)
    try:
        answer = Answer(figures=pkgutil.resolve_name(_PROBES[task.probe])(task))
    except CortexError as error:
        answer = Answer(failed=error.message)
    with os.fdopen(result_fd, "wb") as out:
        out.write(msgspec.json.encode(answer))


if __name__ == "__main__":
    main()
