"""Members that look independent, but compete for a position, a conversion, a flag or an exported name."""

import pytest
from tests.code.merge.merge_cases import expand

from cortex.code.merge.file import merge_file
from cortex.code.merge.resolution import resolve_all


def append(head: str, ours: str, theirs: str, tail: str = "}\n") -> str:
    return f"{head}\n«¦{ours}\n¦{theirs}\n»{tail}"


def add_members(head: str, tail: str = "}\n") -> str:
    return append(f"{head}\n    A,", "    B,", "    C,", tail)


def add_variants(ours: str, theirs: str) -> str:
    return append("enum E {\n    A,", f"    {ours},", f"    {theirs},")


def add_options(ours: str, theirs: str) -> str:
    return append(
        "#[derive(Parser)]\nstruct Cli {\n    path: String,", f"    {ours}: String,", f"    {theirs}: String,"
    )


def add_keys(head: str) -> str:
    return append(f"{head}\n    'a': a,", "    'b': b,", "    'c': c,")


def add_automatic_values(head: str) -> str:
    return append(f"{head}\n    A = auto()", "    B = auto()", "    C = auto()", "")


def add_java_methods(ours: str, theirs: str) -> str:
    return append("class A {\n  void a() {}", f"\n  {ours} b() {{}}", f"\n  {theirs} c() {{}}")


def add_kotlin_beans(ours: str, theirs: str) -> str:
    return append("class A {\n  fun a() {}", f"\n  @Bean\n  fun b(){ours}", f"\n  @Bean\n  fun c(){theirs}")


def add_fixtures(ours: str, theirs: str) -> str:
    fixture = "\n@pytest.fixture({})\ndef {}(): ..."
    return append("import pytest", fixture.format(ours, "b"), fixture.format(theirs, "c"), "")


def add_attributes(ours: str, theirs: str) -> str:
    return append("const a = () => (\n  <input\n    id={id}", f"    {ours}={{b}}", f"    {theirs}={{c}}", "  />\n);\n")


def add_to_model(ours: str, theirs: str) -> str:
    return append("class Post < Base\n  belongs_to :user", f"  {ours}", f"  {theirs}", "end\n")


def add_enum_values(head: str, ours: str, theirs: str, tail: str = "  }") -> str:
    return append(f"class Post < Base\n  {head}\n    draft: 0,", f"    {ours},", f"    {theirs},", f"{tail}\nend\n")


CLASHING = {
    "representation.rs": add_members("#[repr(u8)]\n#[derive(\n    Clone,\n)]\n/// An operation.\npub enum E {"),
    "comparable.rs": add_members("#[derive(PartialOrd, Ord)]\nenum E {"),
    "cast.rs": add_members("enum E {", "}\nimpl E {\n    fn code(self) -> u8 { self as u8 }\n}\n"),
    "untagged.rs": add_members("#[serde(untagged)]\nenum E {"),
    "byte.cs": add_members("public enum E : byte\n{"),
    "byte.cpp": add_members("enum class E : uint8_t {", "};\n"),
    "ordinal.java": add_members("enum E {", "    Z;\n    int code() { return ordinal(); }\n}\n"),
    "ordinal.kt": add_members("enum class E {", "    Z;\n    fun code() = ordinal\n}\n"),
    "automatic.py": add_automatic_values("class E(enum.IntEnum):"),
    "described.py": add_automatic_values('class E(Enum):\n    """From lowest to highest."""\n'),
    "described.ts": add_members("/**\n * From lowest to highest.\n */\nexport enum E {"),
    "comment above.py": add_keys("# The first match wins.\nRULES = {"),
    "comment inside.js": add_keys("const rules = {\n    // Order matters."),
    "comment.yaml": append("# The order is important.\nrules:\n  a: x", "  b: y", "  c: z", ""),
    "imports.py": append("import os\n\n# Import order matters.\nimport a", "import b", "import c", ""),
    "layout.cs": append("[StructLayout(LayoutKind.Sequential)]\nstruct S\n{\n  int a;", "  int b;", "  byte c;"),
    "packed.rs": append("#[repr(packed)]\nstruct S {\n    a: u8,", "    b: u8,", "    c: u8,"),
    "structure.py": append("class S(Structure):\n  _fields_ = [\n    ('a', A),", "    ('b', B),", "    ('c', C),", "  ]\n"),
    "package.json": append('{"exports": {".": {', '"default": "./a.js",', '"types": "./a.d.ts",', '"node": "./b.js"\n}}}\n'),
    "conversions.rs": add_variants("B(#[from] io::Error)", "C(#[from] io::Error)"),
    "named conversion.rs": add_variants("B(#[from] Box<X>)", "C { #[from] source: Box<X> }"),
    "implemented conversion.rs": "enum E {\n«¦    B(#[from] X),\n¦»    A,\n}\n\nfn f() {}\n«¦¦\nimpl From<X> for E {}\n»",
    "short flags.rs": add_options("#[arg(short, long)]\n    force", "#[arg(long, short)]\n    format"),
    "chosen flag.rs": add_options("#[arg(short)]\n    force", "#[clap(short = 'f')]\n    style"),
    "positional arguments.rs": add_options("/// The target.\n    target", "name"),
    "exports.ts": append("export { a } from './a';", "export { x } from './x';", "export { y as x } from './y';", ""),
    "beans.java": add_java_methods("@Bean\n  public Clock", "@Bean(destroyMethod = \"stop\")\n  Clock"),
    "beans.kt": add_kotlin_beans(": Client = build()", " = Client(1)"),
    "hooks.java": add_java_methods("@BeforeEach\n  void", "@BeforeEach\n  void"),
    "hooks.cs": add_java_methods("[SetUp]\n  void", "[SetUp]\n  void"),
    "automatic fixtures.py": add_fixtures("autouse=True", "scope='session', autouse=True"),
    "wildcards.py": append("import a", "from b import *", "from .c import *  # noqa", ""),
    "value.tsx": add_attributes("value", "defaultValue"),
    "checked.jsx": add_attributes("defaultChecked", "checked"),
    "spelling.properties": append("a=1", "b.max-size=1", "b.maxSize=2", ""),
    "spelling.yaml": append("b:\n  a: x", "  max-size: 1MB", "  maxSize: 2MB", ""),
    "enum and scope.rb": add_to_model("enum status: { draft: 0, live: 1 }", "scope :live, -> { all }"),
    "two enums.rb": add_to_model("enum :status, %i[draft live]", "enum :plan, [:free, :live]"),
    "enum value.rb": add_enum_values("enum status: {", "live: 1", "hidden: 1"),
    "named enum value.rb": add_enum_values("enum :status, {", "live: 10", ":hidden => 10"),
    "enum arguments.rb": add_enum_values("enum :status,", "live: 1", "hidden: 1", "    last: 9"),
    "enum list.rb": append("class Post\n  enum :roles, [\n    :a,", "    :b,", "    :c,", "  ]\nend\n"),
    "named enum list.rb": append("class Post\n  enum roles: %i[\n    a", "    b", "    c", "  ]\nend\n"),
}  # fmt: skip
HARMLESS = {
    "plain.rs": add_members("#[repr(u8)]\nenum D { X }\n#[derive(Debug)]\nenum E {"),
    "numbered.rs": append("#[repr(u8)]\nenum E {\n    A = 1,", "    B = 2,", "    C = 3,"),
    "plain.cs": add_members("public enum E\n{"),
    "methods.java": append("// Ordered.\nenum E {\n  A;\n\n  int a() { return ordinal(); }", "  void b() {}", "  void c() {}"),
    "automatic.py": add_automatic_values("class E(StrEnum):"),
    "other comment.py": add_keys("# The priority of each order.\nRULES = {"),
    "distant comment.py": append("# Order matters.\nA = [1, 2]\n\nimport a", "import b", "import c", ""),
    "methods.ts": append("// Order matters.\nclass Queue {\n  a() {}", "  b() {}", "  c() {}"),
    "package.json": append('{"exports": {', '"./b": "./b.js",', '"./c": "./c.js",', '".": "./a.js"\n}}\n'),
    "conversions.rs": add_variants("B(#[from] io::Error)", "C(#[from] fmt::Error)"),
    "one conversion.rs": add_variants("B(#[from] io::Error)", "C(#[source] io::Error)"),
    "short flags.rs": add_options("#[arg(short, long)]\n    force", "#[arg(short = 'F', long)]\n    format"),
    "long flags.rs": add_options('#[arg(long, help = "a, short, b")]\n    force', "#[arg(short)]\n    format"),
    "exports.ts": append("export { a } from './a';", "export { x } from './x';", "export { z as y } from './y';", ""),
    "beans.java": add_java_methods("@Bean\n  List<A>", "@Bean\n  List<B>"),
    "qualified beans.java": add_java_methods('@Bean @Qualifier("b") Clock', '@Bean @Qualifier("c") Clock'),
    "named beans.java": add_java_methods('@Bean("b") Clock', '@Bean(name = "c") Clock'),
    "beans.kt": add_kotlin_beans(": Client = build()", " = Clock(1)"),
    "fixtures.py": add_fixtures("autouse=True", "autouse=False"),
    "wildcards.java": append("import a.A;", "import b.*;", "import c.*;", ""),
    "value.tsx": add_attributes("value", "defaultOpen"),
    "spelling.properties": append("a=1", "b.max-size=1", "b.max.size=2", ""),
    "enum and scope.rb": add_to_model("enum status: { draft: 0, live: 1 }", "scope :recent, -> { all }"),
    "two scopes.rb": add_to_model("scope :live, -> { where(live: true) }", "scope :by, ->(user) { where(user:) }"),
    "two enums.rb": add_to_model("enum :status, %i[draft live], prefix: true", "enum :plan, [:free, :live]"),
    "enum value.rb": add_enum_values("enum status: {", "live: 1", "hidden: 2"),
    "enum options.rb": add_enum_values("enum :status,", "prefix: true", "validate: true", "    last: 9"),
}  # fmt: skip


@pytest.mark.parametrize("name", CLASHING)
def test_competing_members_conflict_in_both_orders(name: str) -> None:
    base, ours, theirs, _ = expand(CLASHING[name])

    for sides in ((ours, theirs), (theirs, ours)):
        assert merge_file(base, *sides, name).conflicts


@pytest.mark.parametrize("name", CLASHING)
def test_the_chosen_side_wins_without_its_competitor(name: str) -> None:
    base, ours, theirs, _ = expand(CLASHING[name])

    merge = merge_file(base, ours, theirs, name)

    assert ours == resolve_all(merge, "ours").content
    assert theirs == resolve_all(merge, "theirs").content


@pytest.mark.parametrize("name", HARMLESS)
def test_similar_members_merge(name: str) -> None:
    base, ours, theirs, merged = expand(HARMLESS[name])

    assert merged == merge_file(base, ours, theirs, name).content
