"""A normal form for statements. Texts with the same form have the same meaning and can be collapsed safely.

The rewrites preserve meaning. They cover case, articles, contractions, spelled-out numbers, a few synonyms, the passive
voice, and a leading phrase of time or place. All other words and symbols must be equal and in the same order. Vectors
would not work, because a model puts "port 8080" nearer to "port 9090" than to most paraphrases.
"""

import re

from cortex.memory.statements import statement_words as lists

# Longer texts are not normalised, and match only if they are equal apart from whitespace.
STATEMENT_CHARS_MAX = 500

# Matches quoted code, a word including any symbols in it, or punctuation.
_TOKEN = re.compile(r"`[^`]*`|[^\s`]*[^\s`.,;:!。]|[^\s`]+|`")
_UNIT = re.compile(r"[KMGTkmgt]i?[BbW](?:ps)?")
_CONTRACTIONS = {"can't": "can", "cannot": "can", "won't": "will"}
_PASSIVE_VERBS = frozenset({"is", "are", "get", "gets"})
_OPENERS = frozenset({"on", "in", "at", "before", "after", "during", "every", "daily", "nightly", "weekly", "monthly"})


def normalize_statement(text: str) -> tuple[str, ...]:
    if len(text) > STATEMENT_CHARS_MAX:
        return tuple(text.split())
    words = _unify_words(_split_words(text))
    words = _make_active(_move_opener_to_end(words))
    return tuple(_unify_verbs(words))


def _split_words(text: str) -> list[str]:
    """Split a text into words. Plain words are lowercased, while flags, paths, units and identifiers are not."""
    words: list[str] = []
    text = text.replace("’", "'").strip()
    # The dot of "git add ." is a word.
    if text.endswith((".", "!", "。")) and text[-2:-1] not in " ./":
        text = text[:-1]
    # In mixed-case text, DEBUG may mean something other than debug.
    is_shouted = text.isupper()
    for written in _TOKEN.findall(text):
        lowered = written.lower()
        if lowered in _CONTRACTIONS or lowered.endswith("n't"):
            words += [_CONTRACTIONS.get(lowered, lowered[:-3]), "not"]
        elif written == lowered or (written == "A" and words) or _UNIT.fullmatch(written):
            words.append(written)
        else:
            is_plain = written.isalpha() and (written.istitle() or is_shouted or lowered in lists.SPELLINGS)
            words.append(lowered if is_plain or (not words and written == written.capitalize()) else written)
    return words


def _unify_words(words: list[str]) -> list[str]:
    unified: list[str] = []
    for place, word in enumerate(words):
        same = lists.NUMBERS.get(word) or lists.SPELLINGS.get(word, word)
        neighbours = (*words[max(0, place - 2) : place], *words[place + 1 : place + 2]) if same != word else ()
        if same != "every" and not lists.NAMING_WORDS.isdisjoint(neighbours):
            same = word
        if unified and (unified[-1], same) in lists.PHRASES:
            unified[-1] = lists.PHRASES[unified[-1], same]
        else:
            unified.append(same)
    return unified


def _move_opener_to_end(words: list[str]) -> list[str]:
    """Turn "on Sundays, it is reset" into "it is reset on Sundays", if the sentence has a single clause."""
    if "," not in words or words[0] not in _OPENERS:
        return words
    comma = words.index(",")
    moved = [*words[comma + 1 :], *words[:comma]]
    return moved if lists.CLAUSE_WORDS.isdisjoint(moved) else words


def _make_active(words: list[str]) -> list[str]:
    """Turn "changes are reviewed by Ana" into "Ana reviews changes"."""
    by = words.index("by") if "by" in words else 0
    if by < 3 or words[by - 2] not in _PASSIVE_VERBS or words[by - 1] not in lists.PARTICIPLES:
        return words
    end = next((at for at in range(by + 1, len(words)) if words[at] in _OPENERS), len(words))
    agent = words[by + 1 : end]
    # "Every change is reviewed by one person" does not say that it is always the same person.
    is_definite = bool(agent) and agent[0] not in {"a", "an", "some", "every", "no"} and not agent[0].isdigit()
    if not is_definite or not lists.CLAUSE_WORDS.isdisjoint(words):
        return words
    verb = lists.PARTICIPLES[words[by - 1]]
    return [*agent, verb if agent[-1].endswith("s") else lists.add_ending(verb, "s"), *words[: by - 2], *words[end:]]


def _unify_verbs(words: list[str]) -> list[str]:
    """Drop articles, and replace verbs with a canonical synonym if the next word allows it."""
    unified: list[str] = []
    for before, word, after in zip(["", *words], words, [*words[1:], ""], strict=False):
        if word in lists.ARTICLES and after not in {"", "few", "little"}:
            continue
        if word in _PASSIVE_VERBS and before and after in lists.PARTICIPLES:
            unified.append("is")
        elif before and after and before not in lists.ARTICLES and before not in lists.NAMING_VERBS:
            unified.append(lists.SAME_VERBS.get((word, after)) or lists.SAME_VERBS.get((word, None), word))
        else:
            unified.append(word)
    return unified
