"""Lookup of the facts that an agent was shown. Repeating such a fact is not an independent statement.

Both functions read files, so call them outside the writer's transaction. If in doubt, a fact counts as shown.
"""

import os
import time
from collections.abc import Iterable

from cortex.errors import Unavailable
from cortex.sessions.activity.client_names import identify_client
from cortex.sessions.activity.record import CONTEXT_SECONDS, EVERYONE, KEEP_DAYS, ActivityRecord, decode_lines
from cortex.settings import Settings


def list_shown(settings: Settings, agent: str, fact_ids: Iterable[str]) -> set[str]:
    """Return the `fact_ids` that the agent's client recently changed, or received from a hook or tool.

    Any revision, session and project counts. If the record cannot be read, all ids are returned.
    """
    wanted = set(fact_ids)
    try:
        segments = ActivityRecord.locate(settings).read_segments()
    except OSError, Unavailable:
        return wanted
    clients = _list_clients(segments, agent)
    return {
        fact_id
        for fact_id in wanted
        if any(event.client in clients for line in _find_lines(segments, fact_id) for event in decode_lines(line))
    }


def has_complete_record(settings: Settings, agent: str, api_key: str | None = None) -> bool:
    """Check whether this machine records everything that hooks and tools show to the agent.

    Return False with --no-keep, after an event was lost, or if the agent's hooks run on another machine. `api_key` is
    the id of the caller's API key. It is needed because hooks do not identify the agent. Reads through the command
    line, Python and REST are never recorded.
    """
    record = ActivityRecord.locate(settings)
    try:
        off = record.read_flags("off")
        gaps = record.read_flags("gap")
        remote = record.read_flags("remote")
        clients = _list_clients(record.read_segments(), agent) if off or gaps else set()
    except OSError, Unavailable:
        return False
    now = time.time()
    return not (
        settings.url is not None
        or (record.folder.exists() and not os.access(record.folder, os.W_OK))
        or any(name.partition(".")[0] in clients for name in off)
        or any(now - gaps.get(name, 0) < CONTEXT_SECONDS for name in (*clients, EVERYONE))
        or any(now - remote.get(name, 0) < KEEP_DAYS * CONTEXT_SECONDS for name in (agent, api_key or ""))
    )


def _list_clients(segments: list[bytes], agent: str) -> set[str]:
    clients = {identify_client(agent)}
    field = f'","agent":"{agent}"'.encode()
    for data in segments:
        *before, _ = data.split(field)
        clients.update(part[part.rfind(b'"') + 1 :].decode(errors="replace") for part in before)
    return clients


def _find_lines(segments: list[bytes], text: str) -> Iterable[bytes]:
    """Yield the lines that contain `text`, newest first. This is much faster than decoding every line."""
    needle = text.encode()
    for data in reversed(segments):
        end = len(data)
        while (position := data.rfind(needle, 0, end)) > 0:
            end = max(0, data.rfind(b"\n", 0, position))
            stop = data.find(b"\n", position)
            yield data[end : stop if stop >= 0 else None]
