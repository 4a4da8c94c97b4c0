"""The default project and type for a fact that states a personal preference."""

from msgspec import Struct

from cortex.memory import slots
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
    is_refused = grant.sign_in is not None and not grant.is_user_view and kind != "preference"
    is_personal = ctx.reach.includes(USER) or is_refused
    if project is None and is_personal and not await _has_key_value(ctx, key):
        note = "Recognised as a personal preference, so it is recalled in every repository. Name a project to limit it."
        return PreferencePlace(USER, kind or "preference", note)
    return PreferencePlace(project, kind or "preference", None if kind else "Recognised as a preference.")


async def _has_key_value(ctx: Context, key: str | None) -> bool:
    """Check whether the current project already has a value for this fact key. The new fact should then replace it."""
    if key is None or not ctx.reach.includes(ctx.caller.project):
        return False
    return await ctx.database.read(lambda tx: slots.find_current_id(tx, ctx.caller.project, key, ctx.now())) is not None
