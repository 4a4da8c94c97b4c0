"""Extends an erasure within an agent session, because its kept turns and its episode quote each other."""

from functools import partial
from typing import Any

import msgspec

from cortex.db.connect import Tx
from cortex.memory.sessions import kept_sessions, turns
from cortex.ops.erasure.report import ErasureOutcome
from cortex.ops.erasure.stores import LocalPart, LocalStore, Part, Stores

_SESSIONS = (
    "SELECT DISTINCT p.name, r.key, r.thread FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value"
    f" CROSS JOIN project AS p ON p.id = r.project_id WHERE r.type = '{turns.TYPE}' OR {kept_sessions.IS_SAVED_SESSION}"
)
_FACTS = "SELECT DISTINCT r.fact_id FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id WHERE p.name = ?"


async def plan_sessions(stores: Stores, private: LocalStore, parts: list[Part], outcome: ErasureOutcome) -> list[Part]:
    """Return the further parts: the conversation of each selected episode, and the episode of each selected turn."""
    episode_keys: set[tuple[str, str]] = set()
    turn_keys: set[tuple[str, str]] = set()
    for part in parts:
        if not isinstance(part, LocalPart):
            continue
        for project, key, thread in await part.store.ctx.database.read(partial(_list_sessions, fact_ids=part.ids)):
            if key is not None:
                episode_keys.add((project, key))
            else:
                session_id = str(thread).removeprefix(turns.THREAD_PREFIX)
                turn_keys.add((project, kept_sessions.make_session_key(session_id)))
                outcome.withdrawn_sessions.add(session_id)
    planned = {fact_id for part in parts for fact_id in part.ids}
    added: list[Part] = []

    async def add_part(store: LocalStore, fact_ids: list[str]) -> list[str]:
        if new_ids := [fact_id for fact_id in fact_ids if fact_id not in planned]:
            added.append(await store.plan_quotes(new_ids))
        return new_ids

    turn_ids = await private.ctx.database.read(partial(_list_turns, keys=episode_keys))
    outcome.session_turns += await add_part(private, turn_ids)
    for store in stores.local:
        episode_ids = await store.ctx.database.read(partial(_list_episodes, keys=turn_keys))
        outcome.session_episodes += await add_part(store, episode_ids)
    return added


def _list_sessions(tx: Tx, fact_ids: list[str]) -> list[Any]:
    return tx.execute(_SESSIONS, (msgspec.json.encode(fact_ids).decode(),)).fetchall()


def _list_turns(tx: Tx, keys: set[tuple[str, str]]) -> list[str]:
    threads = [(project, thread) for project, key in keys for thread in turns.find_threads(tx, project, key)]
    rows: Any = tx.executemany(f"{_FACTS} AND r.thread = ? AND r.type = '{turns.TYPE}'", threads)
    return [fact_id for (fact_id,) in rows]


def _list_episodes(tx: Tx, keys: set[tuple[str, str]]) -> list[str]:
    rows: Any = tx.executemany(f"{_FACTS} AND r.key = ? AND {kept_sessions.IS_SAVED_SESSION}", list(keys))
    return [fact_id for (fact_id,) in rows]
