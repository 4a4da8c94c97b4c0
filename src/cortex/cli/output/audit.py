"""Text output of audit findings, each with its facts, its reason and the command that fixes it."""

import json
import os
import shlex
from collections.abc import Iterator
from pathlib import Path

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.system.invocation import get_current_folder
from cortex.cli.terminal import Screen, one_line
from cortex.documents.formats import document_names
from cortex.memory.ops.facts.audit import AuditedProject, AuditReport, AuditSuggestion, build_edit_command
from cortex.settings import document_naming


def render_audit(result: AuditReport, screen: Screen) -> Iterator[str]:
    if result.sample is not None:
        yield json.dumps(result.sample)
        return
    for project in result.projects:
        yield f"{one_line(project.name)}: {_summarize_project(project)}"
        findings = [each for each in result.findings if each.project == project.name]
        for each in findings:
            yield from _format_finding(each, screen)
        total = project.secrets + project.contradictions + project.duplicates + project.junk + project.stale
        updates = sum(each.kind == "update" for each in findings)
        if (more := total - len(findings) + updates) > 0:
            yield f"  and {more:,} more: raise --limit to list them"
        if updates < project.updates:
            yield (
                f"  {format_count(project.updates - updates, 'possible update')} not listed: use --kind update and "
                "--limit"
            )
    for path in result.changed_files:
        yield f"changed since its import: {one_line(path)}"
        yield f"    → cortex import --follow {shlex.quote(one_line(path))}"
    yield from (f"note: {one_line(note)}" for note in result.notes)
    part = "" if result.looked_at == result.facts else f"{result.looked_at:,} of "
    yield f"checked {part}{format_count(result.facts, 'fact')}; nothing was changed"
    if any(each.settle and each.kind != "secret" for each in result.findings):
        yield "run `cortex review` to fix most of these interactively"
    if result.next is not None:
        yield f"for older facts: --before {result.next}"


def _summarize_project(project: AuditedProject) -> str:
    counts = {
        "secret": project.secrets,
        "contradiction": project.contradictions,
        "duplicate": project.duplicates,
        "junk fact": project.junk,
        "stale fact": project.stale,
        "possible update": project.updates,
    }
    labels = [format_count(number, name) for name, number in counts.items()]
    problems = [each for each, number in zip(labels, counts.values(), strict=True) if number]
    return f"{', '.join(problems) or 'no problems'} in {format_count(project.facts, 'fact')}"


def _format_finding(finding: AuditSuggestion, screen: Screen) -> Iterator[str]:
    yield f"  {finding.kind}: {one_line(finding.why)}"
    for fact in finding.facts:
        label = shorten_id(fact.id) if finding.settle else one_line(fact.id)
        yield screen.line([(f"    {label}  {one_line(fact.says)}", False)])
    if finding.settle:
        commands = [_make_paths_relative(command, finding.project) for command in finding.settle]
        yield f"    → {' or '.join(commands) if finding.either else ' && '.join(commands)}"


def _make_paths_relative(command: str, project: str) -> str:
    program, name, *_ = shlex.split(command)
    if program != "$EDITOR":
        return command
    naming = document_naming.build_naming_context(get_current_folder(), project, shared=False)
    path = document_names.find_path(name, naming)
    if path is None or naming.root not in path.parents:
        return command
    return build_edit_command(Path(os.path.relpath(path, naming.folder)).as_posix())
