"""`cortex export --user`. It reads the pages of the user's export, which every database and server offers."""

import asyncio
from pathlib import Path

from cortex.base.system import files
from cortex.cli import exit_codes, terminal
from cortex.cli.click_classes import Globals
from cortex.cli.load_settings import load
from cortex.cli.run import USER_ID_HINT, call_operation, print_result
from cortex.documents.formats.records.exported_facts import CSV_HEADER
from cortex.errors import Invalid, NotFound
from cortex.memory.ops.export import export
from cortex.memory.ops.export.export import ExportFacts, ExportReport
from cortex.memory.ops.users.operations import export_all


def export_user(request: ExportFacts, options: Globals) -> int:
    complete = ExportFacts(output=request.output, format=request.format, history=request.history)
    if request != complete or request.format == "markdown":
        raise Invalid(
            "the export of a user has no filters, and no Markdown", "pass only a file, --format and --history"
        )
    settings = load(options).settings
    reading = export_all(
        lambda page: asyncio.to_thread(call_operation, settings, page), str(settings.project), history=request.history
    )
    facts = asyncio.run(reading)
    if not facts:
        raise NotFound("nothing was exported: this user has no messages or facts", USER_ID_HINT)
    if request.choose_format() == "csv":
        lines = [files.BOM + export.join_cells(CSV_HEADER), *(export.encode_row(fact, None) for fact in facts)]
    else:
        lines = [export.encode_line(fact, None, None) for fact in facts]
    if request.output is None:
        terminal.emit(b"".join(lines))
        return exit_codes.DONE
    path = Path(request.output).absolute()
    with files.create_file(path) as file:
        file.writelines(lines)
    return print_result(ExportReport(facts=len({fact.id for fact in facts}), path=str(path)), as_json=options.json)
