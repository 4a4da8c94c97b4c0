"""Query terms for languages that omit spaces between words or attach particles to them.

Such text is matched by any of its character pairs. Purely grammatical pairs occur almost everywhere, so they are
dropped unless nothing else remains.
"""

import functools
import re
from collections.abc import Iterable, Sequence

from cortex.base.sensitive.lazy_pattern import compile_lazily

_UNSPACED = (
    "\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3040-\u30ff\u31f0-\u31ff\u3400-\u4dbf\u4e00-\u9fff"
    "\uac00-\ud7af\uf900-\ufaff\uff66-\uff9f\U00020000-\U0003ffff"
)
_RUN = compile_lazily(f"[{_UNSPACED}]+")
_HIRAGANA = compile_lazily("[\u3041-\u309f]+")
_HAN = compile_lazily("[\u3400-\u4dbf\u4e00-\u9fff\uf900-\ufaff\U00020000-\U0003ffff]")
# Matches a one-character Japanese or Korean word before a particle. Pairs would miss it if the particle differed.
_SHORT_WORD = compile_lazily(
    "(?:^|(?<=[ぁ-ゟ]))[^ぁ-ヿ何誰](?=[はがをにでへのとも])|^[^누뭐](?=(?:[은는이가을를의에로]|에서|으로)$)"
)

# Hiragana that usually appear between words rather than inside them.
_PARTICLES = frozenset("はがをにでへのともかやねよっ")
_GRAMMAR = frozenset(
    """
    です ます した して てい いる いた いま まし ませ せん ない なか たい から まで より など こと どこ いつ なに なん
    だれ どう これ それ あれ ここ そこ この その ある あり りま れる られ れた でき きる くだ ださ さい する すれ しま
    しょ ょう うか ろう たら なら なり えば いう いい くて くな さん たち

    什么 么时 时候 什麼 麼時 時候 怎么 怎麼 么样 哪里 哪裡 哪裏 哪个 哪個 哪些 哪儿 在哪 多少 多久 为什 為什 是什 有什
    请问 請問 如何 是否 可以 我们 我們 你们 你們 的是 是谁 是誰 何時 何処 何が 何を 何で 誰が 誰の 誰に

    니다 습니 입니 합니 됩니 나요 까요 어요 아요 해요 세요 에요 예요 인가 가요 있나 있습 있어 있는 있다 하는 하나 한다
    된다 되나 에서 에게 으로 부터 까지 무엇 무슨 언제 어디 디에 디서 어떻 떻게 어떤 어느 누가 누구 얼마 우리
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)
# Thai words are longer than two characters, so grammatical words are removed as whole words.
_THAI_GRAMMAR = compile_lazily(
    "อะไร|อย่างไร|ยังไง|เมื่อไหร่|เมื่อไร|เท่าไหร่|เท่าไร|ที่ไหน|แค่ไหน|ไหน|ทำไม|ใคร|หรือเปล่า|หรือไม่|หรือ|ไหม|บ้าง"
    "|ครับ|ค่ะ|ของ|และ|เป็น|อยู่|ได้|ต้อง|ควร|เรา|จะ"
)
# Matches two letters and the vowel and tone marks between them.
_MARKED_PAIR = compile_lazily(r"(?=(\w\W*\w))")


@functools.cache
def compile_patterns() -> tuple[re.Pattern[str], re.Pattern[str]]:
    """Return two patterns, for runs of unspaced text and for any run. They are cached, as compiling is slow."""
    return _RUN(), re.compile(f"[{_UNSPACED}]+|[^{_UNSPACED}]+")


def contains_any(text: str) -> bool:
    return not text.isascii() and not _is_plain_word(text) and _RUN().search(text) is not None


def _is_plain_word(text: str) -> bool:
    """Check whether all code points are below the ranges of unspaced languages. This avoids compiling a pattern."""
    return text.isalnum() and max(text) < _UNSPACED[0]


def find_runs(text: str) -> list[str]:
    return _RUN().findall(text) if contains_any(text) else []


def drop_thai_grammar(text: str) -> str:
    # A dash or an arrow must not make a hook compile the pattern. Thai consonants start with these bytes in UTF-8.
    if text.isascii() or b"\xe0\xb8" not in text.encode(errors="replace"):
        return text
    return _THAI_GRAMMAR().sub(" ", text)


def list_spaced_parts(words: Iterable[str]) -> list[str]:
    return [part for word in words for part in (_RUN().split(word) if contains_any(word) else [word]) if part]


def list_pairs(run: str) -> list[str]:
    return [run[i : i + 2] for i in range(len(run) - 1)]


def list_significant_pairs(runs: Sequence[str]) -> list[str]:
    """Return the character pairs and single characters to search for.

    Grammatical pairs, and single characters that cannot be words, are dropped unless nothing else remains.
    """
    significant = filter(is_significant, _split_runs(piece for run in runs for piece in _THAI_GRAMMAR().split(run)))
    short_words = [word for run in runs for word in _SHORT_WORD().findall(run)]
    return list(dict.fromkeys([*significant, *short_words] or _split_runs(runs)))


def _split_runs(runs: Iterable[str]) -> list[str]:
    return [part for run in runs for part in _MARKED_PAIR().findall(run) or filter(str.isalnum, run)]


def is_significant(part: str) -> bool:
    """Check whether a pair or single character carries meaning beyond grammar."""
    if len(part) == 1:
        return _HAN().match(part) is not None or "\uac00" <= part <= "\ud7af"
    if part in _GRAMMAR:
        return False
    return not (_HIRAGANA().fullmatch(part) and _PARTICLES.intersection(part))
