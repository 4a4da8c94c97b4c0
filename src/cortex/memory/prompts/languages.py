"""Words that say little about a prompt's subject. Word frequencies cannot identify them in a small database."""

from cortex.memory.index import full_text
from cortex.memory.index.languages import DUTCH, FRENCH, GERMAN, ITALIAN, PORTUGUESE, RUSSIAN, SPANISH


def _split(text: str) -> frozenset[str]:
    return frozenset(text.split())


# Function words and small talk, which are never matched.
ENGLISH_GRAMMAR = full_text.STOP_WORDS | _split("""
    after again ahead all already also always am another any anything aren because before being between both cannot
    continue couldn didn doesn doing don done down each either else even ever every everything fine go goes going good
    great he hello her here hey hi him his instead isn just let lets ll many may maybe might more most much must never
    nice nope nothing now off ok okay once one ones only other out over perfect please proceed re really same shall she
    shouldn since some something sorry still such sure than thank thanks through too under until up us ve very via wasn
    well while without won yeah yep yes yet
""")

# Function words and small talk in other languages.
_LANGUAGES = (GERMAN, SPANISH, FRENCH, ITALIAN, PORTUGUESE, DUTCH, RUSSIAN)
OTHER_GRAMMAR = _split("""
    accord ahora algo alles anche aquí aussi avant bien bitte bonjour cada cela chaque continúa danke dann depuis doch
    einmal entre faire fais fait favor geht gracias grazie gut hace hacer hallo haz hier hola ici ja jede jeden jeder
    jedes jetzt kannst mach mache mal mehr merci moi muy nein obrigado ohne ook oui peux plaît plus puedes sans schon
    sigue sim sin sí todas todo todos tous tout toutes tu vale você weil weiter wieder ça без вот все всё давай дальше
    еще каждую каждый пожалуйста после привет продолжай сделай спасибо там только тут ты хорошо эту
""").union(*(language.stop_words for language in _LANGUAGES))

# Words common in any request to a coding agent. They strengthen a match but are not enough on their own.
EVERYDAY = _split("""
    add answer ask back bad better big break bug call case change check class clean code come comment create current
    data day delete different directory edit end error example explain fail far fast few file find finish first fix
    folder four function get give got happen help hour idea implement issue keep know last later leave like line list
    little long look made make mean method minute module month morning move name need new next night number old open
    part people place point problem project put question read remove rename result return right run said say script
    second see seem set short show simple small sort sound start step stop take tell test text thing think three time
    today took try turn two type undo update use user value variable wait want way week word work write wrong year

    datei fehler funktion neue tag zeit ändern erklären zeigen
    archivo añadir cambiar días explicar función nuevo tiempo
    ajouter changer erreur expliquer fichier fonction jour nouveau temps
    время день добавить изменить код новый объяснить ошибка показать работает файл функция

    一下 一个 一次 不能 不要 代码 使用 修改 函数 好的 帮我 文件 时间 没有 添加
    现在 继续 解释 谢谢 这个 这样 那个 错误 问题 需要
    ファ ァイ イル エラ ラー コー ード 使用 修正 問題 変更 時間 確認 説明 追加 関数
    계속 문제 사용 설명 수정 시간 오류 추가 코드 파일 함수 해주 해줘 주세 확인
""")
