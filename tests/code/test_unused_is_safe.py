"""`unused` lists dead code and nothing else, and `callers` gives the same caveats."""

from collections.abc import Iterator

import pytest

from cortex.code.answers import questions as ask
from cortex.code.answers.results import UnusedReport
from cortex.code.answers.text import format_answer
from repositories import CodeHome, Repository

# Every symbol with `dead` in its name is dead. The names in LIVE are in use.
FILES = {
    "php/Options.php": """<?php
class Options {
  public function run($key) { $m = "use_{$key}"; $this->$m(); }
  public function pick($key) { $this->{'sortBy' . ucfirst($key)}(); call_user_func([$this, $key . 'Rule']); }
  private function use_color() {}
  private function sortByDate() {}
  private function sizeRule() {}
  private function deadPhp() {}
  public function __debugInfo() {}
  /** @ORM\\PrePersist */
  public function stamp() {}
  public function getUnitPrice() {}
}
class Other { private function use_dead() {} }
class Kernel { use Vendor\\KernelTrait; private function addRoutes() {} }
class Sidebar { public function draw() {} }
(new Options)->run("color")->pick(); new Other; new Kernel; View::composer('a', Sidebar::class);
""",
    "php/row.twig": "{{ item.unitPrice }}",
    "py/walker.py": """class Walker:
    def walk(self, kind): getattr(self, "%s_node" % kind)()
    def list_node(self): pass
    def _dead_python(self): pass
    def _repr_html_(self): pass
class Shell:
    def run(self, word): getattr(self, word)()
    def quit(self): pass
class Plugin:
    def __init_subclass__(cls): pass
class Zip(Plugin): pass
class Slug:
    def parse_part(self): pass
def dead_public(): pass
def described(): pass
def served(): pass
Walker().walk(input()); Shell().run(input()); register(Slug, "slug")
""",
    "py/commands.py": "def deploy(): pass",
    "py/cli.py": "import commands\ngetattr(commands, input())()",
    "README.md": "Call `described()`.",
    "CHANGELOG.md": "Added `dead_public()`.",
    "deploy/web.service": "ExecStart=gunicorn walker:served",
    "rb/job.rb": 'class Job\n def go(x)\n send("step_#{x}")\n end\n def step_one; end\n def dead_ruby; end\nend\nJob.new.go(1)',
    "js/keys.js": 'class Keys {\n press(x) { this["on" + x]() }\n onEnter() {}\n #deadScript() {}\n}\nnew Keys().press()',
    "js/globals.ts": "declare global {\n interface Window { a: 1 }\n}\ninterface DeadType { a: 1 }\nexport {}",
    "java/Bus.java": """public class Bus {
  public static void main(String[] a) { new Bus().send(a[0]); }
  void send(String x) { getClass().getDeclaredMethod("when" + x).invoke(this); }
  private void whenOpened() {}
  private void deadJava() {}
  public void deadExport() {}
}
class Wiring { @Subscribe void hear() {} }
class Loaded {}
""",
    "java/META-INF/services/org.example.Driver": "Loaded",
    "cs/Tools.cs": """public static class TextTools {
  public static int Wide(this string s) => 1;
  public static int DeadExtension(this string s) => 1;
}
static class Steps { static void Rinse() {} }
class Ruler {
  static void Main(string[] a) {
    a[0].Wide();
    var steps = typeof(Steps).GetMethods();
    foreach (var m in new Ruler().GetType().GetMethods()) if (m.Name.EndsWith("Check")) m.Invoke();
  }
  void LengthCheck() {}
  void DeadSharp() {}
  public void Deconstruct(out int a, out int b) {}
}
namespace System.Runtime.CompilerServices { static class IsExternalInit {} }
""",
    "rs/Cargo.toml": '[package]\nname = "k"\nversion = "0.1.0"',
    "rs/src/lib.rs": """c_api! { fn lamp_on() {} }
quickcheck! {
    fn holds(a: u8) -> bool { a.to_string() != "}" }
    fn holds_too() -> bool { true }
}
trait Low { fn low_byte(self) -> u8; }
impl Low for u32 { fn low_byte(self) -> u8 { 0 } }
fn main(n: u32) { n.low_byte(); }
pub struct Lamp;
#[wasm_bindgen]
impl Lamp {
    pub fn dim(&self) {}
}
#[cfg(unix)]
impl Lamp {
    fn dead_method(&self) {}
}
fn dead_rust() { println!("{") }
fn dead_after_brace() {}
""",
    "go/a.go": "package a\n//export Exposed\nfunc Exposed() {}\nfunc deadGo() {}\ntype T int\nvar V T\n"
    "func (T) MarshalText() {}",
}
LIVE = """use_color sortByDate sizeRule __debugInfo stamp getUnitPrice draw list_node _repr_html_ quit Zip parse_part
described served deploy step_one onEnter whenOpened Wiring Loaded TextTools Rinse LengthCheck Deconstruct IsExternalInit
addRoutes Window Low.low_byte lamp_on holds holds_too dim Exposed MarshalText"""
DEAD = """deadPhp use_dead _dead_python dead_public dead_ruby #deadScript deadJava deadExport DeadExtension DeadSharp
dead_method dead_rust dead_after_brace deadGo DeadType"""

pytestmark = pytest.mark.xdist_group("unused is safe")


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Repository]:
    with CodeHome(tmp_path_factory.mktemp("home")) as home:
        yield Repository(tmp_path_factory.mktemp("project"), home).write(FILES)


@pytest.fixture(scope="module")
def report(project: Repository) -> UnusedReport:
    return project.ask(ask.FindUnused(limit=500))


def test_exactly_the_dead_code_is_unused(report: UnusedReport) -> None:
    assert set(DEAD.split()) == {unit.name for unit in report.units + report.exported}
    assert len(DEAD.split()) == report.total


@pytest.mark.parametrize("name", LIVE.split())
def test_live_code_never_has_no_callers(project: Repository, name: str) -> None:
    answer = project.ask(ask.FindCallers(name=name))

    assert answer.edges.total or any("possibly used" in note or "implicitly" in note for note in answer.notes)
    assert not format_answer(answer)[0].startswith("No callers")


def test_callers_gives_the_reason_that_unused_gives(project: Repository, report: UnusedReport) -> None:
    for unit in report.possibly_used:
        assert (
            f"{unit.address} is possibly used: {unit.reason}." in project.ask(ask.FindCallers(name=unit.address)).notes
        )


def test_each_line_has_its_certainty(report: UnusedReport) -> None:
    certainties = {unit.name: unit.certainty for unit in report.units + report.exported + report.possibly_used}
    text = "\n".join(format_answer(report))

    assert [certainties[name] for name in ("deadJava", "deadExport", "dead_public", "use_color")] == [
        "private",
        "exported",
        "exported",
        "possibly_used",
    ]
    assert "Bus.deadJava (private and named nowhere)" in text
    assert "Bus.deadExport (exported: other projects may use it)" in text
    assert "Options.use_color (possibly used: its name may be computed at php/Options.php:3)" in text


def test_only_private_dead_code_has_no_caveat(project: Repository) -> None:
    private, exported = (project.ask(ask.FindCallers(name=name)) for name in ("deadJava", "deadExport"))

    assert format_answer(private)[0].startswith("No callers")
    assert exported.notes == ["java/Bus.java:Bus.deadExport is exported: other projects may use it."]


def test_a_secrets_file_is_not_searched(repository: Repository) -> None:
    repository.write({"a.py": "def hunter2(): pass", ".env": "PASSWORD=hunter2"})

    assert repository.ask(ask.FindCallers(name="hunter2")).notes == []
