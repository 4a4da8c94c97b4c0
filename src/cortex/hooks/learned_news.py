"""Newly learned facts, for the user's notice and for sessions that were briefed before the run finished.

Runs never overlap, so the recorded time of the last reported fact is enough to tell which ones are new.
"""

import os

from msgspec import structs

from cortex.base import ids, quoting, times
from cortex.base.plurals import format_count
from cortex.base.system import file_lock
from cortex.hooks import folders
from cortex.hooks.recall_from_file import HookFiles
from cortex.memory.gate import gated
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.prompts.hook_query import HookQuery
from cortex.memory.state_records import ASSESSMENTS
from cortex.sessions.kept import captured
from cortex.sessions.learned.opening import open_records
from cortex.sessions.learned.records import LEARNED_TAG

NOTICE_FACTS_MAX = 2
NOTICE_FACT_CHARS_MAX = 100
# An older fact is not announced as new.
NOTICE_AGE_SECONDS = 30 * 86_400


def list_learned(files: HookFiles, project: str, after: str) -> list[Fact]:
    """Return the learned facts in use that were recorded after a time, the most recently stated first."""
    with files.read_sources(HookQuery(project=project)) as reading:
        if reading is None:
            return []
        sources, now = reading
        records = open_records(sources, TimeView(now), {})
        facts = records.list_learned_after(after) if records else []
    return sorted(facts, key=lambda fact: (fact.valid_from, fact.id), reverse=True)


def list_waiting(files: HookFiles, project: str) -> list[Fact]:
    """Return the learned facts that no agent sees until the user decides."""
    with files.read_sources(HookQuery(project=project)) as reading:
        if reading is None:
            return []
        tx, filters = reading[0][-1]
        tagged = structs.replace(filters, tags=(LEARNED_TAG, captured.CANDIDATE_TAG))
        facts = list(filter(captured.is_candidate, gated.iter_facts(tx, tagged, TimeView(None))))
        return [fact for fact in facts if ASSESSMENTS.read(tx, fact.id) is None]


def take_notice(files: HookFiles, project: str, facts: list[Fact]) -> str | None:
    """Describe those of the facts that the user has not been told about, and record that they now have."""
    config = files.settings
    path = folders.make_folder(config.home, "learned") / ids.uuid8(f"{config.private_db} {project}")
    handle = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    with os.fdopen(handle, "r+b", buffering=0) as file, file_lock.hold_lock(handle, path):
        oldest = times.add_seconds(times.now(), seconds=-NOTICE_AGE_SECONDS)
        after = max(oldest, file.read(len(oldest)).decode("ascii", "ignore"))
        # A later revision is the user's own correction or acceptance.
        new = [fact for fact in facts if fact.recorded_at > after and fact.revision == 1]
        if not new:
            return None
        file.seek(0)
        file.write(max(fact.recorded_at for fact in new).encode())
    sure = [fact for fact in new if not captured.is_candidate(fact)]
    sentences = [_describe_learned(sure)] if sure else []
    if unsure := len(new) - len(sure):
        sentences.append(f"Cortex needs your decision on {format_count(unsure, 'new fact')}: run `cortex review`.")
    return " ".join(sentences)


def _describe_learned(new: list[Fact]) -> str:
    named = [
        f'"{quoting.abridge(quoting.flatten(fact.content), NOTICE_FACT_CHARS_MAX)}" ({ids.shorten_id(fact.id)})'
        for fact in new[:NOTICE_FACTS_MAX]
    ]
    if len(new) > len(named):
        named.append(f"and {len(new) - len(named)} more in `cortex list --tag learned`")
    return (
        f"Cortex learned {format_count(len(new), 'fact')}: {', '.join(named)}."
        ' To correct a fact, run `cortex revise ID "TEXT"` or `cortex retract ID`.'
    )
