"""Format strings from which the `project` module assembles its source files."""

import re
from collections.abc import Callable
from typing import NamedTuple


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
