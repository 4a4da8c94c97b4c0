"""What an audit found as lines for people: what it is about, why, and the command that settles it."""

import os
import shlex
from collections.abc import Iterator
from pathlib import Path

from cortex.base.ids import short
from cortex.base.plurals import counted
from cortex.base.system.invocation import current_folder
from cortex.cli.terminal import Screen, one_line
from cortex.importers import document_names
from cortex.ops.facts.audit import AuditedProject, AuditReport, AuditSuggestion, edit_command


def report(found: AuditReport, screen: Screen) -> Iterator[str]:
    """Project by project, the findings and then how many there are in all."""
    for project in found.projects:
        yield f"{one_line(project.name)}: {_sums(project)}"
        told = [each for each in found.findings if each.project == project.name]
        for each in told:
            yield from _finding(each, screen)
        all_told = project.secrets + project.contradictions + project.duplicates + project.junk + project.stale
        updates = sum(each.kind == "update" for each in told)
        if (more := all_told - len(told) + updates) > 0:
            yield f"  and {more:,} more: --limit tells more of each kind"
        if updates < project.updates:
            yield f"  {counted(project.updates - updates, 'possible update')} not listed: use --kind update and --limit"
    part = "" if found.looked_at == found.facts else f"{found.looked_at:,} of "
    yield f"looked at {part}{counted(found.facts, 'fact')}; nothing was changed"
    if any(each.settle and each.kind != "secret" for each in found.findings):
        yield "`cortex review` decides most of these with one key each"
    if found.next is not None:
        yield f"older ones: --before {found.next}"


def _sums(project: AuditedProject) -> str:
    sums = {
        "secret": project.secrets,
        "contradiction": project.contradictions,
        "duplicate": project.duplicates,
        "piece of junk": project.junk,
        "stale fact": project.stale,
        "possible update": project.updates,
    }
    said = [counted(number, name, "pieces of junk" if "junk" in name else None) for name, number in sums.items()]
    wrong = [each for each, number in zip(said, sums.values(), strict=True) if number]
    return f"{', '.join(wrong) or 'nothing to settle'} among {counted(project.facts, 'fact')}"


def _finding(each: AuditSuggestion, screen: Screen) -> Iterator[str]:
    yield f"  {each.kind}: {one_line(each.why)}"
    for fact in each.facts:
        place = short(fact.id) if each.settle else one_line(fact.id)
        yield screen.line([(f"    {place}  {one_line(fact.says)}", False)])
    if each.settle:
        commands = [_from_here(command, each.project) for command in each.settle]
        yield f"    → {' or '.join(commands) if each.either else ' && '.join(commands)}"


def _from_here(command: str, project: str) -> str:
    """A command as it works in this folder: a document goes by its path in the repository."""
    program, name, *_ = shlex.split(command)
    if program != "$EDITOR":
        return command
    here = document_names.naming_context(current_folder(), project, shared=False)
    path = document_names.place(name, here)
    if path is None or here.root not in path.parents:
        return command
    return edit_command(Path(os.path.relpath(path, here.folder)).as_posix())
