"""The vocabulary of time phrases. Month names, "today" and "yesterday" are listed in several languages."""

# English, German, Spanish, French, Russian.
_MONTH_NAMES = (
    "january januar enero janvier январе января",  # codespell:ignore
    "february februar febrero février феврале февраля",  # codespell:ignore
    "march märz marzo mars марте марта",
    "april abril avril апреле апреля",
    "may mai mayo мае мая",
    "june juni junio juin июне июня",  # codespell:ignore
    "july juli julio juillet июле июля",  # codespell:ignore
    "august agosto août августе августа",
    "september septiembre septembre сентябре сентября",
    "october oktober octubre octobre октябре октября",  # codespell:ignore
    "november noviembre novembre ноябре ноября",
    "december dezember diciembre décembre декабре декабря",  # codespell:ignore
)
ENGLISH_MONTHS = tuple(names.split()[0] for names in _MONTH_NAMES)
_SHORT_MONTHS = {name[:3]: number for number, name in enumerate(ENGLISH_MONTHS, 1)} | {"sept": 9}
MONTH_NUMBERS = {name: number for number, names in enumerate(_MONTH_NAMES, 1) for name in names.split()} | _SHORT_MONTHS
# Month names that are also personal names, verbs or abbreviations.
AMBIGUOUS_MONTHS = frozenset({"march", "april", "june", "august", "mars", "mayo", "julio", "марта", *_SHORT_MONTHS})

WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
SHORT_WEEKDAYS = {name[:3]: number for number, name in enumerate(WEEKDAYS)} | {"tues": 1, "thur": 3, "thurs": 3}
# The first month of each season in the northern hemisphere.
SEASONS = {"spring": 3, "summer": 6, "autumn": 9, "fall": 9, "winter": 12}
PARTS_OF_DAY = frozenset({"morning", "afternoon", "evening", "night"})

DAYS_AGO = {
    **dict.fromkeys(("today", "tonight", "heute", "hoy", "aujourd'hui", "сегодня", "今天", "今日", "오늘"), 0),
    **dict.fromkeys(("yesterday", "gestern", "ayer", "вчера", "昨天", "昨日", "어제"), 1),
    **dict.fromkeys(("vorgestern", "anteayer", "позавчера"), 2),
}

_NUMBER_NAMES = "one two three four five six seven eight nine ten eleven twelve thirteen fourteen fifteen"
NUMBERS = {name: number for number, name in enumerate(_NUMBER_NAMES.split(), 1)} | {"twenty": 20, "thirty": 30}
_ORDINAL_NAMES = "first second third fourth fifth sixth seventh eighth ninth tenth eleventh twelfth"
ORDINALS = {name: number for number, name in enumerate(_ORDINAL_NAMES.split(), 1)}
# The minimum and maximum that a vague count can mean.
VAGUE_COUNTS = {"couple": (1, 3), "few": (2, 5), "several": (2, 7)}

UNITS = {
    plural: unit
    for unit in ("minute", "hour", "day", "week", "fortnight", "month", "quarter", "year")
    for plural in (unit, f"{unit}s")
} | {"h": "hour", "hrs": "hour", "d": "day", "w": "week"}

# After one of these, a month or a year is a time: "in May", "since 2024".
PREPOSITIONS = frozenset(
    {"in", "on", "during", "from", "of", "over", "within", "throughout", "around", "im", "am", "en", "le", "el", "в"}
)
# If one of these words follows, "the 12th" is a date. Otherwise it may be an ordinal, as in "the 12th try".
FUNCTION_WORDS = frozenset(
    {"about", "regarding", "and", "or", "to", "for", "in", "on", "at", "with", "we", "i", "what", "when", "did", "was"}
)
