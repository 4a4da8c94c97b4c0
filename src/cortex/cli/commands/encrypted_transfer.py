"""Encrypted export and import, which run the usual operations on a private temporary copy."""

from contextlib import ExitStack
from pathlib import Path
from typing import BinaryIO

from msgspec import structs

from cortex.backup import encrypted_export
from cortex.backup.archive import is_archive
from cortex.backup.work_folder import make_work_folder
from cortex.cli.click_classes import Globals
from cortex.cli.commands.maintenance import read_passphrase
from cortex.cli.load_settings import load
from cortex.cli.progress import show_progress
from cortex.cli.run import call_operation, follow_project, print_result
from cortex.documents.imports.import_request import ImportFiles
from cortex.errors import Invalid
from cortex.memory.ops.export.export import ExportFacts


def export_encrypted(request: ExportFacts, options: Globals, passphrase_file: BinaryIO | None) -> int:
    if request.output is None:
        raise Invalid("an encrypted export needs --output", "pass a file, a folder or s3://BUCKET/PREFIX/")
    request.check()
    settings = load(options).settings
    passphrase = read_passphrase(settings, passphrase_file, confirm=True)
    storage, name = encrypted_export.choose_destination(settings, request.output)
    if request.project is None:
        follow_project(settings)
    with make_work_folder(settings.db) as folder:
        plain = folder / encrypted_export.EXPORT_NAMES[request.choose_format()]
        report = call_operation(settings, structs.replace(request, output=str(plain)))
        with show_progress() as progress:
            encrypted_export.store_export(settings, plain, storage, name, passphrase, progress)
    return print_result(structs.replace(report, path=storage.locate(name)), as_json=options.json)


def is_encrypted_source(source: str) -> bool:
    """Check whether the source is an S3 URL, an encrypted file, or a folder that holds only encrypted exports."""
    path = Path(source)
    if source.lower().startswith("s3:") or is_archive(path):
        return True
    try:
        return any(path.glob("cortex-*.export")) and all(map(is_archive, filter(Path.is_file, path.glob("[!.]*"))))
    except OSError, ValueError:
        return False  # the plain import reports what is wrong with the path


def import_encrypted(request: ImportFiles, options: Globals, passphrase_file: BinaryIO | None, *, watch: bool) -> int:
    if watch or len(request.paths) > 1:
        raise Invalid("cannot import an encrypted export with other paths or --watch", "pass only the export")
    settings = load(options).settings
    passphrase = read_passphrase(settings, passphrase_file, confirm=False)
    with ExitStack() as stack:
        with show_progress() as progress:
            fetched = encrypted_export.fetch_export(settings, request.paths[0], passphrase, progress)
            plain, location = stack.enter_context(fetched)
        if request.project is None:
            follow_project(settings)
        report = call_operation(settings, structs.replace(request, paths=[str(plain)]))
    files = [structs.replace(file, path=file.path.replace(str(plain), location)) for file in report.files]
    return print_result(structs.replace(report, files=files), as_json=options.json)
