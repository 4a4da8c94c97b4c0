"""Lists of notes as CSV, Excel and YAML, as people and spreadsheets save them."""

from datetime import date
from pathlib import Path
from typing import Any

import openpyxl
import pytest
from import_entries import items, notices, read, write

from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item, ReadOptions, Skip
from cortex.errors import Invalid

NOTES = [("Pay, then ship", "2026-01-02"), ("Backups run at 02:00", "2026-01-15")]


def summarize(path: Path, **options: Any) -> list[Any]:
    """Text and day of each item, and the reason of each loss."""
    given = ReadOptions(timezone="UTC", **options)
    return [
        (entry.content, (entry.valid_from or "")[:10]) if isinstance(entry, Item) else f"{entry.where}: {entry.reason}"
        for entry in read(path, detect(path, given), given)
        if isinstance(entry, Item) or (isinstance(entry, Skip) and entry.loss)
    ]


@pytest.mark.parametrize(
    "text",
    [
        'date,note\n2026-01-02,"Pay, then ship"\n2026-01-15,Backups run at 02:00\n',
        "Notes;\r\n;\r\nDATUM ;Notiz\r\n02.01.2026;Pay, then ship\r\n;\r\n15.01.26;Backups run at 02:00\r\n\x1a",
        "sep=|\rText|Created At\rPay, then ship|1/2/2026\rText|Created At\rBackups run at 02:00|1/15/2026 3:00 PM",
        "Jan 2, 2026\tPay, then ship\n46037\tBackups run at 02:00\n",
        ',date , note\n0,2026/1/2 , "Pay, then ship" \n1,15-Jan-26 , Backups run at 02:00\n',
    ],
)
def test_a_table_reads_alike_however_it_was_saved(tmp_path: Path, text: str) -> None:
    assert summarize(write(tmp_path, text, "n.csv")) == NOTES


@pytest.mark.parametrize("separator", [";", "\t"])
def test_commas_in_every_cell_do_not_split_a_table(tmp_path: Path, separator: str) -> None:
    text = "Name, Vorname;Betrag, EUR\nMeier, Anna;1200,50\nKunz, Bo;80,10\n"
    path = write(tmp_path, text.replace(";", separator), "n.csv")

    with pytest.raises(Invalid, match="line 1 has 'Name, Vorname', 'Betrag, EUR'"):
        summarize(path)


@pytest.mark.parametrize("text", ["note,tags;;\nShip it,a;;\n", "note,tags\nShip it; pay,a\nPay; ship it,b\n"])
def test_semicolons_in_every_note_do_not_split_a_table(tmp_path: Path, text: str) -> None:
    path = write(tmp_path, text, "n.csv")

    assert summarize(path) == summarize(path, separator=",")


def test_an_ambiguous_date_needs_the_order(tmp_path: Path) -> None:
    path = write(tmp_path, "date,note\n01/02/2026,x\n")

    assert summarize(path) == [
        "line 2: the date '01/02/2026' could begin with day or month: pass --date-order dmy or mdy"
    ]
    assert summarize(path, date_order="dmy") == [("x", "2026-02-01")]
    assert summarize(path, date_order="mdy") == [("x", "2026-01-02")]


@pytest.mark.parametrize(
    "written",
    [
        *("2026-01-02T13:00:00+0100", "2026-01-02 13:00+01", "20260102T120000Z", "Fri, 02 Jan 2026 12:00:00 GMT"),
        *("Fri Jan 2 13:00:00 2026", "January 2nd, 2026 at 1:00\u202fPM", "2026年1月2日 13:00", 1767355200000),
    ],
)
def test_date_formats_parse_to_the_same_instant(written: object) -> None:
    assert DateReader(ReadOptions(timezone="+01:00")).read(written) == "2026-01-02T12:00:00.000000Z"


def test_other_columns_and_unreadable_dates_are_kept_and_named(tmp_path: Path) -> None:
    path = write(tmp_path, "Title,Note,Type,Tags,Owner,Date,Key\nNAS,In the cellar,Decision,a; b,Ann,last week,-\n")

    (found,) = items(path, "csv")

    assert found.content == "NAS (owner: Ann): In the cellar"
    assert found.type == "decision"
    assert found.tags == ("a", "b")
    assert found.meta == {"Owner": "Ann", "Date": "last week", "Key": "-"}
    assert "'Key'" in notices(path, "csv")
    assert "'last week' is not a date" in notices(path, "csv")


def test_unknown_columns_are_listed_and_can_be_named(tmp_path: Path) -> None:
    path = write(tmp_path, "Stamp,Wisdom\n2026-01-02,task\n", "n.csv")

    with pytest.raises(Invalid, match="'Stamp', 'Wisdom'"):
        summarize(path)
    with pytest.raises(Invalid, match="unknown column 'Day'"):
        summarize(path, columns=("wisdom", "date=Day"))
    assert summarize(path, columns=("content=wisdom", "date=1")) == [("task", "2026-01-02")]


def test_description_replaces_an_empty_note(tmp_path: Path) -> None:
    assert summarize(write(tmp_path, "notes,description\na,b\n,c\n", "n.csv")) == [("b; notes: a", ""), ("c", "")]


def test_a_first_row_of_data_is_no_header(tmp_path: Path) -> None:
    path = write(tmp_path, "note,Buy milk\ntask,Call Ann\n", "n.csv")

    assert summarize(path, columns=("content=2",)) == [("Buy milk", ""), ("Call Ann", "")]


def test_a_single_column_keeps_its_commas_and_quotations(tmp_path: Path) -> None:
    path = write(tmp_path, 'note\nUse pnpm, not npm\n"Done" means tested\nRest\n', "n.csv")

    assert [text for text, _ in summarize(path)] == ["Use pnpm, not npm", '"Done" means tested', "Rest"]


def test_malformed_rows_are_reported_with_their_line(tmp_path: Path) -> None:
    unclosed, torn, whole = summarize(write(tmp_path, 'tag,note\na,b,c\na,"x\ny"\na,"z\na,w\n', "n.csv"))

    assert torn.startswith("line 2: the row has 3 cells")
    assert whole == ("x\ny", "")
    assert unclosed.startswith("line 5: a quotation mark")


def test_every_sheet_of_a_workbook_is_read_or_named(tmp_path: Path) -> None:
    book = openpyxl.Workbook()
    path = tmp_path / "book"
    for title, rows in {
        "First": [["My list"], [], ["Date", "Note"], [date(2026, 1, 2), NOTES[0][0]], [None, "=A1"]],
        "Second": [["Note", "Date"], NOTES[1]],
        "Sums": [["a", "b"], [1, 2]],
        "Old": [["Note"], ["hidden"]],
    }.items():
        sheet = book.create_sheet(title)
        for row in rows:
            sheet.append(row)
    book["Old"].sheet_state = "hidden"
    book.save(path)

    formula, first, second, sums = summarize(path)

    assert [first, second] == NOTES
    assert formula.startswith("sheet First, row 5: a formula")
    assert sums.startswith("sheet Sums: cannot tell which column")
    assert summarize(path, sheets=("old",)) == [("hidden", "")]
    with pytest.raises(Invalid, match="truncated"):
        summarize(write(tmp_path, path.read_bytes()[:900]))


def write_staff(path: Path, change: Any) -> Path:
    book = openpyxl.Workbook()
    sheet = book.worksheets[0]
    for row in (["Note", "Team", "Pay", "Bonus"], ["Ana leads", "Shop", 91, 9], ["Cy leaves", None, 50, 5]):
        sheet.append(row)
    change(sheet)
    book.save(path)
    return path


def test_hidden_cells_are_not_read(tmp_path: Path) -> None:
    def hide(sheet):
        sheet.column_dimensions.group("C", "D", hidden=True)
        sheet.row_dimensions[3].hidden = True

    path = write_staff(tmp_path / "staff.xlsx", hide)

    assert summarize(path) == [("Ana leads\nTeam: Shop", "")]
    assert "sheet Sheet: hidden columns are not imported: C, D" in notices(path, "xlsx")


def test_a_filtered_row_is_reported_as_unread(tmp_path: Path) -> None:
    def filter_rows(sheet):
        sheet.auto_filter.ref = "A1:D3"
        sheet.auto_filter.add_filter_column(1, ["Shop"])
        sheet.row_dimensions[3].hidden = True

    entries = summarize(write_staff(tmp_path / "staff.xlsx", filter_rows))

    assert len(entries) == 2
    assert "sheet Sheet, row 3: a filter hides it; clear the filter to import it" in entries


def test_a_merged_cell_counts_for_each_of_its_rows(tmp_path: Path) -> None:
    entries = summarize(write_staff(tmp_path / "staff.xlsx", lambda sheet: sheet.merge_cells("B2:B3")))

    assert ["Team: Shop" in text for text, _ in entries] == [True, True]


def test_yaml_values_stay_text_under_their_keys(tmp_path: Path) -> None:
    text = "python: 3.10\nhome:\n  rules: [no]\n  nas: &n {ip: 10, at: 02:00}\n---\n- {<<: *n, text: x}\n---\na: [\n"

    *found, broken = summarize(write(tmp_path, text, "n.yml"))

    texts = [text for text, _ in found]
    assert texts == ["python: 3.10", "home > rules: no", "home > nas: ip: 10; at: 02:00", "x\nip: 10\nat: 02:00"]
    assert broken.startswith("line 9: not valid YAML")


def test_yaml_aliases_cannot_multiply_a_file(tmp_path: Path) -> None:
    text = "- &a0 x\n" + "".join(f"- &a{n + 1} [*a{n}, *a{n}]\n" for n in range(60))

    (reason,) = summarize(write(tmp_path, text, "n.yaml"))

    assert "aliases expand to too much text" in reason


def test_title_is_omitted_only_if_the_text_starts_with_it(tmp_path: Path) -> None:
    path = write(tmp_path, "name,note\nAnn,Annual leave in May\nAnn,Ann is away\n発表,発表は金曜日\n")

    assert [item.content for item in items(path, "csv")] == [
        "Ann: Annual leave in May",
        "Ann is away",
        "発表: 発表は金曜日",
    ]


@pytest.mark.parametrize("never", ["0", "FALSE", "0000-00-00 00:00:00", "0001-01-01T00:00:00Z"])
def test_a_row_whose_time_of_deletion_is_zero_is_not_deleted(tmp_path: Path, never: str) -> None:
    path = write(tmp_path, f"note,deleted_at\nkept,{never}\ngone,2026-01-02\n")

    assert [type(entry) for entry in read(path, "csv")] == [Item, Skip]


def test_rows_that_share_a_fact_key_are_reported(tmp_path: Path) -> None:
    distinct = write(tmp_path, "slot,note\nmorning,Standup\nnoon,Lunch\n", "a")
    shared = write(tmp_path, "slot,note\nmorning,Standup\nmorning,Check mail\n", "b")

    assert notices(distinct, "csv") == ""
    assert "several notes have the key 'morning'" in notices(shared, "csv")
