"""`cortex project set`, which makes projects reviewed or open."""

from functools import partial
from typing import Annotated, Any, ClassVar

from msgspec import Meta, structs

from cortex.base import ids, limits, times
from cortex.base.plurals import format_count
from cortex.base.project_patterns import to_glob
from cortex.base.result import Result
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Conflict, Forbidden, Invalid, NotFound
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import POLICY_SET
from cortex.memory.facts import marks
from cortex.memory.facts.application_data import PROGRESS_TYPE
from cortex.memory.gate import includes
from cortex.memory.gate.audience import IS_PROPOSAL
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.ops.facts.write_guard import is_database_shared
from cortex.memory.projects import projects
from cortex.memory.projects.projects import IN_USE
from cortex.ops.context import Context
from cortex.ops.journal import Command, Proposal
from cortex.ops.operation import Access, Cli, Order, Remote, Request, operation
from cortex.settings.project_detection import USER, check_name
from cortex.sync.state import device_policy, devices
from cortex.trust.access.api_key_records import IS_API_KEY, VALID
from cortex.trust.admission import policy
from cortex.trust.admission.policy import AdmissionRule, Admit, PolicyChanged
from cortex.trust.admission.writers import name_admitter
from cortex.trust.ops.agents.persons import is_person

PUBLISHERS_MAX = 32


class PolicyEffect(Result, frozen=True, kw_only=True):
    """An existing project whose policy changes. `facts` counts its current facts other than the waiting `proposals`."""

    name: str
    admit: Admit
    facts: int
    proposals: int


class ProjectPolicy(Result, frozen=True, kw_only=True):
    """A rule and its effect. Unless `applied` is true, it is a preview and nothing has changed."""

    rule: AdmissionRule
    applied: bool = False
    projects: list[PolicyEffect]
    notes: list[str] = []
    warnings: Annotated[list[str], Meta(description="Ways to bypass the policy, and suspended includes.")] = []
    confirmed: Annotated[dict[str, bool], Meta(description="In a cluster: which members have confirmed it.")] = {}

    @property
    def exit_code(self) -> int:
        """1 if a member of the cluster may still apply the earlier policy, otherwise 0."""
        return int(not all(self.confirmed.values()))


class SetProject(Request[ProjectPolicy], frozen=True, kw_only=True):
    """Set the policy of projects."""

    project: Annotated[
        str,
        Meta(description="A project's name, or a pattern with `*`.", min_length=1, max_length=limits.NAME_CHARS_MAX),
    ]
    admit: Annotated[
        Admit, Meta(description="Whether a new fact reaches colleagues' agents at once (open), or after review.")
    ]
    publishers: Annotated[
        list[str],
        Meta(
            description="The name of a write key that may publish the repository's files. Replaces the earlier names.",
            max_length=PUBLISHERS_MAX,
        ),
    ] = []
    checker: (
        Annotated[
            str,
            Meta(
                description="The name of a write key whose `cortex check` admits the proposals that it confirms.",
                min_length=1,
                max_length=limits.NAME_CHARS_MAX,
            ),
        ]
        | None
    ) = None
    yes: Annotated[bool, Meta(description="Make the change. Without it, only show a preview.")] = False

    def check(self) -> None:
        if check_name(self.project).lower() == USER:
            raise Invalid(
                f"cannot set the policy of {USER!r}: it is reviewed if any project is", "name another project"
            )
        if is_user_project(self.project):
            raise Invalid("cannot set the policy of a user's project: only that user reads it", "name another project")
        if self.publishers and self.admit == "open":
            raise Invalid("an open project has no publishers: every write key may publish", "leave them out")
        if self.checker and self.admit == "open":
            raise Invalid("an open project has no checker: its facts need no admission", "leave it out")
        if self.checker in self.publishers:
            raise Invalid(
                f"{self.checker!r} cannot be both checker and publisher: it could then admit its own facts",
                "create a second API key",
            )

    def list_targets(self, default_project: str) -> list[str]:
        return [self.project]

    def list_projects(self) -> list[str | None]:
        # A pattern may cover more than a connection binds, so the current project chooses the server.
        return [None if "*" in self.project else self.project]


class PolicyMarked(Command[None], frozen=True, kw_only=True, tag="policy_marked"):
    """The command that records in the ledger who made projects reviewed or open."""

    order: ClassVar[Order] = "gossip"

    projects: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for project in self.projects:
            write_policy_mark(tx, log, project)
            log.split_batch()


@operation(
    "project.set",
    effect="write",
    runs_on="project",
    order="consensus",
    method="set_project",
    cli=(Cli("project set PROJECT", rename={"publishers": "publisher"}, completes="project"),),
    http=("POST /v1/projects/{project}/policy",),
    example={"project": "billing", "admit": "reviewed", "publishers": ["ci"], "yes": True},
    access=Access(scope="admin", confined=True),
    remote=Remote(on_device="refuse"),
)
async def set_project(ctx: Context, request: SetProject) -> ProjectPolicy:
    """Require review for a project's new facts, or stop requiring it.

    In a reviewed project, a new fact reaches other people's agents only after a maintainer accepts it or votes verify
    it. The existing facts are admitted. The latest matching rule applies to a project. Shows a preview first.
    """
    require_maintainer(ctx, "set a project's policy")
    pattern = check_name(request.project)
    # Only a wildcard of the caller's own patterns can match a `*`, so this covers every name that `pattern` matches.
    ctx.caller.grant.check_project(pattern)
    mixed = ctx.caller.grant.mixed
    if "*" in pattern and mixed is not None and not mixed.is_additive:
        raise Forbidden(
            f"cannot set the policy of {pattern!r}: it may match a project that is read-only for this API key",
            "set it for one project at a time",
        )
    is_own_laptop = ctx.caller.grant.is_owner and ctx.settings.has_connections and not await is_database_shared(ctx)
    if is_own_laptop and request.admit == "reviewed":
        raise Invalid(
            f"cannot require review for {pattern!r}: it is not connected to a server, and only you use this database",
            "check its spelling; or pass a pattern in a connected clone, or the server with `cortex --url URL`",
        )

    def plan(tx: Tx) -> ProjectPolicy:
        _check_publishers(tx, request.publishers, ctx.now())
        if request.checker is not None:
            _check_checker(tx, request.checker, ctx.now())
        rule = build_rule(tx, ctx, pattern, request.admit, request.publishers)
        return _describe_rule(tx, ctx, structs.replace(rule, checker=request.checker))

    def decide(tx: Tx) -> Proposal[ProjectPolicy]:
        planned = plan(tx)
        return Proposal(PolicyChanged(_expand_rule(tx, planned.rule)), lambda tx, applied: planned)

    if request.yes:
        result = await ctx.journal.commit_events(decide)
        if unmarked := await ctx.database.read(partial(_list_unmarked, result=result)):
            await ctx.journal.commit(PolicyMarked(actor=result.rule.set_by, at=ctx.now(), projects=unmarked))
        result = structs.replace(result, applied=True, confirmed=await ctx.journal.await_members())
    else:
        result = await ctx.database.read(plan)
    return structs.replace(result, projects=[each for each in result.projects if ctx.reach.includes(each.name)])


async def prepare_rename(ctx: Context, old: str, new: str, *, join: bool) -> None:
    """Make both names of a rename reviewed if one is. Raises Conflict if that would admit an open project's facts."""

    def decide(tx: Tx) -> Proposal[None]:
        # The rules are saved first, so the rename must be possible.
        projects.check_rename(tx, old, new, join=join)
        reviewed, other = (new, old) if policy.is_reviewed(tx, new) else (old, new)
        rule = build_rule(tx, ctx, other, "reviewed", policy.list_publishers(tx, reviewed))
        rule = structs.replace(rule, checker=policy.find_checker(tx, reviewed))
        rules = _extend_to_former_names(tx, rule, [old, new])
        if not policy.is_reviewed(tx, other):
            if projects.has_facts(tx, other):
                raise Conflict(
                    f"cannot rename {old!r} to {new!r}: {reviewed} is reviewed, but the facts of {other} are not",
                    f"check them, then run `cortex project set {other} --admit reviewed`",
                )
            rules.append(rule)
        return Proposal(PolicyChanged(tuple(rules)), lambda tx, applied: None)

    if not await ctx.database.read(lambda tx: policy.is_reviewed(tx, old) or policy.is_reviewed(tx, new)):
        return
    require_maintainer(ctx, "rename a project from or to a reviewed name")
    if await ctx.database.read(device_policy.read_copied_rules):
        raise Forbidden("cannot rename a project from or to a reviewed name on a device", "rename it on the hub")
    if "*" in old + new or is_user_project(old) or is_user_project(new):
        raise Invalid(f"cannot rename {old!r} to {new!r}: one is reviewed, and the other cannot be", "use another name")
    await ctx.journal.commit_events(decide)


def _expand_rule(tx: Tx, rule: AdmissionRule) -> tuple[AdmissionRule, ...]:
    return (rule, *_extend_to_former_names(tx, rule, _list_covered(tx, rule)))


def _extend_to_former_names(tx: Tx, rule: AdmissionRule, names: list[str]) -> list[AdmissionRule]:
    """Copy a rule for the former names of projects. Clones still use them, so none may become an open project."""
    renames = projects.list_renames(tx)
    former = {rename.old for rename in renames if rename.new in names and not rename.is_reused} - set(names)

    def differs(name: str) -> bool:
        current = policy.is_reviewed(tx, name), policy.list_publishers(tx, name), policy.find_checker(tx, name)
        return current != (rule.admit == "reviewed", rule.publishers, rule.checker)

    return [structs.replace(rule, pattern=name) for name in sorted(former) if "*" not in name and differs(name)]


def require_maintainer(ctx: Context, action: str) -> None:
    if not is_person(ctx):
        raise Forbidden(
            f"only a maintainer can {action}: not an agent, and not an API key that is bound to one",
            "ask an admin to run the command",
        )


def name_maintainer(ctx: Context) -> str:
    return name_admitter("maintainer", ctx.caller.grant.person_id, ctx.caller.grant.key_name)


def build_rule(tx: Tx, ctx: Context, pattern: str, admit: Admit, publishers: list[str]) -> AdmissionRule:
    """Build a rule that is later than all others, even if the clock was set back."""
    at = max([ctx.now(), *(times.from_micros(times.to_micros(rule.set_at) + 1) for rule in policy.list_rules(tx))])
    actor = name_maintainer(ctx)
    return AdmissionRule(pattern=pattern, admit=admit, publishers=sorted(set(publishers)), set_at=at, set_by=actor)


def write_policy_mark(tx: Tx, log: LogAppender, project: str) -> None:
    marks.write_mark(tx, log, POLICY_SET, _identify_project(project), project, int(policy.is_reviewed(tx, project)))


def _identify_project(project: str) -> str:
    """Return the id that takes the place of a fact's in a project's mark."""
    return ids.uuid8(f"project\n{project}")


def _check_publishers(tx: Tx, names: list[str], now: str) -> None:
    query = f"SELECT 1 FROM api_key WHERE name = ? AND scope <> 'read' AND {VALID} AND {IS_API_KEY}"
    for name in names:
        if query_value(tx, query, (name, now)) is None:
            raise NotFound(f"no valid API key named {name[:60]!r} may write", "`cortex key list` shows the keys")


def _check_checker(tx: Tx, name: str, now: str) -> None:
    _check_publishers(tx, [name], now)
    if query_value(tx, f"SELECT 1 FROM api_key WHERE name = ? AND scope = 'admin' AND {VALID}", (name, now)):
        raise Invalid(
            f"the admin key {name!r} cannot be the checker: it can admit its own facts",
            "name a key with the scope write",
        )


def _list_covered(tx: Tx, rule: AdmissionRule) -> list[str]:
    """List the existing projects whose policy a rule can change."""
    query = f"SELECT name FROM project AS p WHERE (lower(name) GLOB lower(?) OR name = ?) AND {IN_USE} ORDER BY name"
    rows: Any = tx.execute(query, (to_glob(rule.pattern), USER))
    return [name for (name,) in rows if not (is_user_project(name) or is_subscribed_project(name))]


def _describe_rule(tx: Tx, ctx: Context, rule: AdmissionRule) -> ProjectPolicy:
    """Describe the effect of a rule that is not saved yet."""
    is_reviewed = rule.admit == "reviewed"
    patterns = [each.pattern for each in _expand_rule(tx, rule)]
    will_have_reviewed = is_reviewed or policy.has_reviewed_outside(tx, patterns)
    effects = []
    for name in _list_covered(tx, rule):
        will_be_reviewed = will_have_reviewed if name == USER else is_reviewed
        if not (will_be_reviewed or includes.matches(rule.pattern, name)):  # its letter case differs
            will_be_reviewed = policy.is_reviewed(tx, name) and policy.has_reviewed_outside(tx, patterns, name)
        if will_be_reviewed != policy.is_reviewed(tx, name):
            effects.append(_count_facts(tx, name, "reviewed" if will_be_reviewed else "open", ctx.now()))
    notes = []
    if is_reviewed:
        notes.append(f"the shared project {USER!r} is part of every briefing, so it is reviewed too")
        covered = [name for name in (rule.pattern, *_list_covered(tx, rule)) if name != USER]
        if dropped := {key for name in covered for key in policy.list_publishers(tx, name)} - set(rule.publishers):
            names = ", ".join(sorted(dropped))
            notes.append(f"these API keys no longer publish, unless `--publisher` names them: {names}")
        former = sorted(filter(None, {policy.find_checker(tx, name) for name in covered} - {rule.checker}))
        notes += [f"the API key {key} no longer admits proposals, unless `--checker` names it" for key in former]
    else:
        notes.append("waiting proposals are not admitted: they stay in `cortex review`")
        if will_have_reviewed:
            notes.append(f"the shared project {USER!r} stays reviewed, because other projects are")
    warnings = _warn_of_devices(tx, ctx) if is_reviewed else []
    warnings += _warn_of_includes(tx, ctx, effects)
    return ProjectPolicy(rule=rule, projects=effects, notes=notes, warnings=warnings)


def _warn_of_includes(tx: Tx, ctx: Context, effects: list[PolicyEffect]) -> list[str]:
    """Name the includes that will be suspended."""
    changed = {effect.name: effect.admit == "reviewed" for effect in effects}

    def will_be_reviewed(name: str) -> bool:
        return changed.get(name, policy.is_reviewed(tx, name))

    rules = [rule for rule in includes.list_rules(tx) if ctx.reach.includes(rule.project)]
    names = filter(ctx.reach.includes, includes.list_projects(tx)) if rules else ()
    return includes.describe_suspended(rules, names, will_be_reviewed)


def _warn_of_devices(tx: Tx, ctx: Context) -> list[str]:
    names = [device.name for device in devices.list_states(tx, ctx.now()) if device.key_valid]
    if not names:
        return []
    shown = ", ".join(names) if ctx.caller.grant.has_all_projects else format_count(len(names), "device")
    return [f"devices can only read reviewed projects, and need `cortex connect` to write: {shown}"]


def _count_facts(tx: Tx, project: str, admit: Admit, now: str) -> PolicyEffect:
    visible, bindings = TimeView(compute_effective_now(tx, now)).to_sql()
    query = (
        "SELECT count(*) FROM project AS p JOIN revision AS r ON r.project_id = p.id"
        f" WHERE p.name = :project AND r.type <> '{PROGRESS_TYPE}' AND {visible} AND {IS_PROPOSAL}"
    )
    facts = query_integer(tx, f"{query} = 0", bindings | {"project": project})
    proposals = query_integer(tx, f"{query} = 1", bindings | {"project": project})
    return PolicyEffect(name=project, admit=admit, facts=facts, proposals=proposals)


def _list_unmarked(tx: Tx, result: ProjectPolicy) -> tuple[str, ...]:
    """List the projects that need a mark. A repeated command thus adds the marks that an interrupted one left out."""
    changed = {effect.name for effect in result.projects}
    query = "SELECT substr(max(digest), 25) > zeroblob(8) FROM transactions WHERE subject = ?"
    unmarked = []
    for name in _list_covered(tx, result.rule):
        is_marked = bool(query_value(tx, query, (POLICY_SET + _identify_project(name)[8:],)))
        if name in changed or is_marked != policy.is_reviewed(tx, name):
            unmarked.append(name)
    return tuple(unmarked)
