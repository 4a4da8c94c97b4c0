"""The code map: a tree's folders and most used definitions, within a token budget.

Names are not resolved, so the map is fast on a cold index of any size. A file counts as using a definition if it
mentions the name. It must also be in the same folder, or import something named like the definition's file or folder.
"""

import posixpath
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from typing import NamedTuple

import msgspec

from cortex.base import token_count
from cortex.base.quoting import format_label
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.lookup import find_code_files
from cortex.code.answers.phrases import join_some
from cortex.code.answers.questions import DrawCodeMap
from cortex.code.answers.results import CodeMap
from cortex.code.answers.text import escape_closing_tags, escape_line
from cortex.code.answers.unindexed import warn_of_unindexed_languages
from cortex.code.form import keys
from cortex.code.storage import transaction
from cortex.code.testing import is_test_code
from cortex.code.units import MODULE_UNIT, TYPE_KINDS, Unit
from cortex.db.connect import Tx
from cortex.git import paths

# The maximum number of files to read. In a larger tree, files that define often mentioned names are preferred.
_READ_FILES_MAX = 120
_RANKED_NAMES_MAX = 800
# A name that is defined in more files than this is ignored when choosing files.
_DEFINING_FILES_MAX = 4
_NAMES_PER_FILE_MAX = 6
_SUBFOLDERS_MAX = 14
_NAME_CHARS_MAX = 80
_SECONDARY_FOLDERS = {"vendor", "third_party", "node_modules", "examples", "docs", "migrations", "dist", "generated"}
_RANKINGS_MAX = 8


class _Landmark(NamedTuple):
    score: float
    path: str
    name: str


def draw_map(inquiry: Inquiry, question: DrawCodeMap) -> CodeMap:
    """Build the code map. A third of the token budget goes to folders and the rest to definitions."""
    files = find_code_files(inquiry, question.path)
    if not files:
        return inquiry.answer(CodeMap, text="")
    primary = [path for path in files if not is_test_code(path) and _SECONDARY_FOLDERS.isdisjoint(path.split("/"))]
    landmarks = (_load_ranking if question.path is None else _rank_definitions)(inquiry, primary or files)
    languages = Counter(map(inquiry.view.language, files)).most_common(4)
    lines = [
        escape_line(f"Code map of {inquiry.view.info.describe()}{'; partial' * inquiry.partial}"),
        f"Files: {', '.join(f'{count:,} {language}' for language, count in languages)}",
        *warn_of_unindexed_languages(inquiry.view),
    ]
    room = question.max_tokens // 3
    for line in _describe_folders(files, primary or files):
        if (tokens := token_count.count(line) + 1) <= room:
            lines.append(line)
            room -= tokens
    lines += _describe_landmarks(landmarks, question.max_tokens - token_count.count("\n".join(lines)) - 1)
    return inquiry.answer(CodeMap, text=token_count.cut(escape_closing_tags("\n".join(lines)), question.max_tokens - 1))


def _load_ranking(inquiry: Inquiry, files: Sequence[str]) -> list[_Landmark]:
    """Load or compute the ranking of the whole tree. Trees with the same content share it."""
    view = inquiry.view
    # Include the number of parsed files, because a revision may be partly indexed or indexed with another size limit.
    revision = f"{view.tree.revision}:{len(view.sources)}"
    if stored := _read_ranking(view.db, revision):
        with suppress(msgspec.DecodeError):  # a damaged row is replaced below
            return msgspec.msgpack.decode(stored, type=list[_Landmark])
    with view.db:  # one transaction, so that thousands of lookups do not each lock the database
        landmarks = _rank_definitions(inquiry, files)
    if not inquiry.partial and not view.tree.unindexed:
        _store_ranking(view.db, revision, msgspec.msgpack.encode(landmarks))
    return landmarks


def _describe_folders(files: Sequence[str], primary: Sequence[str]) -> Iterator[str]:
    sizes = Counter(folder for path in files for folder in paths.ancestors(path))
    weights = Counter(folder for path in primary for folder in paths.ancestors(path))
    children = defaultdict(list)
    for folder in sorted(filter(None, sizes), key=lambda folder: (-sizes[folder], folder)):
        children[paths.parent(folder)].append(folder)
    for parent in sorted(weights, key=lambda folder: (-weights[folder], folder)):
        inner = children[parent]
        # Skip a folder with very many subfolders, because a few of their names would not be informative.
        is_informative = len(inner) <= 4 * _SUBFOLDERS_MAX or weights[parent] == len(primary)
        if len(inner) > 1 and is_informative and weights[parent] * 10 >= len(primary):
            named = [f"{format_label(posixpath.basename(one), _NAME_CHARS_MAX)} {sizes[one]}" for one in inner]
            yield f"{format_label(parent or '.')}/: {join_some(named, _SUBFOLDERS_MAX)}"


def _choose_files(inquiry: Inquiry, files: Sequence[str]) -> Sequence[str]:
    if len(files) <= _READ_FILES_MAX:
        return files
    weights = Counter(dict.fromkeys(files, 0))
    for name, mentions in inquiry.view.list_most_mentioned(_RANKED_NAMES_MAX):
        defining = [path for path in inquiry.view.find_files_defining(name) if path in weights]
        if len(defining) <= _DEFINING_FILES_MAX:
            weights.update(dict.fromkeys(defining, mentions // len(defining or [name])))
    return [path for path, _ in weights.most_common(_READ_FILES_MAX)]


def _rank_definitions(inquiry: Inquiry, files: Sequence[str]) -> list[_Landmark]:
    view = inquiry.view
    primary = set(files)

    @cache
    def find_importers(word: str) -> list[str]:
        return view.files_mentioning(keys.IMPORT + word)

    landmarks = []
    for path in inquiry.iterate_until_deadline(_choose_files(inquiry, files)):
        near = set(view.files_in(paths.parent(path)))
        near.update(*map(find_importers, keys.import_words(posixpath.splitext(path)[0])))
        scores = {}
        for unit in _list_top_level(view.units(path)):
            if users := near.intersection(view.files_mentioning(unit.name)) - {path}:
                users.difference_update(view.find_files_defining(unit.name))
            # Uses in tests count less than uses in production code, and large definitions count more than small ones.
            use = 0.2 * (1 + len(users)) + len(users & primary)
            name = format_label(unit.name, _NAME_CHARS_MAX)
            is_prominent = unit.exported and unit.kind != "constant"
            scores[name] = use * min(unit.end_line - unit.line + 1, 200) ** 0.3 * (1 if is_prominent else 0.3)
        best = sorted(scores, key=lambda name: -scores[name])[:_NAMES_PER_FILE_MAX]
        landmarks += [_Landmark(scores[name], path, name) for name in best]
    return _discount_repeats(landmarks)


def _discount_repeats(landmarks: Sequence[_Landmark]) -> list[_Landmark]:
    """Lower the scores of definitions that repeat an earlier name, then sort by score."""
    seen: Counter[str] = Counter()
    discounted = []
    for landmark in sorted(landmarks, reverse=True):
        seen[landmark.name] += 1
        discounted.append(landmark._replace(score=landmark.score / seen[landmark.name]))
    return sorted(discounted, key=lambda landmark: (-landmark.score, landmark.path))


def _list_top_level(units: Sequence[Unit]) -> Iterator[Unit]:
    for unit in units:
        is_top_level = units[unit.parent or MODULE_UNIT].kind in ("module", "namespace")
        if is_top_level and unit.kind in (*TYPE_KINDS, "function", "constant") and not unit.name.startswith(("_", "<")):
            yield unit


def _describe_landmarks(landmarks: Sequence[_Landmark], room: int) -> list[str]:
    """List as many of the top definitions as fit, grouped by folder and file."""
    heading = "Most used definitions:"
    room -= token_count.count(heading) + 1
    folders: dict[str, dict[str, list[str]]] = {}
    for landmark in landmarks:
        folder = format_label(paths.parent(landmark.path) or ".")
        file = format_label(posixpath.basename(landmark.path))
        added = f"\n{folder}/" * (folder not in folders) + f"\n {file}" * (file not in folders.get(folder, ()))
        room -= token_count.count(f"{added}, {landmark.name}")
        if room < 0:
            break
        folders.setdefault(folder, {}).setdefault(file, []).append(landmark.name)
    lines = [heading] if folders else []
    for folder, files in sorted(folders.items()):
        lines += [f"{folder}/", *(f" {file}: {', '.join(names)}" for file, names in files.items())]
    return lines


def _read_ranking(db: Tx, revision: str) -> bytes | None:
    """Return the ranking cached for this revision, so that a new session need not compute it again."""
    ranking: bytes | None = db.execute("SELECT definitions FROM ranking WHERE revision = ?", (revision,)).get
    return ranking


def _store_ranking(db: Tx, revision: str, definitions: bytes) -> None:
    with transaction(db) as tx:
        tx.execute("INSERT OR REPLACE INTO ranking (revision, definitions) VALUES (?, ?)", (revision, definitions))
        tx.execute("DELETE FROM ranking WHERE id <= last_insert_rowid() - ?", (_RANKINGS_MAX,))
