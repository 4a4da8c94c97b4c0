"""Computation of all index data from a source file's content. This runs in a parser process."""

import msgspec

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.compression import compress
from cortex.code.index import blob_data
from cortex.code.index.blob_data import PLAIN_TEXT, BlobSummary, DerivedBlob, skip_blob
from cortex.code.index.documents import make_documents
from cortex.code.languages.registry import WITH_EDGES, lower_file
from cortex.code.syntax.decoding import guess_encoding, is_binary, normalize_source
from cortex.code.units import Unit
from cortex.git.blobs import LFS_HEADER

_MINIFIED_LANGUAGES = {"javascript", "css", "html", "json"}
_MINIFIED_BYTES_MIN = 4_096
_MINIFIED_LINE_BYTES = 500


def derive_blob(content: bytes, language: str, component: str = "") -> DerivedBlob:
    """Parse a file, unless its content shows that it is not ordinary source code. May raise ParseError."""
    size = len(content)
    lines = len(content.splitlines())
    if content.startswith(LFS_HEADER):
        return skip_blob(language, size, "lfs_pointer", "run `git lfs pull`")
    if language not in WITH_EDGES and is_secret_file("", content):
        return DerivedBlob(BlobSummary(None, size))
    if is_binary(content):
        return skip_blob(language, size, "binary")
    if language in _MINIFIED_LANGUAGES and size > max(_MINIFIED_BYTES_MIN, lines * _MINIFIED_LINE_BYTES):
        return skip_blob(language, size, "minified")
    encoding = guess_encoding(content) or ""
    if language == PLAIN_TEXT:
        documents = make_documents([Unit("module", "", "", 1, lines, 0, 0)], normalize_source(content))
        return DerivedBlob(BlobSummary(language, size, lines, skip_detail=encoding), documents=documents)
    parsed = lower_file(content, language, component)
    named_units = parsed.units[1:]
    defined = blob_data.encode_names(blob_data.DEFINED, {unit.name for unit in named_units})
    error_line = min(parsed.error_lines, default=None)
    return DerivedBlob(
        BlobSummary(language, size, lines, len(named_units), error_line, skip_detail=encoding),
        units=compress(msgspec.msgpack.encode(parsed.units)),
        form=compress(parsed.form),
        name_tokens=f"{defined} {blob_data.encode_names(blob_data.MENTIONED, parsed.mentions)}",
        documents=make_documents(parsed.units, normalize_source(content)),
    )
