"""A seeded generator for projects of any size, with Python and TypeScript packages and tests.

Each module has a record type, a service class and a few functions. It imports from its own package and from earlier
packages, favouring the earliest. As in real code, method names repeat and some receivers have no type, so the resolver
also finds possible callers. A larger project starts with the same files as a smaller one.
"""

import random
import re
from collections.abc import Callable, Iterator
from itertools import count, islice
from typing import NamedTuple

SEED = 20
_MODULES_PER_PACKAGE = 20
_MODULES_PER_TEST = 4


class SourceTemplates(NamedTuple):
    """The templates for one language. `spell` converts a snake_case name to the language's style."""

    spell: Callable[[str], str]
    path: str
    test_path: str
    imports: str
    record: str
    service: str
    subclass: str
    methods: tuple[str, ...]
    class_end: str
    functions: tuple[str, ...]
    test: str


PYTHON = SourceTemplates(
    spell=str,
    path="app/{module.package}/{module.name}.py",
    test_path="tests/{module.package}/test_{module.name}.py",
    imports="from app.{module.package}.{module.name} import {module.type_name}Service, {functions}\n",
    record='''import logging
from dataclasses import dataclass

logger = logging.getLogger(__name__)
LIMIT = {number}


@dataclass
class {module.type_name}:
    """One entry of a {noun}."""

    key: str
    amount: int = 0
''',
    service="""

class {module.type_name}Service:
    def __init__(self, source=None):
        self.source = source
        self.entries = {{}}
""",
    subclass="""

class {module.type_name}Service({other.type_name}Service):
    def __init__(self, source=None):
        super().__init__(source)
""",
    methods=(
        '''
    def {name}(self, key: str) -> int:
        """{verb} the {noun}, unless it is known already."""
        entry = self.entries.get(key)
        if entry is None:
            entry = {module.type_name}(key, {function}(key))
            self.entries[key] = entry
        return min(entry.amount, LIMIT)
''',
        '''
    def {name}(self, key):
        """{verb} each {noun} that the key lists."""
        total = 0
        for part in key.split(",")[1:]:
            if part and not part.startswith("{noun}"):
                total += self.{own_method}(part.strip())
        logger.debug("%s came to %d", key, total)
        return total
''',
        """
    def {name}(self, key):
        if self.source is None:
            raise ValueError(f"no source for the {noun} {{key}}")
        try:
            return self.source.{method}(key)
        except KeyError:
            return {number}
""",
        """
    def {name}(self, key: str) -> int:
        amounts = [entry.amount for entry in self.entries.values() if entry.key != key]
        return sum(sorted(amounts)[:{number}])
""",
    ),
    class_end="",
    functions=(
        '''

def {name}(key: str) -> int:
    """{verb} a {noun} through its service."""
    service = {module.type_name}Service({other.type_name}Service())
    amount = service.{own_method}(key)
    if amount > LIMIT:
        logger.warning("the {noun} %s is over the limit", key)
        return LIMIT
    return amount
''',
        '''

def {name}(key, attempts={number}):
    """{verb} a {noun}, and try again after a timeout."""
    for attempt in range(attempts):
        try:
            return {function}(key)
        except TimeoutError:
            logger.info("attempt %d failed", attempt)
    return 0
''',
        """

def {name}(key: str) -> int:
    prefix, _, digits = key.partition("-")
    if prefix != "{noun}" or not digits.isdigit():
        return 0
    return int(digits) % {number}
""",
    ),
    test="""

def test_{name}():
    amount = {name}("{module.package}-1")

    assert amount >= 0
""",
)

TYPESCRIPT = SourceTemplates(
    spell=lambda name: re.sub(r"_(.)", lambda match: match[1].upper(), name),
    path="web/{module.package}/{module.name}.ts",
    test_path="web/{module.package}/{module.name}.test.ts",
    imports='import {{ {module.type_name}Service, {functions} }} from "../{module.package}/{module.name}";\n',
    record="""
const LIMIT = {number};

/** One entry of a {noun}. */
export interface {module.type_name} {{
  key: string;
  amount: number;
}}
""",
    service="""
export class {module.type_name}Service {{
  protected entries = new Map<string, {module.type_name}>();
""",
    subclass="""
export class {module.type_name}Service extends {other.type_name}Service {{""",
    methods=(
        """
  /** {verb} the {noun}, unless it is known already. */
  {name}(key: string): number {{
    let entry = this.entries.get(key);
    if (entry === undefined) {{
      entry = {{ key, amount: {function}(key) }};
      this.entries.set(key, entry);
    }}
    return Math.min(entry.amount, LIMIT);
  }}
""",
        """
  /** {verb} each {noun} that the key lists. */
  {name}(key: string): number {{
    const parts = key.split(",").filter((part) => part !== key);
    return parts.reduce((total, part) => total + this.{own_method}(part), 0);
  }}
""",
        """
  {name}(key: string, source?: {other.type_name}Service): number {{
    if (!source) {{
      throw new Error(`no source for the {noun} ${{key}}`);
    }}
    return source.{method}(key) + {number};
  }}
""",
    ),
    class_end="}\n",
    functions=(
        """
/** {verb} a {noun} through its service. */
export function {name}(key: string): number {{
  const service = new {module.type_name}Service();
  const amount = service.{own_method}(key);
  if (amount > LIMIT) {{
    console.warn(`the {noun} ${{key}} is over the limit`);
    return {function}(key);
  }}
  return amount;
}}
""",
        """
export const {name} = (key: string): number => {{
  const [prefix, digits] = key.split("-");
  if (prefix !== "{noun}") {{
    return 0;
  }}
  return Number(digits) % {number};
}};
""",
    ),
    test="""
test("{name} gives an amount", () => {{
  expect({name}("{module.package}-1")).toBeGreaterThanOrEqual(0);
}});
""",
)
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
