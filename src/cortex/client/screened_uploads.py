"""Keeps the secrets of an imported file from the server, which receives the file itself and not only its entries."""

import json
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

from msgspec import structs

from cortex.base import outgoing
from cortex.base.sensitive import private_tags
from cortex.base.sensitive.match import is_withheld
from cortex.base.sensitive.secret_text import is_distinctive
from cortex.documents.formats import decoding, file_kinds, files, readers
from cortex.documents.formats.items import Item
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.imports.import_request import ImportFiles
from cortex.documents.imports.import_screening import choose_format
from cortex.errors import CortexError, Sensitive
from cortex.memory.facts import fact_secrets
from cortex.ops import refuse_secrets

UPLOAD_SECRETS_MAX = 10_000
_BLOCK_CHARS = 1 << 20


def screen_file(source: SourceFile, request: ImportFiles, project: str, stack: ExitStack) -> SourceFile:
    """Return the file itself, or a temporary copy whose secrets are withheld. Raises if it must not be uploaded."""
    path = Path(source.path)
    if request.allow_secret or files.is_missing(path):
        return source
    form = choose_format(path, source.format, request.read_options())
    secrets, count = _find_secrets(source, form, request, project)
    is_binary = files.read_head(path).startswith((files.SQLITE_MAGIC, *file_kinds.ZIP_MAGIC))
    if secrets and (is_binary or len(secrets) > UPLOAD_SECRETS_MAX):
        raise _make_refusal(secrets)
    if is_binary:
        return source
    target = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cortex-import-")), path.name)
    if not _write_copy(path, target, decoding.find_encoding(path, request.encoding).codec, secrets) and not secrets:
        return source
    # The file may spell a secret in another way than its entry does, or a marker may have broken its syntax.
    copy = structs.replace(source, path=str(target))
    remaining, copy_count = _find_secrets(copy, form, request, project)
    if remaining or copy_count != count:
        raise _make_refusal(remaining or secrets)
    return copy


def _find_secrets(source: SourceFile, form: str, request: ImportFiles, project: str) -> tuple[dict[str, str], int]:
    """Return the kind of each secret and private part in a file's entries, and the number of entries."""
    path = Path(source.path)
    options = structs.replace(request.read_options(), allow_secret=True, sheets=())
    has_users = source.has_users or request.user_prefix is not None
    secrets: dict[str, str] = {}
    count = 0
    # This name is in the entries' keys. The real one may look random.
    entries = readers.read(path, form, name=f"file{path.suffix}", options=options)
    with suppress(CortexError):  # the server stops at the same place, and reports why
        for entry in (entry for entry in entries if isinstance(entry, Item)):
            count += 1
            own_project = request.project or entry.project or project
            in_application = has_users or fact_secrets.is_application_data(own_project, entry.type, entry.thread)
            for item in (entry, *(entry.origin.earlier if entry.origin else ())):
                secrets.update(_list_secrets(item, in_application=in_application))
    return secrets, count


def _list_secrets(item: Item, *, in_application: bool) -> Iterator[tuple[str, str]]:
    for field, text in refuse_secrets.texts(item):
        matches = fact_secrets.find_secrets(field, text, in_application=in_application)
        for match in (*matches, *(() if in_application else private_tags.find(text))):
            if not is_withheld(secret := text[match.start : match.end]):
                yield secret, match.kind


def _write_copy(path: Path, target: Path, codec: str, secrets: dict[str, str]) -> bool:
    """Copy a text file without its secrets, and return whether it had any. A short one needs its label next to it."""
    known = {
        spelling: kind
        for secret, kind in secrets.items()
        for spelling in (secret, json.dumps(secret)[1:-1], json.dumps(secret, ensure_ascii=False)[1:-1])
        if is_distinctive(secret)
    }
    is_changed = False
    with (
        path.open(encoding=codec, errors=decoding.MARK_BAD_BYTES, newline="") as file,
        target.open("w", encoding=codec, errors=decoding.MARK_BAD_BYTES, newline="") as copy,
    ):
        while block := "".join(file.readlines(_BLOCK_CHARS)):
            # In the raw file, a tag or a random string may belong to an entry that can keep it.
            screened = outgoing.screen(block, "application data", has_ids=True, known=known)
            is_changed |= screened != block
            copy.write(screened)
    return is_changed


def _make_refusal(secrets: dict[str, str]) -> Sensitive:
    kind = next(iter(secrets.values()), "a credential")
    hint = f"remove that part, or import the file with --private{refuse_secrets.TO_ALLOW}"
    return Sensitive(f"cannot upload the file: it appears to contain a secret ({kind})", hint)
