"""A parser that splits text into sentences of plain words, punctuation and names."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from cortex.base import fences
from cortex.memory.graph import name_patterns, word_lists
from cortex.sessions.kept import kept_sessions

# Writing systems that do not use spaces, and their punctuation.
_UNSPACED = (
    "\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3000-\u30ff\u31f0-\u31ff\u3400-\u4dbf\u4e00-\u9fff"
    "\uac00-\ud7af\uf900-\ufaff\uff00-\uff0f\uff1a-\uff20\uff5b-\uff9f\U00020000-\U0003ffff"
)
_PIECE = re.compile(rf"`([^`]{{1,200}})`|([{_UNSPACED}]+)|([^\s`{_UNSPACED}]+|`)")
_UNSPACED_END = re.compile("[。！？｡]")
_CAPITAL = re.compile("[^\\W\\d_](?:[^\\W_]|['’&+.-]|[\u0300-\u036f]){0,60}")
_DAY = re.compile(r"(\d{1,2})(?:st|nd|rd|th)?")
# Labels that precede a sentence without being part of it: "2)", "#41", "[ci]" or a commit hash.
_HASH = re.compile(r"(?=[a-f]*\d)[0-9a-f]{7,40}")
_LABEL = re.compile(r"[(#]{0,2}\d{1,6}\)|#\d{1,7}|\(?[a-z]\)|\[[a-z0-9][\w./-]{0,30}\]")
_TICKET = re.compile(r"\[?[A-Z]{2,10}-\d{1,7}\]?")
_DASHES = frozenset({"-", "--", "–", "—", "->", "→"})
_YEAR = re.compile(r"\d{4}")
_IMPORTS = re.compile(
    r"from ([\w.]{1,100}) import [\w*(]"
    r"|import ([\w.]{1,100}(?: as \w{1,100})?(?:, ?[\w.]{1,100}(?: as \w{1,100})?){0,20});?$"
)
_REQUIRED = re.compile(
    r"(?:\bfrom|\brequire ?\(|\bimport ?\(?) ?['\"]((?:@[\w.-]{1,100}/)?[\w-][\w.-]{0,99})(?:/[\w./-]{0,200})?['\"]"
)
_ENDS = frozenset(".!?…:;")
_BREAKS = frozenset(",()[]{}<>|–—›‹")
_POSSESSIVES = ("'s", "’s")
_ACRONYM_CHARS_MAX = 10
_PACKAGES_MAX = 10
# Placeholders for unparsed text and for punctuation. No relation phrase contains them.
OPAQUE = "…"
BREAK = ","
_COMMON = word_lists.OPENING_WORDS | word_lists.PLAIN_WORDS
_QUOTES = frozenset("\"'“‘«(")
_COMMITS = f"{kept_sessions.COMMITS}: "


def _inflect(word: str, *endings: str) -> set[str]:
    """Return a word and its regular forms: "tidy" gives "tidies" and "tidied"."""
    stem = f"{word[:-1]}i" if word[-1] == "y" and word[-2] not in "aeou" else word
    return {word, *(stem.removesuffix("e") + end if end[0] == "e" else stem + end for end in endings)}


_OPENERS = word_lists.OPENING_WORDS.union(
    word_lists.NUMBER_WORDS,
    *(_inflect(verb, "s", "es", "ed", f"{verb[-1]}ed") for verb in word_lists.OPENING_VERBS),
    *(_inflect(adjective, "er", "ly") for adjective in word_lists.OPENING_ADJECTIVES),
)


@dataclass(slots=True, eq=False)
class Name:
    """A name in a sentence. `capital`: only capitalisation suggests a name. `unsure`: it also starts the sentence."""

    name: str
    kind: str
    capital: bool = False
    unsure: bool = False
    possessive: bool = False
    words: int = 1


Row = list[str | Name]


@dataclass(slots=True)
class Sentence:
    """Words, punctuation and names in order. `titled`: it is in title case. `lower`: it has a lowercase word."""

    items: Row = field(default_factory=list)
    question: bool = False
    titled: bool = False
    lower: bool = False


def is_name_anywhere(word: str) -> bool:
    """Check whether a capitalised word is a name even at the start of a sentence: `PostgreSQL`, `EC2`, `Node.js`."""
    return name_patterns.has_hump(word) or not word.replace("-", "").isalpha()


def is_number(word: str) -> bool:
    return word_lists.NUMBER_WORDS.issuperset(word.lower().split("-"))


def _is_opener(low: str) -> bool:
    """Check whether a sentence's first word is an ordinary word: `add`, `five`, `caching`, `re-enable`."""
    if low in _OPENERS or (len(low) > 4 and low.endswith("ing")):
        return True
    first, _, rest = low.partition("-")
    return (first in _OPENERS or first in {"re", "un", "auto", "pre"}) and (rest in _OPENERS or rest in _COMMON)


def read_sentences(text: str) -> Iterator[Sentence]:
    """Yield the sentences of `text`. Fenced code contributes only its packages, files and URLs."""
    for line, is_code in fences.mark_code(text.split("\n")):
        if is_code:
            yield Sentence(items=_parse_code_line(line))
        elif line:
            yield from _LineParser(line).sentences


def _parse_code_line(line: str) -> Row:
    """Return the packages that a line of code imports or installs, and the files and URLs that it mentions."""
    short = line.strip()[: name_patterns.PIECE_CHARS_MAX]
    names: Row = [*_find_imports(short)]
    words = short.split()
    for place, word in enumerate(words):
        names += (Name(name, "package") for name in _find_installed_packages(words, place, code=True))
        core = name_patterns.strip_marks(word)[1]
        entity = name_patterns.classify(core) if core else None
        if entity is not None and entity[0] in {"file", "url"}:
            names.append(Name(entity[1], entity[0]))
    return names


def _find_imports(line: str) -> Iterator[Name]:
    if match := _IMPORTS.match(line):
        for part in (match[1] or match[2]).split(","):
            name = part.strip().partition(" ")[0].partition(".")[0]
            if name:
                yield Name(name, "package")
    for match in _REQUIRED.finditer(line):
        yield Name(match[1], "package")


def _find_installed_packages(words: list[str], place: int, *, code: bool) -> list[str]:
    verbs = word_lists.INSTALLERS.get(words[place])
    if verbs is None or place + 2 >= len(words) or words[place + 1] not in verbs:
        return []
    names: list[str] = []
    for word in words[place + 2 : place + 2 + _PACKAGES_MAX]:
        if word.startswith("-"):
            continue
        _, core, after = name_patterns.strip_marks(word[: name_patterns.PIECE_CHARS_MAX])
        name = name_patterns.parse_installed_package(core) if core else None
        # In prose, an ordinary word means that the command has ended.
        if name is None or (names and not code and name == core and core.lower() in word_lists.OPENING_WORDS):
            break
        names.append(name)
        if after:
            break
    return names


class _LineParser:
    """A left-to-right parser for one line. `_run` collects consecutive capitalised words that may form a name."""

    def __init__(self, line: str) -> None:
        if line.isascii() and "`" not in line:
            self._pieces = [("", "", piece) for piece in line.split()]  # the same as below, but faster
        else:
            self._pieces = _PIECE.findall(line)
        # In a language written without spaces, a capitalised word is foreign. That is enough to count it as a name.
        self._spaced = line.isascii() or not any(unspaced for _, unspaced, _ in self._pieces)
        self._heading = line.startswith("#")
        self._run: list[str] = []
        self._links: list[str] = []
        self._unsure = False
        self._skipped_to = 0
        self._at_start = True
        # True if this is the line of a session's episode that lists its commit subjects, separated by commas.
        self._lists_commits = line.startswith(_COMMITS)
        self.sentences: list[Sentence] = [Sentence(titled=self._heading)]
        for place, (code, unspaced, piece) in enumerate(self._pieces):
            if place < self._skipped_to:
                continue
            is_plain = piece.isascii() and piece.islower() and piece.isalpha()
            if is_plain and not self._run and piece not in word_lists.INSTALLERS:
                # A shortcut for most words, with the same effect as `_read_piece`.
                sentence = self.sentences[-1]
                sentence.items.append(piece)
                sentence.lower = True
                self._at_start = False
            elif piece:
                self._read_in_context(piece, place)
            elif code:
                self._read_code(code)
            else:
                self._read_unspaced(unspaced)
        self._flush()

    def _read_in_context(self, piece: str, place: int) -> None:
        """Read a token, detecting sentences that start without a preceding full stop."""
        if piece[0].islower() and piece.isalpha():
            self._read_piece(piece, place)
            return
        previous = self._pieces[place - 1][2] if place else ""
        is_hash = _HASH.fullmatch(piece) is not None
        if not self._at_start and self._begins_sentence(piece, previous, place, is_hash=is_hash):
            self._flush()
            self._end_sentence()
        is_label = self._at_start and (is_hash or _LABEL.fullmatch(piece) is not None)
        self._read_piece(piece, place)
        if is_label:
            self._flush()
            self._end_sentence()

    def _begins_sentence(self, piece: str, previous: str, place: int, *, is_hash: bool) -> bool:
        if previous.endswith(",") and is_hash:
            return True
        follows_mark = previous in _DASHES or (self._lists_commits and previous.endswith(","))
        if not (follows_mark or piece[0] in _QUOTES or _HASH.fullmatch(previous) or _TICKET.fullmatch(previous)):
            return False
        # This could also be a name. Require an ordinary word followed by another word: "Add tests" but not "Reports".
        _, core, after = name_patterns.strip_marks(piece[: name_patterns.PIECE_CHARS_MAX])
        following = self._pieces[place + 1][2] if place + 1 < len(self._pieces) else OPAQUE
        is_title = not self._lists_commits and following.istitle() and following.lower() in _OPENERS
        return core[:1].isupper() and _is_opener(core.lower()) and not (after or is_title or following == OPAQUE)

    def _read_piece(self, piece: str, place: int) -> None:
        if piece.islower() and piece.isalpha():
            self._read_plain_word(piece)
            self.sentences[-1].lower = True
            if piece in word_lists.INSTALLERS:
                words = [found[2] or OPAQUE for found in self._pieces[place : place + 2 + _PACKAGES_MAX]]
                self._put([Name(name, "package") for name in _find_installed_packages(words, 0, code=False)])
            return
        if len(piece) > name_patterns.PIECE_CHARS_MAX:
            self._put([OPAQUE])
            return
        before, core, after = name_patterns.strip_marks(piece)
        if before:
            self._flush()
            if not _BREAKS.isdisjoint(before) and self._items:
                self._items.append(BREAK)
        if core:
            self._read_word(core, after, place, opened=bool(before))
        if after and self._skipped_to <= place:
            self._read_punctuation(core, after)

    def _read_word(self, core: str, after: str, place: int, *, opened: bool) -> None:
        possessive = core.endswith(_POSSESSIVES)
        core = core[:-2] if possessive else core
        if not core:  # a possessive ending that follows code or a link
            return
        low = core.lower().replace("’", "'")
        if low in word_lists.PLAIN_WORDS:
            self._read_function_word(core, low, place, opened=opened)
            return
        entity = None if core.isalpha() and not name_patterns.has_hump(core) else name_patterns.classify(core)
        if entity is not None and (entity[0] != "name" or not core[0].isupper()):
            self._put([Name(entity[1], entity[0], possessive=possessive)])
        elif "/" in core and all(part[:1].isupper() and part.lower() not in _COMMON for part in core.split("/", 4)):
            for part in core.split("/"):
                self._read_word(part, "", place, opened=False)
                self._put([OPAQUE])
        elif core[0].isupper() and "-" in core and core.rpartition("-")[2] in word_lists.NAME_SUFFIXES:
            self._read_word(core.rpartition("-")[0], "", place, opened=opened)
            self._put([OPAQUE])
        elif not self._read_capitalised(core, low, after, possessive=possessive):
            self._read_plain_word(low)

    def _read_function_word(self, core: str, low: str, place: int, *, opened: bool) -> None:
        if low in word_lists.MONTHS and self._read_date(word_lists.MONTHS[low], place):
            return
        if core[:1].isupper() and not (self._at_start or opened or core.isupper()) and low in word_lists.TITLE_WORDS:
            self.sentences[-1].titled = True
        self._read_plain_word(low)

    def _read_date(self, month: int, place: int) -> bool:
        """Read a date around a month name: a year and an optional day. Return False if there is no such date."""
        following = [
            name_patterns.strip_marks(found[2]) for found in self._pieces[place + 1 : place + 3] if len(found[2]) < 20
        ]
        cores = [*(core for _, core, _ in following), "", ""]
        self._flush()
        before = _DAY.fullmatch(self._items[-1]) if self._items and isinstance(self._items[-1], str) else None
        if _YEAR.fullmatch(cores[0]):
            used = 1
            number = int(before[1]) if before else None
        elif _DAY.fullmatch(cores[0]) and _YEAR.fullmatch(cores[1]):
            used = 2
            before = None
            number = int(cores[0].rstrip("sthndr"))
        else:
            return False
        entity = name_patterns.make_date_entity(int(cores[used - 1]), month, number)
        if entity is None:
            return False
        if before:
            self._items.pop()
        self._put([Name(entity[1], entity[0])])
        self._skipped_to = place + 1 + used
        if following[used - 1][2]:
            self._read_punctuation(cores[used - 1], following[used - 1][2])
        return True

    def _read_capitalised(self, core: str, low: str, after: str, *, possessive: bool) -> bool:
        """Add a capitalised word to the current name. Return False if the capital does not indicate a name."""
        if not core[0].isupper() or not _CAPITAL.fullmatch(core):
            return False
        if len(core) == 1 and not (after.startswith(".") or self._run):
            return False
        opening = self._at_start and not self._run
        if opening and _is_opener(low):
            if low in word_lists.VERB_NAMES:
                self._put([Name(core, "name", capital=True, unsure=True, possessive=possessive)])
            return low in word_lists.VERB_NAMES
        acronym = len(core) > 1 and core.isupper()
        if acronym and len(core) > _ACRONYM_CHARS_MAX:
            return False
        if not self._run:
            self._unsure = opening and self._spaced and not (acronym or possessive or is_name_anywhere(core))
        self._run += [*self._links, core]
        self._links.clear()
        self._at_start = False
        if possessive:
            self._flush(possessive=True)
        return True

    def _read_plain_word(self, word: str) -> None:
        if self._run and word in word_lists.NAME_LINKS:
            self._links.append(word)
            return
        self._put([word])

    def _read_code(self, code: str) -> None:
        content = code.strip()
        core = (name_patterns.strip_marks(content)[1] or content) if content else ""
        entity = name_patterns.classify(core, code=True) if core and not any(map(str.isspace, core)) else None
        if entity is not None:
            self._put([Name(entity[1], entity[0])])
        else:
            self._put([*_parse_code_line(content), OPAQUE])

    def _read_unspaced(self, unspaced: str) -> None:
        self._put([OPAQUE])
        if _UNSPACED_END.search(unspaced):
            self._end_sentence()

    def _read_punctuation(self, core: str, after: str) -> None:
        """Handle the punctuation after a word, which ends a sentence, a clause or an abbreviation."""
        initial = len(core) == 1 and core.isupper()
        if after == "." and (initial or core.lower() in word_lists.ABBREVIATIONS):
            return
        self._flush()
        if not _ENDS.isdisjoint(after):
            self.sentences[-1].question = "?" in after
            self._end_sentence()
        elif not _BREAKS.isdisjoint(after):
            self._items.append(BREAK)

    def _end_sentence(self) -> None:
        self.sentences.append(Sentence(titled=self._heading))
        self._at_start = True

    @property
    def _items(self) -> Row:
        return self.sentences[-1].items

    def _put(self, items: Row) -> None:
        self._flush()
        self._items.extend(items)
        # The word after a bullet still starts the sentence.
        if items and not (isinstance(items[0], str) and not items[0][0].isalnum()):
            self._at_start = False

    def _flush(self, *, possessive: bool = False) -> None:
        if not self._run:
            return
        words = self._run
        links = self._links
        self._run = []
        self._links = []
        kind = "name"
        titled = bool(self._items) and self._items[-1] in word_lists.TITLES
        if len(words) > 1 and words[0].lower() in word_lists.PROJECT_WORDS:
            kind = "project"
            words = words[1:]
        elif len(words) > 1 and words[-1].lower() in word_lists.PROJECT_WORDS:
            kind = "project"
            words = words[:-1]
        elif titled:
            kind = "person"
        unsure = self._unsure and len(words) == 1 and kind == "name"
        self._items.append(
            Name(" ".join(words), kind, capital=True, unsure=unsure, possessive=possessive, words=len(words))
        )
        self._items.extend(links)
