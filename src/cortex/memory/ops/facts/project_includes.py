"""`cortex project include`, which adds one project's facts to the briefings, prompts and searches of others."""

import shlex
from collections import defaultdict
from functools import partial
from typing import Annotated, Any

from msgspec import Meta, json, structs

from cortex.base import limits, times
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.db.connect import Tx
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, TooLarge
from cortex.memory.gate import includes
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.projects import projects
from cortex.memory.state_records import IncludeRule
from cortex.ops import spelling
from cortex.ops.context import Context
from cortex.ops.journal import Proposal
from cortex.ops.operation import Access, Cli, Request, operation
from cortex.settings import holds_projects
from cortex.settings.access_rules import parse_rule
from cortex.settings.project_detection import check_name
from cortex.trust.access.api_key_records import IS_API_KEY, VALID
from cortex.trust.admission import policy
from cortex.trust.admission.policy import PolicyChanged
from cortex.trust.ops.admission.project_policy import name_maintainer, require_maintainer

# The rules that a database saves. Hooks replay all of them.
SAVED_RULES_MAX = 1_000

_LIMITED_KEYS = (
    "SELECT name, projects, ifnull(read_projects, '[]') FROM api_key"
    f" WHERE projects IS NOT NULL AND {VALID} AND {IS_API_KEY} ORDER BY name"
)

_Name = Annotated[str, Meta(min_length=1, max_length=limits.NAME_CHARS_MAX)]


class ProjectInclude(Result, frozen=True, kw_only=True):
    """A rule, and the existing projects that it gave the included project to, or took it from."""

    rule: IncludeRule
    projects: list[str]
    notes: list[str] = []
    warnings: Annotated[list[str], Meta(description="The callers who will not get the included facts.")] = []
    confirmed: Annotated[dict[str, bool], Meta(description="In a cluster: which members have confirmed it.")] = {}

    @property
    def exit_code(self) -> int:
        """1 if a member of the cluster may still apply the earlier rules, otherwise 0."""
        return int(not all(self.confirmed.values()))


class IncludeProject(Request[ProjectInclude], frozen=True, kw_only=True):
    """Include a project in others."""

    pattern: Annotated[_Name, Meta(description="The including project's name, or a pattern with `*`.")]
    included: Annotated[_Name, Meta(description="The project to include.")]
    remove: Annotated[bool, Meta(description="Stop including it. Within a wider rule, this makes an exception.")] = (
        False
    )

    def check(self) -> None:
        for name in map(check_name, (self.pattern, self.included)):
            if not projects.may_include(name.lower()):
                raise Invalid(f"cannot use {name!r} in an include: it holds one person's facts", "name another project")
        if self.pattern == self.included:
            raise Invalid("a project cannot include itself", "pass the including projects first, then the included one")

    def list_projects(self) -> list[str | None]:
        # The included project need not be connected. With a pattern, the current project chooses the server.
        return [None if "*" in self.pattern else self.pattern]

    def list_targets(self, default_project: str) -> list[str]:
        return [self.pattern]


@operation(
    "project.include",
    effect="write",
    runs_on="project",
    order="consensus",
    method="include_project",
    cli=(Cli("project include PATTERN PROJECT", rename={"included": "project"}, completes="project"),),
    http=("POST /v1/project-includes",),
    example={"pattern": "billing*", "included": "handbook"},
    access=Access(scope="admin", confined=True),
)
async def include_project(ctx: Context, request: IncludeProject) -> ProjectInclude:
    """Add a project's facts to the briefings, prompts and searches of the projects that match a pattern.

    They are labelled, and get up to a fifth of a full briefing. Only callers who may read the included project get
    them. Includes do not chain. `cortex projects` lists the rules.
    """
    require_maintainer(ctx, "change what a project includes")
    pattern = check_name(request.pattern)
    included = check_name(await spelling.spell_project(ctx, request.included))
    for name in (pattern, included):
        ctx.caller.grant.check_project(name)
    _refuse_read_only(ctx, pattern)
    if not (request.remove or holds_projects(ctx.settings, included)):
        raise Invalid(
            f"cannot include {included!r} on this machine: it is connected to a server",
            "run the command in a connected clone, or include a copy from `cortex project subscribe`",
        )

    def decide(tx: Tx) -> Proposal[ProjectInclude]:
        rule = IncludeRule(_choose_time(tx, ctx), pattern, included, not request.remove, name_maintainer(ctx))
        before = includes.list_rules(tx)
        after = includes.add_rule(before, rule)
        names = includes.list_projects(tx)
        covered = [name for name in names if includes.matches(pattern, name) and name != included]
        if request.remove:
            _check_removal(before, rule)
        else:
            _check_addition(tx, rule, covered)
        changed = [name for name in covered if (included in includes.select_included(before, name)) == request.remove]
        result = ProjectInclude(
            rule=rule,
            projects=changed,
            notes=_list_notes(ctx, rule, after, covered),
            warnings=[] if request.remove else _warn_of_callers(tx, ctx, rule),
        )
        # Scripts repeat the command, which must not use up SAVED_RULES_MAX.
        is_repeat = _list_effects(before) == _list_effects(after)
        return Proposal(PolicyChanged((), includes=() if is_repeat else (rule,)), lambda tx, applied: result)

    result = await ctx.journal.commit_events(decide)
    return structs.replace(result, confirmed=await ctx.journal.await_members())


def _refuse_read_only(ctx: Context, pattern: str) -> None:
    """Refuse a wildcard that reaches into an API key's read-only projects. `invoke` has checked the pattern itself."""
    mixed = ctx.caller.grant.mixed
    if "*" not in pattern or mixed is None or mixed.is_additive:
        return
    if any(includes.may_overlap(pattern, each) for each in mixed.read_projects):
        raise Forbidden(
            f"cannot change what {pattern!r} includes: it may match a project that is read-only for this API key",
            "pass a narrower pattern",
        )


def _choose_time(tx: Tx, ctx: Context) -> str:
    """Return a time after all rules and renames, even if the clock was set back."""
    last = includes.find_last_change(tx)
    return max(ctx.now(), last and times.from_micros(times.to_micros(last) + 1))


def _list_effects(rules: list[IncludeRule]) -> list[tuple[str, str, bool]]:
    """Return what the rules decide. Their order matters only if there is an exception."""
    effects = [(rule.pattern, rule.project, rule.is_included) for rule in rules]
    return sorted(effects) if all(rule.is_included for rule in rules) else effects


def _check_removal(rules: list[IncludeRule], removal: IncludeRule) -> None:
    patterns = [rule.pattern for rule in rules if rule.project == removal.project and rule.is_included]
    if not any(includes.may_overlap(pattern, removal.pattern) for pattern in patterns):
        raise NotFound(
            f"no rule includes {removal.project!r} in {removal.pattern!r}", "`cortex projects` lists the rules"
        )


def _check_addition(tx: Tx, rule: IncludeRule, covered: list[str]) -> None:
    if not projects.has_facts(tx, rule.project):
        raise NotFound(
            f"no such project: {rule.project!r}",
            "it must be in the same database or on the same server as the projects that include it",
        )
    if len(includes.list_saved(tx)) >= SAVED_RULES_MAX:
        raise TooLarge(f"includes were already changed {SAVED_RULES_MAX:,} times", "they can only be removed now")
    for name in (*covered, rule.pattern):
        if includes.is_suspended(name, rule.project, partial(policy.is_reviewed, tx)):
            raise Conflict(
                f"cannot include the open project {rule.project!r} in the reviewed {name!r}: anyone who may write to it"
                " could instruct that project's agents",
                f"first run `cortex project set {shlex.quote(rule.project)} --admit reviewed`",
            )


def _list_notes(ctx: Context, rule: IncludeRule, rules: list[IncludeRule], covered: list[str]) -> list[str]:
    notes = []
    if ctx.settings.has_hub_file:
        notes.append("this is a device: to change it for the whole team, run the command on the hub")
    if not rule.is_included:
        return notes
    if not covered:
        notes.append(f"no project with facts matches {rule.pattern!r} yet; letter case matters")
    if is_subscribed_project(rule.project):
        notes.append("its source server decides what these agents are told, even in a reviewed project")
    if chained := list(filter(ctx.reach.includes, includes.select_included(rules, rule.project))):
        notes.append(f"includes do not chain, so this does not add {', '.join(chained)}")
    return notes


def _warn_of_callers(tx: Tx, ctx: Context, rule: IncludeRule) -> list[str]:
    """Name the API keys and sign-in rules that reach the pattern, but not the included project."""

    def is_left_out(patterns: list[str]) -> bool:
        reaches_pattern = any(includes.may_overlap(pattern, rule.pattern) for pattern in patterns)
        return reaches_pattern and not ProjectAccess(tuple(patterns)).includes(rule.project)

    rows: Any = tx.execute(_LIMITED_KEYS, (ctx.now(),))
    keys = {name: json.decode(read) for name, own, read in rows if is_left_out(json.decode(own) + json.decode(read))}
    # A person may match several rules. Only those for the same people certainly apply together.
    people: defaultdict[str, list[str]] = defaultdict(list)
    for access in map(parse_rule, ctx.settings.oidc_rules):
        people[f"{access.kind}:{access.name}"] += access.projects
    groups = [who for who, patterns in people.items() if is_left_out(patterns)]
    lacks = f"may not read {rule.project!r}"
    if not ctx.caller.grant.has_all_projects and (keys or groups):
        counts = f"{format_count(len(keys), 'API key')} and {format_count(len(groups), 'sign-in rule')}"
        return [f"{counts} {lacks}; an admin of all projects sees their names by repeating this command"]
    warnings = []
    for name, read_projects in keys.items():
        # The option replaces the key's list.
        command = ["cortex", "key", "update", name, "--read-projects", ",".join([*read_projects, rule.project])]
        warnings.append(f"the API key {name!r} {lacks}; run `{shlex.join(command)}`")
    warnings += [
        f"people who sign in as {who} {lacks}, unless another rule allows it;"
        f" add `{_quote_word(who)} read {_quote_word(rule.project)}` to the server's oidc.rules"
        for who in groups
    ]
    return warnings


def _quote_word(word: str) -> str:
    return f'"{word}"' if " " in word else word
