"""The words in which a clone reports on its server's history, and the mark on the facts of a server in doubt."""

from collections.abc import Iterator
from typing import cast

from msgspec import Struct, structs

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.client.history.record import ServerHistory, format_key, mark_shown
from cortex.memory.gate import labels
from cortex.settings import Settings
from cortex.settings.server_folders import locate_server_folder

# A server that answers other requests, but has not let the clone check it for this long, is reported.
UNCHECKED_SECONDS = 86_400

FOR_USER = "An agent must leave that to its user."
_MAY_BE_BACK = "Facts that were corrected, retracted or forgotten may be back, and so may people who had left."
_ACCEPT = "run `cortex ledger accept`"


def announce_history(settings: Settings, history: ServerHistory) -> str | None:
    """Return the notice for a place where the user sees it. From then on, `ledger accept` can accept it."""
    mark_shown(locate_server_folder(settings), history)
    return describe_history(settings.place.name, history)


def describe_history(url: str, history: ServerHistory) -> str | None:
    """Return the notice that people must see, with its way on. Return None if all is well."""
    sentences = list(list_problems(history))
    if not sentences:
        return None
    if history.awaits_acceptance and history.missing_writes:
        facts = format_count(history.missing_writes, "fact")
        sentences.append(f"It lacks {facts} that you stored, which this clone has kept.")
    if history.marks_facts:
        sentences.append("Its facts are marked.")
    if history.alarm or history.former_key:
        sentences.append(f"Ask its operator what happened. If you trust the answer, {_ACCEPT}.")
    elif history.restore:
        sentences.append(f"If its operator confirms the restore, {_ACCEPT}.")
    return f"the server {url}" + " ".join(sentences).removeprefix("It")


def list_problems(history: ServerHistory) -> Iterator[str]:
    if history.alarm is not None:
        yield f"It {history.alarm.cause}."
        if history.alarm.breach != "key_changed":
            yield _MAY_BE_BACK
    if history.former_key is not None:
        yield f"It has declared a new signing key, {format_key(history.key)}."
    if (restore := history.restore) is not None:
        yield (
            f"It was restored from a backup on {format_time(restore.restored_at)}, so the facts, votes and pins from"
            f" after {format_time(restore.backup_at)} may be missing."
        )
        if restore.is_blind and history.alarm is None:
            yield _MAY_BE_BACK
    if not history.is_intact:
        yield "It fails its own verification, so its operator must run `cortex ledger verify` and restore a backup."
    failing_since = history.failing_since
    if failing_since and times.add_seconds(failing_since, seconds=UNCHECKED_SECONDS) < str(history.attempted_at):
        since = format_time(failing_since)
        yield f"It has not let this clone check its history since {since}: `cortex ledger verify` says why."


def format_time(at: str) -> str:
    return f"{at[:10]} {at[11:16]} UTC"


def mark_facts[T](value: T) -> T:
    """Label every fact in a server's response, wherever it is."""
    if isinstance(value, list):
        return cast("T", [mark_facts(item) for item in value])
    if isinstance(value, dict):
        return cast("T", {name: mark_facts(item) for name, item in value.items()})
    if not isinstance(value, Struct):
        return value
    fields = {name: mark_facts(item) for name, item in structs.asdict(value).items()}
    state, text = labels.make_label("server not verified")
    # A linked fact has only caveats.
    for name, label in (("states", state), ("caveats", text)):
        if name in fields and label not in fields[name]:
            fields[name] = [label, *fields[name]]
    return structs.replace(value, **fields)
