"""A seeded generator for projects of any size, with Python and TypeScript packages and tests.

Each module has a record type, a service class and a few functions. It imports from its own package and from earlier
packages, favouring the earliest. As in real code, method names repeat and some receivers have no type, so the resolver
also finds possible callers. A larger project starts with the same files as a smaller one.
"""

import random
from collections.abc import Iterator
from itertools import count, islice
from typing import NamedTuple

from cortex.bench.code.templates import PYTHON, TYPESCRIPT, SourceTemplates

SEED = 20
_MODULES_PER_PACKAGE = 20
_MODULES_PER_TEST = 4
_LANGUAGE_CYCLE = (PYTHON, PYTHON, TYPESCRIPT)
_LOCAL_IMPORT_SHARE = 0.7
_SUBCLASS_SHARE = 0.25
_COMMON_NAME_SHARE = 0.2

_NOUNS = """account address alert archive asset audit badge balance basket batch booking branch budget bundle campaign
carrier catalog channel claim comment contact contract coupon credit customer deposit device discount document draft
export feed folder forecast gateway group invoice journal label ledger licence listing member message meter notice offer
order parcel partner payment payout permit plan policy price product profile quota quote rating receipt refund region
report review route schedule segment shipment stock supplier survey tariff tenant ticket token transfer voucher"""
_VERBS = """apply approve build cancel check close collect compute convert create fetch filter find format load lock
merge notify parse prepare publish rank refresh register remove render reserve resolve save send split sync validate"""


class _Module(NamedTuple):
    package: str
    name: str
    functions: list[str]
    methods: list[str]

    @property
    def type_name(self) -> str:
        return self.name.title().replace("_", "")


def generate_project(files: int) -> Iterator[tuple[str, str]]:
    return islice(_generate_files(random.Random(SEED)), files)  # noqa: S311  # seeded for repeatable runs


def _generate_files(rng: random.Random) -> Iterator[tuple[str, str]]:
    nouns = _NOUNS.split()
    earlier: dict[SourceTemplates, list[_Module]] = {language: [] for language in _LANGUAGE_CYCLE}
    for number in count():
        language = _LANGUAGE_CYCLE[number % len(_LANGUAGE_CYCLE)]
        topic = nouns[number % len(nouns)]
        package = f"{topic}{number // len(nouns) or ''}"
        siblings: list[_Module] = []
        for noun in rng.sample(nouns, _MODULES_PER_PACKAGE):
            module = _plan_module(rng, language, package, f"{topic}_{noun}")
            imported = _choose_imports(rng, module, siblings, earlier[language])
            yield language.path.format(module=module), _write_module(rng, language, module, imported)
            siblings.append(module)
            if len(siblings) % _MODULES_PER_TEST == 0:
                tests = [language.test.format(module=module, name=name) for name in module.functions]
                yield language.test_path.format(module=module), _write_import(language, module) + "".join(tests)
        earlier[language] += siblings


def _plan_module(rng: random.Random, language: SourceTemplates, package: str, name: str) -> _Module:
    verbs = _VERBS.split()
    nouns = _NOUNS.split()
    # Most files are short and a few are long.
    functions, methods = (rng.sample(verbs, min(len(verbs), 1 + int(rng.lognormvariate(1.3, 0.7)))) for _ in range(2))
    methods = [verb if rng.random() < _COMMON_NAME_SHARE else f"{verb}_{rng.choice(nouns)}" for verb in methods]
    return _Module(
        package, name, [language.spell(f"{verb}_{name}") for verb in functions], list(map(language.spell, methods))
    )


def _choose_imports(
    rng: random.Random, module: _Module, siblings: list[_Module], earlier: list[_Module]
) -> list[_Module]:
    chosen = []
    for _ in range(rng.randint(2, 6)):
        if siblings and rng.random() < _LOCAL_IMPORT_SHARE:
            chosen.append(rng.choice(siblings))
        elif earlier:
            chosen.append(earlier[int(len(earlier) ** rng.random()) - 1])  # Zipf's law
    return list({other.name: other for other in chosen if other.name != module.name}.values())


def _write_import(language: SourceTemplates, module: _Module) -> str:
    return language.imports.format(module=module, functions=", ".join(module.functions))


def _write_module(rng: random.Random, language: SourceTemplates, module: _Module, imported: list[_Module]) -> str:
    def fill(template: str, name: str = "") -> str:
        other = rng.choice(imported or [module])
        return template.format(
            module=module,
            name=name,
            other=other,
            function=rng.choice(other.functions),
            method=rng.choice(other.methods),
            own_method=rng.choice(module.methods),
            noun=rng.choice(_NOUNS.split()),
            verb=rng.choice(_VERBS.split()).title(),
            number=rng.randint(2, 500),
        )

    is_subclass = imported and rng.random() < _SUBCLASS_SHARE
    return "".join(
        [
            *(_write_import(language, other) for other in imported),
            fill(language.record),
            fill(language.subclass if is_subclass else language.service),
            *(fill(rng.choice(language.methods), name) for name in module.methods),
            language.class_end,
            *(fill(rng.choice(language.functions), name) for name in module.functions),
        ]
    )
