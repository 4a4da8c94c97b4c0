"""Detection, stop words and word endings for languages other than English.

The index stems words by English rules only. A word in another language is therefore also searched as a prefix, without
its ending. That finds its inflections and compounds without any change to the index.
"""

from collections.abc import Collection

from msgspec import Struct

# A shorter prefix would match many unrelated words.
STEM_CHARS_MIN = 4


class Language(Struct, frozen=True):
    """A language's distinctive letters, its stop words, and its endings, longest first."""

    letters: frozenset[str]
    stop_words: frozenset[str]
    endings: tuple[str, ...]

    def strip_ending(self, word: str) -> str | None:
        """Return the stem of a lowercase word, or None for a short word, a number or an identifier."""
        if len(word) < STEM_CHARS_MIN or not word.isalpha():
            return None
        stems = (word.removesuffix(ending) for ending in self.endings if word.endswith(ending))
        return next((stem for stem in stems if len(stem) >= STEM_CHARS_MIN), word)


def _define(letters: str, stop_words: str, endings: str) -> Language:
    longest_first = tuple(sorted(endings.split(), key=len, reverse=True))
    return Language(frozenset(letters), frozenset(stop_words.split()), longest_first)


GERMAN = _define(
    "äöüß",
    """
    aber als am an auch auf aus bei beim bin bis da darf das dass dem den denn der des die diese diesem diesen dieser
    dieses du durch dürfen ein eine einem einen einer eines er es für gibt habe haben hat hatte ich ihr ihre im in ins
    ist kann kein keine können man mein meine meinem meinen mich mir mit muss müssen nach nicht noch nur ob oder sein
    seine sich sie sind so soll sollen um und uns unser unsere unseren viel viele vielen vom von vor wann war waren
    warum was welche welchem welchen welcher welches wem wen wenn wer werden wie wieso wir wird wo wofür woher wohin
    womit wurde wurden zu zum zur über
    """,
    "e em en er ern es et n s st t te ten ung ungen",
)
SPANISH = _define(
    "ñáíóú",
    """
    a al como con cual cuando cuál cuáles cuándo cuánta cuántas cuánto cuántos cómo de debe debo del desde donde dónde
    el en es esa ese eso esta este esto está están fue ha han hasta hay la las le les lo los me mi mis más no nos
    nuestra nuestro o para pero podemos por porque puede pueden puedo que quien quién quiénes qué se ser si sobre son su
    sus tenemos tengo tiene tienen un una unas unos y ya yo
    """,
    """
    a aba aban aciones ación ada adas ado ados amos an ando ar aron as ciones ción e emos en er es ida idas ido idos
    iendo ieron imos ir ió mente o os s ó
    """,
)
FRENCH = _define(
    "àâçèéêëîïôûœ",
    """
    a ai au aux avec avons c ce ces cet cette combien comment d dans de des dois doit doivent du elle elles en est et
    faut il ils j je l la le les leur leurs m ma mais me mes mon n ne nos notre nous on ont ou où par pas peut peuvent
    pour pourquoi puis qu quand que quel quelle quelles quels qui quoi s sa se ses si son sont sur t un une vous y à
    étaient était été être
    """,
    "aient ait al ant ation ations aux e ement ements ent er es ez ir is it ons s x é ée ées és",
)
PORTUGUESE = _define(
    "ãõçáéêíóú",
    """
    a ao aos as com como da das de deve do dos e em essa esse esta este está estão eu foi há isso mais mas meu minha na
    nas no nos nossa nosso não o onde os ou para pela pelo pode por porque posso quais qual quando quantas quanto
    quantos que quem se ser seu sua são tem temos um uma à é
    """,
    "a ada adas ado ados am amos ando ar as ação ações e em emos er es ida idas ido idos imos ir mente o os ou s"
    " ão ões",
)
ITALIAN = _define(
    "àèéìòù",
    """
    a abbiamo ai al alla alle che chi ci come con cosa da dal dalla degli dei del dell della delle deve devo di dove e
    gli ha hanno ho i il in l la le lo ma mi nel nella non o ogni per perché posso può qual quale quali quando quanti
    quanto questa questo se si sono su sul sulla un una uno vengono viene è
    """,
    "a ano are ata ate ati ato azione azioni e ere i iamo ire ita ite iti ito mente o ono",
)
DUTCH = _define(
    "",
    """
    aan als bij dat de deze die dit door een en er geen hebben heeft het hoe hoeveel ik in is je kan kunnen maar mag met
    mijn moet moeten naar niet of om ons onze op te uit van voor waar waarom wanneer was wat we welk welke werd wie wij
    worden wordt zijn
    """,
    "de den e en ing ingen s t te ten",
)
RUSSIAN = _define(
    "",
    """
    а бы был была были было быть в во вы где да для до его если есть ещё её же за зачем и из или их к как какая какие
    каким каких какого какое какой каком какую кем ко когда кого кому кто куда ли мне мой можно мы на надо нам нас наш
    наша наши не нет но нужно о об он она они от откуда по под почему при про с сколько со так то у уже чего чем через
    что чтобы чём эта эти это этот я
    """,
    """
    а ает ается аем ал ала али ам ами ание ании ания ать аться ах ают аются ая е ев его ее ей ем ему ение ении ений
    ению ения ет ется и ие ии ий ил ила или им ими ит ится ить иться их ию ия й о ов овать ого ое ой ом ому у ует уется
    уем ут уют уются ую ы ые ый ым ыми ых ь ью ю я яем яет яется ям ями ят ятся ять ях яют яются яя ём ёт ётся
    """,
)
_LATIN = (GERMAN, SPANISH, FRENCH, PORTUGUESE, ITALIAN, DUTCH)
_LATIN_STOP_WORDS = frozenset().union(*(language.stop_words for language in _LATIN))
# These stop words also occur in English as words, names or abbreviations, so they are only weak evidence.
_AMBIGUOUS = frozenset(
    """
    al am au aux c ce chi come comment con d da dal de del dell den der des di die door dos dove du e el em en er es est
    et ha han hat hay ho im ins j l la las le lo los m ma mag met mi mis mit mon n na nas ne o om op ou par per pour s
    sa se ser ses si son su t te um un van von war wat y ya yo
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)
# These are common in technical English, so they never count as evidence: "eu-west-1", "per ci run".
_TECHNICAL = frozenset({"ai", "bin", "cet", "ci", "com", "dat", "eu", "man", "non", "os"})
_CYRILLIC = range(0x400, 0x500)


def find_acronyms(words: Collection[str]) -> set[str]:
    """Return the all-capital words, lowercased. Acronyms such as "MIT" and "SES" must not count as stop words."""
    return {word.lower() for word in words if len(word) > 1 and word.isupper()}


def detect_latin(words: Collection[str], english: frozenset[str]) -> Language | None:
    """Return the language of words in the Latin alphabet, or None if it is English or unclear.

    The language must have more evidence than English. `english` holds the English stop words.
    """
    distinct = set(map(str.lower, words)) - _TECHNICAL
    if (distinct & _LATIN_STOP_WORDS) <= english and all(map(str.isascii, words)):
        return None  # fast path: storing a fact runs this for each similar fact
    distinct -= find_acronyms(words)
    # Capitalised words with accents may be names, which also occur in English text.
    accented = [word for word in words if word.islower() and not word.isascii()]
    best = None
    best_evidence = 0.0
    for language in _LATIN:
        own = (distinct & language.stop_words) - english
        sure = len(own - _AMBIGUOUS) + any(not language.letters.isdisjoint(word) for word in accented)
        evidence = sure + sum(len(word) > 1 for word in own & _AMBIGUOUS) / 2
        if evidence >= 1 and evidence > max(best_evidence, len((distinct & english) - language.stop_words)):
            best = language
            best_evidence = evidence
    return best


def find_stem(word: str, latin: Language | None) -> str | None:
    """Return a word's stem for prefix lookup. `latin` is the language of the text's Latin-script words."""
    language = RUSSIAN if word and ord(word[0]) in _CYRILLIC else latin
    return None if language is None else language.strip_ending(word)
