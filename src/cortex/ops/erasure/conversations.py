"""Removes the text of forgotten facts from the kept turns that quote it."""

from collections.abc import Callable
from functools import partial

import msgspec

from cortex.db.connect import Tx
from cortex.memory.erasure.erasure_plan import ForgottenText
from cortex.memory.facts import text_lines
from cortex.memory.gate import gated
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.sessions import kept_sessions, turns
from cortex.memory.sessions.turns import TurnText
from cortex.ops import kept_turns
from cortex.ops.erasure import scrub
from cortex.ops.erasure.plan import Erasure
from cortex.ops.erasure.stores import LocalStore
from cortex.settings.project_detection import USER


async def remove_forgotten_text(erasure: Erasure, private: LocalStore) -> None:
    """Remove the sentences of the erased facts from the turns that quote them."""
    for part in erasure.done:
        text = part.text.select_parts(lambda one: not (one.is_turn or one.is_session))
        if part.role == "quote" or not text.list_distinctive():
            continue
        fact_ids = await private.ctx.database.read(partial(text.find_turns, names=_name_projects(part.projects)))
        clean = partial(_mask_sentences, forgotten=text)
        await _replace_turns(erasure, private, await private.ctx.database.read(partial(_read, ids=fact_ids)), clean)


async def remove_quotes(erasure: Erasure, private: LocalStore, project: str, clean: Callable[[str], str]) -> None:
    """Clean the prompts of a project's turns. It reads them all, for text that is known only by its hashes."""
    filters = build_system_filters(_name_projects({project})).admit_turns()
    filters = msgspec.structs.replace(filters, types=(turns.TYPE,))

    def find_holders(tx: Tx) -> list[Fact]:
        prompts = ((turn, turns.read_text(turn).prompt) for turn in gated.iter_facts(tx, filters, TimeView(None)))
        return [turn for turn, prompt in prompts if clean(prompt) != prompt]

    await _replace_turns(erasure, private, await private.ctx.database.read(find_holders), clean)


def _name_projects(projects: set[str]) -> tuple[str, ...] | None:
    """A personal preference may have been stated in any project."""
    return None if USER in projects else tuple(projects)


def _read(tx: Tx, ids: list[str]) -> list[Fact]:
    return gated.read_visible([FactSource(tx, build_system_filters(None).admit_turns())], TimeView(None), ids)


def _mask_sentences(text: str, forgotten: ForgottenText) -> str:
    """Replace each sentence with forgotten words. If they run across sentences, nothing of the text is kept."""
    for sentence in reversed(list(filter(None, text_lines.split_sentences(text)))):
        start, end = sentence[0].start, sentence[-1].end
        if forgotten.occurs_in(text[start:end]):
            text = f"{text[:start]}{kept_sessions.FORGOTTEN}{text[end:]}"
    return kept_sessions.FORGOTTEN if forgotten.occurs_in(text) else text


async def _replace_turns(
    erasure: Erasure, private: LocalStore, holders: list[Fact], clean: Callable[[str], str]
) -> None:
    ctx = private.ctx
    cleaned = ((turn, TurnText(*map(clean, turns.read_text(turn)))) for turn in holders)
    changes = [
        kept_turns.replace_turn(ctx, old, text, hides_text=True) for old, text in cleaned if text.join() != old.content
    ]
    old_ids = [change.old_id for change in changes if change.old_id]
    if not old_ids:
        return
    private.samples += await scrub.take_samples(ctx, old_ids)
    await kept_turns.commit_changes(ctx, changes)
    private.erased += old_ids
    private.is_changed = True
    erasure.outcome.cleaned_turns += old_ids
