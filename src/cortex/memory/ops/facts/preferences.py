"""The rules for storing a personal preference: its default project and type, its author, and what it may replace."""

from msgspec import Struct, structs

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx
from cortex.errors import Conflict
from cortex.memory.facts import lookup
from cortex.memory.gate import audience
from cortex.memory.gate.audience import PREFERENCE
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.facts.commands import FactsStored
from cortex.memory.versions import slots
from cortex.ops.context import Context
from cortex.settings import Settings
from cortex.settings.project_detection import USER

# Only these types are checked for preferences. A caller who chose another type did not mean a preference.
TYPES = frozenset({None, "preference", "knowledge"})


class PreferencePlace(Struct, frozen=True):
    """The project and type under which to store a preference, and a note for the caller."""

    project: str | None
    type: str | None
    note: str | None


def detects_by_default(face: str, settings: Settings) -> bool:
    """Check whether preference detection is on by default. It is on for agents and people.

    It is off for programs. They may use one project per end user, and those users must not see each other's facts.
    """
    return face == "mcp" or (face == "cli" and settings.project is None)


async def place_preference(ctx: Context, project: str | None, kind: str | None, key: str | None) -> PreferencePlace:
    """Fill in missing values: the type `preference`, and the project `user` if the caller may access it.

    A signed-in caller has no `user`. A fact that it declares as a preference stays in the project, like any other
    preference. Otherwise it gets `user` and is refused, because the caller did not mean to tell colleagues.
    """
    grant = ctx.caller.grant
    is_refused = grant.sign_in is not None and not grant.is_user_view and kind != PREFERENCE
    is_personal = ctx.reach.includes(USER) or is_refused
    if project is None and is_personal and not await has_key_value(ctx, key):
        note = "Recognised as a personal preference, so it is recalled in every repository. Name a project to limit it."
        return PreferencePlace(USER, kind or "preference", note)
    return PreferencePlace(project, kind or "preference", None if kind else "Recognised as a preference.")


async def has_key_value(ctx: Context, key: str | None) -> bool:
    """Check whether the current project already has a value for this fact key. The new fact should then replace it."""
    if key is None or not ctx.reach.includes(ctx.caller.project):
        return False
    return await ctx.database.read(lambda tx: slots.find_current_id(tx, ctx.caller.project, key, ctx.now())) is not None


def name_authors(ctx: Context, command: FactsStored) -> FactsStored:
    facts = tuple(
        structs.replace(new, person=ctx.caller.grant.identify_person(new.project)) if new.type == PREFERENCE else new
        for new in command.facts
    )
    return structs.replace(command, facts=facts)


async def guard_others_facts(ctx: Context, command: FactsStored) -> FactsStored:
    """Keep one person's preference from taking the place of a fact that someone else wrote.

    An agent is refused. A program may keep its values under several API keys, so its fact only gets no pin.
    """

    def may_replace(new: RevisionContent) -> bool:
        return new.type == PREFERENCE and bool(new.key or new.replaces)

    if command.audience != "shared" or not any(map(may_replace, command.facts)):
        return command

    def guard(tx: Tx, new: RevisionContent) -> RevisionContent:
        person = ctx.caller.grant.identify_person(new.project)
        if person is None or not may_replace(new):
            return new
        old_id = _find_others_predecessor(tx, new, person, command.at)
        if old_id is None:
            return new
        if _is_agent(ctx):
            raise Conflict(
                f"cannot replace {shorten_id(old_id)} with a preference: someone else wrote that fact",
                "leave out `replaces` and `key`; or, for a rule of the whole team, use the type `decision`",
            )
        return structs.replace(new, inherits_pin=False)

    facts = await ctx.database.read(lambda tx: tuple(guard(tx, new) for new in command.facts))
    return structs.replace(command, facts=facts)


def _find_others_predecessor(tx: Tx, new: RevisionContent, person: str, now: str) -> str | None:
    key_value = slots.find_current_id(tx, new.project, new.key, now)
    for fact_id in filter(None, (*new.replaces, key_value)):
        old = lookup.get_current(tx, fact_id)
        is_restated = old.type == PREFERENCE and old.content == new.content and not audience.is_personal(old)
        if not is_restated and audience.find_author(tx, old) != person:
            return fact_id
    return None


async def refuse_rewording(ctx: Context, fact: Fact, content: str) -> None:
    """Keep an agent from turning a colleague's preference into its own user's."""
    person = ctx.caller.grant.identify_person(fact.project)
    if person is None or content == fact.content or not (audience.is_personal(fact) and _is_agent(ctx)):
        return
    if await ctx.database.read(lambda tx: audience.find_author(tx, fact)) != person:
        raise Conflict(
            f"cannot revise {shorten_id(fact.id)}: it is someone else's preference",
            "store your user's preference as a new fact",
        )


def _is_agent(ctx: Context) -> bool:
    return ctx.caller.face == "mcp" or ctx.caller.for_model
