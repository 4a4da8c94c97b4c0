"""Detection of numbered decision records that a later record in the same folder supersedes."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.documents.formats.items import ReadOptions
from cortex.documents.formats.notes import decision_languages as words
from cortex.documents.formats.notes import decisions, front_matter, markdown
from cortex.errors import CortexError

_LINE_CHARS_MAX = 1_000
_NUMBER = r"(?:adr[-_ ]?)?(?!\d{4}-\d\d-)(\d{1,5})(?!\d)"
_FILE_NAME = compile_lazily(rf"(?i){_NUMBER}.*\.{decisions.SUFFIXES}")
_LINK = compile_lazily(rf"\[[^\[\]]*\]\((?:\./)?{_NUMBER}[^()/#]*\)")
_CLAIM = compile_lazily(
    rf"(?:^\W*+|(?:{words.ACCEPTED})[\W\d]++)(?:this (?:adr |decision |record )?)?(?:{words.SUPERSEDES})[ :|]++(.*)"
)
# Only a file name or title may follow the number. This excludes "ADR 3, section 2" and "3 servers".
_REFERENCE = compile_lazily(rf"\W*+{_NUMBER}(?:-[\w.-]++|: .*+| \([^()]*+\))?\W*+")


def find_superseded(paths: Mapping[str, Path], options: ReadOptions) -> dict[str, str]:
    """Map the name of each superseded document to the file name of its successor."""
    records: defaultdict[tuple[Path, int], list[str]] = defaultdict(list)
    for name, path in paths.items():
        if decisions.is_record_name(name) and (numbered := _FILE_NAME().fullmatch(path.name)):
            records[path.parent, int(numbered[1])].append(name)
    superseded = {}
    for (folder, number), names in records.items():
        for name in names:
            with suppress(CortexError, OSError):  # the error is reported when this file is imported
                for earlier in _read_predecessors(paths[name], options):
                    candidates = records.get((folder, earlier), [])
                    if earlier < number and len(candidates) == 1:
                        superseded[candidates[0]] = paths[name].name
    return superseded


def _read_predecessors(path: Path, options: ReadOptions) -> Iterator[int]:
    outline = markdown.read_outline(path, path.name, options)
    properties = outline.properties
    prose = outline.list_prose()
    if decisions.was_in_force(properties, outline.sections, prose):
        fields = (f"{each.name}: {front_matter.format_value(each.value)}" for each in properties)
        for line in (*fields, *prose):
            yield from _parse_claim(line) if len(line) <= _LINE_CHARS_MAX else ()


def _parse_claim(line: str) -> list[int]:
    """Return the record numbers in a line such as "Supersedes ADR-3 and [4. Use SOAP](0004-soap.md)"."""
    text = _LINK().sub(r"\1", line.lower()).replace("*", "")
    claim = _CLAIM().search(text)
    if claim is None or re.search(rf"{words.PARTLY}|\b(?:only|except|sections?)\b|§|~~", text):
        return []
    references = [_REFERENCE().fullmatch(part) for part in re.split(r",? and |[,&]", claim[1])]
    return [int(reference[1]) for reference in references if reference] if all(references) else []
