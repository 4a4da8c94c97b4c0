"""Keyword-based detection of queries that ask what was done, and of their subject. Supports eight languages."""

import re

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.memory.search.calendar_words import DAYS_AGO
from cortex.retrieval.index import full_text

# Only the start of a query is searched for phrases.
QUESTION_CHARS_MAX = 2_000

# Words that ask what was done. A false match costs little, since the best fact still comes first.
_DONE = frozenset(
    """
    added ago changed commit commits committed did done edited fixed happened merged moved previously recently
    refactored removed renamed session sessions touched worked wrote yesterday
    bearbeitet behoben geändert gearbeitet gemacht gestern getan hinzugefügt repariert sitzung sitzungen
    umbenannt zuletzt
    arreglamos ayer cambiamos cambió corregimos hicimos hiciste hizo sesión sesiones trabajamos
    avons changé corrigé fait modifié séance séances travaillé
    вчера делал делали изменили исправили работали сделал сделали сессии сессию сессия
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)
_DONE_UNSPACED = compile_lazily(
    "昨天|上次|做了|改了|修了|修改了|修复了|会话|昨日|前回|変更した|直した|修正した|セッション|어제|지난번|했|고쳤|세션"
)
# Words that do not name a subject.
_VAGUE = frozenset(
    """
    all any anything been chat conversation day did do doing earlier everything file files get got just last latest
    morning most night previous project recent so something stuff team thing things time today tonight up us week work
    working agent already ever far leave left off out recap show summarise summarize summary tell yet changes
    alles an arbeit das den der die du geschah habe haben heute hast ich in letzte letzten letzter letztes mal nach noch
    unserer war was wir woche wurde zu wo woran womit
    algo con de el en esta este hoy la lo los me por pasada pasado que qué semana trabajo última último vez hemos hecho
    a à aujourd ce cette de dernier dernière des du est et hier hui il j je la le les lors on qu que quoi semaine
    fois nous sur
    в за и мы на над о прошлой прошлый раз с что чем я последний последней
    """.split()  # noqa: SIM905 - as above
)
_VAGUE_UNSPACED = compile_lazily(
    "什么|什麼|哪些|我们|我們|今天|今日|何|[\u3041-\u309f]+|무엇을?|뭐|뭘|우리|오늘|어요|나요|습니까"
)
# These count only before "where" or "what". Alone they may be a subject: "what did we do about resume".
_CONTINUE = compile_lazily(
    r"\b(?:let.?s |please )?(?:continue|resume|pick up|carry on)(?= (?:from )?(?:where|what)\b)", re.IGNORECASE
)
_NON_SUBJECT_WORDS = _DONE | _VAGUE | DAYS_AGO.keys() | full_text.STOP_WORDS
# Matches "have we renewed", "who built" and "recent work". Also file names and commit hashes, as sessions list them.
_DONE_PHRASE = compile_lazily(
    r"\b(?:have|has|had|was|were|who|we|i|you)\b[^.?!]{0,60}"
    r"\b(?:\w{2,30}[^\We]ed|written|built|made|found|set up|left off|working on|doing)\b"
    r"|\b(?:last time|(?:recent|latest|earlier|previous) (?:work|changes)|haben wir|hast du|wer hat|wurden?|hemos)\b"
    r"|\w\w\.[a-z]{1,4}\b|\b(?=[a-f]*\d)[0-9a-f]{7,40}\b"
)
# The present tense asks about the current state: "when are sessions removed", "which files do we commit".
_PRESENT = compile_lazily(r"\W*(?:\w+ ){0,3}?(?:(is|are|does|do|should|can|must)|did|was|were|have|has)\b")
# Without other cues, these words are an ordinary subject and do not ask about saved sessions.
_AMBIGUOUS = frozenset({"commit", "commits", "session", "sessions", "sitzung", "sitzungen", "sesión", "sesiones"})


def asks_what_was_done(query: str) -> bool:
    text = query[:QUESTION_CHARS_MAX].lower()
    return not _DONE.isdisjoint(full_text.list_words(text)) or bool(
        _DONE_UNSPACED().search(text) or _DONE_PHRASE().search(text)
    )


def asks_only_for_sessions(query: str) -> bool:
    tense = _PRESENT().match(query[:QUESTION_CHARS_MAX].lower())
    return not (find_subject(query) or (tense and tense[1]) or _AMBIGUOUS.issuperset(full_text.list_words(query)))


def find_subject(query: str) -> list[str]:
    text = _VAGUE_UNSPACED().sub(" ", _DONE_UNSPACED().sub(" ", _CONTINUE().sub(" ", query)))
    words = (word for word in full_text.list_words(text) if word not in _NON_SUBJECT_WORDS)
    return [word for word in words if len(word) > 1 or word.isdigit()]
