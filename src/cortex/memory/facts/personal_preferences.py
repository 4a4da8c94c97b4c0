"""Detection of a user's lasting preferences and traits, which apply in every repository.

Detection relies on how the text starts, or on a scope such as "in all my projects". It supports English, German,
Spanish, French, Russian, Chinese, Japanese and Korean. Doubtful cases are rejected: showing one repository's fact
everywhere does more harm than confining a preference to one repository.
"""

import functools
import re
from typing import NamedTuple

from cortex.base.sensitive.lazy_pattern import compile_lazily

_TEXT_CHARS_MAX = 300


class _Language(NamedTuple):
    """Patterns for the start of a personal statement, and for words that tie it to a project, time or application."""

    first_words: tuple[str, ...]
    opening: str
    exclusions: str


_LANGUAGES = (
    _Language(
        ("i ", "i'm ", "my ", "the user", "user", "call me ", "prefers ", "personal"),
        r"(?:personally,? )?(?:i|(?:the )?user) (?:(?:really|strongly|generally|usually|much|always|personally) )?"
        r"(?:(?:prefer|favou?r)s? |(?:do(?:es)?(?:n't| not) )?(?:like|love|dislike|hate|enjoy)s? (?!(?:an?|the|how) )"
        r"|(?:speaks?|lives? in|works? as an?|goes by) |(?:(?<=always )|never )wants? "
        r"|wants? (?:\w+,? ){0,3}(?:answers|replies|explanations)\b|wants? to be (?:called|addressed|asked) )"
        r"|i (?:always|usually) (?:use|write|indent) |prefers |call me \w+\W*\Z"
        r"|(?:i am|i'm|(?:the )?user is) (?:allergic to|(?:an? )?(?:vegan|vegetarian)|(?:red-green )?colou?r.?blind"
        r"|left.handed|dyslexic|based in|fluent in|a native|an? (?:[\w-]+ ){0,3}(?:developer|engineer|scientist))\b"
        r"|(?:my|(?:the )?user's) (?:(?:favou?rite|preferred) [\w ]{1,30}?|name|time ?zone|pronouns|native language)"
        r" (?:is|are) (?!(?:\w{3,}ed|not|an?|in|the|set|sent|shown|kept|read|taken|optional|unique|null|empty)\b)"
        r"|(?:user|personal) preference: ",
        r"\b(?:th(?:is|ese)|here|our|we|your|today|tonight|now|currently|repo|repository|project|codebase|option"
        r"|(?:for|in|on|of) the (?!morning|evening|terminal|command line)|posts?|by (?:click|tapp|press)ing|table"
        r"|(?:like|love|hate|prefer(?!s? that \w+ \w))s? (?:that|those|what|you\W*\Z|it(?! when)|are|is)"
        r"|lives? in \w+[._]\w+|for (?!all|any|every|indent|cod(?:e|ing)|edit|commit|scripts|strings|python|new)\w+"
        r"|the (?:first|second|third|former|latter|new|old|other))\b",
    ),
    _Language(
        ("ich ", "mein", "der ", "die ", "nutzer", "benutzer"),
        r"(?:ich|(?:der |die )?(?:(?:be)?nutzer(?:in)?|user)) (?:bevorzug[et] |(?:mag|lieb[et]|hass[et]) (?!d\w\w\b)"
        r"|\w+ (?:lieber|am liebsten) |hei(?:ß|ss)[et] |wohn[et] in |(?:bin|ist) (?:allergisch|farbenblind|vega|veget)"
        r"|möchte (?:immer|stets|nie|\w+ antworten)\b)|meine? (?:name|muttersprache|zeitzone|lieblings\w+) ist ",
        r"\b(?:dies\w*|hier|unser\w*|wir|dein\w*|heute|jetzt|gerade|projekt|repo\w*|variante|option|beitrag"
        r"|für d\w\w)\b",
    ),
    _Language(
        ("yo ", "prefiero ", "me ", "no me ", "odio ", "soy ", "vivo ", "mi ", "el usuario", "la usuaria", "al ", "a "),
        r"(?:yo )?(?:prefiero|odio|me llamo|vivo en) |(?:el usuario|la usuaria) (?:prefiere|odia|vive en) "
        r"|(?:(?:a mí )?(?:no )?me|(?:al usuario|a la usuaria) (?:no )?le) (?:gusta|encanta)n? (?!una? )"
        r"|(?:soy|el usuario es|la usuaria es) (?:alérgic|vegetarian|vegan|daltónic|zurd)"
        r"|mi (?:nombre|lengua materna|zona horaria|\w+ (?:favorit|preferid)[oa]) es ",
        r"\b(?:est?[aeo]s?|aquí|nuestr\w+|tus?|hoy|ahora|proyecto|repo\w*|opción|idea|para (?:el|la))\b",
    ),
    _Language(
        ("je ", "j'", "l'utilisat", "mon ", "ma "),
        r"(?:je |j'|l'utilisat(?:eur|rice) )(?:préfère |(?:aime|adore|déteste|n'aime pas) (?!une? )|m'appelle |habite "
        r"|(?:suis|est) (?:allergique|végétarien|végan|daltonien|gauch))"
        r"|m(?:on|a) (?:nom|prénom|langue maternelle|fuseau horaire|\w+ préférée?) est ",
        r"\b(?:ce|cet|cette|ces|ça|ici|notre|nos|nous|ta|votre|aujourd'hui|maintenant|projet|dépôt|option|idée"
        r"|pour l[ea]?)\b",
    ),
    _Language(
        ("я ", "мне ", "меня ", "у меня ", "мой ", "моя ", "пользовател", "предпочитаю "),
        r"(?:я )?(?:всегда |обычно )?предпочитаю |я (?:(?:не )?люблю|ненавижу|живу в|вегетариан\w+|дальтоник|левша)\b"
        r"|пользователь (?:предпочитает|(?:не )?любит|ненавидит|жив[её]т в)\b|(?:мне|пользователю) (?:не )?нрав[ия]тся"
        r"|меня зовут |у меня аллергия|мо[йя] (?:любим\w+|родной язык|часовой пояс)",
        r"\b(?:эт\w{1,3}|здесь|тут|наш\w{0,3}|мы|тво\w{1,3}|тебя|сегодня|сейчас|проект[аеу]?|репозитори[ийя]|вариант"
        r"|идея|пост)\b",
    ),
    _Language(
        ("我", "用户", "用戶", "使用者"),
        r"(?:我|用[户戶]|使用者)(?:个人|個人|一般|通常|总是|比较|比較|更|很|最|不太?){0,2}"
        r"(?:(?:喜[欢歡]|偏好|偏[爱愛]|[讨討][厌厭]|习惯|習慣)(?![的表]|[设設]|[保存]|数据)|[对對].{1,10}[过過]敏|住在)"
        r"|我的(?:名字|母[语語]|时区|時區)是",
        r"[这這那吗嗎]|我[们們]|你的|今天|[现現]在|[项項]目|專案|仓库|倉庫|方案|帖子|点击|商品",
    ),
    _Language(
        ("私", "わたし", "僕", "俺", "ユーザ"),
        r"(?:私|わたし|僕|俺|ユーザー?)は.{1,60}(?:が(?:大?好き|嫌い|好み)(?:です|だ)?|を好(?:む|みます|んでいる|まない)"
        r"|アレルギー(?:です|があ(?:る|ります))|に住んでい(?:る|ます))(?:。|\Z)|私の(?:名前|母語|タイムゾーン)は",
        r"[こそ][のれこ]|あなた|今[日回は]|プロジェクト|リポジトリ|案|投稿",
    ),
    _Language(
        ("나는", "저는", "난 ", "사용자는", "제 ", "내 "),
        r"(?:나는|저는|난|사용자는) .{1,60}(?:(?:선호|좋아|싫어)(?:한다|합니다|해요?|함)|알레르기가 있\w+)(?:\.|\Z)"
        r"|[제내] (?:이름은|모국어는|시간대는)",
        r"\b[이그] |이것|그것|여기|우리|오늘|지금|이번|프로젝트|저장소|게시물",
    ),
)
# Excluded in every language: questions, multi-line texts, paths, source files and ticket numbers.
_EXCLUSIONS = r"[?？\n]|\w/[\w-]*[/.]\w|\b(?:src|tests?|docs|lib)/|\w\.(?:py|tsx?|go|rs|java|toml|ya?ml|json)\b|#\d"
# It must end the noun phrase, unlike "every repository method" and "all projects of this monorepo".
_PROJECTS = (
    r"(?:(?:projects|repos|repositories|codebases)\b(?! (?:of|in|under|inside|that|which|with|where)\b)"
    r"|(?:project|repo|repository|codebase)(?=[,:;.!]|$| (?:i|you|use|always|never|from now on)\b))"
)
_IN_ALL = r"(?<!not )\b(?:in|for|across|to) (?:all|every|any|each)(?: one)?(?: of)?"
_OWN_PROJECTS = compile_lazily(
    rf"(?i){_IN_ALL} (?:my|the user['’]s) {_PROJECTS}|in allen meinen projekten|en todos mis proyectos"
    r"|dans tous mes projets|во всех моих проектах"
    r"|我的?所有的?(?:[项項]目|專案)|私の(?:すべて|全て)のプロジェクト|[제내] 모든 프로젝트"
)
_ALL_PROJECTS = compile_lazily(rf"(?i){_IN_ALL} (?:(?:my|our|future|other) )*{_PROJECTS}")


def is_for_all_projects(rule: str) -> bool:
    """Check whether a user's own rule says that it applies everywhere. In an agent's fact, that could be the team's."""
    return bool(_ALL_PROJECTS().search(rule) or _OWN_PROJECTS().search(rule))


def is_about_person(text: str) -> bool:
    """Check whether a text states a lasting preference or trait of the user, such as "I prefer short answers".

    Repository rules, statements about an application's users and dialogue turns ("Ana: I like tea") do not count.
    """
    if len(text) > _TEXT_CHARS_MAX:
        return False
    lowered = text.strip().lower().replace("’", "'")
    for language in _LANGUAGES:
        if lowered.startswith(language.first_words):
            opening, exclusions = _compile_patterns(language)
            if opening.match(lowered) and not exclusions.search(lowered):
                return True
    return _OWN_PROJECTS().search(text) is not None


@functools.cache
def _compile_patterns(language: _Language) -> tuple[re.Pattern[str], re.Pattern[str]]:
    return re.compile(language.opening), re.compile(f"{language.exclusions}|{_EXCLUSIONS}")
