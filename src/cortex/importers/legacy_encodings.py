"""Ranking of pre-Unicode encodings by how much a sample looks like natural language when decoded.

Each decoding gets a cost in bits. Common letters are cheap, while rare letters, capitals inside a word and mixed
scripts are expensive. Unlike detectors trained on long pages, this works for a note with a single umlaut.
"""

import re
import unicodedata
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

_UNLIKELY = 18.0
_ASCII = 5.0
# A decoding that costs more than this per non-ASCII byte is not text.
_BYTE_COST_MAX = 13.0
_WORDS_MAX = 200
_WORD = re.compile(rb"[0-9@-~\x80-\xff]+")
# Three or more of the same pair of bytes. Removing whole pairs keeps two-byte characters intact, wherever a run starts.
_RUN = re.compile(rb"([\x80-\xff][@-~\x80-\xff])\1{2,}+")
_INNER_MARKS = "’‘´–—…·\xa0\xad"
_MARKS = _INNER_MARKS + "“”„‚«»€£¥°§©®™•±×÷½¼¾²³µºª¿¡№،؛؟"

_WESTERN = ("äöüßé", "éèàêçôîùâûëïœ", "áéíóúñü", "ãçáéíóúõêâôà", "àèéìòù", "åäöé", "æøåé", "àèéíòóúçï", "áðéíóúýþæö")
_CENTRAL = ("ąćęłńóśźż", "áčďéěíňóřšťúůýž", "áäčďéíľňóôšťúýž", "áéíóöőúüű", "čćđšž", "ăâîşţ")
# For each encoding: a penalty for its rarity, and the non-ASCII letters of each language that uses it.
_LATIN = {
    "windows-1252": (0, _WESTERN),
    "windows-1250": (4, _CENTRAL),
    "windows-1254": (4, ("çğıöşüİâ",)),
    "windows-1257": (6, ("ąčęėįšųūž", "āčēģīķļņšūž", "äöõüšž")),
    "iso-8859-2": (7, _CENTRAL),
    "iso-8859-15": (7, _WESTERN),
    "mac-roman": (7, _WESTERN),
    "cp850": (7, _WESTERN),
}
_CYRILLIC = ("оеаинтсрвлкі", "мдпуяыьгзбчйхжшюцщэфъёїєјљњћ")
# For each non-Latin alphabet's encoding: a penalty for its rarity, and its frequent and other letters.
_ALPHABETS = {
    "windows-1251": (4, _CYRILLIC),
    "koi8-r": (7, _CYRILLIC),
    "cp866": (7, _CYRILLIC),
    "windows-1253": (6, ("αοιετνηρσπκμ", "υλςίόάέδγήωχθύφώβξζψϊ")),
    "windows-1255": (6, ("יוהלרתמאבשנ", "עםדקחפסכגטצןזךףץ")),
    "windows-1256": (6, ("اليمونرتبةد", "عسفهكقأحجشطصىخإضزذثغءئظآؤپچگک")),
    "cp874": (6, ("านรอกเงม่้ยลวัดี", "ทสติะปบคหแพขจไชใืู็์ุำผโถึซญธษศณภฟฐฝฉๆ")),
}
_KANA = "".join(map(chr, [*range(0x3041, 0x3094), *range(0x30A1, 0x30F7)])) + "ー"
_HAN = "的一是不了在人有我他中大上到要以和用日月年每天下出生作文件可能行成定使名前法目新本分"
_HANGUL = "이다는의에을를하가고지서한로기은니사합습수일리자시도정있없어대스트인해용매"
# For each two-byte encoding: a rarity penalty, the code range of common characters, and the most frequent ones.
_TWO_BYTES = {
    "shift-jis": (4, 0x889F, 0x9872, _KANA),
    "euc-jp": (7, 0xB0A1, 0xCFD3, _KANA),
    "gbk": (4, 0xB0A1, 0xD7F9, _HAN + "这个们来为国说时会发数无后对"),
    "big5": (6, 0xA440, 0xC67E, _HAN + "這個們來為國說時會發數無後對"),
    "euc-kr": (6, 0xB0A1, 0xC8FE, _HANGUL),
}
# Windows programs write these supersets but label them with the base encoding's name.
SUPERSETS = {"shift-jis": "cp932", "gbk": "gb18030", "big5": "cp950", "euc-kr": "cp949"}

_LetterCost = Callable[[str, str, str], float]


class EncodingFit(NamedTuple):
    """An encoding, the cost of decoding the sample with it, and the resulting non-ASCII words."""

    cost: float
    name: str
    words: str


def rank_encodings(sample: bytes) -> list[EncodingFit]:
    """Return the plausible decodings of a sample of whole lines, best first and without duplicates."""
    distinct = dict.fromkeys(word for word in _WORD.findall(shorten_runs(sample)) if not word.isascii())
    words = b" ".join(list(distinct)[:_WORDS_MAX])
    allowed = sum(_ASCII if byte < 0x80 else _BYTE_COST_MAX for byte in words)
    fits: dict[str, EncodingFit] = {}
    for name, rarity, letter_cost in _list_models():
        try:
            text = words.decode(SUPERSETS.get(name, name))
        except UnicodeDecodeError:
            continue
        cost = rarity + _score_text(text, letter_cost)
        if cost <= allowed and (text not in fits or cost < fits[text].cost):
            fits[text] = EncodingFit(cost, name, text)
    return sorted(fits.values())


def shorten_runs(data: bytes) -> bytes:
    """Shorten each run of one character. A line drawn with `━` or `★` would otherwise outweigh the words around it."""
    return _RUN.sub(rb"\1", data)


def _list_models() -> Iterator[tuple[str, int, _LetterCost]]:
    for name, (rarity, languages) in _LATIN.items():
        # Names and loan words come from neighbouring languages.
        yield from ((name, rarity, partial(_score_latin_letter, own, "".join(languages))) for own in languages)
    for name, (rarity, letters) in _ALPHABETS.items():
        yield name, rarity, partial(_score_alphabet_letter, *letters)
    for name, (rarity, first, last, frequent) in _TWO_BYTES.items():
        yield name, rarity, partial(_score_two_byte_char, SUPERSETS.get(name, name), range(first, last + 1), frequent)


def _score_text(text: str, letter_cost: _LetterCost) -> float:
    return sum(
        _ASCII if char.isascii() else letter_cost(before, char, after)
        for before, char, after in zip(f" {text}", text, f"{text[1:]} ", strict=False)
    )


def _score_mark(before: str, char: str, after: str) -> float:
    inside = before.isalpha() and after.isalpha()
    misplaced = char in "„‚¿¡§£" and before.isalpha()
    return 7.0 if char in (_INNER_MARKS if inside else _MARKS) and not misplaced else _UNLIKELY


def _score_case(before: str, char: str, after: str) -> float:
    if not char.isupper():
        return 6.0 if after.isupper() else 0.0
    return 10.0 if before.islower() else 2.0


def _score_latin_letter(own: str, related: str, before: str, char: str, after: str) -> float:
    small = char if char == "İ" else char.lower()
    if small not in related:
        return _score_mark(before, char, after)
    in_a_row = 0.0 if _count_latin_neighbours(before, after) else 4.0
    # Italian has its accents at the end of a word.
    rare = 3.0 if small in ("ðþýìòùûïõ" if after.isalpha() else "ðþýõ") and "þ" in related else 0.0
    return (4.0 if small in own else 9.0) + rare + in_a_row + _score_case(before, char, after)


def _score_alphabet_letter(frequent: str, other: str, before: str, char: str, after: str) -> float:
    small = char.lower()
    if small not in frequent and small not in other:
        return _score_mark(before, char, after)
    final_form = 10.0 if char in "ςםןךףץة" and after.isalpha() else 0.0
    alone = 5.0 if before.isascii() and after.isascii() else 0.0
    mixed = 10.0 * _count_latin_neighbours(before, after)
    return (4.0 if small in frequent else 6.5) + final_form + alone + mixed + _score_case(before, char, after)


def _score_two_byte_char(codec: str, daily: range, frequent: str, before: str, char: str, after: str) -> float:
    mixed = 4.0 * _count_latin_neighbours(before, after)
    if char in frequent or char in "、。，：！？（）「」“”\u3000":
        return 6.5 + mixed
    code = int.from_bytes(char.encode(codec, "replace"))
    if code in daily and (codec in {"cp932", "cp950"} or code & 0xFF > 0xA0):
        return (10.0 if codec == "cp949" else 11.0) + mixed
    is_drawing = "\u2500" <= char <= "\u257f"  # the lines of a box
    return (14.0 if is_drawing or unicodedata.east_asian_width(char) in "FH" else 22.0) + mixed


def _count_latin_neighbours(before: str, after: str) -> int:
    return (before.isascii() and before.isalpha()) + (after.isascii() and after.isalpha())
