"""Recognizes a file that must not overrule the facts of its name: one that is cut off, misread, or another file."""

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from msgspec import structs

from cortex.base import times
from cortex.db.connect import Tx
from cortex.documents.entries.document_facts import OPEN_ENDED
from cortex.documents.formats import decoding, likeness
from cortex.documents.formats.items import Entry, Item, Skip
from cortex.documents.imports import known_facts
from cortex.documents.imports.entry_pairing import NewEntry, OldEntry, Pairs
from cortex.documents.imports.import_task import ImportTask
from cortex.errors import Conflict
from cortex.memory.erasure import record_values
from cortex.memory.facts import text_lines
from cortex.memory.model import Fact

CUT_OFF = "the file seems to be cut off here, so its earlier facts stay; if it is complete, end it with a line break"
# A file is another one if less than this share of the records under known ids resemble their earlier versions.
RELATED_SHARE_MIN = 0.2

# The formats whose readers cannot tell by themselves that the end is missing.
_UNDELIMITED = frozenset({
    "csv", "tsv", "yaml", "text", "markdown", "decisions", "obsidian", "org", "rst", "asciidoc", "html",
    "html-full", "logseq", "notion",
})  # fmt: skip
_TAIL_BYTES = 4_096
_BARE_MARKER = re.compile(r"#+|[-*=]|- \w+:?")
_FINISHED = re.compile(r"""(?:(?<!\d)[.!?。！？]["'”)*_`]*|</\w+>|```)$""")


def read_open_line(path: Path, form: str) -> str:
    """Return the end of a file's last line, or "" if a line break or the format shows that the line is complete."""
    if form not in _UNDELIMITED:
        return ""
    with path.open("rb") as file:
        codec = decoding.find_unicode_codec(file.read(_TAIL_BYTES)) or decoding.UTF8
        size = file.seek(0, os.SEEK_END)
        file.seek(max(0, size - _TAIL_BYTES) // 4 * 4)
        tail = file.read().decode(codec, "replace")
    if form.startswith("html") and "</html>" in tail:  # servers append comments and scripts
        return ""
    return re.split(r"[\r\n\x1a]", tail)[-1].strip("\ufeff")


def is_cut_off(line: str, last: Entry | None, own: Fact | None, missing: list[Fact]) -> bool:
    """Check whether a file that ends in the unfinished `line` is only the beginning of its earlier version.

    `last` is its last entry, `own` that entry's fact, and `missing` has the other facts that the file lacks.
    """
    if line.rstrip().endswith(("</html>", "</body>")) or (last is None and line.endswith((">", "[]", "{}"))):
        return False
    if not isinstance(last, Item):
        return bool(missing) and (last is None or (isinstance(last, Skip) and last.loss))
    is_row = last.row is not None or last.record_id is not None
    if is_row and own is not None:
        has_less = _has_lost_details(last, own)
        if (has_less and missing) or ((has_less or own.content != last.content) and _ends_inside_value(line, own)):
            return True
    if is_row and own is None and missing and _BARE_MARKER.fullmatch(line.strip()):  # the name of a YAML field
        return True
    if own is not None and own.content == last.content:
        return bool(missing) and _BARE_MARKER.fullmatch(line.strip()) is not None and line.strip() not in own.content
    # Deleting the last sentence of a file, or the last words in quotes, leaves an ending that looks finished.
    if line.endswith('"') or (_FINISHED.search(line) and not (missing or is_row)):
        return False
    texts = [fact.content for fact in ([own] if own else missing)]
    added = _find_added_cells(last)
    row_text = last.content.removesuffix(added)
    own_texts = [text.removesuffix(added) for text in texts if added and text.endswith(added)]
    # A row that is held back gets no new fact when columns are added, so its fact may lack them.
    for first, *cells in (text.split("\n") for text in texts):
        if added and first != row_text and set(cells) <= set(added.split("\n")[1:]):
            own_texts.append(first)
    return _begins_any(line, last.content, texts) or _begins_any(line, row_text, own_texts)


def _begins_any(line: str, content: str, texts: list[str]) -> bool:
    start = _flatten(content).rstrip(")#< ")
    if line.endswith("\ufffd"):  # the first bytes of a character were read in another encoding
        start = re.sub(r"[^ -~]{1,3}$", "", start)
    return any(text.startswith(start) and text.rstrip(".)") != start for text in map(_flatten, texts))


def ends_in_removed_text(tx: Tx, task: ImportTask, last: NewEntry, now: str) -> bool:
    """Check whether a file has lost its final line break, and ends inside an entry that has no fact in it."""
    before = task.index.find_last_format(tx, task.name)
    if (before or "").endswith(OPEN_ENDED) or task.open_line.endswith(tuple('.!?"')) or task.request.restore_forgotten:
        return False
    dismissed = [entry.body for entry in task.decisions.read_past(tx, task.project).list_dismissed(tx, now)]
    added = _find_added_cells(last.item)
    body = last.body.removesuffix(added)
    if last.body not in dismissed and any(text.startswith(body) and text.endswith(added) for text in dismissed):
        return before is not None or last.part.is_record
    forgotten = task.decisions.read_forgotten(tx, task.ctx)
    lines = [line for sentence in text_lines.split_sentences(body) for line in sentence]
    if not (forgotten and lines) or (before is None and not last.part.is_record):
        return False
    # Only the first words of a forgotten line are known, and the cut may be inside them.
    is_same_entry = forgotten.has_entry(last.part.key or "", task.project)
    return is_same_entry or any(
        forgotten.has_opening(words, task.project) for words in (lines[-1].words, lines[-1].value)
    )


def omit_forgotten(entry: NewEntry) -> Item:
    """Return an entry's item as it would be stored, without its forgotten sentences."""
    item = structs.replace(entry.item, content=entry.part.content)
    added = _find_added_cells(entry.item)
    if not added or item.previous is None:
        return item
    return structs.replace(item, previous=structs.replace(item.previous, content=item.content.removesuffix(added)))


def _find_added_cells(row: Item) -> str:
    """Return the lines that follow a row's own text. In the file, their cells may come before it."""
    if row.previous is None or not row.content.startswith(row.previous.content):
        return ""
    return row.content.removeprefix(row.previous.content)


def refuse_changed_guess(name: str, codec: str, new: list[NewEntry], old: list[OldEntry]) -> None:
    """Raise Conflict if a stored word has the bytes of a new one, but was read in another encoding than `codec`."""
    stored = _collect_non_ascii_words(old)
    current = _collect_non_ascii_words(new)
    added = "\n".join(current - stored).encode(codec, "replace")
    removed = stored - current
    for earlier in (decoding.UTF8, *decoding.LEGACY_CODECS):
        if not removed.isdisjoint(added.decode(earlier, "replace").split("\n")):
            raise Conflict(
                f"cannot update {name}: it was read as {earlier} before, and now looks like {codec}",
                f"pass --encoding {earlier} to keep its facts, or --encoding {codec} to replace them",
            )


def _collect_non_ascii_words(entries: Iterable[NewEntry | OldEntry]) -> set[str]:
    # The content begins with a label, which comes either from the file's headings or from its name.
    texts = (text for entry in entries for text in (entry.part.content, entry.body))
    return {word for text in texts for word in re.split("[ \n]", text) if not word.isascii()}


def count_unrelated(pairs: Pairs, unchanged: int) -> int:
    """Return the number of records that have only their ids in common with the stored ones, if nearly all do."""
    records = [
        (new, old) for new, old in pairs.items() if new.item.record_id is not None and not old.statement.has_lapsed
    ]
    total = unchanged + len(records)
    enough = RELATED_SHARE_MIN * total
    related = unchanged
    for new, old in records:
        if related >= enough:
            break
        related += _are_related(new, old)
    return 0 if related >= enough else total - related


def _are_related(new: NewEntry, old: OldEntry) -> bool:
    if old.body in new.body or old.body in (new.item.meta or {}).values():  # it is read with other columns
        return True
    ours, theirs = (" ".join(map(" ".join, sorted(record_values.collect_values(side.body)))) for side in (new, old))
    subject = getattr(new.item, "subject", "")
    return likeness.are_alike(ours, theirs) or (bool(subject) and subject in old.body)


def _has_lost_details(row: Item, fact: Fact) -> bool:
    """Check whether a row's date, a tag or another column is missing or shorter than it was."""
    cells = [
        (str((row.meta or {}).get(name, "")), old) for name, old in (fact.meta or {}).items() if isinstance(old, str)
    ]
    cells.append((",".join(row.tags), ",".join(fact.tags)))
    has_other_date = row.valid_from != fact.valid_from and known_facts.is_dated(
        fact.valid_from, fact.recorded_at, times.LAST
    )
    return (has_other_date and (row.valid_from or "") < fact.valid_from) or any(
        new != old and old.startswith(new) for new, old in cells
    )


def _ends_inside_value(line: str, fact: Fact) -> bool:
    """Check whether a row's last cell is the beginning of one of the values that it had."""
    cell = re.split(r"[,;\t|]|: ", line)[-1].strip().casefold()
    values = [value.casefold() for value in _list_values(fact)]
    return bool(cell) and cell not in values and any(value.startswith(cell) for value in values)


def _list_values(fact: Fact) -> Iterator[str]:
    yield from (piece.strip() for piece in re.split(r"[,;\t\n|()]|: ", fact.content))
    yield from (fact.type, *fact.tags, fact.valid_from[:10], fact.key or "")
    values: Iterable[object] = (fact.meta or {}).values()
    yield from (value for value in values if isinstance(value, str))


def _flatten(text: str) -> str:
    return " ".join(text.split())
