"""Conversion of code and queries to search terms, by splitting, lowercasing and stemming identifiers."""

import re
import string
import threading
import zlib
from functools import cache, lru_cache

import apsw

from cortex.memory.index import unspaced

# Longer runs of letters are data, such as base64.
IDENTIFIER_BYTES_MAX = 120
SHAPE_TERMS = 4

# Longer words are not stemmed. Nearly all are compound names, which people search for by exact spelling.
_STEMMED_CHARS_MAX = 15
_CACHED_IDENTIFIERS_MAX = 16_384
# Longer numbers rarely repeat, and a numeric table in the source would evict words from the cache.
_CACHED_DIGITS_MAX = 2
_IDENTIFIER_BYTES = f"{string.ascii_letters}{string.digits}_".encode() + bytes(range(128, 256))
_PUNCTUATION_TO_SPACES = bytes(byte if byte in _IDENTIFIER_BYTES else ord(" ") for byte in range(256))
_NOT_PUNCTUATION = _IDENTIFIER_BYTES + b" \t"
# `HTTPServer` is HTTP and Server, and `URLs` is one word.
_WORD = re.compile(r"[A-Z]{2,}s(?![a-z])|[A-Z]?[^\W\d_A-Z]+|[A-Z]+(?![a-z])|\d+")
_ABBREVIATIONS = dict(
    pair.split(":")
    for pair in """
    abs:absolute addr:address app:application arg:argument arr:array attr:attribute avg:average bool:boolean buf:buffer
    calc:calculate cfg:configuration char:character cmd:command cmp:compare col:column concat:concatenate
    conf:configuration config:configuration conn:connection ctx:context db:database del:delete dest:destination
    df:dataframe dict:dictionary dim:dimension dir:directory dst:destination dup:duplicate elem:element
    env:environment err:error eval:evaluate exc:exception exec:execute expr:expression ext:extension fmt:format
    fn:function folder:directory func:function idx:index img:image indices:index info:information init:initialize
    int:integer len:length lib:library lst:list max:maximum mem:memory min:minimum msg:message np:numpy num:number
    obj:object opt:option param:parameter pd:pandas pkg:package pos:position prev:previous ptr:pointer ref:reference
    regexp:regex repo:repository req:request resp:response rm:remove sec:second seq:sequence src:source str:string
    temp:temporary tmp:temporary txt:text val:value var:variable vec:vector
    """.split()  # noqa: SIM905 - a list of quoted words is harder to read
)

# Every identifier of every file is looked up, and a plain dict does that faster than lru_cache.
_terms_by_identifier: dict[bytes, tuple[str, ...]] = {}
# SQLite's stemmer has an internal buffer, so it is not thread-safe.
_stemming = threading.Lock()


def split_words(text: str) -> list[str]:
    return [word.lower() for word in _WORD.findall(text)]


def list_terms(text: bytes) -> list[str]:
    """List the terms of UTF-8 text, including repeats. Each word and each whole compound identifier is a term."""
    terms: list[str] = []
    for identifier in text.translate(_PUNCTUATION_TO_SPACES).split():
        terms += _terms_by_identifier.get(identifier) or _cache_identifier(identifier)
    return terms


def list_shape_terms(code: bytes) -> list[str]:
    """List terms that match copies of this code even after renaming. They are a MinHash of its punctuation."""
    lines = code.translate(None, _NOT_PUNCTUATION).split()
    windows = set(map(b" ".join, zip(lines, lines[1:], lines[2:], strict=False))) or {b" ".join(lines)}
    return [f"#{checksum:x}" for checksum in sorted(map(zlib.crc32, windows))[:SHAPE_TERMS]]


def _cache_identifier(identifier: bytes) -> tuple[str, ...]:
    if identifier.isdigit() and _CACHED_DIGITS_MAX < len(identifier) <= IDENTIFIER_BYTES_MAX:
        return (identifier.decode(),)
    if len(_terms_by_identifier) >= _CACHED_IDENTIFIERS_MAX:
        _terms_by_identifier.clear()
    terms = _split_identifier(identifier)
    if len(identifier) <= IDENTIFIER_BYTES_MAX:
        _terms_by_identifier[identifier] = terms
    return terms


def _split_identifier(identifier: bytes) -> tuple[str, ...]:
    text = identifier.decode(errors="replace")
    if unspaced.contains_any(text):
        pairs = [pair for run in unspaced.find_runs(text) for pair in unspaced.list_pairs(run)]
        return (*pairs, *list_terms(" ".join(unspaced.list_spaced_parts([text])).encode()))
    if len(identifier) > IDENTIFIER_BYTES_MAX:
        return ()
    if identifier.isalpha() and identifier[1:].islower():
        return (_stem_word(text.lower()),)
    words = split_words(text)
    stems = tuple(map(_stem_word, words))
    joined = "".join(words)
    return (*stems, _stem_word(joined) if len(joined) <= _STEMMED_CHARS_MAX else joined) if len(words) > 1 else stems


@lru_cache(_CACHED_IDENTIFIERS_MAX)
def _stem_word(word: str) -> str:
    if len(word) > _STEMMED_CHARS_MAX:
        return word
    spelled_out = _ABBREVIATIONS.get(word) or _ABBREVIATIONS.get(word.removesuffix("s"), word)
    with _stemming:
        tokens = _open_stemmer()(
            spelled_out.encode(), apsw.FTS5_TOKENIZE_DOCUMENT, None, include_offsets=False, include_colocated=False
        )
    return "".join(map(str, tokens)) or word


@cache
def _open_stemmer() -> apsw.FTS5Tokenizer:
    return apsw.Connection(":memory:").fts5_tokenizer("porter", ["unicode61", "remove_diacritics", "2"])
