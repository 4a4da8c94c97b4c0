"""Vue, Svelte and Astro files in the index, and in every kind of answer."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cortex.bench.code.accuracy import read_cases
from cortex.code.answers import questions as ask
from cortex.code.languages.registry import lower_file
from cortex.code.merge.file import merge_file
from cortex.code.search.jobs import SearchCode
from cortex.code.syntax.decoding import normalize_source
from cortex.code.syntax.detection import detect_component_language
from cortex.errors import ParseError
from repositories import CodeHome, Repository

BUTTON = """<script setup lang="ts">
const amount = 3
function refund() { return price(amount) }
function forgotten() {}
</script>
<template>
  <button @click="refund">{{ price(1) }}</button>
</template>
"""
FILES = {
    "web/nuxt.config.ts": "export default {}",
    "web/components/PayButton.vue": BUTTON,
    "web/components/cart/Row.vue": "<template><PayButton :a='row.amount' /></template>",
    "web/components/cart/Twin.vue": "<template><PayButton :a='row.amount' /></template>",
    "web/composables/money.ts": "export function price(amount: number) { return amount }",
    "web/layouts/default.vue": "<template><slot /></template>",
    "web/pages/shop.vue": "<template>\n  <pay-button />\n  <CartRow />\n</template>",
    "web/server/api/total.ts": "export default function handle() {}",
    "web/tests/pay.test.ts": "import Pay from '~/components/PayButton.vue'\ntest('pays', () => mount(Pay))",
    "kit/svelte.config.js": "export default {}",
    "kit/src/hooks.server.ts": "export function handleFetch() {}",
    "kit/src/lib/stores.ts": "export const basket = writable()\nexport function abandoned() {}",
    "kit/src/routes/+page.ts": "export function load() {}",
    "kit/src/routes/+page.svelte": "<script>import { basket } from '$lib/stores'</script>\n{$basket.length}",
    "site/astro.config.mjs": "export default {}",
    "site/src/pages/feed.ts": "export function GET() {}",
    "site/src/pages/[id].astro": "---\ninterface Props {}\nexport function getStaticPaths() {}\n---\n<p>{price(2)}</p>",
}

pytestmark = pytest.mark.xdist_group("components")


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Repository]:
    with CodeHome(tmp_path_factory.mktemp("home"), code_deadline_ms=60_000) as home:
        yield Repository(tmp_path_factory.mktemp("shop"), home).write(FILES).commit()


def list_callers(shop: Repository, name: str) -> list[tuple[str, list[int], str]]:
    return [(one.name, one.at_lines, one.certainty) for one in shop.ask(ask.FindCallers(name=name)).callers]


@pytest.mark.parametrize("name", ["PayButton", "PayButton.vue", "pay-button"])
def test_callers_of_a_component_are_the_templates_that_use_it(shop: Repository, name: str) -> None:
    certain = [caller[:2] for caller in list_callers(shop, name) if caller[2] == "certain"]

    assert certain == [("Row", [1]), ("Twin", [1]), ("Shop", [2])]


def test_a_component_can_be_named_as_nuxt_names_it(shop: Repository) -> None:
    assert list_callers(shop, "CartRow") == [("Shop", [3], "certain")]


def test_a_variable_of_a_component_is_used_only_in_its_file(shop: Repository) -> None:
    assert [one.name for one in shop.ask(ask.FindReferences(name="PayButton.amount")).references] == ["refund"]


def test_a_store_subscription_uses_the_store(shop: Repository) -> None:
    references = shop.ask(ask.FindReferences(name="basket")).references

    assert [(r.path, r.certainty, r.at_lines[0]) for r in references] == [("kit/src/routes/+page.svelte", "certain", 2)]


def test_only_dead_functions_are_unused(shop: Repository) -> None:
    report = shop.ask(ask.FindUnused())

    assert {unit.name for unit in report.units + report.exported} == {"forgotten", "abandoned"}


def test_tests_reach_a_function_through_a_template(shop: Repository) -> None:
    assert {test.path for test in shop.ask(ask.FindTests(name="refund")).tests} == {"web/tests/pay.test.ts"}


@pytest.mark.parametrize(
    ("mode", "query"),
    [("pattern", "price($X)"), ("tree-sitter", '(call_expression function: (_) @f (#eq? @f "price"))')],
)
def test_syntax_search_reads_scripts_and_templates(shop: Repository, mode: str, query: str) -> None:
    for language, lines in [("vue", [3, 7]), ("astro", [5])]:
        hits = shop.ask(SearchCode(query=query, mode=mode, language=language)).results

        assert lines == [hit.line for hit in hits]


def test_a_change_to_the_template_counts_next_to_a_new_function(tmp_path: Path) -> None:
    with CodeHome(tmp_path / "home", code_deadline_ms=60_000) as home:
        shop = Repository(tmp_path / "shop", home).write(FILES).commit()
        changed = BUTTON.replace("price(1)", "price(2)").replace("const amount", "function more() {}\nconst amount")

        report = shop.write({"web/components/PayButton.vue": changed}).ask(ask.AssessImpact())

        assert {test.path for test in report.tests} == {"web/tests/pay.test.ts"}


@pytest.mark.parametrize(
    ("language", "text"),
    [
        ("vue", '<template>\n<p title="é€">{{ "😀" }}</p>\n</template><script>/* é */ function pay() {}\n</script>'),
        ("svelte", '<p title="é€">\n{"😀"}</p>\né<script>/* é */ function pay() {}\n</script>'),
        ("astro", '---\nconst é = "😀"\n/* é */ function pay() {}\n---\n<p>€</p>'),
    ],
)
def test_positions_are_right_with_any_encoding(language: str, text: str) -> None:
    for data in (text.encode(), b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode(), text.encode("utf-16")):
        parsed = lower_file(data, language, "Shop")
        unit = next(unit for unit in parsed.units if unit.name == "pay")

        assert unit.line == 3
        assert normalize_source(data)[unit.start_byte : unit.end_byte] == b"function pay() {}"
        assert parsed.error_lines == []


def test_valid_programs_have_no_syntax_errors_and_damaged_ones_are_still_read() -> None:
    for case in read_cases("components"):
        for path, source in case.files.items():
            if language := detect_component_language(path):
                assert lower_file(source, language).error_lines == [], case.name
                for start in range(0, len(source), 23):
                    for damaged in (source[:start], source[:start] + source[start + 2 :]):
                        assert all(unit.end_byte <= len(damaged) for unit in lower_file(damaged, language).units)


@pytest.mark.parametrize("language", ["vue", "svelte"])
@pytest.mark.parametrize("broken", ['<p :a="b', "<p", "{{ a", "{{ a( }}", "<!-- a"])
def test_broken_markup_is_reported_and_hides_no_script(language: str, broken: str) -> None:
    parsed = lower_file(f"<template>\n{broken}\n</template>\n<script>function pay() {{}}</script>".encode(), language)

    assert parsed.error_lines == [2]
    assert "pay" in [unit.name for unit in parsed.units]


@pytest.mark.parametrize("piece", ["{#if a}", "<script></script>"])
def test_a_file_beyond_a_limit_is_refused(piece: str) -> None:
    with pytest.raises(ParseError, match="more than"):
        lower_file(piece.encode() * 1000, "svelte")


def test_changes_to_script_and_template_merge() -> None:
    ours = BUTTON.replace("= 3", "= 4")
    theirs = BUTTON.replace("price(1)", "price(2)")

    merge = merge_file(BUTTON.encode(), ours.encode(), theirs.encode(), "PayButton.vue")

    assert merge.parts == (ours.replace("price(1)", "price(2)"),)
    assert merge.warnings == ()
