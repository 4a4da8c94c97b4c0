"""Word lists for the judge's guesses. Only negations, weekdays and function words cover other languages."""


def _split_words(text: str) -> frozenset[str]:
    return frozenset(text.split())


def _map_to_first(groups: str) -> dict[str, str]:
    return {word: words[0] for words in map(str.split, groups.split(",")) for word in words}


ARTICLES = _split_words("a an the")
PREPOSITIONS = _split_words("in on at to from for with by of after before during under over via into within as")
AUXILIARIES = _split_words("is are am was were be been get gets do does must should can may will shall has have")

NUMBERS = _map_to_first("""
    0 zero, 1 one, 2 two, 3 three, 4 four, 5 five, 6 six, 7 seven, 8 eight, 9 nine, 10 ten, 11 eleven, 12 twelve,
    14 fourteen, 15 fifteen, 20 twenty, 30 thirty, 40 forty, 50 fifty, 60 sixty, 90 ninety,
    1st first, 3rd third, 4th fourth, 5th fifth, 10th tenth
""")

# Words and phrases that are interchangeable without a change of meaning.
SPELLINGS = _map_to_first("""
    every each, database db, postgresql postgres, kubernetes k8s, repository repo, documentation docs, folder directory,
    configuration config, application app, maximum max, minimum min, color colour, behavior behaviour, email e-mail
""")
PHRASES = {
    ("has", "to"): "must", ("have", "to"): "must", ("every", "day"): "daily", ("every", "night"): "nightly",
    ("every", "week"): "weekly", ("every", "month"): "monthly", ("every", "hour"): "hourly", ("by", "hand"): "manually",
    ("prior", "to"): "before", ("located", "in"): "in", ("pull", "request"): "pr", ("pull", "requests"): "prs",
}  # fmt: skip

_IRREGULAR_PARTICIPLES = {
    "run": "run", "build": "built", "send": "sent", "keep": "kept", "write": "written", "hold": "held", "make": "made",
    "begin": "begun", "go": "gone", "show": "shown", "take": "taken", "speak": "spoken", "set": "set", "reset": "reset",
    "rebuild": "rebuilt", "read": "read", "tag": "tagged", "log": "logged", "commit": "committed", "ship": "shipped",
    "prefer": "preferred", "pay": "paid", "lead": "led", "stop": "stopped", "pin": "pinned",
}  # fmt: skip
_REGULAR_VERBS = _split_words("""
    use need require store save start end own review approve sign deploy release publish delete remove create generate
    check validate verify manage maintain handle call retry clear listen live expire open close last like love hate want
    support accept allow contain include depend return serve host process parse render load import export update merge
    push edit format indent test trigger encrypt monitor report receive provide work restart rotate copy cost default
""")


def _add_ending(verb: str, ending: str) -> str:
    if verb.endswith("y") and verb[-2] not in "aeou":
        return f"{verb[:-1]}ie{ending}"
    needs_e = verb.endswith(("s", "sh", "ch", "o")) if ending == "s" else not verb.endswith("e")
    return verb + "e" * needs_e + ending


PARTICIPLES = {_add_ending(verb, "d"): verb for verb in _REGULAR_VERBS} | {
    participle: verb for verb, participle in _IRREGULAR_PARTICIPLES.items()
}
PRESENT_FORMS = {form: verb for verb in PARTICIPLES.values() for form in (verb, _add_ending(verb, "s"))}

# Words that are similar but not equal.
CLOSE_WORDS = _map_to_first("""
    need require, store keep save persist, start begin, delete remove purge, prefer like love favor,
    short brief concise, answer reply response, maximum limit most, deploy deployment, night nightly,
    production prod, development dev,
    create generate produce, check verify validate, quick fast, big large, error failure, pr prs
""")
FILLERS = _split_words("""
    use uses used using always all each every any also just currently out up it its our we you your their
    there that this and of
    der die das den dem ein eine ist sind wird werden im auf um el la los las un una es son se de del en le les une est
    sont du des ne n l d s в на по
""")
NEGATIONS = _split_words("""
    not no never none nor neither nothing nobody without forbidden prohibited banned avoid nicht kein keine keinen nie
    niemals nunca pas jamais não не нет никогда нельзя 不 没 沒 안 않
""")
# Verbs that allow many objects at once: "supports CSV" does not contradict "supports JSON".
MANY_VALUED_VERBS = _split_words("""
    like love hate speak support accept contain include depend call import export provide review own maintain handle
    has have can may was were see
""")
# These verbs allow one version or database, but any number of names: "needs Docker" and "needs Java".
MANY_NAMED_VERBS = _split_words("need use uses ask")
# The words in each group are mutually exclusive.
EXCLUSIVE_WORDS = _map_to_first("""
    monday tuesday wednesday thursday friday saturday sunday,
    montag dienstag mittwoch donnerstag freitag samstag sonntag,
    lunes martes miércoles jueves viernes sábado domingo, lundi mardi mercredi jeudi vendredi samedi dimanche,
    january february march april june july august september october november december,
    ms millisecond second minute hour day week month year, hourly daily weekly monthly quarterly yearly, kb mb gb tb,
    enabled disabled, true false, public private, before after, short long detailed, main master trunk,
    mandatory optional, manually automatically, synchronous asynchronous, ascending descending, dark light,
    uppercase lowercase, single double, mutable immutable, cents euros dollars
""")
UNIT_GROUPS = frozenset({"ms", "kb", "cents"})
# Statements that differ in one of these words are about different things.
SCOPE_WORDS = _split_words("""
    production staging development local linux windows macos android ios minimum maximum frontend backend mobile desktop
""")
OPPOSED_FUNCTION_WORDS = tuple(
    map(_split_words, ("to from", "over under", "is was", "are were", "must may", "must can"))
)
FOREIGN_AUXILIARIES = _split_words("ist sind wird werden es son est sont 是 は 는 은")
GERMAN_WORDS = _split_words("der das dem ein eine ist sind wird werden und auf im")
