"""Reads the states of subscriptions from their records and copies."""

from cortex.db.connect import Tx
from cortex.errors import Unavailable
from cortex.settings import Settings
from cortex.sync.ops.subscriptions import records
from cortex.sync.ops.subscriptions.records import SubscriptionRecord
from cortex.sync.ops.subscriptions.state import SubscriptionState
from cortex.sync.subscriptions import copies

_LOST = "this machine has the copy, but not its subscription, as after a restore on a new machine"
_LOST_HINT = "run `cortex project subscribe` again, or `cortex project unsubscribe`"


def describe_record(tx: Tx, record: SubscriptionRecord) -> SubscriptionState:
    return SubscriptionState(
        name=record.name,
        url=record.url,
        project=record.project,
        key=record.history.key if record.history else None,
        facts=copies.count_current(tx, record.name),
        refreshed_at=record.refreshed_at,
        stopped=record.is_stopped,
        error=record.error,
        hint=record.hint,
    )


def list_states(tx: Tx, settings: Settings) -> list[SubscriptionState]:
    states = {}
    for path in records.list_paths(settings):
        try:
            if record := records.read_record(path):
                states[record.name] = describe_record(tx, record)
        except Unavailable as error:
            states[path.name] = SubscriptionState(name=path.name, error=error.message, hint=error.hint)
    for name in set(copies.list_copies(tx)) - states.keys():
        states[name] = SubscriptionState(name=name, facts=copies.count_current(tx, name), error=_LOST, hint=_LOST_HINT)
    return [states[name] for name in sorted(states)]
