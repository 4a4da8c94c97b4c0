"""Detection of a file's format from its name and first bytes."""

import re
from pathlib import Path

from cortex.base import limits
from cortex.documents.formats import decoding, file_kinds, files, known_programs
from cortex.documents.formats.items import DETECT_ALL, ReadOptions
from cortex.documents.formats.records import columns, csv_notes, json_keys

_JSON_SUFFIXES = frozenset({".json", ".jsonl", ".ndjson"})
_YAML_KEY = re.compile(r"^(?: {0,4}- +| {0,4})(\w{1,40}):(?: |$)", re.MULTILINE)
_YAML_LIST = re.compile(r"(?:---\n)?(?:\w+:\n *)?- \w+: .*\n +\w+:|(?:---\n)?- content: ")
_MARKDOWN_SIGN = re.compile(r"\A---\n|^#{1,6} \S", re.MULTILINE)
_MARKDOWN_DIALECTS = frozenset({".mdx", ".qmd", ".rmd"})
# The source of a web application's page, in Jinja, Django, Liquid, Go, ERB, Handlebars, Angular, Vue or Thymeleaf.
_PAGE_TEMPLATE = re.compile(
    r"\{%-? *+(?:extends|block|load|macro|include|if|for) |\{\{-? *+(?:define|range|#each|#if) |<%|<\?php"
    r"|\s(?:\*ng(?:If|For)|ng-repeat|v-(?:if|for)|th:(?:text|each))=[\"']"
)
# A page about templates quotes them in these elements, and a saved page may use them in its scripts.
_QUOTED_CODE = re.compile(r"<(pre|code|script|textarea)\b.*?(?:</\1>|\Z)", re.DOTALL | re.IGNORECASE)
_OWN_CSV = b'"id","project","content",'


def detect(path: Path, options: ReadOptions = DETECT_ALL, *, in_folder: bool = False) -> str:
    """Return one of `FORMATS`. Plain-text dialogues are never detected and need an explicit format.

    Raises Invalid, with the file type, for an unsupported file. `in_folder` means that the user specified the folder
    rather than the file. In that case, a file of settings or data raises NoNotes.
    """
    files.check_size(path)
    start = files.read_head(path)
    if start.startswith(files.SQLITE_MAGIC):
        return known_programs.identify_sqlite(path)
    if start.startswith(file_kinds.ZIP_MAGIC):
        file_kinds.require_workbook(path)
        return "xlsx"
    if start.startswith(_OWN_CSV):
        return "csv"  # skip the binary check, as exported facts may contain any character
    if not decoding.look_up_codec(options.encoding or decoding.UTF8).startswith(("utf-16", "utf-32")):
        file_kinds.refuse_binary(path, start)
    if file_kinds.is_from_notion(path.name) and not (options.columns or options.separator):
        return "notion"
    document = "markdown" if path.suffix.lower() in _MARKDOWN_DIALECTS else file_kinds.find_document_format(path.name)
    if document not in {None, "html"}:
        return document
    head = files.read_text_head(path, decoding.find_encoding(path, options.encoding).codec)
    file_kinds.refuse_markup(path, head)
    form = document or _detect_text(path, head, options)
    if in_folder and not options.columns and not _has_notes(form, head):
        fault = "is a page template" if form == "html" else "holds settings or data, not notes"
        raise file_kinds.NoNotes(f"{str(path)!r} {fault}", "to import it anyway, pass its path directly")
    return form


def _detect_text(path: Path, head: str, options: ReadOptions) -> str:
    suffix = path.suffix.lower()
    if suffix in {".yaml", ".yml"}:
        return "yaml"
    if json_keys.is_json(head) or suffix in _JSON_SUFFIXES:
        return "jsonl" if options.columns else _identify_json(path, head)
    if suffix in {".csv", ".tsv", ".tab"}:
        return "csv"
    if not suffix and _YAML_LIST.match(head):
        return "yaml"
    if not (options.separator or options.columns) and (form := _identify_markup(path, head)):
        return form
    if not suffix and _MARKDOWN_SIGN.search(head):
        return "markdown"
    return "csv" if options.separator or csv_notes.is_table(head, options) else "text"


def _identify_json(path: Path, head: str) -> str:
    keys = json_keys.scan_keys(head)
    if known_programs.is_empty_mem0(head):
        return "mem0"
    return "slack" if known_programs.is_slack(head, keys) else known_programs.identify_json(path, keys) or "jsonl"


def _identify_markup(path: Path, head: str) -> str | None:
    from cortex.documents.formats.markup import recognition

    form = recognition.identify(path, head)
    # Markdown can underline its headings too, and can begin and end with HTML.
    is_ambiguous = form == "rst" or (form == "html" and "<html" not in head.lower())
    if is_ambiguous and _MARKDOWN_SIGN.search(head):
        return None
    # A text file of any size can be imported, but a document cannot.
    return form if form == "html" or path.stat().st_size <= limits.IMPORT_MARKDOWN_BYTES_MAX else None


def _has_notes(form: str, head: str) -> bool:
    if form == "html":
        return _PAGE_TEMPLATE.search(_QUOTED_CODE.sub("", head)) is None
    if form == "jsonl":
        return known_programs.has_notes(json_keys.scan_keys(head))
    if form == "yaml":
        keys = _YAML_KEY.findall(head)
        return not keys or any(key in columns.NOTE_LISTS or columns.is_note_key(key) for key in keys)
    return True
