"""A standing request is an imperative with an adverbial such as "always"."""

import pytest

from cortex.memory.recall.standing_requests import read_requests


@pytest.mark.parametrize(
    "request_text",
    [
        "Always give prices in euros",
        "Never suggest recipes with pork.",
        "Always be brief!",
        "Oh, and could you please always add sources?",
        "I’d like you to never use emojis.",
        "Don't ever call me Bob.",
        "From now on, answer in French.",
        "In future, skip the disclaimers.",
        "Keep your answers short going forward.",
        "When I ask about flights, mention the baggage allowance.",
        "List the calories whenever I want a recipe.",
        "If you name a hotel, always add its address.",
        "Please stop using emojis.",
        "Switch back to English.",
        "I live in Dublin, so always give prices in euros.",
    ],
)
def test_request_is_found_among_other_sentences(request_text: str) -> None:
    text = f"Thanks, that helps. I am back on Monday.\n{request_text}\nWhich hotel is nearest?"

    assert [sentence for sentence, _ in read_requests(text)] == [request_text]


@pytest.mark.parametrize(
    "text",
    [
        "Give me the price in euros.",
        "I always take the train.",
        "I'm never late, so please book the early one.",
        "Always wanted to see Rome.",
        "Never mind that.",
        "She is kind, always ready to help.",
        "Write a story about a man who never sleeps.",
        "Why does the build always fail?",
        "From now on I will go running.",
        "Every time I open the app, it crashes.",
        "Tell me what it may cost in the future.",
        "Stop the server.",
        "I should stop smoking.",
        "Switch the order of the columns.",
        "Ever since May, it has been broken.",
        "Have you ever been to Oslo?",
        "Fix this:\n```\nalways run the job\n```",
    ],
)
def test_ordinary_message_is_no_request(text: str) -> None:
    assert list(read_requests(text)) == []
