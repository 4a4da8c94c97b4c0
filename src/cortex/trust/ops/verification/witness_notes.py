"""The last checkpoints of file and git witnesses, which can be read without a network request."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from cortex.errors import CortexError
from cortex.settings import Settings
from cortex.trust.ops.verification import runner, witnesses
from cortex.trust.witnesses import client
from cortex.trust.witnesses.client import WitnessTarget
from cortex.trust.witnesses.compare import WitnessNote


@dataclass(slots=True)
class WitnessNotes:
    """The witnesses' notes (`held`), a report line for each witness (`told`), and read errors (`unread`)."""

    held: list[WitnessNote] = field(default_factory=list)
    told: list[str] = field(default_factory=list)
    unread: list[str] = field(default_factory=list)


def read(settings: Settings, origins: Sequence[str], command: str) -> WitnessNotes:
    """Read the configured witnesses' notes. For HTTP witnesses, suggest `command`, which contacts them."""
    result = WitnessNotes()
    for target in witnesses.list_witnesses(settings) if origins else ():
        if target.kind == "http":
            result.told.append(f"witness {target.place}: not contacted; run `{command}` to compare with it")
            continue
        try:
            notes = _read_notes(target, origins)
        except CortexError as error:
            result.unread.append(f"witness {target}: cannot be read ({error.message})")
            continue
        result.told.append(f"witness {target}: {_describe_coverage(len(notes), len(origins))}")
        result.held += notes
    return result


def _read_notes(target: WitnessTarget, origins: Sequence[str]) -> list[WitnessNote]:
    notes = ((origin, client.read_last_note(target, origin)) for origin in origins)
    witness = runner.escape_surrogates(str(target))
    return [WitnessNote(witness, origin, note) for origin, note in notes if note is not None]


def _describe_coverage(note_count: int, log_count: int) -> str:
    if not note_count:
        return f"has no checkpoint of {'this log' if log_count == 1 else f'these {log_count} logs'}"
    return (
        "compared"
        if note_count == log_count
        else f"compared with {note_count} of {log_count} logs; has no checkpoint of the others"
    )
