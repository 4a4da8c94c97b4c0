"""The words for "password" and "API key", and those that introduce their values, in lowercase, in many languages.

The languages are Arabic, Bengali, Chinese, Dutch, English, French, German, Hindi, Indonesian, Italian, Japanese,
Korean, Persian, Polish, Portuguese, Russian, Spanish, Thai, Turkish, Urdu and Vietnamese.
"""


def _split_words(text: str) -> tuple[str, ...]:
    return tuple(word.replace("_", " ") for word in text.split())


# Every word for "password" contains one of these stems. A substring search is much faster than a pattern.
ASCII_STEMS = _split_words("pass pw contrase clave senha kennw wachtw haslo sifre parola sandi mdp")
_UNSPACED_NAMES = _split_words("密码 密碼 口令 パスワード パスフレーズ 暗証番号 비밀번호 비번 패스워드 암호 รหัสผ่าน")
OTHER_STEMS = (
    *_UNSPACED_NAMES,
    *_split_words("парол hasł şifre khẩu पासवर्ड कूटशब्द পাসও مرور السر ورڈ رمز پسورد گذرواژه"),
)

NAMES = (
    r"(?=[pkwmcshşп])(?:pass(?:word(?:nya|'s)?|wort|wd|phrase|code)|kennwort|wachtwoord"
    r"|(?<![^\W_])(?:pwd?|pass|mdp|mot de passe|contrase[ñn]a|clave(?: de acceso)?|senha|palavra-passe|has[łl](?:o|em)"
    r"|[şs]ifre(?:si|m|miz|niz)?|parola(?: d'ordine|s[ıi]|m)?"
    r"|(?:kata )?sandi(?:nya)?|mật khẩu|парол(?:ь|ем)))(?![a-z0-9а-я_])"
    r"|पासवर्ड|कूटशब्द|পাসও\S{1,3}র্ড(?:টি)?|كلم[ةه] (?:المرور|مرور|السر)|پاس ?ورڈ|رمز ?عبور|پسورد|گذرواژه"
    rf"|(?:{'|'.join(_UNSPACED_NAMES)})(?![화学學])"
)
# These words also have other meanings: tests "pass", and a table has a "clave" (key).
AMBIGUOUS_NAMES = frozenset({"pass", "clave", "parola", "sandi", "pwd"})
# Next to one of these words, an ambiguous name does mean a password: "la clave del wifi".
PROTECTED_THINGS = frozenset(_split_words("wifi wi-fi router admin administrador root servidor server usuario vpn"))

# The words for "token" and "secret key", and those for "key", which is a label only beside "API" or "secret".
_TOKEN_NAMES = _split_words(
    "token secret jeton токен 密钥 密鑰 秘钥 金鑰 令牌 トークン 토큰 โทเค็น टोकन টোকেন توكن توکن ٹوکن"
)
_KEY_NAMES = _split_words(
    "key schlüssel sleutel clave clé chave chiave klucz anahtar kunci khóa ключ キー 키 คีย์ कुंजी مفتاح کلید"
)
_KEY_KINDS = "api|secr[eè]t|segret|geheim|zugangs|acc[eè]s|секретн|доступ|シークレット|アクセス|비밀|액세스"
KEY_STEMS = (*_TOKEN_NAMES, *_KEY_NAMES)
KEY_LABELS = (
    rf"(?:{_KEY_KINDS})\w{{0,2}}[ -]?(?:{'|'.join(_KEY_NAMES)})"
    rf"|(?:{'|'.join(_KEY_NAMES)}) (?:d[aei] |d['’])?(?:{_KEY_KINDS})|{'|'.join(_TOKEN_NAMES)}"
)

# Words between "password" and its value, such as "is" and "changed to".
TRANSLATED_LINKS = _split_words("""
    – — is to ist lautet war jetzt wurde auf es era ahora será est était c'est é è agora
    это теперь adalah yaitu menjadi jest là هي هو है হল হলো হচ্ছে
    """)
LINKS = frozenset((*TRANSLATED_LINKS, *_split_words(": ： = - -> => → was now be remains still changed set has been")))
UNSPACED_LINKS = (
    r"(?:已经?|现在|默认|就|都|还)?(?:是|(?:修?改|更改|设置?|設定?|重置|换)?[为為成]了?)|[はをが는은를가]|คือ"
)
# Words such as "of" and "for", which introduce the password's owner.
OWNER_WORDS = frozenset(
    _split_words("""
    of for on at to für fürs von vom des der zum zur de del para du pour do da di della per van voor dla от для к
    untuk của cho
    """)
)
# Words that introduce a place, a tool or an account.
PLACE_WORDS = OWNER_WORDS | frozenset(
    _split_words("""
    in with by via from under using see user the a an im mit bei en con dans avec sur em no na com в на с из через
    w z met op في على در
    """)
)
# The verbs that end a clause in verb-final languages.
CLOSING_VERBS = _split_words("است ہے है です 입니다")

ACCOUNT_WORDS = (
    r"user(?: ?name)?|login|account|benutzer(?:name)?|nutzer|usu[aá]rio|utilisateur|utente|логин|用户名|账号"
)
AS_WORDS = r"as|is|als|como|comme"
AND_WORDS = r"and|with|und|mit|y|con|et|avec|e|com|и"

# Words that make the sentence about something else, as in "the password column is …".
TOPIC_WORDS = frozenset(
    _split_words("""
    field column table form page endpoint service module manager policy rule rotation bug leak ticket login validation
    algorithm hashing hasher length timeout
    """)
)

# Common passwords that are never used as adjectives. Other plain words could be descriptions, as in "the password is
# awkward".
FAVOURITE_PASSWORDS = frozenset(
    _split_words("""
    swordfish letmein opensesame sesame abracadabra iloveyou trustnoone correcthorse correcthorsebatterystaple
    qwerty qwertz azerty qwertyuiop asdfgh asdfghjkl zxcvbn zxcvbnm dragon monkey sunshine princess football baseball
    superman batman starwars pokemon butterfly chocolate banana pineapple raspberry
    """)
)

# Words that often follow "password" and are not passwords.
ORDINARY_WORDS = frozenset(
    _split_words("""
    empty blank none null true false optional mandatory invalid incorrect wrong correct valid hidden unknown unset weak
    strong secure insecure below above again reset resets recovery change changes field fields prompt policy login
    manager hash hashes given shown instead there default string value random please later first today expiry expires
    fails works support input check checks admin test short long unavailable
    """)
)

# The public defaults of development containers. A project's notes often name them.
DEFAULT_PASSWORDS = frozenset(_split_words("postgres mysql root guest minioadmin neo4j redis testing dummy"))

# Words that describe a password field in a schema or a type annotation.
TYPE_NAMES = frozenset(_split_words("text bytes boolean number varchar undefined required hashed encrypted bcrypt"))
