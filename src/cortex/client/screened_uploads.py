"""Keeps the secrets of an imported file from the server, which receives the file itself and not only its entries."""

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

from msgspec import structs

from cortex.base import outgoing
from cortex.base.sensitive import private_tags
from cortex.base.sensitive.match import is_withheld
from cortex.base.user_projects import DEFAULT_PREFIX
from cortex.errors import CortexError, Sensitive
from cortex.importers import decoding, file_kinds, files, readers
from cortex.importers.items import Item
from cortex.importers.sources.collect import SourceFile
from cortex.ingest.imports.import_request import ImportFiles
from cortex.ingest.imports.import_screening import choose_format
from cortex.memory.facts import fact_secrets
from cortex.ops import refuse_secrets

UPLOAD_SECRETS_MAX = 10_000
_BLOCK_CHARS = 1 << 20
_HINT = f"remove that part, or import the file with --private{refuse_secrets.TO_ALLOW}"


def screen_file(source: SourceFile, request: ImportFiles, project: str, stack: ExitStack) -> SourceFile:
    """Return the file itself, or a temporary copy whose secrets are withheld. Raises if it must not be uploaded."""
    path = Path(source.path)
    if request.allow_secret or files.is_missing(path):
        return source
    form = choose_format(path, source.format, request.read_options())
    if source.has_users:
        request = structs.replace(request, user_prefix=request.user_prefix or DEFAULT_PREFIX)
    secrets, count = _find_secrets(path, form, request, project)
    is_binary = files.read_head(path).startswith((files.SQLITE_MAGIC, *file_kinds.ZIP_MAGIC))
    if secrets and (is_binary or len(secrets) > UPLOAD_SECRETS_MAX):
        raise _make_refusal(secrets)
    if is_binary:
        return source
    codec = decoding.find_encoding(path, request.encoding).codec
    if all(_screen_block(block, secrets) == block for block in _read_blocks(path, codec)):
        return source
    copy = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cortex-import-")), path.name)
    with copy.open("w", encoding=codec, errors=decoding.MARK_BAD_BYTES, newline="") as file:
        file.writelines(_screen_block(block, secrets) for block in _read_blocks(path, codec))
    # The file may spell a secret in another way than its entry does, or a marker may have broken its syntax.
    remaining, copy_count = _find_secrets(copy, form, request, project)
    if remaining or copy_count != count:
        raise _make_refusal(remaining or secrets)
    return structs.replace(source, path=str(copy))


def _find_secrets(path: Path, form: str, request: ImportFiles, project: str) -> tuple[dict[str, str], int]:
    """Return the kind of each line of each secret in a file's entries, and the number of entries."""
    options = structs.replace(request.read_options(), allow_secret=True, sheets=())
    secrets: dict[str, str] = {}
    count = 0
    # This name is in the entries' keys. The real one may look random.
    entries = readers.read(path, form, name=f"file{path.suffix}", options=options)
    with suppress(CortexError):  # the server stops at the same place, and reports why
        for entry in entries:
            if isinstance(entry, Item):
                count += 1
                for item in (entry, *(entry.origin.earlier if entry.origin else ())):
                    secrets.update(_list_secrets(item, request, project))
    return secrets, count


def _list_secrets(item: Item, request: ImportFiles, project: str) -> Iterator[tuple[str, str]]:
    project = request.project or item.project or project
    is_own = request.user_prefix is not None or fact_secrets.is_application_data(project, item.type, item.thread)
    for field, text in refuse_secrets.texts(item):
        for match in fact_secrets.find_secrets(field, text, in_application=is_own):
            if not is_withheld(secret := text[match.start : match.end]):
                yield from ((line, match.kind) for line in map(str.strip, secret.splitlines()) if line)


def _read_blocks(path: Path, codec: str) -> Iterator[str]:
    with path.open(encoding=codec, errors=decoding.MARK_BAD_BYTES, newline="") as file:
        while lines := file.readlines(_BLOCK_CHARS):
            yield "".join(lines)


def _screen_block(block: str, secrets: dict[str, str]) -> str:
    # A document has lost its private parts by now. In a chat, the replies may repeat them.
    if private_tags.find(block):
        raise Sensitive("cannot upload the file: it has text that is marked <private>", _HINT)
    return outgoing.screen(block, "fact", has_ids=True, known=secrets)


def _make_refusal(secrets: dict[str, str]) -> Sensitive:
    kind = next(iter(secrets.values()), "a credential")
    return Sensitive(f"cannot upload the file: it appears to contain a secret ({kind})", _HINT)
