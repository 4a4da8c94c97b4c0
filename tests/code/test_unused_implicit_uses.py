"""Uses that do not spell a symbol's name as it is defined: slots, properties, other cases and protocols."""

from collections.abc import Iterator

import pytest

from cortex.code.answers import questions as ask
from cortex.code.answers.text import format_answer
from repositories import CodeHome, Repository

FILES = {
    "cs/Link.cs": """class Link {
  [ComImport, Guid("0")] private interface IShell { void FirstSlot(); void Save(); }
  private interface IPlain { void DeadPlain(); void Load(); }
  static void Main(IShell shell, IPlain plain) { shell.Save(); plain.Load(); }
}
""",
    "java/Limits.java": """public class Limits {
  @interface Unit { String value(); int deadElement() default 1; }
  @Unit("s") int wait;
  public static void main(String[] a) { new Limits(); }
  public void setWaitSeconds(int n) {}
  public void setDepth(int n) {}
  public void setRetryCount(int n) {}
  public void setPoolSize(int n) {}
  public void setURL(String s) {}
  public void setDead(int n) {}
}
""",
    "java/LimitsSpec.groovy": "new Limits(depth: 2\n  , waitSeconds: 1).URL = 'a'\n// a dead end",
    "java/build.xml": '<limits name="a" retryCount="3"/>',
    "java/application.yml": "limits:\n  pool-size: 3",
    "java/glue.c": "void Java_Limits_probe(void *env) {}",
    "php/plugin.php": """<?php
/** This function is never called, but gettext extracts its strings. */
function list_texts() { t('Title'); }
/** Implements hook_menu(). */
function shop_menu() {}
/** Does nothing. */
function dead_function() {}
function smarty_modifier_shout($text) {}
function drawBox() {}
class Basket { function Basket() {} }
class Prices { const TAX = 1; }
""",
    "php/index.php": "<?php\nDrawbox();\nnew basket();\necho PRICES::TAX;\n$dead_Function = 1;",
    "py/site.py": """class Home:
    def GET(self): pass
    def dead_method(self): pass
class Collector:
    def comment(self, text): pass
routes = ("/", "Home")
XMLParser(target=Collector())
""",
    "py/ducks.py": """import sys, outside
class Log:
    def warning(self, text): pass
class Socket:
    def makefile(self): pass
class Reply:
    def getheaders(self): pass
class Screen:
    def erase(self): pass
class Target:
    def __init__(self): outside.Parser(target=self)
    def doctype(self): pass
class Made:
    def greet(self): pass
class Local:
    def __init__(self): print(self)
    def used(self): return 1
    def dead_local(self): pass
def keep(local): local.used()
def make(): return Made()
outside.run({"logger": Log()}, factory=make)
outside.Handler(
    Socket(), None
)
reply = Reply()
outside.extract(1, reply)
sys.screen = Screen()
Target()
local = Local()
keep(local)
outside.show(local.used(), Local().used())
""",
    "js/ducks.js": 'import {run} from "outside"\nclass Plugin { apply() {} }\nrun({plugins: [new Plugin()]})',
    "cs/Panel.cs": """class Frame { public int Margin { get; set; } }
partial class Panel : Frame {
  public int Tint { get; set; }
  static void Main() { var panel = new Panel(); panel.Tint = panel.Margin; }
}
partial class Panel {
  private bool ShouldSerializeTint() => true;
  private void ResetTint() {}
  public void ResetMargin() {}
  private void ResetDead() {}
}
""",
    "php/pack.php": "<?php\nfunction shrink($text) {}\nfunction stamp($text) {}\nfunction dead_noted() {}",
    "php/layout.php": "<?php\n# EMBED site.css | shrink\n// @filter stamp\n// TODO remove dead_noted\n# Was dead_noted",
    "rs/Cargo.toml": '[package]\nname = "editor"',
    "rs/build.rs": """fn main() {
    let pattern = Regex::new("pub fn (.*)");
    scan(pattern, read_dir("./src/commands/"), root.join("src").join("modes"), read_to_string("src/keys.rs"));
    println!("cargo:rerun-if-changed=src/views");
}
""",
    "rs/src/main.rs": "mod commands;\nmod modes;\nmod keys;\nmod views;\nfn main() {}\npub fn dead_in_root() {}",
    "rs/src/commands/mod.rs": "pub mod text;",
    "rs/src/commands/text/mod.rs": "pub fn show_scope() {}\nfn dead_hidden() {}",
    "rs/src/modes/mod.rs": "pub fn enter_insert() {}",
    "rs/src/keys.rs": "pub fn press_escape() {}",
    "rs/src/views/mod.rs": "pub fn dead_view() {}",
    "py/generate_menu.py": 'import ast, glob\nfor path in glob.glob("py/actions/*.py"): ast.parse(open(path).read())',
    "py/actions/files.py": "def save_all(): pass",
    "py/nested.py": "def outer():\n    def dead_inner(): pass\n    class DeadInner: pass\nouter()",
}
LIVE = """FirstSlot Unit.value setWaitSeconds setDepth setRetryCount setPoolSize setURL Java_Limits_probe list_texts
shop_menu smarty_modifier_shout drawBox Basket.Basket Prices GET comment warning makefile getheaders erase
doctype greet apply ShouldSerializeTint ResetTint ResetMargin shrink stamp show_scope enter_insert press_escape
save_all"""
DEAD = {"DeadPlain", "deadElement", "setDead", "dead_function", "dead_method", "dead_local"}
DEAD |= {"ResetDead", "dead_noted", "dead_in_root", "dead_hidden", "dead_view", "dead_inner", "DeadInner"}

pytestmark = pytest.mark.xdist_group("unused with implicit uses")


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Repository]:
    with CodeHome(tmp_path_factory.mktemp("home")) as home:
        yield Repository(tmp_path_factory.mktemp("project"), home).write(FILES)


def test_exactly_the_dead_code_is_unused(project: Repository) -> None:
    report = project.ask(ask.FindUnused())

    assert {unit.name for unit in report.units + report.exported} == DEAD


def test_what_a_python_function_defines_is_private(project: Repository) -> None:
    certainties = {unit.name: unit.certainty for unit in project.ask(ask.FindUnused()).units}

    assert [certainties[name] for name in ("dead_inner", "DeadInner")] == ["private", "private"]
    assert certainties["dead_method"] == "exported"


@pytest.mark.parametrize("name", LIVE.split())
def test_callers_says_how_live_code_may_be_used(project: Repository, name: str) -> None:
    answer = project.ask(ask.FindCallers(name=name))

    assert answer.edges.total or any("possibly used" in note or "implicitly" in note for note in answer.notes)
    assert not format_answer(answer)[0].startswith("No callers")
