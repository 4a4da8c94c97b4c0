"""Text output of `cortex project set` and `cortex project include`."""

from collections.abc import Iterator

from cortex.base.plurals import format_count
from cortex.cli.output.facts import format_include, format_rule
from cortex.cli.output.people import format_confirmations
from cortex.cli.terminal import Screen, one_line
from cortex.memory.ops.facts.project_includes import ProjectInclude
from cortex.trust.ops.admission.project_policy import ProjectPolicy


def render_policy(result: ProjectPolicy, screen: Screen) -> Iterator[str]:
    yield f"{'Set' if result.applied else 'To be set'}: {format_rule(result.rule)}"
    for project in result.projects:
        parts = [f"{one_line(project.name)}: {'now' if result.applied else 'will be'} {project.admit}"]
        if project.admit == "reviewed":
            parts.append(f"which admits {format_count(project.facts, 'existing fact')}")
        if project.proposals:
            parts.append(f"with {format_count(project.proposals, 'proposal')} still waiting")
        yield f"  {', '.join(parts)}"
    if not result.projects:
        yield "  No existing project changes between open and reviewed."
    yield from _format_remarks(result)


def render_include(result: ProjectInclude, screen: Screen) -> Iterator[str]:
    yield f"Set: {format_include(result.rule)}"
    change = "now includes it" if result.rule.is_included else "no longer includes it"
    yield from (f"  {one_line(name)}: {change}" for name in result.projects)
    yield from _format_remarks(result)


def _format_remarks(result: ProjectPolicy | ProjectInclude) -> Iterator[str]:
    yield from format_confirmations(result.confirmed)
    yield from (f"note: {one_line(note)}" for note in result.notes)
    yield from (f"warning: {one_line(warning)}" for warning in result.warnings)
