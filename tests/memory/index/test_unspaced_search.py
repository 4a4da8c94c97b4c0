"""Queries in scripts without spaces, or with attached word endings, find facts by partial matches."""

from typing import Any

import pytest

from cortex.base import limits
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.search.search import Hit
from cortex.ops.permissions import Permissions
from memory_harness import Memory

CHINESE = ["发票每月三号寄出", "测试环境的服务器每周日重启", "数据库每天凌晨两点备份", "请假需要提前两天告诉组长"]
JAPANESE = [
    "請求書は毎月三日に送ります",
    "テスト環境のサーバーは日曜日に再起動します",
    "データベースは毎晩二時にバックアップされます",
    "りんごはれいぞうこにあります",
]
KOREAN = [
    "청구서는 매달 3일에 발송합니다",
    "테스트 서버는 일요일마다 재시작합니다",
    "데이터베이스는 매일 새벽 두 시에 백업합니다",
    "휴가는 이틀 전에 팀장에게 알려야 합니다",
]
THAI = [
    "ใบแจ้งหนี้ส่งทุกวันที่สามของเดือน",
    "เซิร์ฟเวอร์ทดสอบรีสตาร์ททุกวันอาทิตย์",
    "ฐานข้อมูลสำรองทุกคืนตอนตีสอง",
    "ต้องแจ้งหัวหน้าล่วงหน้าสองวันก่อนลาพัก",
]

QUESTIONS = [
    (CHINESE, "发票什么时候寄", 0),
    (CHINESE, "什么时候重启测试服务器？", 1),
    (CHINESE, "我们的数据库是几点备份的", 2),
    (CHINESE, "想请假要告诉谁", 3),
    (JAPANESE, "請求書はいつ送りますか", 0),
    (JAPANESE, "サーバーの再起動は何曜日ですか？", 1),
    (JAPANESE, "バックアップは何時に取られていますか", 2),
    (JAPANESE, "りんごはどこで買いますか", 3),
    (KOREAN, "청구서를 언제 보내나요?", 0),
    (KOREAN, "서버가 언제 재시작되나요", 1),
    (KOREAN, "데이터베이스의 백업은 몇 시에 하나요?", 2),
    (KOREAN, "휴가를 누구에게 알리나요", 3),
    (THAI, "ใบแจ้งหนี้ส่งเมื่อไหร่", 0),
    (THAI, "เซิร์ฟเวอร์รีสตาร์ทวันไหน", 1),
    (THAI, "สำรองฐานข้อมูลกี่โมง", 2),
    (THAI, "ลาพักต้องบอกใคร", 3),
]


def fill(memory: Memory, *, project: str = "work") -> None:
    texts = [*CHINESE, *JAPANESE, *KOREAN, *THAI, "The invoices go out on the 3rd"]
    memory.call(StoreFacts(facts=[NewFact(content=text, project=project) for text in texts]))


def hits(memory: Memory, query: str, **request: Any) -> list[Hit]:
    return memory.call(SearchFacts(query=query, mode="text", **request)).hits


@pytest.mark.parametrize("narrow", [False, True], ids=["all projects", "some projects"])
def test_reworded_query_finds_its_fact(memory: Memory, *, narrow: bool) -> None:
    fill(memory)
    fill(memory, project="elsewhere")
    # A key for some projects has a ranking by words of its own.
    grant = Permissions(scope="admin", reach=ProjectAccess(("work",)), key="k")
    seen: dict[str, Any] = {"grant": grant} if narrow else {}

    missed = [
        question
        for facts, question, place in QUESTIONS
        if facts[place] != next((hit.fact.content for hit in memory.call(
            SearchFacts(query=question, mode="text"), **seen).hits), None)
    ]  # fmt: skip

    assert missed == []


def test_match_in_a_long_text_is_shown_and_highlighted(memory: Memory) -> None:
    memory.store("发票每月三号寄出")
    long = memory.store("今天下雨。" * 200 + "门禁密码在前台的抽屉里。" + "明天晴天。" * 200)
    mixed = memory.store("今天下雨。" * 900 + "我们使用PostgreSQL数据库。" + "明天晴天。" * 200)

    (short,) = hits(memory, "发票什么时候寄")
    (within,) = hits(memory, "抽屉里有什么")
    (word,) = hits(memory, "postgresql")

    assert [short.snippet[a:b] for a, b in short.highlights] == ["发票"]
    assert within.fact.id == long.id
    assert [within.snippet[a:b] for a, b in within.highlights] == ["抽屉里"]
    assert word.fact.id == mixed.id
    assert [word.snippet[a:b] for a, b in word.highlights] == ["PostgreSQL"]


def test_new_partial_match_invalidates_a_cached_result(memory: Memory) -> None:
    memory.store("发票每月三号寄出")
    before = hits(memory, "发票什么时候寄")
    memory.store("数据库每天凌晨两点备份")
    unmoved = hits(memory, "发票什么时候寄")
    memory.store("电子发票由小李负责")

    after = hits(memory, "发票什么时候寄")

    assert [len(before), len(unmoved), len(after)] == [1, 1, 2]


def test_recall_ranks_the_matching_fact_first(memory: Memory) -> None:
    fill(memory)

    assert KOREAN[0] == memory.call(Recall(query="청구서를 언제 보내나요?")).facts[0].content


def test_long_query_without_spaces_is_accepted(memory: Memory) -> None:
    memory.store("发票每月三号寄出")

    assert len(hits(memory, "发票什么时候寄" * 10_000)) == 1
    assert hits(memory, "é" * (limits.QUERY_BYTES_MAX // 2)) == []


def test_query_of_only_grammatical_words_is_searched(memory: Memory) -> None:
    memory.store("ひらがなです")

    assert len(hits(memory, "です")) == 1
    assert hits(memory, "電車です") == []
