"""Recognition of unsupported file types, and of the files in a folder or archive that are worth reading."""

import re
import zipfile
from collections.abc import Collection
from pathlib import Path

from cortex.documents.formats import decoding
from cortex.errors import Invalid

ZIP_MAGIC = (b"PK\x03\x04", b"PK\x05\x06")
# Importable suffixes in addition to those of Markdown and plain text.
SUFFIXES = frozenset({".csv", ".tsv", ".xlsx", ".json", ".jsonl", ".ndjson", ".yaml", ".yml"})
WORKBOOK = "xl/workbook.xml"
# Agent rule files that are Markdown despite having no .md suffix.
RULE_NAMES = (
    ".cursorrules", ".windsurfrules", ".clinerules", ".roorules", ".kilocoderules", ".continuerules", ".goosehints",
)  # fmt: skip
_DOCUMENT_SUFFIXES = {
    "markdown": (".md", ".markdown", ".mdown", ".mkd", ".mdc", *RULE_NAMES),
    "org": (".org",),
    "rst": (".rst", ".rest"),
    "asciidoc": (".adoc", ".asciidoc"),
    "html": (".html", ".htm", ".xhtml"),
}
_NOTION_NAME = re.compile(r"(?:.* )[0-9a-f]{32}(?:\.md|\.html|(?:_all)?\.csv)")

_AS_TEXT = "save it as Markdown or plain text"
_AS_TABLE = "save it as .xlsx or CSV"
_AS_NOTES = "copy the parts worth keeping into a note, or pass --format markdown to import all of it"
_UNPACK = "unpack it and import what is in it"
_DOCUMENTS = {
    rb"%PDF-": ("a PDF document", "convert it to text, for example with `pdftotext`"),
    rb"From: .?Saved by ": ("a web archive (MHTML)", "save the page as HTML"),
    rb"\{\\rtf": ("an RTF document", _AS_TEXT),
    rb"\xd0\xcf\x11\xe0": (
        "an Excel or Word file in the old format (.xls, .doc), or one with a password",
        "save it as .xlsx, CSV or text, without a password",
    ),
    rb"\xe4\x52\x5c\x7b": ("a OneNote section", _AS_TEXT),
    rb"\x1f\x8b": ("a gzip archive", "use `gzip -dc FILE | cortex import -`"),
    rb"\(\xb5/\xfd": ("a Zstandard archive", "use `zstd -dc FILE | cortex import -`"),
    rb"BZh\d1AY": ("a bzip2 archive", _UNPACK),
    rb"\xfd7zXZ": ("an xz archive", _UNPACK),
    rb"7z\xbc\xaf": ("a 7-Zip archive", _UNPACK),
    rb"Rar!\x1a": ("a RAR archive", _UNPACK),
    rb"(?s).{257}ustar[\0 ][0 ]": ("a tar archive, such as Joplin's .jex", _UNPACK),
    rb"PAR1\x15": ("a Parquet table", "convert it to CSV or JSON lines"),
    rb"\x37\x7f\x06[\x82\x83]": ("the write-ahead log of a SQLite file", "import the file without -wal in its name"),
    rb"\s*# aider chat started at \d": ("an Aider chat history", _AS_NOTES),
    rb"\s*# [\d-]{10} [\d:]{8}\.\d{6}\r?\n\+": ("Aider's list of prompts", _AS_NOTES),
}
_MARKUP = {
    r"<en-export": ("an Evernote export", "export the notes as HTML, or convert them to Markdown"),
    r"<title>ChatGPT Data Export": ("the web page of a ChatGPT export", "import the conversations.json next to it"),
    r"<opml": ("an OPML outline", _AS_TEXT),
    r"schemas-microsoft-com:office:spreadsheet": ("an Excel 2003 XML workbook", _AS_TABLE),
}
_MEDIA = {
    rb"\x89PNG": "a PNG image",
    rb"\xff\xd8\xff": "a JPEG image",
    rb"GIF8[79]a": "a GIF image",
    rb"(?s)RIFF.{4}(?:WEBP|WAVE|AVI )|\0.{3}ftyp|OggS\0|ID3[\2-\4]": "an image, a sound or a video",
    rb"\x7fELF": "a program",
}
# ZIP-based document formats. Each is identified by an archive member that is unique to the format.
_ZIPPED = {
    "word/document.xml": ("a Word document", _AS_TEXT),
    "ppt/presentation.xml": ("a PowerPoint presentation", _AS_TEXT),
    "xl/workbook.bin": ("a binary Excel workbook (.xlsb)", _AS_TABLE),
    "META-INF/manifest.xml": ("an OpenDocument file (.ods, .odt)", "save it as .xlsx, CSV or text"),
    "META-INF/container.xml": ("an EPUB book", _AS_TEXT),
    "Index/Document.iwa": ("a document of Apple's Numbers or Pages", "export it as .xlsx, CSV or text"),
    "collection.anki2": ("an Anki deck", "export its notes as plain text"),
}
_EXPORT_COMPANIONS = {
    "chat.html": "it repeats conversations.json as a web page",
    "user.json": "account data of the export",
    "users.json": "account data of the export",
    "user_settings.json": "account data of the export",
    "export_manifest.json": "the list of the export's files",
    "message_feedback.json": "ratings of answers",
    "model_comparisons.json": "ratings of answers",
    "shared_conversations.json": "links to conversations that conversations.json holds",
}
_SLACK_LISTS = frozenset({
    "users.json", "org_users.json", "channels.json", "groups.json", "dms.json", "mpims.json", "integration_logs.json",
    "canvases.json",
})  # fmt: skip
_CONTROL = re.compile(rb"[\x00-\x08\x0e-\x19\x1c-\x1f\x7f]")


class NoNotes(Invalid):
    """A file without notes, such as an image or settings. A folder import skips it and still succeeds."""


def find_document_format(name: str) -> str | None:
    """Return the format of a document that its name shows, or None for any other file."""
    return next((form for form, suffixes in _DOCUMENT_SUFFIXES.items() if name.lower().endswith(suffixes)), None)


def is_from_notion(name: str) -> bool:
    return _NOTION_NAME.fullmatch(name) is not None


def may_be_from_slack(name: str) -> bool:
    return re.fullmatch(r"\d{4}-\d\d-\d\d\.json", name) is not None


def list_zip_members(path: Path) -> list[str] | None:
    try:
        with path.open("rb") as file:
            if not file.read(4).startswith(ZIP_MAGIC):
                return None
            with zipfile.ZipFile(file) as archive:
                return archive.namelist()
    except zipfile.BadZipFile, OSError, ValueError, NotImplementedError:
        return None


def is_archive(path: Path) -> bool:
    """Check whether a file is a plain ZIP archive rather than a workbook or document."""
    members = list_zip_members(path) if path.is_file() else None
    return members is not None and {WORKBOOK, *_ZIPPED}.isdisjoint(members)


def find_companion_reason(name: str, sibling_names: Collection[str]) -> str | None:
    if name == "index.html" and any(map(is_from_notion, sibling_names)):
        return "the list of the export's pages"
    if name == "memories.jsonl.gz" and "memories.json" in sibling_names:
        return "it repeats memories.json"
    if name in _SLACK_LISTS and "channels.json" in sibling_names and len(_SLACK_LISTS.intersection(sibling_names)) > 1:
        return "a list of a Slack export's people, channels or apps"
    if name in _EXPORT_COMPANIONS and any(re.fullmatch(r"conversations(-\d+)?\.json", n) for n in sibling_names):
        return _EXPORT_COMPANIONS[name]
    return None


def require_workbook(path: Path) -> None:
    members = list_zip_members(path)
    if members is None:
        raise Invalid(f"{str(path)!r} is a damaged or truncated ZIP archive or workbook", "download or export it again")
    if WORKBOOK not in members:
        what, hint = next((_ZIPPED[name] for name in members if name in _ZIPPED), ("a ZIP archive", _UNPACK))
        raise Invalid(f"cannot import {str(path)!r}: it is {what}", hint)


def refuse_binary(path: Path, head: bytes) -> None:
    for magic, (what, hint) in _DOCUMENTS.items():
        if re.match(magic, head):
            raise Invalid(f"cannot import {str(path)!r}: it is {what}", hint)
    for magic, what in _MEDIA.items():
        if re.match(magic, head):
            raise NoNotes(f"{str(path)!r} is {what}", "only text is imported")
    if (b"\0" in head or 10 * len(_CONTROL.findall(head)) > len(head)) and not decoding.find_unicode_codec(head):
        raise Invalid(
            f"{str(path)!r} is binary data that begins with {head[:8].hex(' ')}",
            "convert it to text, or specify its --format and --encoding",
        )


def refuse_markup(path: Path, head: str) -> None:
    """Raise Invalid for the XML or HTML of a known program, whose tags would be stored as text."""
    if head.lstrip().startswith("<"):
        for sign, (what, hint) in _MARKUP.items():
            if sign in head[:2000]:
                raise Invalid(f"cannot import {str(path)!r}: it is {what}", hint)
