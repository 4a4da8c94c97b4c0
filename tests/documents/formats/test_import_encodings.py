"""Every format is recognised and read alike in every encoding, and a guess is never silent."""

import subprocess
import sys
from pathlib import Path

import pytest
from format_samples import NOON, SAMPLES
from import_entries import items, notices, read, write

from cortex.base import times
from cortex.documents.formats import readers
from cortex.documents.formats.decoding import find_encoding
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import ReadOptions
from cortex.errors import Invalid


@pytest.mark.parametrize("form", SAMPLES)
def test_a_sample_reads_alike_in_each_encoding_and_line_end(tmp_path: Path, form: str) -> None:
    suffix, text, contents = SAMPLES[form]

    for codec, end in [
        ("utf-8", "\r"),
        ("utf-8-sig", "\r\n"),
        ("utf-16", "\r\n"),
        ("utf-16-be", "\n"),
        ("cp1252", "\n"),
    ]:
        for name in ("piped", f"A{suffix.upper()}"):
            path = write(tmp_path, text.replace("\n", end).encode(codec), name)
            found = items(path, form)

            assert form == detect(path)
            assert contents == [item.content for item in found]
            assert times.to_stored(NOON) == found[0].valid_from


@pytest.mark.parametrize(
    ("encoding", "text"),
    [
        ("windows-1252", "The café opens at 9"),
        ("windows-1252", "It’s 5 € – “cheap”"),
        ("windows-1252", "Note: don’t deploy on Friday"),
        ("windows-1252", "Lunch costs £20"),
        ("mac-roman", "Die Größe der Datei wird später geprüft"),
        ("windows-1254", "Faturaları her ayın üçüncü günü akşam gönderiyoruz"),
        ("windows-1250", "Faktury wysyłamy trzeciego dnia miesiąca, później nie można"),
        ("windows-1251", "Счета отправляем третьего числа"),
        ("cp932", "請求書は毎月三日に送ります"),
        ("gb18030", "发票在每月三号寄出"),
        ("gb18030", f"┏{'━' * 30}┓ 发票在每月三号寄出"),
        ("cp950", "發票在每月三號寄出"),
        ("cp949", "청구서는 매달 삼일에 보냅니다"),
    ],
)
def test_an_old_encoding_is_recognised_and_named(tmp_path: Path, encoding: str, text: str) -> None:
    path = write(tmp_path, b" " * 70_000 + b"\n" + text.encode(encoding))

    assert [item.content for item in items(path, "text")] == [text]
    assert f"read as {encoding}" in notices(path, "text")


@pytest.mark.parametrize("line", ["Il server è lento", "The screen is 1920 × 1080", "See § 5", "Meet à la gare"])
def test_a_lone_accent_or_symbol_is_not_read_as_cyrillic(tmp_path: Path, line: str) -> None:
    path = write(tmp_path, f"We deploy on Friday after the tests pass.\n\n{line}\n".encode("cp1252"))

    assert items(path, "text")[-1].content == line


def test_short_chinese_cells_are_not_taken_for_damaged_utf8(tmp_path: Path) -> None:
    path = write(tmp_path, "id,content\n1,状态\n2,完成\n3,通过".encode("gbk"))

    assert [item.content for item in items(path, "csv")] == ["状态", "完成", "通过"]


def test_the_option_overrides_the_guess(tmp_path: Path) -> None:
    path = write(tmp_path, "café".encode("cp1252"))

    assert [item.content for item in read(path, "text", ReadOptions(encoding="Windows-1251"))] == ["cafй"]


def test_a_foreign_sentence_in_a_long_english_file_is_recognised(tmp_path: Path) -> None:
    english = "We send the invoices on the third day of the month.\n\n" * 200
    path = write(tmp_path, f"{english}Счета отправляем третьего числа".encode("cp1251"))

    assert items(path, "text")[-1].content == "Счета отправляем третьего числа"


@pytest.mark.parametrize("indent", ["", "-"])
def test_a_line_that_is_longer_than_the_sample_is_recognised(tmp_path: Path, indent: str) -> None:
    path = write(tmp_path, (indent + "发票在每月三号寄出。" * 2_000).encode("gbk"))

    assert "read as gb18030" in notices(path, "text")


@pytest.mark.parametrize("option", [None, "windows-1252", "utf-8", "utf-16", "utf-16-be"])
def test_utf16_without_a_byte_order_mark_is_recognised(tmp_path: Path, option: str | None) -> None:
    path = write(tmp_path, "Größe prüfen".encode("utf-16-be"))

    assert [item.content for item in read(path, "text", ReadOptions(encoding=option))] == ["Größe prüfen"]


def test_a_stray_nul_does_not_turn_utf8_into_utf16(tmp_path: Path) -> None:
    assert find_encoding(write(tmp_path, "ファイルが\0見つかりません")).codec == "utf-8"


def test_one_bad_byte_does_not_garble_utf8(tmp_path: Path) -> None:
    good, bad = read(write(tmp_path, "The café opens\n\n".encode() + b"It\x92s late"), "text")

    assert good.content == "The café opens"
    assert bad.loss is True


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_unicode_does_not_load_chardet(tmp_path: Path, encoding: str) -> None:
    path = write(tmp_path, "Größe prüfen".encode(encoding))
    script = (
        "import pathlib, sys; from cortex.documents.formats import decoding;"
        "decoding.find_encoding(pathlib.Path(sys.argv[1])); sys.exit('chardet' in sys.modules)"
    )

    assert subprocess.run([sys.executable, "-c", script, path], check=False).returncode == 0


def test_a_file_in_two_encodings_is_not_garbled(tmp_path: Path) -> None:
    good, bad = read(write(tmp_path, "Jörg\n\n".encode() + "Größe prüfen".encode("cp1252")), "text")

    assert good.content == "Jörg"
    assert bad.where == "line 3"
    assert bad.loss is True


@pytest.mark.parametrize(
    "options",
    [
        *(ReadOptions(encoding=name) for name in ("klingon", "hex", "idna", "a\0")),
        *(ReadOptions(timezone=name) for name in ("Mars/Base", "../x", "+99")),
        ReadOptions(separator=";;"),
        ReadOptions(columns=("colour=2",)),
    ],
)
def test_an_impossible_option_is_refused(options: ReadOptions) -> None:
    with pytest.raises(Invalid):
        readers.check_options(options)


def test_a_guess_is_reported_with_an_example(tmp_path: Path) -> None:
    path = write(tmp_path, "Spotkanie w środę".encode("cp1250"))

    assert "windows-1250 ('środę')" in notices(path, "text")
