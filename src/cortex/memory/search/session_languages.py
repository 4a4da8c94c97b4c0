"""The subject of a query, by keywords in eight languages. "What did we do last time" has none to rank by."""

import re

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.memory.index import full_text
from cortex.memory.search.calendar_words import DAYS_AGO

# Words that ask about the past.
_DONE = frozenset(
    """
    ago been changed did done earlier happened have last latest left previous previously recent recently was were
    worked yesterday
    bearbeitet behoben geändert gearbeitet gemacht gestern getan hinzugefügt letzte letzten repariert umbenannt zuletzt
    arreglamos ayer cambiamos cambió corregimos hemos hicimos hiciste hizo trabajamos última
    avons changé corrigé dernière fait modifié travaillé
    вчера делал делали изменили исправили последней прошлой работали сделал сделали
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)
_DONE_UNSPACED = compile_lazily(
    "昨天|上次|做了|改了|修了|修改了|修复了|会话|昨日|前回|変更した|直した|修正した|セッション|어제|지난번|했|고쳤|세션"
)
# Words that do not name a subject.
_VAGUE = frozenset(
    """
    added commit commits committed edited fixed merged moved refactored removed renamed session sessions touched wrote
    all any anything chat conversation day doing everything file files get got just morning most night project
    something stuff team thing things time today tonight up us week work working agent already ever far leave off out
    recap show summarise summarize summary tell yet changes
    alles arbeit das den der die du geschah habe haben heute hast ich letzter letztes mal nach noch sitzung sitzungen
    unserer war wir woche wurde zu wo woran womit
    algo con de el en esta este hoy la lo los por pasada pasado que qué semana sesión sesiones trabajo último vez hecho
    à aujourd ce cette dernier des est et hier hui il j je le les lors qu quoi séance séances semaine fois nous sur
    в за и мы на над о прошлый раз с что чем я последний сессии сессию сессия
    """.split()  # noqa: SIM905 - as above
)
_VAGUE_UNSPACED = compile_lazily(
    "什么|什麼|哪些|我们|我們|今天|今日|何|[\u3041-\u309f]+|무엇을?|뭐|뭘|우리|오늘|어요|나요|습니까"
)
# These count only at the start. Elsewhere they may be a subject: "what did we do about resume".
_CONTINUE = compile_lazily(r"^\W*(?:let.?s |please )?(?:continue|resume|pick up|carry on)\b", re.IGNORECASE)
_NON_SUBJECT_WORDS = _DONE | _VAGUE | DAYS_AGO.keys() | full_text.STOP_WORDS


def asks_what_was_done(query: str) -> bool:
    has_word = not _DONE.isdisjoint(full_text.list_words(query))
    return has_word or bool(_DONE_UNSPACED().search(query) or _CONTINUE().match(query))


def find_subject(query: str) -> list[str]:
    text = _VAGUE_UNSPACED().sub(" ", _DONE_UNSPACED().sub(" ", _CONTINUE().sub(" ", query)))
    words = (word for word in full_text.list_words(text) if word not in _NON_SUBJECT_WORDS)
    return [word for word in words if len(word) > 1 or word.isdigit()]
