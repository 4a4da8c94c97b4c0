"""Every format is recognised and read alike in every encoding, and a guess is never silent."""

from pathlib import Path

import pytest
from format_samples import NOON, SAMPLES
from import_entries import items, notices, read, write

from cortex.base import times
from cortex.errors import Invalid
from cortex.importers import readers
from cortex.importers.detect import detect
from cortex.importers.items import ReadOptions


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
        ("windows-1250", "Faktury wysyłamy trzeciego dnia miesiąca, później nie można"),
        ("windows-1251", "Счета отправляем третьего числа"),
        ("shift-jis", "請求書は毎月三日に送ります"),
        ("gbk", "发票在每月三号寄出"),
        ("gbk", f"┏{'━' * 30}┓ 发票在每月三号寄出"),
        ("big5", "發票在每月三號寄出"),
        ("euc-kr", "청구서는 매달 삼일에 보냅니다"),
    ],
)
def test_an_old_encoding_is_recognised_and_named(tmp_path: Path, encoding: str, text: str) -> None:
    path = write(tmp_path, b" " * 70_000 + b"\n" + text.encode(encoding))

    assert [item.content for item in items(path, "text")] == [text]
    assert f"read as {encoding}" in notices(path, "text")


def test_ambiguous_encoding_is_reported_and_the_option_decides(tmp_path: Path) -> None:
    path = write(tmp_path, "akşam".encode("cp1254"))

    with pytest.raises(Invalid, match=r"windows-1254 \('akşam'\)"):
        read(path, "text")
    assert [item.content for item in read(path, "text", ReadOptions(encoding="Windows-1254"))] == ["akşam"]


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


def test_runner_up_encoding_is_reported_with_a_sample(tmp_path: Path) -> None:
    path = write(tmp_path, "Spotkanie w środę".encode("cp1250"))

    assert "windows-1250 ('środę')" in notices(path, "text")
