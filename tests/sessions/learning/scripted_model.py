"""A scripted language model, and a project whose sessions it learns from."""

import json
import re
from datetime import UTC, datetime, timedelta

from tests.sessions.learning.transcript_files import write_transcript


def find_label(prompt, words, letter):
    """Return the label of the first K or U line that has these words."""
    return re.search(rf"^({letter}\d+) .*{re.escape(words)}", prompt, re.MULTILINE)[1]


def is_tidy_request(prompt):
    return '"passing"' in prompt


def write_reply(prompt, **lists):
    """Write a reply. A value such as "U:some words" stands for the label of the line with those words."""
    empty = {"passing": []} if is_tidy_request(prompt) else {"facts": []}
    code = re.search(r'"request":"(\w+)"', prompt)[1]
    text = json.dumps({"request": code, **empty, **lists}, ensure_ascii=False)
    return re.sub(r'"([KU]):([^"]+)"', lambda match: f'"{find_label(prompt, match[2], match[1])}"', text)


def cite(quote, **fields):
    return {"turn": f"U:{quote}", "quote": quote, **fields}


def propose(text, quote, **fields):
    return {"text": text, "type": "preference", "sure": True, **cite(quote), **fields}


class LearningProject:
    """A project with its memory. `prompts` has every request that the model received."""

    def __init__(self, memory, home, folder):
        self.memory = memory
        self.home = home
        self.folder = folder
        self.prompts = []

    def say(self, *turns, days_ago=1.0, **options):
        options.setdefault("at", datetime.now(UTC) - timedelta(days=days_ago))
        return write_transcript(self.home, self.folder, turns, **options)

    def run(self, answer, **options):
        def model(prompt):
            self.prompts.append(prompt)
            return answer(prompt)

        return self.memory.learn(model, folder=self.folder, **options)

    def learn(self, *facts, **lists):
        lists["facts"] = facts
        return self.run(lambda prompt: write_reply(prompt, **({} if is_tidy_request(prompt) else lists)))

    def tidy(self, **lists):
        return self.run(lambda prompt: write_reply(prompt, **(lists if is_tidy_request(prompt) else {})))

    def brief(self):
        return [fact.content for fact in self.memory.recall().facts]
