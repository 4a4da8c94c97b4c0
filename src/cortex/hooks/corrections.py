"""The notice that tells a session, once, of changes to the facts that it has received."""

from contextlib import suppress

from cortex.base import times
from cortex.errors import CortexError
from cortex.hooks import activity, sessions
from cortex.hooks.events import Event
from cortex.hooks.recall_from_file import HookFiles
from cortex.hooks.sessions import Received, Session
from cortex.memory.model import Fact
from cortex.memory.prompts.corrections import CheckedFacts, check_received, format_notice
from cortex.memory.prompts.hook_query import CORRECTIONS_MAX, Correction
from cortex.sessions.activity.record import ActivityRecord
from cortex.settings import Settings, holds_projects

_INCOMPLETE = "More corrections come with the next prompt."
# Other clients may run several sessions in one process, so a tool's change may be that of another session.
_SINGLE_SESSION_HOSTS = frozenset({"claude-code", "gemini", "copilot"})


def read_tool_calls(config: Settings, event: Event, state: Session) -> None:
    """Add the facts that Cortex's tools have shown to the hook's client process since the last prompt."""
    since = state.tools_read_at
    state.tools_read_at = times.now()
    record = ActivityRecord.locate(config)
    processes = set(activity.list_ancestors())
    if event.keeps and event.session:
        record.mark_prompt_hook(event.host, processes)
    calls = []
    if since:
        with suppress(OSError):  # `cortex activity` reports an unreadable record
            calls = [call for call in record.read_latest(since) if call.kind == "tool"]
    for call in calls:
        if call.client != event.host or processes.isdisjoint(call.processes):
            continue
        state.tools_read_at = max(state.tools_read_at, call.at)
        is_own = event.host in _SINGLE_SESSION_HOSTS
        sessions.mark_received(state, call.shown)
        if is_own:
            for ref in call.changed:
                state.received.pop(ref.id, None)
        sessions.mark_received(state, call.changed, is_own=is_own)


def check_locally(files: HookFiles, received: dict[str, Received]) -> CheckedFacts:
    """Check the local databases. Of the facts that they lack, keep those that the server may be asked about."""
    config = files.settings
    try:
        with files.read_everywhere() as (sources, now):
            checked = check_received(sources, now, {fact_id: one.recorded_at for fact_id, one in received.items()})
    except CortexError as error:
        if error.reason == "other_mount":
            raise
        return CheckedFacts([], {})  # The notice waits, and selecting facts reports the error.
    projects = {received[fact_id].project for fact_id in checked.elsewhere}
    held = {project for project in projects if config.url is not None and holds_projects(config, project)}
    elsewhere = {fact_id: now_id for fact_id, now_id in checked.elsewhere.items() if received[fact_id].project in held}
    return CheckedFacts(checked.corrections, elsewhere)


def take_notice(state: Session, received: dict[str, Received], corrections: list[Correction]) -> tuple[str, list[Fact]]:
    """Return the notice and the facts that it quotes, and stop watching the corrected ones."""
    # A client that also runs another client's hooks asks twice at the same time.
    due = [one for one in corrections[:CORRECTIONS_MAX] if state.received.get(one.id) == received[one.id]]
    if not due:
        return "", []
    told = [correction for correction in due if not _is_own(state, correction.new)]
    state.corrected |= {correction.id: state.received.pop(correction.id) for correction in due}
    notice, quoted = format_notice(told)
    if notice and len(corrections) > CORRECTIONS_MAX:
        notice += f"\n{_INCOMPLETE}"
    return notice, quoted


def _is_own(state: Session, new: Fact | None) -> bool:
    return new is not None and state.received.get(new.id) == Received(new.project, new.recorded_at, is_own=True)
