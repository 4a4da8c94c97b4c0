"""Selection of facts for bulk retraction or erasure: by id, by filter, or a whole project."""

import hashlib
import shlex
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Annotated, Any, NamedTuple

from msgspec import Meta, Struct, structs

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.base.request_base import LastCutoff, Run
from cortex.base.system.files import stat_or_none
from cortex.db.connect import Tx
from cortex.errors import Conflict, Forbidden, Invalid
from cortex.memory.changes import bulk_erase
from cortex.memory.facts import lookup
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import has_private_user_project, hide_copies, list_subscribed
from cortex.memory.model import Fact
from cortex.memory.ops.facts.private_ids import resolve_private
from cortex.memory.ops.facts.write import resolve_id
from cortex.memory.state_records import HUB_INFO
from cortex.memory.versions import moves, versions
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Serving, operation
from cortex.settings.project_detection import USER
from cortex.sync.state import hub_state

PREVIEW_FACTS = 10
# Fields of `FactSelector` that have another name on the command line.
SELECTOR_OPTIONS = {"tags": "tag", "types": "type", "whole_project": "all"}

# Declares an operation that retracts or erases a selection.
bulk_removal = partial(
    operation,
    effect="write",
    order="gossip",
    file="needed",
    access=Access(scope="admin", confined=True),
    serving=Serving(slow=True),
)

Yes = Annotated[bool, Meta(description="Apply the change. Without this, only a preview is returned.")]
Containing = Annotated[
    str,
    Meta(
        description="Facts that contain this text, in any letter case. An erasure searches all fields and revisions.",
        max_length=limits.QUERY_BYTES_MAX,
    ),
]
Until = Annotated[LastCutoff, Meta(description="Only facts dated up to this time. A date includes that day.")]
Digest = Annotated[
    str, Meta(description="The `digest` from a preview. Fail if the selection has changed since.", max_length=64)
]


class FactSelector(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A selection of facts. The filters (text, tags, source, types, thread, meta, agent, dates) combine."""

    ids: Annotated[list[fields.FactId], Meta(description="Ids of the facts.", max_length=limits.BATCH_FACTS_MAX)] = []
    tags: Annotated[
        list[fields.Tag], Meta(description="Facts that have all of these tags.", max_length=limits.TAGS_MAX)
    ] = []
    source: (
        Annotated[
            str, Meta(description="Facts with exactly this source.", min_length=1, max_length=limits.SOURCE_CHARS_MAX)
        ]
        | None
    ) = None
    containing: Containing | None = None
    types: fields.Types = []
    thread: Annotated[fields.Thread, Meta(description="The turns of this thread.")] | None = None
    meta: fields.HasMeta | None = None
    agent: (
        Annotated[
            str,
            Meta(
                description="Only facts by this agent. `codex` includes `codex@laptop`.",
                min_length=1,
                max_length=limits.AGENT_CHARS_MAX,
            ),
        ]
        | None
    ) = None
    since: fields.Since | None = None
    until: Until | None = None
    whole_project: Annotated[bool, Meta(description="Every fact of the project.")] = False
    project: fields.Project | None = None
    all_projects: fields.AllProjects = False
    yes: Yes = False
    if_digest: Digest | None = None

    def check(self) -> None:
        fields.check_name("agent", self.agent)
        fields.check_range(self.since, self.until)
        if self.containing is not None and not self.containing.strip():
            raise Invalid("`containing` is empty", "pass the text to look for")
        if self.meta is not None:
            check_removal_meta(self.meta)
        labels = (self.tags, self.source, self.types, self.thread, self.meta, self.agent)
        filtered = any((self.containing, *labels, self.since, self.until))
        if (ways := bool(self.ids) + filtered + self.whole_project) != 1:
            raise Invalid(
                "ids, filters and the whole project cannot be combined" if ways else "no facts were selected",
                "specify one of these: ids, filters (such as containing, tag, type or since), or the whole project",
            )
        if self.all_projects and not filtered:
            raise Invalid("selecting from all projects requires a filter", "add a filter, or select from one project")

    @property
    def names_statements(self) -> bool:
        """Whether it selects statements by id or text, rather than by where they are or how they are labelled."""
        return bool(self.ids or self.containing)

    def to_filters(self, ctx: Context, projects: tuple[str, ...] | None) -> Filters:
        """Convert all filters except `source` and `containing`. Raises Invalid for an invalid type or tag."""
        filters = fields.filters(ctx, "maintenance", projects, self.types, self.tags, thread=self.thread)
        filters = filters.with_dates(self.since, self.until)
        if self.meta is not None:
            from cortex.memory.gate.meta_filter import compile_filter  # most removals have no such filter

            filters = structs.replace(filters, meta=compile_filter(self.meta))
        # A removal must not reach further than the agent that it names. `describe_unselected` reports the rest.
        return structs.replace(filters, agent=self.agent, matches_person=False)


def check_removal_meta(meta: dict[str, Any]) -> None:
    """Refuse a filter that matches the facts without its fields. A caller's missing value must not widen a removal."""
    fields.encode_meta(meta)
    if _matches_absence(meta):
        raise Invalid(
            "cannot remove facts by a `meta` filter that is empty, or has null, $ne or $nin",
            'name the values to remove, as in {"agent_id": "a1"}',
        )


def _matches_absence(condition: object) -> bool:
    if isinstance(condition, dict):
        is_negated = "$ne" in condition or "$nin" in condition
        return not condition or is_negated or any(map(_matches_absence, condition.values()))
    return condition is None or (isinstance(condition, list | tuple) and None in condition)


class SelectedFacts(NamedTuple):
    """The selected facts: their number, a digest of their ids, the newest in full, and a note about other nodes.

    `unselected` says which facts a list with the same filters has in addition.
    """

    facts: int
    digest: str
    newest: list[Fact]
    note: str = ""
    unselected: str = ""


async def split_selection(
    private: Context, shared: Run, selector: FactSelector
) -> tuple[list[str] | None, list[str] | None]:
    """Return the `ids` to select in the shared and in the private store. None means that a store is not concerned."""
    if selector.ids:
        resolved = {name: await resolve_private(private, shared, name, rewound=True) for name in selector.ids}
        shared_ids = [name for name, fact_id in resolved.items() if fact_id is None]
        return shared_ids or None, list(filter(None, resolved.values())) or None
    is_user = not selector.all_projects and fields.project_name(private, selector.project) == USER
    if is_user and await private.database.read(has_private_user_project):
        return None, []  # the shared `user` facts belong to other people
    return [], []


def combine_previews(previews: Iterable[SelectedFacts]) -> SelectedFacts:
    """Add up the selections of several stores. An empty one does not change the digest."""
    previews = [preview for preview in previews if preview.facts]
    if len(previews) == 1:
        return previews[0]
    facts = [fact for preview in previews for fact in preview.newest]
    return SelectedFacts(
        facts=sum(preview.facts for preview in previews),
        digest=hashlib.sha256("".join(preview.digest for preview in previews).encode()).hexdigest(),
        newest=sorted(facts, key=lambda fact: fact.recorded_at, reverse=True)[:PREVIEW_FACTS],
    )


def check_digest(expected: str | None, digest: str) -> None:
    if expected not in (None, digest):
        raise Conflict("the facts have changed since the preview; nothing was done", "run the preview again")


async def select_ids(ctx: Context, selector: FactSelector, *, believed_only: bool = False) -> list[str]:
    """Return the ids of the selected facts, newest first. Raises NotFound for an unknown id.

    With `believed_only`, retracted facts are omitted, and the id of an earlier version selects the latest one.
    """
    ids = [await resolve_id(ctx, name, rewound=not believed_only) for name in selector.ids]
    projects = None if ids else fields.list_projects(ctx, selector.project, every=selector.all_projects)
    filters = selector.to_filters(ctx, projects)
    if not believed_only:  # a turn can be forgotten, but not retracted
        filters = filters.admit_turns().admit_rewound()

    def read(tx: Tx) -> list[str]:
        named = ids
        if believed_only:
            named = [versions.find_latest(tx, one, ctx.now()) for one in ids]
            for fact_id in named:
                moves.refuse_moved(tx, fact_id, ctx.reach)
        return list(
            bulk_erase.select_facts(
                tx,
                hide_copies(tx, filters) if selector.all_projects else filters,
                ids=named,
                source=selector.source,
                containing=selector.containing,
                believed_only=believed_only,
            )
        )

    return await ctx.database.read(read)


async def describe_unselected(ctx: Context, selector: FactSelector, ids: list[str], *, believed_only: bool) -> str:
    """Count the matches that are not in `ids`: those in subscribed projects, and those by a person's other agents."""
    if selector.agent is None and not selector.all_projects:
        return ""
    projects = fields.list_projects(ctx, selector.project, every=selector.all_projects)
    filters = selector.to_filters(ctx, projects)
    select = partial(
        bulk_erase.select_facts, source=selector.source, containing=selector.containing, believed_only=believed_only
    )

    def describe(tx: Tx) -> Iterator[str]:
        if selector.agent is not None:
            of_person = structs.replace(hide_copies(tx, filters), matches_person=True)
            if others := set(select(tx, of_person)).difference(ids):
                yield f"Not included: {format_count(len(others), 'fact')} by other agents of {selector.agent}."
                yield f"To remove those, pass their ids from `cortex list --agent {shlex.quote(selector.agent)}`."
        names = list_subscribed(tx) if selector.all_projects else ()
        if names and (copied := select(tx, structs.replace(filters, projects=names))):
            yield f"Not included: {format_count(len(copied), 'fact')} in subscribed projects, which are read-only."
            yield "To remove those, ask their publisher, or unsubscribe."

    return await ctx.database.read(lambda tx: " ".join(describe(tx)))


async def confirm_selection(ctx: Context, selector: FactSelector, ids: list[str]) -> SelectedFacts:
    """Describe the facts that a request removes. Raises Conflict if they do not match `if_digest`."""

    def read(tx: Tx) -> SelectedFacts:
        newest = [lookup.get_current(tx, fact_id) for fact_id in ids[:PREVIEW_FACTS]]
        return SelectedFacts(len(ids), hashlib.sha256("".join(ids).encode()).hexdigest(), newest)

    selected = await ctx.database.read(read)
    check_digest(selector.if_digest, selected.digest)
    if not ids:
        return selected
    return selected._replace(note=await check_bulk_removal(ctx, confirmed=selector.yes))


async def check_bulk_removal(ctx: Context, *, confirmed: bool) -> str:
    """Describe the effect on other machines. Raises Forbidden if the hub would refuse a confirmed removal."""
    if stat_or_none(ctx.settings.hub_file) is None:
        devices = await ctx.database.read(hub_state.list_devices)
        return "This also applies to the devices that sync with this hub." if devices else ""
    info = await ctx.database.read(HUB_INFO.read)
    if info is None or info.admin:
        return "This also applies to the hub and to all its devices."
    if confirmed:
        raise Forbidden(
            "cannot remove facts in bulk: the hub requires the scope 'admin' for that, but this device's API key has "
            "only 'write'",
            "ask an admin to run it on the hub, or remove the facts one by one",
        )
    return "This would also apply to the hub, so it will be refused: this device's API key lacks the scope 'admin'."
