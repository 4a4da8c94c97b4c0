"""Offline verifier for Cortex ledger bundles and proofs. It needs only Python 3.9 or later.

    python verify.py PATH [--trust FILE] [--checkpoint NOTE_FILE]... [--receipts FILE]... [--verdicts] [--json]
                          [--fact ID]

Tampering is detected by comparing PATH with evidence from elsewhere: trusted keys, an agent's receipts, and saved
checkpoints (a note, or a witness's file of {"note": ...} lines). In a finding, `id` is the index of a leaf.
A trust file has the lines `log <vkey> [url]`, `genesis <hash of leaf 0>` and `threshold <k>`. As in C2SP tlog-policy,
it may also have `witness <name> <vkey> [url]`, `group <name> <any|all|k> <member>...` and `quorum <name|none>`.
The exit code is 0 if valid, 1 if tampered with or refused, and 3 if the check could not be completed.
"""

from __future__ import annotations

import argparse
import base64
import concurrent.futures
import hashlib
import heapq
import hmac
import importlib
import itertools
import json
import os
import re
import stat
import sys
import zipfile
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from datetime import datetime
from decimal import MAX_EMAX, MIN_EMIN, ROUND_HALF_EVEN, Context, Decimal, localcontext
from functools import lru_cache, partial, reduce
from pathlib import Path
from typing import IO, Any, NamedTuple

LINE_BYTES_MAX = 64 << 10
NOTE_BYTES_MAX = 128 << 10
FILE_BYTES_MAX = 64 << 20
SHOWN_CHARS_MAX = 1_000
CHECKPOINTS_MAX = 100_000
FINDINGS_MAX = 100
FILES_MAX = 1_000
ZIP_RATIO_MAX = 200
INTEGER_MAX = (1 << 53) - 1
RECEIPT_BYTES_MAX = 1 << 20
TRUST_NAMES_MAX = 256
TEXT_CHARS_MAX = 256
JUMP_DAYS = 30
JOBS_MAX = 64
RECEIPTS_MAX = 1_000_000
NOTE_LINE_BYTES_MAX = 4 * NOTE_BYTES_MAX
ML_DSA_KEY_BYTES = 1312
DISCLOSED = ["content", "type", "tags", "key", "source", "meta"]
DISCLOSED += ["confidence", "valid_from", "valid_until", "thread", "seq"]
# The newest format of bundles and proofs. This file reads all earlier ones too.
FORMAT_MAX = 2
MEMBERS = {"ledger": ["log", "leaves", "checkpoints"], "proof": ["leaf", "proof", "disclosure"]}
_json = partial(json.loads, object_pairs_hook=tuple)  # a dict would silently drop a duplicate key
_READABLE = (ValueError, json.JSONDecodeError, zipfile.BadZipFile, zlib.error)  # their messages are shown to the user
_ERRORS = (*_READABLE, OSError, EOFError, RuntimeError, ArithmeticError, TypeError, LookupError, AttributeError)

# This matches exactly the leaves in canonical form (RFC 8785, fixed fields, no control characters).
_TEXT = r'"[^"\\\x00-\x1f\x7f-\x9f]*(?:\\["\\][^"\\\x00-\x1f\x7f-\x9f]*)*"'
_NUMBER = "(0|[1-9][0-9]{0,15})"
# The pattern limits the hour because Python 3.14 would also parse 24:00.
_TIME = r"[0-9]{4}-[0-9]{2}-[0-9]{2}T(?:[01][0-9]|2[0-3]):[0-9]{2}:[0-9]{2}\.[0-9]{6}"
_LEAF = re.compile(
    rf'{{"actor":{_TEXT},"batch":{_NUMBER},"batch_n":{_NUMBER},"digest":(null|{_TEXT}),"idx":{_NUMBER},'
    rf'"kind":"(origin|fact|revise|retract|restore|erase|rename|import)","parent":(?:null|{_TEXT}),'
    rf'"prev":"([0-9a-f]{{64}})","project":(?:null|{_TEXT}),"rev":(?:null|{_TEXT}),"subject":(null|{_TEXT}),'
    rf'"ts":"({_TIME})Z","v":1}}'
)
_NAME = "[^\\s+\x00-\x1f\x7f-\x9f]+"
_SIGNATURE = f"— ({_NAME}) ([A-Za-z0-9+/]{{7,}}={{0,2}})\n"
_BODY = f"([^\x00-\x1f\x7f-\x9f]+)\n{_NUMBER}\n([A-Za-z0-9+/]{{43}}=)\n"
# with extension lines
_PROMISE = f"cortex-promise/v1\n{_BODY}"
_CHECKPOINT = f"{_BODY}(?:[^\x00-\x1f\x7f-\x9f]+\n)*"
_HASHES = "((?:[A-Za-z0-9+/]{43}=\n){0,53})"
_PROOF = f"c2sp\\.org/tlog-proof@v1\n(?:extra ([A-Za-z0-9+/=]{{1,5464}})\n)?index {_NUMBER}\n{_HASHES}\n(?s:(.+))"

Key = tuple[str, bytes, bytes]  # (name, key id, public key or signature)
Keys = list[tuple[int, Key]]  # (log size from which the key is valid, key)
Leaf = tuple[tuple[int, int], str, int, str, str, Any]  # batch, digest as JSON, idx, prev, ts, the log's key (leaf 0)
Row = dict[str, Any]  # a JSON object in a leaf of the vote ledger
Place = tuple[int, str, str]  # idx, prev, ts


class Note(NamedTuple):
    origin: str
    size: int
    root: bytes
    signed: bytes
    signatures: list[Key]


def _require(condition: object, message: str) -> None:
    if not condition:
        raise ValueError(message)


def _pluralize(count: int, word: str) -> str:
    return f"{count} {word}{'s' * (count != 1)}"


class Report:
    def __init__(self) -> None:
        self.origin = ""
        self.leaves = 0
        self.error = ""
        self.notes = list[str]()
        self.disclosed = dict[str, Any]()
        self.findings = list[dict[str, str]]()
        self.verdicts = list[Row]()
        self.agents = list[Row]()

    @property
    def exit_code(self) -> int:
        return 1 if self.findings else 3 if self.error else 0

    def fail(self, code: str, where: int | str, what: str, unless: object = None) -> None:
        if not unless:
            self.findings.append({"code": code, "id": str(where), "what": what})
            count = len(self.findings)
            _require(count < FINDINGS_MAX and code != "REFUSED", f"stopped after {count} findings")

    def say(self, what: str, mark: str = "ok") -> None:
        if not self.findings:
            self.notes.append(f"{mark}  {what}")

    def __str__(self) -> str:
        failures = ["FAIL {code} id={id} {what}".format(**finding) for finding in self.findings]
        rows = [f"verdict {json.dumps(row)}" for row in self.verdicts]
        rows += [f"agent {json.dumps(row)}" for row in self.agents]
        ends = {
            0: "valid, within the limits listed above",
            1: f"NOT VALID: {_pluralize(len(failures), 'finding')}",
            3: "not checked",
        }
        end = ends[self.exit_code] + (f" ({self.error})" if self.error else "")
        return "\n".join([*self.notes, *rows, *failures, end])


# Strict Ed25519 (RFC 8032): only canonical encodings, S below the group order, no points of small order, and the
# cofactorless equation. Points are (X, Y, Z, T) with x = X/Z, y = Y/Z, xy = T/Z. Precomputed points are stored as (y +
# x, y - x, 2dxy), which saves one multiplication per addition.
_P = 2**255 - 19
_ORDER = 2**252 + 27742317777372353535851937790883648493
_D = -121665 * pow(121666, -1, _P) % _P
_I = pow(2, (_P - 1) // 4, _P)
_Point = tuple[int, int, int, int]
_Table = list[list[tuple[int, int, int]]]
# A key gets a precomputed table (8 ms, 400 KiB) after _TABLE_AFTER_USES uses. At most _TABLES_MAX keys get one.
_TABLE_AFTER_USES = 20
_TABLES_MAX = 64
_KEY_BITS = 5
_BASE_BITS = 6


def _add(p: _Point, q: _Point) -> _Point:
    a = (p[1] - p[0]) * (q[1] - q[0]) % _P
    b = (p[1] + p[0]) * (q[1] + q[0]) % _P
    c = 2 * _D * p[3] * q[3] % _P
    d = 2 * p[2] * q[2] % _P
    e = b - a
    f = d - c
    g = d + c
    h = b + a
    return e * f % _P, g * h % _P, f * g % _P, e * h % _P


def _multiply(point: _Point, scalar: int) -> _Point:
    total: _Point = (0, 1, 1, 0)
    for bit in f"{scalar:b}":
        total = _add(total, total) if bit == "0" else _add(_add(total, total), point)
    return total


def _decode(encoded: bytes) -> _Point | None:
    sign, y = divmod(int.from_bytes(encoded, "little"), 1 << 255)
    square = (y * y - 1) * pow(_D * y * y + 1, -1, _P) % _P
    x = pow(square, (_P + 3) // 8, _P)
    x = x if x * x % _P == square else x * _I % _P
    if y >= _P or x * x % _P != square or (x == 0 and sign):
        return None
    x = x if x & 1 == sign else _P - x
    return x, y, 1, x * y % _P


def _build_table(point: _Point, bits: int, places: int) -> _Table:
    """Precompute multiples of a point for every value of each digit. There are `places` digits of `bits` bits."""
    points = list[_Point]()
    products = [1]
    entries = list[tuple[int, int, int]]()
    width = (1 << bits) - 1
    for _ in range(places):
        multiple = point
        for _ in range(width):
            points.append(multiple)
            products.append(products[-1] * multiple[2] % _P)
            multiple = _add(multiple, point)
        point = multiple
    inverse = pow(products.pop(), -1, _P)  # one inversion serves all points (Montgomery)
    while points:
        x, y, z, _ = points.pop()
        z_inverse = inverse * products.pop() % _P
        inverse = inverse * z % _P
        x = x * z_inverse % _P
        y = y * z_inverse % _P
        entries.append(((y + x) % _P, (y - x) % _P, 2 * _D * x * y % _P))
    return [entries[at - width : at][::-1] for at in range(len(entries), 0, -width)]


def _add_multiple(point: _Point, table: _Table, scalar: int) -> _Point:
    """Return `point` plus `scalar` times the point that `table` was built from."""
    x, y, z, t = point
    mask = len(table[0])
    bits = mask.bit_length()
    for row in table:
        digit = scalar & mask
        scalar >>= bits
        if digit:
            plus, minus, twice = row[digit - 1]
            a = (y - x) * minus
            b = (y + x) * plus
            c = t * twice
            d = 2 * z
            e = (b - a) % _P
            f = (d - c) % _P
            g = (d + c) % _P
            h = (b + a) % _P
            x = e * f % _P
            y = g * h % _P
            z = f * g % _P
            t = e * h % _P
    return x, y, z, t


def _multiply_windowed(table: _Table, scalar: int) -> _Point:
    """Multiply a point by `scalar`, using its table of a single 4-bit window."""
    x = 0
    y = 1
    z = 1
    t = 0
    for digit in f"{scalar:x}":
        for _ in range(4):
            a = x * x % _P
            b = y * y % _P
            s = x + y
            h = a + b
            g = a - b
            e = h - s * s % _P
            f = 2 * z * z % _P + g
            x = e * f % _P
            y = g * h % _P
            z = f * g % _P
        x, y, z, t = _add_multiple((x, y, z, e * h % _P), table, int(digit, 16))
    return x, y, z, t


class _PublicKey:
    """A negated public key, with a table for fast multiplication."""

    tables = 0

    def __init__(self, point: _Point) -> None:
        self.point = point
        self.uses = 0
        self.table = _build_table(point, 4, 1)

    def multiply(self, scalar: int) -> _Point:
        self.uses += 1
        if self.uses == _TABLE_AFTER_USES and _PublicKey.tables < _TABLES_MAX:
            _PublicKey.tables += 1
            self.table = _build_table(self.point, _KEY_BITS, -(-253 // _KEY_BITS))
        if len(self.table) > 1:
            return _add_multiple((0, 1, 1, 0), self.table, scalar)
        return _multiply_windowed(self.table, scalar)


@lru_cache(maxsize=2048)
def _load_public_key(encoded: bytes) -> _PublicKey | None:
    """Decode a 32-byte key. Return None for a non-canonical encoding or a point of small order."""
    negated = _decode(encoded[:31] + bytes([encoded[31] ^ 128]))
    return None if negated is None or _multiply(negated, 8)[0] == 0 else _PublicKey(negated)


@lru_cache(maxsize=1)
def _build_base_table() -> _Table:
    point = _decode(b"\x58" + b"\x66" * 31)
    return _build_table(point, _BASE_BITS, -(-253 // _BASE_BITS)) if point else []


def verify_ed25519(public: bytes, message: bytes, signature: bytes) -> bool:
    key = _load_public_key(public) if (len(public), len(signature)) == (32, 64) else None
    scalar = int.from_bytes(signature[32:], "little")
    if key is None or scalar >= _ORDER:
        return False
    hashed = int.from_bytes(hashlib.sha512(signature[:32] + public + message).digest(), "little") % _ORDER
    point = _add_multiple(key.multiply(hashed), _build_base_table(), scalar)
    inverse = pow(point[2], -1, _P)
    x = point[0] * inverse % _P
    y = point[1] * inverse % _P
    return signature[:32] == (y | (x & 1) << 255).to_bytes(32, "little") and _multiply(point, 8)[0] != 0


class _Signatures:
    """A queue of leaf signatures, checked in batches. A large number is checked in worker processes."""

    MANY = 8_192
    ENOUGH = 2_048

    def __init__(self, jobs: int, report: Report) -> None:
        self.jobs = min(jobs, JOBS_MAX)
        self.report = report
        self.pool = ExitStack()
        self.count = 0
        self.map: Callable[..., Iterable[bool]] = map
        self.places = list[tuple[str, int]]()
        self.columns = (list[bytes](), list[bytes](), list[bytes]())

    def add(self, code: str, where: int, public: bytes, message: bytes, signature: bytes) -> None:
        self.places.append((code, where))
        for column, value in enumerate((public, message, signature)):
            self.columns[column].append(value)
        if len(self.places) >= self.MANY:
            self.check()

    def check(self) -> None:
        if self.jobs > 1 and self.map is map and len(self.places) >= self.ENOUGH:
            self._start_workers()
        try:
            good = list(self.map(verify_ed25519, *self.columns))
        except (OSError, RuntimeError):  # a worker could not start, or was killed
            good = list(map(verify_ed25519, *self.columns))
            self.map = map
            self.jobs = 1
        for code, where in dict.fromkeys(itertools.compress(self.places, [not one for one in good])):
            message = "the vote is not signed by its key" if code == "AGENT_SIG" else "a required signature is invalid"
            self.report.fail(code, where, message)
        self.count += len(self.places)
        for values in (self.places, *self.columns):
            values.clear()

    def _start_workers(self) -> None:
        try:  # Import late: it takes longer than checking a small log. Use spawn: forking with threads is unsafe.
            context = importlib.import_module("multiprocessing").get_context("spawn")
            pool = self.pool.enter_context(concurrent.futures.ProcessPoolExecutor(self.jobs, mp_context=context))
            self.map = partial(pool.map, chunksize=256)
        except (ImportError, OSError, RuntimeError):  # a system without semaphores
            self.jobs = 1


def _decode_base64(text: str) -> bytes:
    raw = base64.b64decode(text, validate=True)
    _require(base64.b64encode(raw).decode() == text, "base64 is not in canonical form")
    return raw


def parse_vkey(text: str, algorithm: int = 1) -> Key:
    """Parse `<name>+<key id>+<base64>`. Raises ValueError unless it is an Ed25519 or witness ML-DSA key."""
    name, key_id, encoded = [*text.split("+", 2), "", ""][:3]
    raw = _decode_base64(encoded)
    hashed = hashlib.sha256(name.encode() + b"\n" + raw).hexdigest()
    ml_dsa = len(raw) == 1 + ML_DSA_KEY_BYTES and raw[0] == 6
    _require(algorithm == 4 or not ml_dsa, f"the log {name[:80]} has an ML-DSA-44 key, which cannot be checked yet")
    valid = re.fullmatch(_NAME, name) and (ml_dsa or (len(raw) == 33 and raw[0] == algorithm)) and hashed[:8] == key_id
    _require(valid, "invalid Ed25519 verifier key: expected <name>+<key id>+<base64>")
    return name, bytes.fromhex(key_id), raw[1:]


def parse_note(text: str, body: str = _CHECKPOINT) -> Note:
    """Parse a signed note (C2SP) that holds a checkpoint or a promise. Raises ValueError if it is malformed."""
    matched = re.fullmatch(f"({body})\n((?:{_SIGNATURE}){{1,64}})", text) if len(text) <= NOTE_BYTES_MAX else None
    if matched is None or len(text.encode()) > NOTE_BYTES_MAX or int(matched[3]) > INTEGER_MAX:
        raise ValueError("not a checkpoint in canonical form")
    lines = re.findall(_SIGNATURE, matched[5])
    signatures = [(name, (raw := _decode_base64(text))[:4], raw[4:]) for name, text in lines]
    return Note(matched[2], int(matched[3]), _decode_base64(matched[4]), matched[1].encode(), signatures)


def _verify_signatures(note: Note, keys: Iterable[Key]) -> list[tuple[bytes, bool]]:
    """Return each of `keys` that has a signature in the note, and whether that signature is valid."""
    lines = ((key, line[2]) for key in keys for line in note.signatures if key[:2] == line[:2])
    return [(key[2], verify_ed25519(key[2], note.signed, signature)) for key, signature in lines]


def _verify_witness(note: Note, key: Key) -> list[bool]:
    """Check each of a witness's cosignatures (C2SP, v1) in the note, and return the results."""
    results = []
    for line in note.signatures:
        if key[:2] == line[:2] and len(key[2]) != ML_DSA_KEY_BYTES:
            message = b"cosignature/v1\ntime %d\n" % int.from_bytes(line[2][:8], "big") + note.signed
            results.append(line[2][:1] < b"\x80" and verify_ed25519(key[2], message, line[2][8:]))
    return results


class _Trust:
    """A trust file: the keys of logs and witnesses, the signatures required, and the genesis hash."""

    FORMS = {"log": (1, 2), "genesis": (1, 1), "threshold": (1, 1), "witness": (2, 3), "group": (3, 999)}
    FORMS["quorum"] = (1, 1)

    def __init__(self) -> None:
        self.keys = list[Key]()
        self.genesis = set[str]()
        self.threshold = 0
        self.witnesses = dict[str, Key]()
        self.groups = dict[str, tuple[int, list[str]]]()
        self.quorum = ""

    def read(self, line: str) -> None:
        word, *rest = re.split("[ \t]+", line)
        min_words, max_words = self.FORMS.get(word, (1, 0))
        has_room = word != "log" or len(self.keys) < TRUST_NAMES_MAX
        _require(has_room and min_words <= len(rest) <= max_words, f"invalid line, or too many keys: {line[:80]!r}")
        if word == "log":
            self.keys.append(parse_vkey(rest[0]))
        elif word == "genesis":
            _require(re.fullmatch("[0-9a-f]{64}", rest[0]), "genesis must be a hash of 64 hex digits")
            self.genesis.add(rest[0])
        elif word == "threshold":
            _require(re.fullmatch("[1-9][0-9]{0,8}", rest[0]) and not self.threshold, "invalid or duplicate threshold")
            self.threshold = int(rest[0])
        elif word == "quorum":
            _require(not self.quorum and (rest[0] == "none" or self._is_defined(rest[0])), "unknown or second quorum")
            self.quorum = rest[0]
        else:
            self._define(word, *rest)

    def _is_defined(self, name: str) -> bool:
        return name in self.witnesses or name in self.groups

    def _define(self, word: str, name: str, value: str, *rest: str) -> None:
        allowed = len(self.witnesses) + len(self.groups) < 2 * TRUST_NAMES_MAX and name != "none"
        _require(allowed and not self._is_defined(name), f"duplicate name, or too many names: {name[:80]!r}")
        if word == "witness":
            self.witnesses[name] = parse_vkey(value, 4)
            return
        grouped = [member for _, members in self.groups.values() for member in members]
        fits = all(self._is_defined(member) for member in rest) and len({*grouped, *rest}) == len(grouped) + len(rest)
        _require(fits, f"the group {name[:80]!r} has a member that is not defined above, or is already in a group")
        number = int(value) if re.fullmatch("[1-9][0-9]{0,8}", value) else {"any": 1, "all": len(rest)}.get(value, 0)
        _require(0 < number <= len(rest), f"the group {name[:80]!r} has an invalid threshold for its number of members")
        self.groups[name] = (number, list(rest))

    def check(self) -> None:
        own = [(name, public) for name, _, public in self.keys]
        seen = [key[2] for key in self.witnesses.values()]
        _require(own and len(set(own)) == len(own) and len(set(seen)) == len(seen), "no log key, or a duplicate key")
        counts = [sum(name == other for other, _ in own) for name, _ in own]
        _require(self.threshold <= min(counts), f"the threshold is {self.threshold}, but a log has {min(counts)} keys")

    def check_quorum(self, note: Note, known: list[Key], report: Report) -> None:
        """Check a checkpoint against the threshold and the quorum, and report who signed it."""
        signed = len({public for public, good in _verify_signatures(note, known) if good})
        seen = {name for name, key in self.witnesses.items() if (lines := _verify_witness(note, key)) and all(lines)}
        summary = f"signed by {signed} of {len(known)} log keys"
        summary += f", cosigned by {len(seen)} of {len(self.witnesses)} witnesses"
        bad = any(not all(_verify_witness(note, key)) for key in self.witnesses.values())
        ml_dsa = {name: key[:2] for name, key in self.witnesses.items() if len(key[2]) == ML_DSA_KEY_BYTES}
        unchecked = {name for name, key in ml_dsa.items() if any(key == line[:2] for line in note.signatures)}
        enough = signed >= (self.threshold or 1) and self._has_quorum(seen | unchecked) and not bad
        if ml_dsa:
            limit = f"witnesses with ML-DSA-44 keys, which cannot be checked yet: {ascii(', '.join(ml_dsa))[1:-1]}"
            report.say(limit, "--")
            if enough and not self._has_quorum(seen):
                report.error = f"the quorum depends on {limit}"
        required = f"threshold {self.threshold or 1}, quorum {ascii(self.quorum or 'none')[1:-1]}"
        report.fail("CHECKPOINT_SIG", note.size, f"{summary}: not enough valid signatures ({required})", unless=enough)
        report.say(f"checkpoint of {note.size}: {summary} ({required})", "--" if report.error else "ok")

    def _has_quorum(self, seen: set[str]) -> bool:
        for name, (number, members) in self.groups.items():
            if len(seen.intersection(members)) >= number:
                seen = seen | {name}
        return self.quorum in ("", "none", *seen)


def parse_leaf(line: bytes) -> Leaf | None:
    """Parse a leaf of the transactions log. Return None unless the line is in canonical form."""
    try:
        matched = _LEAF.fullmatch(line.decode()) if len(line) <= LINE_BYTES_MAX else None
        first, count, digest, index, kind, prev, subject, ts = matched.groups() if matched else [""]
        datetime.fromisoformat(ts)
        key = parse_vkey(subject[1:-1]) if kind == "origin" else None
    except ValueError:
        return None
    batch = (int(first), int(count))
    idx = int(index)
    placed = batch[0] <= idx < sum(batch) and max(idx, batch[1]) <= INTEGER_MAX and (idx == 0) == (key is not None)
    return (batch, digest, idx, prev, ts, key) if placed else None


# Patterns for the vote ledger. A canonical leaf matches them and passes `_is_within_limits`.
_HEX = '"[0-9a-f]{64}"'
_ID = '"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"'
_AGENT = '"[A-Za-z0-9._@-]{1,64}"'
_SIGN = "(?:-1|0|1)"
_DIGITS = "(?:0|[1-9][0-9]{0,15})"
_GLOBS = rf"\[{_TEXT}(?:,{_TEXT}){{0,15}}\]"
_OWNER = '"(?:agent|server)"'
_BOUNDS = {"cap_e6": (0, 10**6), "half_life_days": (1, 36_500), "settle_s": (0, 366 * 86_400)}
_BOUNDS.update(dict.fromkeys(["ceiling_e6", "floor_e6"], (1, 999_999)))
_BOUNDS.update(dict.fromkeys(["contested", "quorum", "resolve"], (1, 1_000)))
_BOUNDS.update(dict.fromkeys(["judge_e6", "threshold_e6"], (1, 10**8)))
_LEVELS = ["revoked", "untrusted", "standard", "trusted"]  # lowest first


def _build_pattern(**members: str) -> str:
    return "{" + ",".join(f'"{name}":{members[name]}' for name in sorted(members)) + "}"


_PRIOR = _build_pattern(**dict.fromkeys(_LEVELS[1:], rf"\[{_DIGITS},{_DIGITS}\]"))
_POLICY = _build_pattern(prior=_PRIOR, rule='"(?:weighted|linear)"', **dict.fromkeys(_BOUNDS, _DIGITS))
_FACT = {"fact": _ID, "fact_digest": _HEX, "reason_digest": f"(?:null|{_HEX})"}
_ADDS = {"agent": _AGENT, "by": _HEX, "custody": _OWNER, "op": '"(?:add|rotate)"', "projects": _GLOBS}
_TRUSTED = {"agent": _AGENT, "admin": f"(?:null|{_HEX})", "trust": f'"(?:{"|".join(_LEVELS[1:])})"'}
_EVENTS: list[tuple[str, dict[str, str]]] = [
    ("vote", {**_FACT, "agent": _AGENT, "author": _TEXT, "vote": _SIGN}),
    ("genesis", {"policy": _POLICY, "vkey": _TEXT}),
    ("agent", {**_TRUSTED, "custody": _OWNER, "projects": _GLOBS}),
    ("key", _ADDS),
    ("key", {**_ADDS, "custody": "null", "op": '"revoke"', "projects": "null"}),
    ("trust", {"agent": _AGENT, "trust": f'"(?:{"|".join(_LEVELS)})"'}),
    ("admin", {"new": _HEX}),
    ("policy", {"policy": _POLICY}),
    ("resolve", {**_FACT, "truth": _SIGN}),
    ("restored", {"root": _HEX, "size": _DIGITS, "vkey": _TEXT}),
]
_VOTES_LEAVES = [
    _build_pattern(
        event=_build_pattern(at=f'"{_TIME}Z"', id=_ID, key=_HEX, log=_TEXT, v="1", **members),
        idx="0" if kind == "genesis" else "[1-9][0-9]{0,15}",
        kind=f'"{kind}"',
        prev=_HEX,
        sigs=r'\[(?:"[0-9a-f]{128}"(?:,"[0-9a-f]{128}")?)?\]',
        ts=f'"{_TIME}Z"',
        v="1",
        weight_e6="(?:0|-?[1-9][0-9]{0,15})" if kind == "vote" else "null",
    )
    for kind, members in _EVENTS
]
_VOTES_LEAF = re.compile("|".join(_VOTES_LEAVES))


def parse_vote_leaf(line: bytes) -> Row | None:
    """Parse a leaf of the vote ledger. Return None unless the line is in canonical form."""
    try:
        if len(line) > LINE_BYTES_MAX or not _VOTES_LEAF.fullmatch(text := line.decode()):
            return None
        leaf: Row = json.loads(text)
        datetime.fromisoformat(leaf["ts"][:-1])
        return leaf if _is_within_limits(leaf["event"], leaf) else None
    except ValueError:
        return None


def _is_within_limits(event: Row, leaf: Row) -> bool:
    """Check the limits that the patterns cannot express: an event's times, numbers, lengths and lists."""
    datetime.fromisoformat(event["at"][:-1])
    if "vkey" in event:
        parse_vkey(event["vkey"])
    numbers = [leaf["idx"], abs(leaf["weight_e6"] or 0), event.get("size", 1)]
    texts = [event["log"], event.get("author", "-"), event.get("vkey", "-")]
    globs = event.get("projects") or ["*"]
    short = all(0 < len(text) <= TEXT_CHARS_MAX for text in texts) and all(0 < len(glob) <= 128 for glob in globs)
    policy = event.get("policy", {})
    bounded = all(least <= policy[name] <= most for name, (least, most) in _BOUNDS.items() if policy)
    bounded = bounded and all(1 <= units <= 10_000 for prior in policy.get("prior", {}).values() for units in prior)
    return short and bounded and max(numbers) <= INTEGER_MAX and numbers[2] > 0 and globs == sorted(set(globs))


def _check_signed(line: bytes, leaf: Row, signatures: _Signatures | None, report: Report) -> None:
    """Check that an event has the right number of signatures, and queue them for verification."""
    kind = leaf["kind"]
    event = leaf["event"]
    names = {"agent": ["key", "admin"], "key": ["by", "key"], "admin": ["key", "new"]}.get(kind, ["key"])
    keys = [event[name] for name in (["by"] if event.get("op") == "revoke" else names) if event[name]]
    code, prefix = ("AGENT_SIG", "ballot/v1") if kind == "vote" else ("EVENT_SIG", f"event/v1\n{kind}")
    message = f"cortex-{prefix}\n".encode() + line[len('{"event":') : line.index(b',"idx":')]
    complete = len(keys) == len(leaf["sigs"])
    report.fail(code, leaf["idx"], f"expected {len(keys)} signatures, got {len(leaf['sigs'])}", unless=complete)
    for at, key in enumerate(keys if complete else []):
        if signatures:
            signatures.add(code, leaf["idx"], bytes.fromhex(key), message, bytes.fromhex(leaf["sigs"][at]))


_UNIT = 10**6
_FADING = 10**12
_DAY = 86_400 * 10**6
_FORTY = Context(prec=40, rounding=ROUND_HALF_EVEN, Emin=MIN_EMIN, Emax=MAX_EMAX, traps=[])
_EPOCH = datetime(1970, 1, 1)  # noqa: DTZ001  # all times in the log are UTC
_LN2 = Decimal(2).ln(_FORTY)
_DECIDED = {"verified": 1, "disputed": -1}


def _to_micros(ts: str) -> int:
    passed = datetime.fromisoformat(ts.rstrip("Z")) - _EPOCH
    return (passed.days * 86_400 + passed.seconds) * _UNIT + passed.microseconds


# The latest time that a log can store.
_LAST = _to_micros("9999-12-31T23:59:59.999999Z")


def _pack_id(event_id: str) -> bytes:
    """Pack an event id into 16 bytes, since all ids of a log are held in memory."""
    return bytes.fromhex(event_id.replace("-", ""))


@lru_cache(maxsize=4096)
def _compute_decay(days: int, half_life_days: int) -> int:
    """Return the fraction left after `days` of decay, times 10^12. Each step is rounded, left to right."""
    with localcontext(_FORTY):
        return int((-days * _LN2 / half_life_days).exp() * _FADING)


def _fade(evidence: int, days: int, policy: Row) -> int:
    return evidence * _compute_decay(days, policy["half_life_days"]) // _FADING if days > 0 else evidence


@lru_cache(maxsize=65_536)
def _compute_weight(a_e6: int, b_e6: int, lowered: bool, floor_e6: int, ceiling_e6: int) -> int:
    """Return the weight for this evidence, including its prior. `lowered` subtracts one standard deviation."""
    with localcontext(_FORTY):
        a = Decimal(a_e6) / _UNIT
        b = Decimal(b_e6) / _UNIT
        r = a / (a + b)
        if lowered:
            r -= (a * b / ((a + b) * (a + b) * (a + b + 1))).sqrt()
        r = min(max(r, Decimal(floor_e6) / _UNIT), Decimal(ceiling_e6) / _UNIT)
        return max(0, int((r / (1 - r)).ln() * _UNIT))


class _Agent:
    __slots__ = ("day", "evidence", "level", "texts")

    def __init__(self, level: str, day: int) -> None:
        self.level = level
        self.evidence = [0, 0]
        self.day = day
        self.texts = list[_Tally]()

    @property
    def vouched(self) -> bool:
        return self.level in ("standard", "trusted")

    def decay(self, day: int, policy: Row) -> list[int]:
        return [_fade(part, day - self.day, policy) for part in self.evidence]

    def weigh(self, evidence: list[int], policy: Row) -> int:
        if self.level == "revoked":
            return 0
        a, b = (prior * _UNIT + part for prior, part in itertools.zip_longest(policy["prior"][self.level], evidence))
        return _compute_weight(a, b, not self.vouched, policy["floor_e6"], policy["ceiling_e6"])

    def gain(self, agreed: bool, amount: int, day: int, policy: Row) -> None:
        self.evidence, at = self.decay(day, policy), 0 if agreed else 1
        self.evidence[at] = max(0, self.evidence[at] + amount)
        self.day = day


class _Vote(NamedTuple):
    """An agent's current vote on one revision of a fact."""

    vote: int
    weight: int
    vouched: bool
    own: bool
    counted: bool  # false once the agent is revoked


class _Tally:
    __slots__ = ("cast", "digest", "due", "fact", "judged", "resolved", "settled", "sigma", "sums", "tenths", "verdict")

    def __init__(self, fact: str, digest: str) -> None:
        self.fact = fact
        self.digest = digest
        self.cast = dict[str, _Vote]()
        self.judged = dict[str, list[int]]()
        # `sums` holds four pairs: the signed and absolute weights of vouched agents, the same for the others, the
        # vouched voters (weight > 0) for and against, and all unrevoked voters for and against.
        self.sums = [0] * 8
        self.sigma = 0
        self.tenths = 10
        self.verdict = "none"
        self.due: int | None = None
        self.settled = self.resolved = 0

    def put(self, name: str, current: _Vote) -> None:
        for vote, times in ((self.cast.get(name), -1), (current, 1)):
            if vote and vote.vote:
                sums = self.sums
                against = vote.vote < 0
                sums[0 if vote.vouched else 2] += times * vote.weight * vote.vote
                sums[1 if vote.vouched else 3] += times * vote.weight
                sums[4 + against] += times * (vote.vouched and vote.weight > 0)
                sums[6 + against] += times * vote.counted
        self.cast[name] = current

    def judge(self, policy: Row) -> str:
        """Update `sigma` and `tenths`. Return the verdict under `policy`, but do not store it."""
        vouched, vouched_abs, others, others_abs, pro, con, all_pro, all_con = self.sums
        if others_abs * _UNIT > policy["cap_e6"] * vouched_abs:
            cut = abs(others) * policy["cap_e6"] * vouched_abs // (_UNIT * others_abs)
            others = cut if others > 0 else -cut
        self.sigma, self.tenths = vouched + others, 10 + all_pro - all_con
        value = self.sigma
        high = policy["threshold_e6"]
        low = -policy["threshold_e6"]
        if policy["rule"] == "linear":
            value = self.tenths
            high = 15
            low = 5
            pro = all_pro
            con = all_con
        if policy["rule"] == "linear" or pro + con >= policy["quorum"]:
            if value >= high:
                return "verified"
            if value <= low:
                return "disputed"
        return "contested" if min(pro, con) >= policy["contested"] else "none"


class _Rules:
    """The state built by replaying the vote ledger: keys, weights, verdicts and evidence."""

    def __init__(self, genesis: Row, ts: int) -> None:
        self.admin = genesis["key"]
        self.policy = genesis["policy"]
        self.latest = ts
        # an admin key has no agent
        self.owners = {genesis["key"]: ""}
        self.ended = dict[str, str]()
        self.agents = dict[str, _Agent]()
        self.tallies = dict[tuple[str, str], _Tally]()
        self.ids = {_pack_id(genesis["id"])}
        self.names = set[str]()
        self.waiting = list[tuple[int, str, str]]()

    def find_fault(self, kind: str, event: Row) -> tuple[str, str] | None:
        """Return the finding code and message if an event is not allowed here. Signatures are checked separately."""
        seen = len(self.ids)
        self.ids.add(_pack_id(event["id"]))
        if len(self.ids) == seen:
            return "EVENT_TWICE", f"the event {event['id']} is already in the log"
        new = {"agent": "key", "key": "key", "admin": "new"}.get(kind, "")
        if new and event.get("op") != "revoke" and event[new] in self.owners:
            return "EVENT_TWICE", f"the key {event[new]} was already used in this log"
        if kind == "agent" and event["admin"] is None and event["trust"] != "untrusted":
            return "EVENT_SIG", f"the trust level {event['trust']} requires the admin key"
        wrong = self._find_key_fault(kind, event)
        return ("KEY_NOT_VALID", wrong) if wrong else None

    def _find_key_fault(self, kind: str, event: Row) -> str:
        if kind != "agent" and "agent" in event and event["agent"] not in self.agents:
            return f"agent {event['agent']} was not registered at this entry"
        if kind == "vote":
            return self._check_owner(event["key"], event["agent"])
        if kind == "agent" and event["agent"].lower() in self.names:
            return f"agent {event['agent']} already exists, ignoring case"
        if kind == "agent":
            return self._check_admin(event["admin"] or self.admin)
        if kind != "key":
            return self._check_admin(event["key"])
        if event["op"] == "revoke":
            return self._check_admin(event["by"]) or self._check_owner(event["key"], event["agent"])
        if self.agents[event["agent"]].level == "revoked":
            return f"agent {event['agent']} was revoked"
        added = event["op"] == "add" and event["by"] == self.admin
        return "" if added else self._check_owner(event["by"], event["agent"])

    def _check_admin(self, key: str) -> str:
        return "" if key == self.admin else f"{key} was not the admin key at this entry"

    def _check_owner(self, key: str, agent: str) -> str:
        if key not in self.ended and self.owners.get(key) == agent:
            return ""
        return f"the key {key} is not valid for {agent}" + (f": it was {self.ended[key]}" if key in self.ended else "")

    def apply(self, kind: str, event: Row, ts: int) -> int | None:
        """Apply an event by calling the method named after its kind. For a vote, return its computed weight."""
        self._settle(ts)
        if "agent" in event and kind != "agent" and event["agent"] not in self.agents:
            return None
        weight: int | None = getattr(self, f"_{kind}")(event, ts)
        return weight

    def _agent(self, event: Row, ts: int) -> None:
        self.agents.setdefault(event["agent"], _Agent(event["trust"], ts // _DAY))
        self.names.add(event["agent"].lower())
        self.owners.setdefault(event["key"], event["agent"])

    def _key(self, event: Row, ts: int) -> None:
        if event["op"] == "revoke":
            self.ended.setdefault(event["key"], "revoked")
            return
        if event["op"] == "rotate":
            self.ended.setdefault(event["by"], "rotated")
        self.owners.setdefault(event["key"], event["agent"])

    def _trust(self, event: Row, ts: int) -> None:
        name = event["agent"]
        level = event["trust"]
        agent = self.agents[name]
        lower = _LEVELS.index(level) < _LEVELS.index(agent.level)
        agent.level = level
        if level == "revoked":
            self.ended = {**{key: level for key, owner in self.owners.items() if owner == name}, **self.ended}
        if lower:
            max_weight = agent.weigh([0, 0], self.policy) if agent.vouched else 0
            for tally in agent.texts:
                vote = tally.cast[name]
                counted = vote.counted and level != "revoked"
                vouched = vote.vouched and agent.vouched
                tally.put(name, _Vote(vote.vote, min(vote.weight, max_weight), vouched, vote.own, counted))
                self._judge(tally, ts)

    def _admin(self, event: Row, ts: int) -> None:
        self.ended.setdefault(self.admin, "rotated")
        self.admin = event["new"]
        self.owners.setdefault(self.admin, "")

    def _policy(self, event: Row, ts: int) -> None:
        self.policy = event["policy"]
        for tally in self.tallies.values():
            self._judge(tally, ts)

    def _restored(self, event: Row, ts: int) -> None:
        """Do nothing. `_Votes.add_leaf` checks this event, because it needs the log's root."""

    def _vote(self, event: Row, ts: int) -> int:
        name = event["agent"]
        agent = self.agents[event["agent"]]
        weight = agent.weigh(agent.decay(ts // _DAY, self.policy), self.policy)
        tally = self._get_tally(event)
        if name not in tally.cast:
            agent.texts.append(tally)
        tally.put(name, _Vote(event["vote"], weight, agent.vouched, name == event["author"], counted=True))
        self._judge(tally, ts)
        return weight

    def _resolve(self, event: Row, ts: int) -> None:
        place = (event["fact"], event["fact_digest"])
        if event["truth"] == (self.tallies[place].resolved if place in self.tallies else 0):
            return
        tally = self._get_tally(event)
        tally.resolved = event["truth"]
        self._reverse_evidence(tally, ts // _DAY)
        if tally.resolved:
            self._judge_voters(tally, tally.resolved, self.policy["resolve"] * _UNIT, ts // _DAY)
        self._judge(tally, ts)

    def _get_tally(self, event: Row) -> _Tally:
        fact = event["fact"]
        digest = event["fact_digest"]
        return self.tallies.setdefault((fact, digest), _Tally(fact, digest))

    def _judge(self, tally: _Tally, ts: int) -> None:
        verdict = tally.judge(self.policy)
        before = tally.verdict
        tally.verdict = verdict
        if verdict not in _DECIDED or tally.resolved or self.policy["rule"] == "linear":
            tally.due = None
        elif verdict != before or (tally.due is None and tally.settled != _DECIDED[verdict]):
            tally.due = due = min(ts + self.policy["settle_s"] * _UNIT, _LAST)
            heapq.heappush(self.waiting, (due, tally.fact, tally.digest))

    def _settle(self, ts: int) -> None:
        while self.waiting and self.waiting[0][0] <= ts:
            due, fact, digest = heapq.heappop(self.waiting)
            tally = self.tallies[fact, digest]
            if tally.due != due:
                continue
            decided = _DECIDED[tally.verdict]
            if not tally.settled:
                self._judge_voters(tally, 0, _UNIT, due // _DAY)
            elif tally.settled != decided:
                self._reverse_evidence(tally, due // _DAY)
            tally.due = None
            tally.settled = decided

    def _judge_voters(self, tally: _Tally, truth: int, amount: int, day: int) -> None:
        """Update each voter's evidence, except the author's. Judge by `truth`, or else the other vouched votes."""
        for name, vote in tally.cast.items():
            others = tally.sums[0] - (vote.vote * vote.weight if vote.vouched else 0)
            if vote.vote and not vote.own and (truth or abs(others) > self.policy["judge_e6"]):
                agreed = vote.vote * (truth or others) > 0
                self.agents[name].gain(agreed, amount, day, self.policy)
                tally.judged[name] = [agreed, amount, day]

    def _reverse_evidence(self, tally: _Tally, day: int) -> None:
        for name, (agreed, amount, since) in tally.judged.items():
            self.agents[name].gain(bool(agreed), -_fade(amount, day - since, self.policy), day, self.policy)
        tally.judged.clear()

    def report_verdicts(self, report: Report) -> None:
        """Add the final verdicts and the agents' evidence to the report."""
        linear = self.policy["rule"] == "linear"
        for key in sorted(self.tallies):
            tally = self.tallies[key]
            verdict = {1: "verified (resolved)", -1: "disputed (resolved)"}.get(tally.resolved, tally.verdict)
            row: Row = {"fact": tally.fact, "digest": tally.digest, "verdict": verdict, "by_votes": tally.verdict}
            row |= {"sigma_e6": tally.sigma, "tenths": tally.tenths if linear else None, "resolved": tally.resolved}
            report.verdicts.append(row)
        for name, agent in sorted(self.agents.items()):
            evidence = {"for_e6": agent.evidence[0], "against_e6": agent.evidence[1], "day": agent.day}
            report.agents.append({"agent": name, "level": agent.level, **evidence})


def _hash_node(left: bytes, right: bytes) -> bytes:
    return hashlib.sha256(b"\1" + left + right).digest()


def _follow_proof(hashed: bytes, index: int, size: int, proof: list[bytes]) -> bytes | None:
    """Return the root that an inclusion proof (RFC 9162) leads to, or None if it has the wrong length."""
    forks = (index ^ (size - 1)).bit_length()  # from this level up, all siblings are on the left
    if index >= size or len(proof) != forks + f"{index >> forks:b}".count("1"):
        return None
    for level, sibling in enumerate(proof):
        on_left = level >= forks or index >> level & 1
        hashed = _hash_node(sibling, hashed) if on_left else _hash_node(hashed, sibling)
    return hashed


_CHANGES = {"fact": "stored", "revise": "revised", "retract": "retracted", "restore": "restored", "erase": "erased"}
# The subjects of the marks with which a server records admissions. It derives their actor from the credential.
_ADMITTED = "fffffc30"
_POLICY_SET = "fffffc31"


class _FactTrace:
    """Reports the entries that concern one fact: its changes, its admission to a reviewed project, and its votes."""

    def __init__(self, name: str) -> None:
        _require(re.fullmatch("[0-9a-f-]{8,36}", name), "a fact is named by its id, or at least its last 8 digits")
        self.name = name
        # The present project of each matching fact.
        self.projects = dict[str, str]()
        self.lines = list[str]()

    def add_entry(self, entry: Row) -> None:
        kind = entry["kind"]
        subject = entry["subject"] or ""
        is_set = bool(int((entry["digest"] or "0")[-16:], 16))
        if kind in _CHANGES and subject.endswith(self.name):
            self.projects[subject] = entry["project"]
            digest = f", digest {entry['digest'][:12]}" if entry["digest"] else ""
            self._add(entry, subject, f"{_CHANGES[kind]} by {entry['actor']}{digest}")
        elif kind == "rename":
            self.projects = {
                fact: entry["project"] if name == subject else name for fact, name in self.projects.items()
            }
        elif kind == "import" and subject.startswith(_ADMITTED):
            fact = entry["digest"][:8] + subject[8:] if entry["digest"] else ""
            if fact.endswith(self.name):
                self._add(entry, fact, f"{'admitted' if is_set else 'admission undone'} by {entry['actor']}")
        elif kind == "import" and subject.startswith(_POLICY_SET):
            change = "reviewed, which admits every fact but a proposal," if is_set else "open"
            for fact in [fact for fact, name in self.projects.items() if name == entry["project"]]:
                self._add(entry, fact, f"its project was made {change} by {entry['actor']}")

    def add_event(self, leaf: Row) -> None:
        event = leaf["event"]
        if leaf["kind"] == "vote" and event["fact"].endswith(self.name):
            vote = f"vote {event['vote']:+d} by {event['agent']}, weight {leaf['weight_e6'] / _UNIT:.3f}"
            self._add(leaf, event["fact"], f"{vote}, on digest {event['fact_digest'][:12]}")

    def _add(self, leaf: Row, fact: str, text: str) -> None:
        self.lines.append(f"fact {fact}: {ascii(text)[1:-1]} (entry {leaf['idx']}, {leaf['ts'][:19]}Z)")

    def finish(self, report: Report) -> None:
        for line in self.lines or [f"fact {self.name}: this log has no entry about it"]:
            report.say(line, "--")


class _Transactions:
    """The checks that are specific to the transactions log: its batches."""

    name = "transactions"
    opening = b'{"actor":'

    def __init__(self, trace: _FactTrace | None = None) -> None:
        self.trace = trace
        self.keys = list[tuple[int, Key]]()
        self.batch = (0, 0)

    def parse(self, line: bytes) -> tuple[Place, Any] | None:
        leaf = parse_leaf(line)
        return ((leaf[2], leaf[3], f"{leaf[4]}Z"), leaf) if leaf else None

    def begin(self, leaf: Leaf, hashed: bytes, report: Report) -> str:
        key: Key | None = leaf[5]
        self.keys = [(0, key)] if key else []
        return key[0] if key else ""

    def add_leaf(self, leaf: Leaf | None, line: bytes, log: _Log, report: Report) -> None:
        batch, idx = (leaf[0], leaf[2]) if leaf else ((log.next + 1, 0), log.next)
        follows = batch == self.batch or batch[0] == idx == sum(self.batch)
        report.fail("GAP", idx, "a batch is incomplete", unless=follows or idx != log.next or not leaf)
        self.batch = batch
        if self.trace and leaf:
            self.trace.add_entry(json.loads(line))

    def finish(self, log: _Log, report: Report) -> None:
        report.fail("GAP", log.next, "the last batch is incomplete", unless=sum(self.batch) == log.next)
        report.say(f"{log.size} leaves: form, links, order")


class _Votes:
    """The checks that are specific to the vote ledger: its signed events and its rules."""

    name = "votes"
    opening = b'{"event":'

    def __init__(self, options: _Options, signatures: _Signatures | None) -> None:
        self.options = options
        self.signatures = signatures
        self.keys = list[tuple[int, Key]]()
        self.votes = 0
        self.rules: _Rules | None = None

    def parse(self, line: bytes) -> tuple[Place, Any] | None:
        leaf = parse_vote_leaf(line)
        return ((leaf["idx"], leaf["prev"], leaf["ts"]), leaf) if leaf else None

    def begin(self, leaf: Row, hashed: bytes, report: Report) -> str:
        if leaf["kind"] != "genesis":
            return ""
        event = leaf["event"]
        genesis = self.options.trust.genesis
        self.keys, self.rules = [(0, parse_vkey(event["vkey"]))], _Rules(event, _to_micros(leaf["ts"]))
        origin: str = event["log"]
        named = re.fullmatch("cortex/votes/[^/]+/[^/]+", origin) and self.keys[0][1][0] == origin
        report.fail("ORIGIN", 0, "the genesis does not name a vote ledger and its key", unless=named)
        trusted = not genesis or hashed.hex() in genesis
        report.fail("ORIGIN", 0, "the genesis differs from the trusted one", unless=trusted)
        return origin

    def add_leaf(self, leaf: Row | None, line: bytes, log: _Log, report: Report) -> None:
        if leaf is None:
            return
        kind = leaf["kind"]
        event = leaf["event"]
        idx = leaf["idx"]
        _check_signed(line, leaf, self.signatures, report)
        if self.options.trace:
            self.options.trace.add_event(leaf)
        if self.rules is None or kind == "genesis":
            return
        ts = _to_micros(leaf["ts"])
        fault = self.rules.find_fault(kind, event)
        jumped = ts - self.rules.latest > JUMP_DAYS * _DAY and kind not in ("policy", "restored")
        report.fail("TIME_ORDER", idx, f"over {JUMP_DAYS} days after the previous leaf", unless=not jumped)
        if event["log"] != report.origin:
            fault = "EVENT_SIG", f"the event was signed for another log, {event['log']!a}"
        # A leaf dated before its predecessor is applied at the predecessor's time. Invalid events have no effect.
        self.rules.latest = max(ts, self.rules.latest)
        weight = None
        if not fault and not jumped:
            weight = self.rules.apply(kind, event, self.rules.latest)
        if fault:
            report.fail(fault[0], idx, fault[1])
        elif kind == "vote" and not jumped:
            message = f"the vote's weight is {leaf['weight_e6']}, but the rules give {weight}"
            report.fail("WEIGHT_POLICY", idx, message, unless=weight == leaf["weight_e6"])
        if kind == "restored":
            key = parse_vkey(event["vkey"])
            same = (event["size"], event["root"]) == (log.size, log.root.hex())
            report.fail("HISTORY_REWRITTEN", idx, "the earlier leaves differ from the restored log", unless=same)
            report.fail("ORIGIN", idx, "the new key belongs to another log", unless=key[0] == report.origin)
            message = f"entry {idx}: the admin key records a restore from a backup, or a new signing key"
            report.notes.append(f"--  {message}")
            self.keys.append((log.size + 1, key))
        self.votes += kind == "vote"

    def finish(self, log: _Log, report: Report) -> None:
        checked = self.signatures
        pinned = bool(self.options.trust.genesis)
        if checked:
            checked.check()
        if self.rules and self.options.verdicts:
            self.rules.report_verdicts(report)
        report.say(f"{log.size} leaves: form, links, order; {_pluralize(self.votes, 'vote')}: keys, weights, settling")
        line = f"{_pluralize(checked.count, 'signature')} of events" if checked else "signatures of events not checked"
        report.say(line, "ok" if checked else "--")
        report.say(f"genesis {'trusted' if pinned else 'not pinned'}", "ok" if pinned else "--")


class _Log:
    """The checks that both logs share: lines, links, indexes, times and the tree. Saves the hashes of some leaves."""

    def __init__(
        self, wanted: Iterable[int], book: _Transactions | _Votes | None = None, saved_indexes: Iterable[int] = ()
    ) -> None:
        self.wanted = frozenset([0, *wanted])
        self.roots = {0: hashlib.sha256().digest()}
        self.book = book or _Transactions()
        self.range = list[bytes]()
        self.saved = frozenset(saved_indexes)
        self.hashes = dict[int, bytes]()
        self.size = 0
        self.next = 0
        self.prev = ""
        self.ts = ""

    @property
    def root(self) -> bytes:
        return reduce(lambda right, left: _hash_node(left, right), self.range[::-1])

    def append(self, line: bytes, report: Report) -> None:
        complete = len(line) <= LINE_BYTES_MAX + 1 and line[-1:] == b"\n"
        report.fail("LEAF_FORM", self.next, "the line is too long or lacks a newline", unless=complete)
        _require(complete, "the rest was not read")
        hashed = hashlib.sha256(b"\0" + line[:-1]).digest()
        parsed = self.book.parse(line[:-1])
        report.fail("LEAF_FORM", self.next, "the leaf is not in canonical form", unless=parsed)
        (idx, prev, ts), leaf = parsed or ((self.next, self.prev, self.ts), None)
        if leaf and self.size == 0 and (origin := self.book.begin(leaf, hashed, report)):
            report.origin, self.prev = origin, hashlib.sha256(origin.encode()).hexdigest()
        linked = prev == self.prev
        report.fail("CHAIN_LINK", idx, "prev is not the hash of the previous leaf or the origin", unless=linked)
        report.fail("GAP", self.next, f"expected leaf {self.next}, found leaf {idx}", unless=idx == self.next)
        report.fail("TIME_ORDER", idx, f"{ts} is earlier than the previous leaf", unless=ts >= self.ts)
        self.book.add_leaf(leaf, line[:-1], self, report)
        if self.size in self.saved:
            self.hashes[self.size] = hashed
        self.next, self.ts, self.prev, size = idx + 1, ts, hashed.hex(), self.size
        while size & 1:
            hashed = _hash_node(self.range.pop(), hashed)
            size = size >> 1
        self.range.append(hashed)
        self.size = report.leaves = self.size + 1
        if self.size in self.wanted:
            self.roots[self.size] = self.root


class _Options(NamedTuple):
    """The caller's options, and the evidence from outside the bundle."""

    trust: _Trust
    notes: list[Note]
    seen: list[Note]  # from witnesses' files, which may cover any log
    receipts: dict[str, _Receipt]
    jobs: int
    signatures: bool
    verdicts: bool
    trace: _FactTrace | None = None

    def make_key_lookup(self, own: list[tuple[int, Key]], origin: str) -> Callable[[int], list[Key]]:
        """Return a function that maps a log size to the valid keys: the trusted ones, or else the log's own."""
        trusted = [key for key in self.trust.keys if key[0] == origin]
        return lambda size: trusted if self.trust.keys else [key for start, key in own if start <= size][-1:]


def _merge_witness_notes(options: _Options, report: Report) -> _Options:
    """Treat the witnesses' checkpoints of this log as saved checkpoints, and skip those of other logs."""
    mine = [note for note in options.seen if report.origin in ("", note.origin)]
    others = len(options.seen) - len(mine)
    if others:
        report.say(f"skipped the witnesses' {_pluralize(others, 'checkpoint')} of other logs", "--")
    return options._replace(notes=[*options.notes, *mine], seen=[])


def _check_note(note: Note, keys: list[Key], roots: dict[int, bytes], report: Report, *, remembered: bool) -> bool:
    """Compare a checkpoint with the root at its size. Return whether it is signed and has no bad signature."""
    where = note.size
    good = [fine for _, fine in _verify_signatures(note, keys)]
    message = f"checkpoint covers {where} leaves, but the export ends at {report.leaves}: it is older, or truncated"
    if report.origin not in ("", note.origin):
        report.fail("ORIGIN", where, "the checkpoint belongs to another log")
    elif not all(good) or not (good or remembered):
        report.fail("CHECKPOINT_SIG", where, "invalid signature" if good else "no signature by a known key")
    elif where not in roots and remembered:
        report.fail("ROLLBACK", where, f"the saved {message}")
    elif where not in roots:
        report.fail("TRUNCATED", where, message)
    elif roots[where] != note.root:
        report.fail("HISTORY_REWRITTEN", where, "the leaves do not match the checkpoint's root")
    return bool(good) and all(good)


def _check_checkpoints(own: list[Note], options: _Options, roots: dict[int, bytes], keys: Keys, report: Report) -> None:
    """Compare the bundle's own checkpoints and the saved ones with the roots of the log."""
    known = options.make_key_lookup(keys, report.origin)
    trust = options.trust
    seen = dict[int, bytes]()
    if trust.keys and report.origin and not known(0):
        report.fail("ORIGIN", "-", "this log is not in the trust file")
        return
    before = len(report.findings)
    for at, note in enumerate([*own, *options.notes]):
        signed = _check_note(note, known(note.size), roots, report, remembered=at >= len(own))
        if signed and seen.setdefault(note.size, note.root) != note.root:
            report.fail("SPLIT_VIEW", note.size, "two signed checkpoints of this size have different roots")
    signed_badly = any(finding["code"] in ("CHECKPOINT_SIG", "ORIGIN") for finding in report.findings[before:])
    if own and trust.keys and not signed_badly:
        trust.check_quorum(own[-1], known(own[-1].size), report)


def _choose_checker(
    document: Row, options: _Options, signatures: _Signatures, report: Report
) -> _Transactions | _Votes:
    """Choose the checker for the bundle's kind of log. The first leaf shows the kind; JSON bundles state it too."""
    leaves = iter(document["leaves"])
    first = list(itertools.islice(leaves, 1))
    document["leaves"] = itertools.chain(first, leaves)
    shown = first[0] if first else b""
    shown = shown if isinstance(shown, bytes) else shown.encode("utf-8", "surrogatepass")
    openings = [book.name for book in (_Transactions, _Votes) if shown.startswith(book.opening)]
    name = document["log"] if "format" in document else (openings or ["transactions"])[0]
    _require(name in ("transactions", "votes"), f"unknown kind of log: {ascii(name)[:80]}")
    report.fail("REFUSED", "-", f"a {name} bundle has leaves of another log", unless=not openings or name in openings)
    if name == "votes":
        return _Votes(options, signatures if options.signatures else None)
    return _Transactions(options.trace)


def _check_log(document: dict[str, Any], options: _Options, report: Report) -> None:
    notes = _parse_notes(document["checkpoints"], report)
    signatures = _Signatures(options.jobs, report)
    book = _choose_checker(document, options, signatures, report)
    receipt_indexes = (receipt.idx for receipt in options.receipts.values())
    log = _Log((note.size for note in [*notes, *options.notes, *options.seen]), book, receipt_indexes)
    with signatures.pool:
        for line in document["leaves"]:
            log.append(line if isinstance(line, bytes) else f"{line}\n".encode("utf-8", "surrogatepass"), report)
        book.finish(log, report)
    options = _merge_witness_notes(options, report)
    _check_checkpoints(notes, options, log.roots, book.keys, report)
    _check_receipts(log, options, report)
    covered = max((note.size for note in [*notes, *options.notes]), default=0)
    trusted = options.trust.keys
    report.fail("CHECKPOINT_SIG", "-", "no checkpoint: nothing is signed by a trusted key", unless=notes or not trusted)
    if trusted and covered < log.size:
        report.fail("UNSIGNED", covered, f"no checkpoint covers the last {log.size - covered} of {log.size} leaves")
    _require(log.size, "the log is empty")
    own = "the key in leaf 0" if len(book.keys) < 2 else "the keys that leaves name"
    signed = f"{_pluralize(len(notes), 'checkpoint')}, signed by {'trusted keys' if trusted else own}"
    report.say(signed if notes else "no checkpoint", "ok" if notes else "--")
    evidence = _pluralize(len(options.notes), "checkpoint")
    evidence += f", {_pluralize(len(options.receipts), 'receipt')}" * bool(options.receipts)
    report.say(f"outside evidence: {evidence}", "ok" if options.notes or options.receipts else "--")
    report.say(f"leaves under a checkpoint: {covered} of {log.size}", "ok" if log.size == covered else "--")
    if options.trace:
        options.trace.finish(report)


class _Receipt(NamedTuple):
    """The entry that a receipt claims for a vote, and the file offsets of the receipt's lines."""

    origin: str
    idx: int
    hashed: bytes
    lines: list[tuple[Path, int]]


def _parse_receipt(line: bytes) -> tuple[Row, Row]:
    """Parse a line of a receipt file into the receipt and its leaf. Raises ValueError if it is invalid."""
    try:
        fields = json.loads(line.decode())
        leaf = parse_vote_leaf(fields["leaf"].encode())
        same = leaf and (leaf["kind"], leaf["event"], leaf["sigs"]) == ("vote", fields["ballot"], [fields["sig"]])
        texts = [fields[name] for name in ("promise", "proof")]
    except _ERRORS:
        leaf = None
        same = False
        texts = []
    valid = leaf and same and leaf["idx"] == fields["idx"] and all(isinstance(t, (str, type(None))) for t in texts)
    if not leaf or not valid:
        raise ValueError("not a receipt")
    return fields, leaf


def _read_receipts(path: Path) -> Iterator[tuple[str, _Receipt]]:
    """Yield a file's receipts with their ballot ids. A partial last line left by a crash is skipped."""
    with _open_file(path) as stream:
        for number in itertools.count(1):
            offset = stream.tell()
            line = stream.readline(RECEIPT_BYTES_MAX + 1)
            if not line:
                return
            try:
                fields, leaf = _parse_receipt(line)
            except ValueError:
                torn = not line.endswith(b"\n") and len(line) <= RECEIPT_BYTES_MAX
                _require(torn, f"{path}: invalid receipt in line {number}")
                return
            hashed = hashlib.sha256(b"\0" + fields["leaf"].encode()).digest()
            yield leaf["event"]["id"], _Receipt(leaf["event"]["log"], leaf["idx"], hashed, [(path, offset)])


def _merge_receipts(paths: Iterable[Path]) -> dict[str, _Receipt]:
    """Merge receipts by ballot id. After a resubmission, a line with a new entry replaces the earlier lines."""
    known: dict[str, _Receipt] = {}
    for path in paths:
        for ballot, receipt in _read_receipts(path):
            before = known.get(ballot)
            if before and before[:3] == receipt[:3]:
                before.lines.extend(receipt.lines)
            else:
                known[ballot] = receipt
            _require(len(known) <= RECEIPTS_MAX, f"over {RECEIPTS_MAX} receipts")
    return known


def _find_signed_evidence(receipt: _Receipt, keys: list[Key]) -> str:
    """Return the receipt's strongest evidence that a log key signed: "proof", "promise" or ""."""
    signed = set()
    for path, offset in receipt.lines:
        with _open_file(path) as stream:
            stream.seek(offset)
            fields, _ = _parse_receipt(stream.readline(RECEIPT_BYTES_MAX + 1))
        for name, is_valid in (("proof", _is_valid_proof), ("promise", _is_valid_promise)):
            try:
                if fields[name] is not None and is_valid(fields[name], receipt, keys):
                    signed.add(name)
            except ValueError:
                continue
    return next((name for name in ("proof", "promise") if name in signed), "")


def _is_valid_promise(text: str, receipt: _Receipt, keys: list[Key]) -> bool:
    note = parse_note(text, _PROMISE)
    same = (note.origin, note.size, note.root) == receipt[:3]
    return same and any(good for _, good in _verify_signatures(note, keys))


def _is_valid_proof(text: str, receipt: _Receipt, keys: list[Key]) -> bool:
    index, path, note = _parse_proof(text)
    same = (index, note.origin) == (receipt.idx, receipt.origin)
    matches = same and _follow_proof(receipt.hashed, index, note.size, path) == note.root
    return matches and any(good for _, good in _verify_signatures(note, keys))


def _check_receipts(log: _Log, options: _Options, report: Report) -> None:
    """Compare the promises and proofs in agents' receipts with the leaves."""
    own = {key: None for _, key in log.book.keys}
    keys = [key for key in (options.trust.keys or own) if key[0] == report.origin]
    skipped: Counter[tuple[str, str]] = Counter()
    for receipt in options.receipts.values():
        if receipt.origin != report.origin:
            skipped["receipt", "of another log"] += 1
        elif log.hashes.get(receipt.idx) != receipt.hashed:
            signed = _find_signed_evidence(receipt, keys)
            message = "the log has a different leaf than the vote"
            message = message if receipt.idx < log.size else f"the log has {log.size} leaves, without the vote"
            if signed == "proof":
                report.fail("RECEIPT_MISSING", receipt.idx, f"{message} that a signed checkpoint covers")
            elif signed and receipt.idx < log.size:
                report.fail("PROMISE_BROKEN", receipt.idx, f"{message} that was promised there")
            else:
                beyond = ("promise", "beyond the end of the log")
                skipped[beyond if signed else ("receipt", "that no key of this log signed")] += 1
    for (word, which), count in skipped.items():
        report.say(f"{_pluralize(count, word)} {which}", "--")


def _parse_proof(text: str) -> tuple[int, list[bytes], Note]:
    """Parse a tlog-proof (C2SP) into its index, path and checkpoint. Raises ValueError if it is malformed."""
    matched = re.fullmatch(_PROOF, text)
    if matched is None:
        raise ValueError("not a proof in canonical form")
    note = parse_note(matched[4])
    _ = _decode_base64(matched[1] or "")
    return int(matched[2]), [_decode_base64(part) for part in matched[3].split()], note


def _check_disclosed_fact(leaf: Leaf, disclosure: Any, report: Report) -> dict[str, Any]:
    """Return the disclosed fields of a fact, and check them against the leaf's digest."""
    parts = _read_object(disclosure, ["salt", "fields"], report)
    fields = _read_object(parts["fields"], DISCLOSED, report)
    texts = [None if fields[name] is None else fields[name].encode() for name in DISCLOSED]
    bound = b"".join(b"\xff" * 8 if text is None else len(text).to_bytes(8, "big") + text for text in texts)
    digest = hmac.new(bytes.fromhex(parts["salt"]), b"cortex-fact/v1\n" + bound, "sha256").hexdigest()
    matches = leaf[1] == f'"{digest}"'
    report.fail("FACT_CHANGED", leaf[2], "the disclosed text does not match the leaf's digest", unless=matches)
    return fields


def _check_disclosed_event(leaf: Row, disclosure: Any, report: Report) -> dict[str, Any]:
    """Return the fields of the event in a vote ledger leaf. Check any disclosed reason against its digest."""
    event = leaf["event"]
    names = ("agent", "vote", "truth", "trust", "op", "fact", "fact_digest", "author", "at")
    fields = {"kind": leaf["kind"], **{name: event[name] for name in names if name in event}}
    if leaf["kind"] == "vote":
        fields["weight_e6"] = leaf["weight_e6"]
    if disclosure is not None:
        parts = _read_object(disclosure, ["salt", "fields"], report)
        reason = _read_object(parts["fields"], ["reason"], report)["reason"]
        digest = hmac.new(bytes.fromhex(parts["salt"]), b"cortex-reason/v1\n" + reason.encode(), "sha256").hexdigest()
        matches = event.get("reason_digest") == digest
        report.fail("REASON_CHANGED", leaf["idx"], "the disclosed reason does not match its digest", unless=matches)
        fields["reason"] = reason
    return fields


def _check_event(line: bytes, leaf: Row, origin: str, checked: bool, report: Report) -> None:
    """Check the signatures of a single event. Checking that its keys were valid would need the whole log."""
    signatures = _Signatures(1, report)
    _check_signed(line, leaf, signatures if checked else None, report)
    signatures.check()
    other = f"the event was signed for another log, {leaf['event']['log']!a}"
    report.fail("EVENT_SIG", leaf["idx"], other, unless=leaf["event"]["log"] == origin)
    report.say(f"its signatures: {'good' if checked else 'not checked'}", "ok" if checked else "--")
    report.say("a proof alone does not show whether the event's keys were allowed to sign", "--")


def _check_proof(document: dict[str, Any], options: _Options, report: Report) -> None:
    line = document["leaf"].encode("utf-8", "surrogatepass")
    disclosure = document["disclosure"]
    vote = parse_vote_leaf(line) if line.startswith(_Votes.opening) else None
    leaf = parse_leaf(line)
    matched = re.fullmatch(_PROOF, document["proof"])
    if (leaf is None and vote is None) or matched is None:
        report.fail("PROOF" if leaf or vote else "LEAF_FORM", "-", "not in canonical form")
        raise ValueError("the rest was not checked")
    index, path, note = _parse_proof(document["proof"])
    idx: int = leaf[2] if leaf else vote["idx"] if vote else 0
    report.origin = note.origin
    report.leaves = 1
    matches = index == idx and _follow_proof(hashlib.sha256(b"\0" + line).digest(), index, note.size, path) == note.root
    report.fail("PROOF", idx, "the proof does not lead from the leaf to the checkpoint's root", unless=matches)
    entry = json.loads(line.decode()) if leaf else {}
    # Use the field names of a ballot, so that the proof of a vote can be matched with the proof of its fact.
    role = "restored_by" if entry.get("kind") == "restore" else "author"
    joins = {"fact": "subject", "fact_digest": "digest", role: "actor"}.items()
    is_revision = entry.get("kind") in ("fact", "revise", "restore")
    fields = {name: entry[member] for name, member in joins} if is_revision else {}
    with_text = ""
    if leaf and disclosure is not None:
        fields.update(_check_disclosed_fact(leaf, disclosure, report))
        with_text = ", and the text matches it"
    report.say(f"leaf {idx} is covered by the checkpoint of size {note.size}{with_text}")
    if vote:
        fields = _check_disclosed_event(vote, disclosure, report)
        _check_event(line, vote, note.origin, options.signatures, report)
    saved = _merge_witness_notes(options, report).notes
    trusted = options.trust.keys
    same = [other for other in saved if other[:2] == note[:2]]
    _check_checkpoints([note] if trusted else [], options._replace(notes=same), {note.size: note.root}, [], report)
    _require(trusted or same, "cannot authenticate the checkpoint: pass --trust, or a --checkpoint of the same size")
    report.say("the checkpoint is signed by a trusted key" if trusted else "the checkpoint matches a saved one")
    if options.receipts:
        report.say("receipts can be compared only with a log, not with a proof", "--")
    report.disclosed = {} if report.findings else fields
    for name, text in report.disclosed.items():
        shown = json.dumps(text)
        report.say(f"disclosed {name}: {shown[:SHOWN_CHARS_MAX]}{'...' * (len(shown) > SHOWN_CHARS_MAX)}")


def _parse_notes(items: Iterable[Any], report: Report) -> list[Note]:
    notes: list[Note] = []
    for at, item in enumerate(items):
        try:
            text = item if isinstance(item, str) else _read_object(_json(item.decode()), ["note"], report)["note"]
            notes.append(parse_note(text))
        except _ERRORS:
            report.fail("CHECKPOINT_SIG", "-", f"checkpoint {at} is not in canonical form")
        _require(at < CHECKPOINTS_MAX, f"over {CHECKPOINTS_MAX} checkpoints")
    for before, note in enumerate(notes[1:]):
        grown = note.size > notes[before].size
        report.fail("CHECKPOINT_SEQ", note.size, "not larger than the previous checkpoint", unless=grown)
    return notes


def _read_object(pairs: Any, names: list[str], report: Report) -> dict[str, Any]:
    """Return a JSON object with exactly these keys. Extra or duplicate keys could smuggle in unverified data."""
    _require(isinstance(pairs, tuple) and set(names) <= set(dict(pairs)), f"not a JSON object with {', '.join(names)}")
    report.fail("REFUSED", "-", f"unexpected keys; allowed: {', '.join(names)}", unless=len(pairs) == len(names))
    return dict(pairs)


def _open_file(path: Path) -> IO[bytes]:
    """Open a regular file. Pipes and devices are refused, since reading them could block forever."""
    _require(stat.S_ISREG(path.stat().st_mode), f"{path} is not a regular file")
    stream = os.fdopen(os.open(path, os.O_RDONLY | getattr(os, "O_NONBLOCK", 0) | getattr(os, "O_BINARY", 0)), "rb")
    _require(stat.S_ISREG(os.fstat(stream.fileno()).st_mode), f"{path} is not a regular file any more")
    return stream


def _read(path: Path) -> str:
    with _open_file(path) as stream:
        raw = stream.read(min(os.fstat(stream.fileno()).st_size, FILE_BYTES_MAX) + 1)
    _require(len(raw) <= FILE_BYTES_MAX, f"{path} is over {FILE_BYTES_MAX} bytes (export a large log as a directory)")
    return raw.decode()


def _parse_format(text: str) -> str:
    """Return the kind of document that a format names. A newer format is refused, or it would look like tampering."""
    match = re.fullmatch(r"cortex-(ledger|proof)/v([1-9][0-9]{0,8})", text)
    if match is None:
        raise ValueError(f"unknown format: {ascii(text)[:80]}")
    _require(int(match[2]) <= FORMAT_MAX, f"the format {text} is newer than this verifier: upgrade Cortex or verify.py")
    return match[1]


def _open_bundle(path: Path, stack: ExitStack, report: Report) -> dict[str, Any]:
    """Open a proof or a bundle. A directory or an archive is returned in the form of a JSON bundle."""
    if path.is_dir():
        names = [part.name for part in itertools.islice(path.rglob("*"), FILES_MAX + 1)]
    else:
        start = (stream := stack.enter_context(_open_file(path))).read(4)
        if start[:1] == b"{":
            earlier = {"export", "votes"} == set(dict(pairs := _json(_read(path))))
            _require(not earlier, "an unsigned vote ledger of CORTEX 4: use `cortex vote-ledger verify-external`")
            return _read_object(pairs, ["format", *MEMBERS[_parse_format(dict(pairs)["format"])]], report)
        _require(start == b"PK\3\4", f"{path} is neither a .zip nor a JSON object (a .csv cannot be verified)")
        files, names = (archive := zipfile.ZipFile(stream)).infolist(), archive.namelist()
        stream.seek(-22, os.SEEK_END)  # the zip end record starts here, unless a comment or other data follows it
        alone = stream.read(4) == b"PK\5\6" and not archive.comment and 0 in {file.header_offset for file in files}
        report.fail("REFUSED", "-", "the archive has extra data before or after it", unless=alone)
        plain = all(f.compress_type in (0, 8) and f.file_size <= f.compress_size * ZIP_RATIO_MAX + 9999 for f in files)
        _require(plain, "the archive expands too much, or uses a compression other than deflate")
    own = re.search("(?im)^(.*/)?(trust|policy|keys)[^/]*/?$", "\n".join(names))
    report.fail("REFUSED", "-", "the bundle includes its own trust file", unless=not own)
    if "format" in names:  # a bundle of the first format has no such file
        with _open_file(path / "format") if path.is_dir() else archive.open("format") as file:
            _parse_format(file.readline(TEXT_CHARS_MAX).decode().strip())
    stems = sorted(re.findall(r"(?m)^(?:.*/)?(checkpoints|leaves)\.jsonl$", "\n".join(names)))
    complete = stems == ["checkpoints", "leaves"] and len(names) <= FILES_MAX
    _require(complete, f"expected one leaves.jsonl, one checkpoints.jsonl, and at most {FILES_MAX} files")
    parts = (_open_file(path / f"{part}.jsonl") if path.is_dir() else archive.open(f"{part}.jsonl") for part in stems)
    note, leaf = [stack.enter_context(part).readline for part in parts]
    notes = iter(partial(note, NOTE_LINE_BYTES_MAX), b"")
    leaves = iter(partial(leaf, LINE_BYTES_MAX + 2), b"")
    return {"log": None, "leaves": leaves, "checkpoints": notes}


def _read_trust(path: Path) -> _Trust:
    trust = _Trust()
    try:
        for line in _read(path).split("\n"):
            text = line.strip(" \t\r")
            if text and not text.startswith("#"):
                trust.read(text)
        trust.check()
    except ValueError as error:
        raise ValueError(str(error) if isinstance(error, UnicodeError) else f"{path}: {error}") from None
    return trust


def _read_checkpoints(paths: list[Path], report: Report) -> tuple[list[Note], list[Note]]:
    """Return the saved checkpoints, and those in witnesses' files."""
    notes = list[Note]()
    seen = list[Note]()
    for path in paths:
        with _open_file(path) as stream:
            if stream.read(1) != b"{":
                notes.append(parse_note(_read(path)))
                continue
            stream.seek(0)
            for number, line in enumerate(iter(partial(stream.readline, NOTE_LINE_BYTES_MAX), b""), 1):
                if not line.endswith(b"\n") or not line.strip():  # an unfinished line is an interrupted write
                    continue
                try:
                    seen.append(parse_note(_read_object(_json(line.decode()), ["note"], report)["note"]))
                except _ERRORS:
                    raise ValueError(f"{path}: invalid checkpoint in line {number}") from None
                _require(len(seen) <= CHECKPOINTS_MAX, f"over {CHECKPOINTS_MAX} checkpoints")
    return notes, seen


def _read_outside(
    path: Path, trust: Path | None, checkpoints: list[Path], receipts: list[Path], report: Report
) -> tuple[_Trust, list[Note], list[Note], dict[str, _Receipt]]:
    """Read the trust file, checkpoints and receipts, and refuse any that are inside the bundle."""
    for file in filter(None, [trust, *checkpoints, *receipts]):
        for place in (file.resolve(), file.parent.resolve() / file.name):
            outside = path.resolve() not in (place, *place.parents)
            message = "trust, checkpoints and receipts must come from outside the bundle"
            report.fail("REFUSED", "-", message, unless=outside)
    trusted = _read_trust(trust) if trust else _Trust()
    return (trusted, *_read_checkpoints(checkpoints, report), _merge_receipts(receipts))


def verify_path(
    path: Path,
    trust: Path | None = None,
    checkpoints: Iterable[Path] = (),
    *,
    receipts: Iterable[Path] = (),
    jobs: int = 1,
    signatures: bool = True,
    verdicts: bool = False,
    fact: str | None = None,
) -> Report:
    """Check a bundle or proof against the caller's trust file and saved evidence. Never raises for bad input.

    With `jobs` above 1, the signatures of a large vote ledger are checked in that many processes. With `fact`, the
    report of a valid bundle lists the entries about that fact.
    """
    report = Report()
    try:
        evidence = _read_outside(path, trust, list(checkpoints), list(receipts), report)
        options = _Options(*evidence, jobs, signatures, verdicts, _FactTrace(fact.lower()) if fact else None)
        with ExitStack() as stack:
            document = _open_bundle(path, stack, report)
            if "log" in document:
                _check_log(document, options, report)
            else:
                _check_proof(document, options, report)
        if options.trust.keys:
            report.say("origin trusted")
        else:
            report.say("origin not checked (no --trust)", "--")
    except _ERRORS as error:
        message = str(error) if type(error) in _READABLE else "a file is damaged, not UTF-8, or in the wrong format"
        message = f"{error.filename or path}: {error.strerror}" if isinstance(error, OSError) else message
        report.error = ascii(message)[1:-1]
    return report


def main(argv: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="Check a Cortex ledger bundle or proof offline.")
    parser.add_argument("path", type=Path)
    parser.add_argument("--trust", type=Path, help="file of trusted keys, with lines such as `log <vkey>`")
    parser.add_argument("--checkpoint", type=Path, action="append", default=[], help="saved checkpoint or witness file")
    parser.add_argument("--receipts", type=Path, action="append", default=[], help="an agent's receipt file")
    parser.add_argument("--jobs", type=int, default=min(4, os.cpu_count() or 1), help="processes that check signatures")
    parser.add_argument("--no-signatures", action="store_true", help="skip the signatures of events")
    parser.add_argument("--verdicts", action="store_true", help="print verdicts and each agent's evidence")
    parser.add_argument("--fact", metavar="ID", help="list who wrote, admitted or voted on this fact")
    parser.add_argument("--json", action="store_true", help="print the report as JSON")
    args = parser.parse_args(argv)
    options = {"receipts": args.receipts, "jobs": args.jobs, "verdicts": args.verdicts, "fact": args.fact}
    report = verify_path(args.path, args.trust, args.checkpoint, signatures=not args.no_signatures, **options)
    print(json.dumps({"exit": report.exit_code, **vars(report)}) if args.json else report)
    return report.exit_code


if __name__ == "__main__":
    os.environ["PYTHONSAFEPATH"] = "1"  # the signature workers must not import from the working directory
    sys.exit(main())
