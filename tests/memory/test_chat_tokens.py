"""The estimate for a user's recall, against the counts of OpenAI's o200k_base. Texts are written as they are quoted."""

import pytest

from cortex.memory.recall.chat import estimate


@pytest.mark.parametrize(
    ("text", "tokens"),
    [
        pytest.param(
            "I'm thinking of taking the night train to Vienna in March, because my sister has just moved there. Could"
            " you recommend a quiet neighbourhood to stay in, and a few restaurants that are good for vegetarians? "
            "We'd rather not spend more than we did last year.",
            52,
            id="chat",
        ),
        pytest.param(
            r"Here are some options for your trip:\n1. **Neubau:** It is close to the museums, and the side streets "
            r"are quiet in the evening.\n2. **Leopoldstadt:** This is the best choice if you like running in the "
            r"park.\nLet me know which of them you prefer!",
            65,
            id="reply",
        ),
    ],
)
def test_english_is_estimated_closely(text: str, tokens: int) -> None:
    assert 0.9 <= tokens / estimate(text) <= 1.05  # one message varies more than a full recall


@pytest.mark.parametrize(
    ("text", "tokens"),
    [
        pytest.param(
            r"def merge_rows(rows: list[dict], key: str) -> dict:\n    out = {}\n    for i, row in enumerate(rows):\n"
            r"        out.setdefault(row[key], []).append((i, row))\n    return {k: v for k, v in out.items() if "
            "len(v) > 1}",
            70,
            id="code",
        ),
        pytest.param(
            "2024-03-05,1841.75,-0.0392,77%,9400112,3.14159 2024-03-06,1790.10,0.1187,81%,9400587,2.71828",
            55,
            id="numbers",
        ),
        pytest.param(
            "3f9a0c7e-b1d4-4e62-8a5f-c07d19e4b2a6 9b2e71c4d08fa365e1c7 aGVsbG8gd29ybGQhIFRoaXMgaXMgYQ==",
            68,
            id="hashes",
        ),
        pytest.param(
            "我下个月要去杭州出差，想顺便看看西湖。请推荐一家安静的酒店，最好离地铁站不远，每晚不超过六百元。",
            39,
            id="Chinese",
        ),
        pytest.param(
            "我下個月要去臺南出差，想順便嚐嚐當地的小吃。請推薦一間安靜的飯店，最好離車站不遠。",
            41,
            id="traditional Chinese",
        ),
        pytest.param(
            "मैं अगले महीने अपनी बहन से मिलने जयपुर जा रही हूँ। कृपया स्टेशन के पास कोई शांत होटल बताइए, जिसका किराया ज़्यादा न हो।",
            36,
            id="Hindi",
        ),
        pytest.param(
            "W przyszłym miesiącu jadę do Krakowa odwiedzić siostrę. Czy możesz polecić spokojny hotel niedaleko "
            "dworca kolejowego?",
            32,
            id="Polish",
        ),
        pytest.param("See you there 🎉🎂🚀", 9, id="emoji"),
    ],
)
def test_other_texts_are_not_underestimated(text: str, tokens: int) -> None:
    assert 0.5 <= tokens / estimate(text) <= 1.05
