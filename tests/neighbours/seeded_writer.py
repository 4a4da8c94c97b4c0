"""A program that opens, writes and closes in turns, and prints each acknowledged write as a line of JSON.

Usage: python -m tests.neighbours.seeded_writer FOLDER NAME COUNT SPEED
"""

import json
import os
import random
import sys
import time
from contextlib import suppress
from itertools import count

import cortex
from cortex.db import mount_lock
from cortex.errors import Unavailable


def write(memory, kind, text):
    if kind == "file":
        return memory.vfs_write("notes.txt", text).version
    return memory.store(text, private=kind == "private", compare=False).id


def main(name, wanted, speed):
    mount_lock.ANSWER_SECONDS /= speed
    mount_lock.SILENCE_SECONDS /= speed
    chance = random.Random(name)
    numbers = count()
    while wanted:
        with suppress(Unavailable), cortex.open() as memory:
            for _ in range(min(wanted, chance.randint(1, 16))):
                kind = chance.choice(["shared", "shared", "private", "file"])
                text = f"Write {next(numbers)} of {name} has the mark {chance.random()}"
                print(json.dumps([kind, text, write(memory, kind, text)]), flush=True)
                wanted -= 1
        time.sleep(chance.uniform(0, 0.1))


if __name__ == "__main__":
    os.chdir(sys.argv[1])
    main(sys.argv[2], int(sys.argv[3]), float(sys.argv[4]))
