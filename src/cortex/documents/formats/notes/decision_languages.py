"""Multilingual patterns for the vocabulary of decision records, matched against lowercase text."""

DECISION = (
    r"\b(?:decisions?|entscheidung(?:en)?|beschluss|décisions?|decisión|decisiones|decisão|decisões|decision[ei]"
    r"|besluit(?:en)?|beslissing(?:en)?|beslut(?:ning)?|decyzj[ae]|решени[ея]|рішення|karar)\b|決定|决策|决定|決策|결정"
)
# Matches headings that introduce several decisions or describe a decision process.
DECISIONS = (
    r"\b(?:decisions|entscheidungen|décisions|decisiones|decisões|decisioni|besluiten|beslissingen|decyzje|решения"
    r"|decision[ -](?:log|records|history|making|tree|framework|matrix|guide|rules|process))\b"
    r"|(?:关键|重要|主要|技术)な?(?:決定|决策|决定|決策)|決定事項"
)
STATUS = (
    r"(?:(?:adr|decision|current)[ _-])?(?:status|state)|statut|état|estado|estatus|situação|stato|zustand|stan|stav"
    r"|tila|durum|статус|состояние|ステータス|状態|状态|狀態|상태"
)
DATE = (
    r"(?:decision[ _-])?date(?:[ _-](?:decided|accepted|of decision))?|decided(?:[ _-]on)?"
    r"|datum|fecha|дата|日付|日期|날짜"
)
# Matches the start of a heading whose section says why a decision was made.
REASON = (
    r"context|background|problem|issue|motivation|rationale|reason(?:s|ing)?|justification|why|forces|drivers"
    r"|decision drivers|argument|kontext|hintergrund|problemstellung|begründung|contexte|contexto|contesto"
    r"|justificación|justificativa|motivazione|achtergrond|kontekst|контекст|обоснование"
    r"|背景|理由|上下文|コンテキスト|배경"
)
ACCEPTED = (
    r"accepted|approved|adopted|active|reinstated|akzeptiert|angenommen|acceptée?|aceptad[oa]|aceit[oa]|accettat[oa]"
    r"|geaccepteerd|принят[оа]?|承認|採用|已接受|已采纳|승인"
)
PROPOSED = (
    r"propos|draft|pending|review|discussion|\bopen\b|\bwip\b|vorgeschlagen|vorschlag|entwurf|brouillon|propuest"
    r"|borrador|rascunho|bozza|voorgesteld|proponowan|предлож|черновик|提案|提议|草案|제안"
)
SUPERSEDES = (
    r"super[sc]ee?des|replaces|obsoletes|ersetzt|remplace|(?:reemplaza|sustituye)(?: al?)?"
    r"|substitui|sostituisce|vervangt|заменяет"
)
# Two patterns per status: one for writing systems with spaces between words, and one for those without.
ENDED = {
    "superseded": (
        (
            r"super[sc]ee?ded|replaced(?! \[?adr| \[?\d{1,4}(?![\d-]))|abgelöst|überholt"
            r"|ersetzt(?=\W*$| durch| von| am)|durch .{1,80} (?:ersetzt|abgelöst)"
            r"|remplacée?|supplantée?|reemplazad[oa]|su[b]?stitu[ií]d[oa]|superad[oa]|sostituit[oa]|superat[oa]|vervangen"
            r"|ersatt|erstattet|zastąpion[aye]|nahrazen[oa]?|korvattu|замен[её]н[оа]?|замінено"
        ),
        r"被.{0,60}(?:取代|替代)|已(?:取代|替代|替换)\W*$|置き?換え?(?:済|られ|され)|^置き?換え?$|대체됨|대체되",
    ),
    "rejected": (
        (
            r"rejected|declined|withdrawn|abandoned|cancell?ed|not accepted|abgelehnt|verworfen|zurückgezogen|rejetée?"
            r"|refusée?|abandonnée?|rechazad[oa]|descartad[oa]|rejeitad[oa]|rifiutat[oa]|respint[oa]|afgewezen|verworpen"
            r"|avvisad|avvist|afvist|odrzucon[aye]|zamítnuto|hylätty|reddedildi|отклон[её]н[оа]?|отмен[её]н[оа]?|відхилено"
        ),
        r"^已?(?:却下|棄却|不採用|拒否|拒绝|拒絕|否决|거부|거절|기각)",
    ),
    "deprecated": (
        (
            r"depreci?ated|obsoleted?|outdated|retired|revoked|reverted|veraltet|obsolet[oa]?|obsolète|dépréciée?|caduque"
            r"|depreci?ad[oa]|descontinuad[oa]|deprecat[oa]|verouderd|vervallen|föråldrad|utdatert|przestarzał[aye]"
            r"|wycofan[aye]|устарел[оа]?|застаріло"
        ),
        r"^已?(?:廃止|非推奨|废弃|弃用|廢棄|棄用|废止|过时|폐기)",
    ),
}
# These words distinguish a status ("rejected on") from an adjective ("rejected options").
PREPOSITIONS = r"by|in|on|as|since|with|because|durch|von|am|seit|par|le|por|pel[oa]|da|dall|door|av|af|przez"
PARTLY = r"partly|partial|in part|teilweise|partiel|en partie|parcial|parzial|gedeeltelijk|частично|部分|一部|일부"
