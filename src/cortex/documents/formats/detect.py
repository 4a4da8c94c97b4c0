"""Detection of a file's format from its name and first bytes."""

import re
from pathlib import Path

from cortex.base import limits
from cortex.documents.formats import decoding, file_kinds, files
from cortex.documents.formats.items import DETECT_ALL, ReadOptions, sanitize_label
from cortex.documents.formats.memories import sqlite_tables
from cortex.documents.formats.records import columns, csv_notes, json_records
from cortex.documents.formats.records.json_records import MESSAGE_LISTS, SPEAKERS, UTTERANCES, JsonKeys
from cortex.errors import Invalid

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

# Signatures for each format. One matches if the top-level objects have all its keys. `a.b` is a nested key.
_KEYS = {
    "jsonl": ("content recorded_at", "content valid_from"),
    "chatgpt": ("mapping title", "mapping current_node", "mapping create_time", "conversations.mapping"),
    "claude": (
        "chat_messages",
        "conversations.chat_messages",
        "conversations_memory",
        "prompt_template uuid",
        "docs.filename",
    ),
    "codex": (
        "type payload.cwd",
        "type payload.type",
        "type timestamp payload.id",
        "record_type instructions",
        "session.instructions",
        "session_id ts text",
    ),
    "gemini-cli": (
        "sessionId projectHash",
        "sessionId startTime",
        "$set",
        "sessionId messages.type",
    ),
    "claude-code": (
        "parentUuid",
        "leafUuid",
        "messageId snapshot",
        "sessionId operation",
        "type message.content",
        "role message.content",
    ),
    "claude-mem": (
        "totalObservations",
        "observations.narrative",
        "observations.created_at_epoch",
        "observations summaries",
        "narrative concepts",
    ),
    "mcp-memory": (
        "entityType",
        "relationType",
        "relation_type",
        "name observations",
        "entities.observations",
        "entities.entityType",
        "entities relations",
        "data.entityType",
    ),
    "openmemory": (
        "apps categories",
        "status_history",
        "memories.state",
        "items.state items.app_name",
        "content state categories",
    ),
    "mcp-memory-service": (
        "export_metadata memories",
        "memories.content_hash",
        "memories.content memories.memory_type",
        "content content_hash",
    ),
    "mem0": ("memory", "results.memory", "memories.memory", "results relations", "memories.user_id", "results.user_id"),
    "sharegpt": ("conversations.from", "items.from items.value"),
}
_SLACK_SIGNS = (r'"type"\s*:\s*"message"', r'"ts"\s*:\s*"\d{10}\.\d+"')
_AS_LIST = "export the notes as CSV, JSON lines or Markdown"
_VSCODE_CHAT = ("a VS Code chat", "choose Copy All in the chat's context menu, and save the text as Markdown")
_UNREAD_KEYS = {
    "nbformat": ("a Jupyter notebook", "convert it with `jupyter nbconvert --to markdown`"),
    "cells.cell_type": ("a Jupyter notebook", "convert it with `jupyter nbconvert --to markdown`"),
    "header products time": (
        "a Google Takeout activity log, such as Gemini's",
        "use --format jsonl to import its titles",
    ),
    "agents.llm_config": ("a Letta agent file", _AS_LIST),
    "core_memory llm_config": ("a Letta agent file", _AS_LIST),
    "children.string": ("a Roam Research export", "export it as Markdown"),
    "blocks.page-name": ("a Logseq export", "import the graph's folder of Markdown"),
    "chat.history": ("an Open WebUI export", "use `jq '.[].chat' FILE | cortex import -`"),
    "requests responderUsername": _VSCODE_CHAT,
    "requests.message requests.isCanceled": _VSCODE_CHAT,
    "requests.message requests.variableData": _VSCODE_CHAT,
    "kind v.sessionId v.requests": _VSCODE_CHAT,
    "display pastedContents": ("Claude Code's list of prompts", "import the transcripts in ~/.claude/projects"),
    "sessionId messageId message": ("Gemini CLI's list of prompts", "import the `chats` folder next to it"),
    "votes.prev_hash": ("a vote ledger", "check it with `cortex vote-ledger verify-external`"),
}
# For each format, a table and the columns that it must have.
_TABLES = {
    "cortex": ("revision", {"fact_id", "content"}),
    "cortex4": ("facts", {"id", "content", "fact_type"}),
    "claude-mem": ("observations", {"project", "created_at_epoch"}),
    "openmemory": ("memories", {"content", "state"}),
    "mcp-memory-service": ("memories", {"content", "content_hash"}),
    "mem0": ("history", {"memory_id", "new_memory", "event"}),
}
_UNREAD_TABLES = {
    "embedding_metadata": ("a Chroma database", "export it with the program that uses it"),
    "entity observation relation": ("the index of basic-memory", "import its folder of Markdown notes"),
    "ItemTable": ("the state of VS Code or Cursor", "export the chat from the editor"),
    "ZICNOTEDATA": ("the database of Apple Notes", _AS_LIST),
    "ZSFNOTE": ("the database of Bear", _AS_LIST),
    "notes folders note_tags": ("the database of Joplin", _AS_LIST),
    "notes cards revlog": ("an Anki collection", _AS_LIST),
}


def detect(path: Path, options: ReadOptions = DETECT_ALL, *, in_folder: bool = False) -> str:
    """Return one of `FORMATS`. Plain-text dialogues are never detected and need an explicit format.

    Raises Invalid, with the file type, for an unsupported file. `in_folder` means that the user specified the folder
    rather than the file. In that case, a file of settings or data raises NoNotes.
    """
    files.check_size(path)
    start = files.read_head(path)
    if start.startswith(files.SQLITE_MAGIC):
        return _identify_sqlite(path)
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
    if json_records.is_json(head) or suffix in _JSON_SUFFIXES:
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
    keys = json_records.scan_keys(head)
    if _is_empty_mem0(head):
        return "mem0"
    return "slack" if _is_slack(head, keys) else identify_json(path, keys) or "jsonl"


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
        return has_notes(json_records.scan_keys(head))
    if form == "yaml":
        keys = _YAML_KEY.findall(head)
        return not keys or any(key in columns.NOTE_LISTS or columns.is_note_key(key) for key in keys)
    return True


def identify_json(path: Path, keys: JsonKeys) -> str | None:
    """Return the format of a known program, or None. Raises Invalid for a known but unsupported format."""
    # In a note, a key such as `mapping` or `memory` does not indicate a format.
    is_note = "content" in keys.first and "sessionId" not in keys.first
    paths = keys.outer | {f"{outer}.{key}" for outer, inner in keys.inner.items() for key in inner}
    for form, signatures in _KEYS.items():
        if any(paths >= set(one.split()) for one in signatures if not is_note or "content" in one.split()):
            return form
    if keys.first & {"role", "speaker"} and keys.first & set(UTTERANCES):
        return "dialogue"
    if is_note:
        return None
    _refuse_unsupported(path, paths, _UNREAD_KEYS)
    for name in keys.lists.intersection(MESSAGE_LISTS) - {"items"}:
        if not keys.inner.get(name, set()).isdisjoint((*SPEAKERS, "messages")):
            return "dialogue"
    if "mapping" in keys.first and keys.first <= {"mapping", "id", "conversation_id"}:
        return "chatgpt"
    return "sharegpt" if keys.first >= {"from", "value"} else None


def _is_slack(head: str, keys: JsonKeys) -> bool:
    """Check for a list of Slack messages. Logs have the same keys, but not Slack's form of timestamps."""
    is_listed = head.lstrip().startswith("[") and keys.first >= {"type", "ts"}
    return is_listed and all(re.search(sign, head) for sign in _SLACK_SIGNS)


def _is_empty_mem0(head: str) -> bool:
    """Check for nothing but mem0's responses for users without memories. `head` may end within one."""
    empty = '{"results":[]}'
    text = "".join(head.split())
    return text.startswith(empty) and empty.startswith(text.replace(empty, ""))


def has_notes(keys: JsonKeys) -> bool:
    in_lists = {key for name in keys.lists for key in keys.inner.get(name, ())}
    return bool(keys.lists & columns.NOTE_LISTS) or any(map(columns.is_note_key, keys.outer | in_lists))


def _identify_sqlite(path: Path) -> str:
    """Return the format of a SQLite file. Raises Invalid, naming the program or tables, if it is unsupported."""
    with sqlite_tables.open_snapshot(path) as connection:
        schema = sqlite_tables.read_schema(connection)
    for form, (table, needed) in _TABLES.items():
        if needed <= schema.get(table, set()):
            return form
    _refuse_unsupported(path, set(schema), _UNREAD_TABLES)
    tables = sanitize_label(", ".join(list(schema)[:10])) or "none"
    raise Invalid(f"{str(path)!r} is a SQLite file of an unknown program; its tables: {tables}", _AS_LIST)


def _refuse_unsupported(path: Path, names: set[str], programs: dict[str, tuple[str, str]]) -> None:
    for signature, (what, hint) in programs.items():
        if names >= set(signature.split()):
            raise Invalid(f"{str(path)!r} is {what}, which is not imported", hint)
