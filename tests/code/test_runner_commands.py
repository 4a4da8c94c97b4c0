"""The command that is printed for a test depends on its project's runner."""

import json
import subprocess
import sys
from collections.abc import Iterator, Mapping
from itertools import count
from pathlib import Path

import pytest

from cortex.code.answers.questions import FindTests
from cortex.code.answers.results import CallReport
from repositories import CodeHome, Repository
from suites import needs_program

_numbers = count()


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CodeHome]:
    with CodeHome(tmp_path_factory.mktemp("home"), code_deadline_ms=120_000) as opened:
        yield opened


@pytest.fixture
def project(home: CodeHome, tmp_path: Path) -> Repository:
    return Repository(tmp_path / f"project{next(_numbers)}", home)


def find_tests(project: Repository, files: Mapping[str, object]) -> CallReport:
    texts = {path: text if isinstance(text, str) else json.dumps(text) for path, text in files.items()}
    return project.write(texts).ask(FindTests(name="pay"))


def make_script_test(source: str = "") -> str:
    return f'{source}\nfunction pay() {{}}\nit("pays", () => {{ pay() }})\n'


def make_package(test: str = "", *dependencies: str, **scripts: str) -> dict[str, object]:
    named = {name.replace("_", ":"): script for name, script in scripts.items()}
    return {"scripts": named | ({"test": test} if test else {}), "devDependencies": dict.fromkeys(dependencies, "1")}


PLAIN = make_script_test()
VITEST = make_script_test('import { it } from "vitest"')
NODE = make_script_test('import { it } from "node:test"')
SCRIPT_CASES = {
    "the workspace's runner": (
        {
            "package.json": make_package("yarn test:app", "jest-diff", test_app="vitest --coverage"),
            "packages/a/package.json": make_package("", "jest-canvas-mock") | {"keywords": ["jest", "test"]},
            "packages/a/a.test.ts": PLAIN,
        },
        ["npx vitest run packages/a/a.test.ts"],
    ),
    "a runner for each package": (
        {
            "pnpm-workspace.yaml": "packages: [a, b]",
            "package.json": make_package("pnpm -r test", "vitest", "jest"),
            "a/vite.config.ts": "export default { test: {} }",
            "a/a.test.ts": PLAIN,
            "b/jest.config.js": "",
            "b/[id]/b.test.ts": PLAIN,
        },
        ["(cd a && pnpm exec vitest run a.test.ts)", "(cd b && pnpm exec jest --runTestsByPath '[id]/b.test.ts')"],
    ),
    "a test script that only builds": (
        {"vitest.workspace.js": "", "a/package.json": make_package("tsc -p test-dts"), "a/a.test.ts": PLAIN},
        ["npx vitest run a/a.test.ts"],
    ),
    "imports before scripts": (
        {"package.json": make_package("jest"), "a.test.js": NODE, "b.test.js": VITEST},
        ["node --test a.test.js", "npx vitest run b.test.js"],
    ),
    "imports in comments and strings": (
        {"package.json": make_package("mocha"), "a.test.js": make_script_test('// from "ava"\nx = `from "vitest"`')},
        ["npx mocha a.test.js"],
    ),
    "options that load tests": (
        {"package.json": make_package("cross-env TZ=UTC nyc mocha -r tsx -R dot -w test/"), "-a $(b).test.ts": PLAIN},
        ["TZ=UTC npx mocha -r tsx './-a $(b).test.ts'"],
    ),
    "settings that use the shell's variables": (
        {
            "package.json": make_package(
                'export TZ=UTC && PATH=bin:$PATH MODE=${MODE:-test} NODE_OPTIONS="$NODE_OPTIONS --no-warnings" jest'
            ),
            "a.test.js": PLAIN,
        },
        ["TZ=UTC MODE=test NODE_OPTIONS=--no-warnings npx jest --runTestsByPath a.test.js"],
    ),
    "jest with ES modules": (
        {"package.json": make_package("node --experimental-vm-modules node_modules/.bin/jest"), "a.test.js": PLAIN},
        ["NODE_OPTIONS=--experimental-vm-modules npx jest --runTestsByPath a.test.js"],
    ),
    "a script for each kind of test": (
        {
            "package.json": make_package("jest", test_e2e="jest --config test/e2e.json"),
            "src/a.spec.ts": PLAIN,
            "test/a.e2e-spec.ts": PLAIN,
        },
        [
            "npx jest --config test/e2e.json --runTestsByPath test/a.e2e-spec.ts",
            "npx jest --runTestsByPath src/a.spec.ts",
        ],
    ),
    "a loader of Node.js": (
        {"package.json": make_package("node --import tsx --test 'src/**/*.test.ts'"), "src/a.test.ts": NODE},
        ["node --test --import tsx src/a.test.ts"],
    ),
    "playwright next to vitest": (
        {
            "package.json": make_package("vitest"),
            "playwright.config.ts": "export default { testDir: './e2e' }",
            "e2e/(a).spec.ts": 'function pay() {}\ntest("pays", async ({ page }) => { pay() })',
            "a.test.ts": PLAIN,
        },
        [r"npx playwright test 'e2e/\(a\).spec.ts'", "npx vitest run a.test.ts"],
    ),
    "bun": ({"a.test.ts": make_script_test('import { it } from "bun:test"')}, ["bun test ./a.test.ts"]),
    "a program of the root in Yarn 4": (
        {"package.json": make_package("", "ava"), ".yarnrc.yml": "", "a/package.json": {"ava": {}}, "a/test.js": PLAIN},
        ["(cd a && yarn run -T -B ava test.js)"],
    ),
    "react-scripts": (
        {"package.json": make_package("react-scripts test"), "a.test.js": PLAIN},
        ["npx react-scripts test --watchAll=false --runTestsByPath a.test.js"],
    ),
}

FUNCTION = "def pay(): pass\ndef test_pay(): pay()\n"
CASE = "import unittest\ndef pay(): pass\nclass Pays(unittest.TestCase):\n    def test_pay(self): pay()\n"
UV_ROOT = '[tool.uv.workspace]\nmembers = ["libs/*"]\n'
PYTHON_CASES = {
    "pytest in the root of a uv workspace": (
        {
            "pyproject.toml": f'{UV_ROOT}[dependency-groups]\ndev = ["pytest>=8"]',
            "libs/a/pyproject.toml": "",
            "libs/a/test_a.py": FUNCTION,
        },
        ["uv run --all-packages python -m pytest libs/a/test_a.py::test_pay"],
    ),
    "pytest in a member's group": (
        {
            "pyproject.toml": UV_ROOT,
            "libs/a/pyproject.toml": '[dependency-groups]\ntest = ["pytest"]',
            "libs/a/test_a.py": CASE,
        },
        ["(cd libs/a && uv run --group test python -m pytest test_a.py::Pays::test_pay)"],
    ),
    "poetry": (
        {"pyproject.toml": '[tool.poetry.group.dev.dependencies]\npytest = "8"', "test_a.py": CASE},
        ["poetry run python -m pytest test_a.py::Pays::test_pay"],
    ),
    "unittest": (
        {"pyproject.toml": '[project]\ndescription = "pytest is not used"', "tests/test_a.py": CASE},
        ["python -m unittest tests.test_a.Pays.test_pay"],
    ),
    "Django": (
        {"web/manage.py": "import django", "web/shop/tests.py": CASE},
        ["(cd web && python manage.py test shop.tests.Pays.test_pay)"],
    ),
    "pytest-django": (
        {"manage.py": "import django", "requirements-dev.txt": "pytest-django==4", "shop/tests.py": CASE},
        ["python -m pytest shop/tests.py::Pays::test_pay"],
    ),
    "a mixin": (
        {
            "tests/base.py": "def pay(): pass\nclass Checks:\n    def test_pay(self): pay()\n",
            "tests/test_a.py": "from tests.base import Checks\nclass TestCard(Checks): pass\n",
        },
        ["python -m pytest tests/test_a.py::TestCard"],
    ),
    "a mixin of a class whose base is the project's own": (
        {
            "checks.py": "def pay(): pass\nclass Checks:\n    def test_pay(self): pay()\n",
            "base.py": "import unittest\nclass Base(unittest.TestCase): pass\n",
            "test_a.py": "import base, checks\nclass Cards(checks.Checks, base.Base): pass\n",
        },
        ["python -m unittest test_a"],
    ),
    "subclasses that inherit a test": (
        {
            "test_a.py": "def pay(): pass\nclass TestTill:\n    def test_pay(self): pay()\n",
            "test_b.py": "import test_a\nclass TestCard(test_a.TestTill): pass\nclass TestDebit(TestCard): pass\n",
        },
        ["python -m pytest test_a.py::TestTill::test_pay test_b.py::TestCard test_b.py::TestDebit"],
    ),
}

GO = "package a\nfunc pay() {}\nfunc TestPay(t *testing.T) { pay() }\n"
GO_CASES = {
    "modules inside and outside go.work": (
        {"go.work": "use (\n\t./a // b\n)", "a/go.mod": "module a", "a/x/a_test.go": GO}
        | {"b/go.mod": "module b", "b/a_test.go": GO},
        ["(cd a && go test ./x -run '^(TestPay)$')", "(cd b && GOWORK=off go test . -run '^(TestPay)$')"],
    ),
    "build tags": (
        {"go.mod": "module a", "a_test.go": f"//go:build (e2e || slow) && !(short || js) && go1.20\n\n{GO}"},
        ["go test . -tags e2e -run '^(TestPay)$'"],
    ),
    "a suite, an example and a benchmark": (
        {
            "go.mod": "module a",
            "a_test.go": "package a\nfunc pay() {}\ntype Till struct{}\nfunc (s *Till) TestPay() { pay() }\n"
            "func Example() { pay() }\nfunc BenchmarkPay(b *testing.B) { pay() }\n",
            "b_test.go": "package a\nfunc TestTill(t *testing.T) { suite.Run(t, new(Till)) }\nfunc TestOther() {}",
        },
        ["go test . -run '^(Example|TestTill)$' -bench '^(BenchmarkPay)$' -benchtime 1x"],
    ),
}

RUST = "fn pay() {}\nfn test_setup() { pay(); }\n#[test]\nfn pays() { test_setup(); }\n"
CRATE = '[package]\nname = "till"\n[features]\ndefault = ["std"]\nstd = []\ncard = []\ncash = []\n'
RUST_CASES = {
    "a member's integration test": (
        {
            "Cargo.toml": '[workspace]\nmembers = ["crates/*"]',
            "crates/a/Cargo.toml": f'{CRATE}[[test]]\nname = "all"\npath = "tests/lib.rs"\nrequired-features = ["card"]',
            "crates/a/tests/lib.rs": "mod paying;",
            "crates/a/tests/paying/mod.rs": RUST,
        },
        ["cargo test -p till --test all --features card -- pays"],
    ),
    "a package outside the workspace": (
        {"Cargo.toml": '[workspace]\nexclude = ["a"]', "a/Cargo.toml": CRATE, "a/src/main.rs": RUST},
        ["(cd a && cargo test --bin till -- pays)"],
    ),
    "features of modules": (
        {
            "Cargo.toml": CRATE,
            "src/lib.rs": '#[cfg(all(feature = "std", feature = "card"))]\npub mod card;',
            "src/card.rs": f'#[cfg(all(test, feature = "cash"))]\nmod tests {{\n{RUST}}}',
        },
        ["cargo test --lib --features card,cash -- pays"],
    ),
}

JAVA = "package shop;\nclass TillTest { void pay() {} @Test void pays() { pay(); } }"
TILL = "java/shop/TillTest.java"
MODULES = "<project xmlns='http://maven.apache.org/POM/4.0.0'><modules><module>{}</module></modules></project>"
FAILSAFE = "<build><plugins><plugin><artifactId>maven-failsafe-plugin</artifactId></plugin></plugins></build>"
JVM_CASES = {
    "a Gradle module without a build file": (
        {"gradlew": "", "settings.gradle": "include 'app',\n  'libs:till'", f"libs/till/src/test/{TILL}": JAVA},
        ["sh ./gradlew :libs:till:test --tests shop.TillTest"],
    ),
    "a moved Gradle module": (
        {
            "settings.gradle.kts": 'include(":till")\nproject(":till").projectDir = file("a")',
            f"a/src/test/{TILL}": JAVA,
        },
        ["gradle :till:test --tests shop.TillTest"],
    ),
    "computed Gradle modules": (
        {"settings.gradle": "// include 'a'\nfile('.').eachDir { include it.name }", f"a/src/test/{TILL}": JAVA},
        ["gradle -p a test --tests shop.TillTest"],
    ),
    "a Gradle test suite": (
        {"build.gradle": "testing { suites { slowTest(JvmTestSuite) {} } }", f"src/slowTest/{TILL}": JAVA},
        ["gradle slowTest --tests shop.TillTest"],
    ),
    "Android": (
        {"settings.gradle": "include ':app'", "app/build.gradle": "android {}", f"app/src/test/{TILL}": JAVA},
        ["gradle :app:testDebugUnitTest --tests shop.TillTest"],
    ),
    "Kotlin multiplatform": (
        {
            "build.gradle.kts": 'kotlin { jvm("desktop") }',
            "src/commonTest/kotlin/A.kt": "package shop\nfun pay() {}\nclass A {\n @Test\n fun `it pays`() { pay() }\n}",
        },
        ["gradle desktopTest --tests shop.A"],
    ),
    "nested Maven modules": (
        {"pom.xml": MODULES.format("a"), "a/pom.xml": MODULES.format("b"), "a/b/pom.xml": "<project/>"}
        | {f"a/b/src/test/{TILL}": JAVA},
        ["mvn test -pl a/b -am -Dtest=TillTest -Dsurefire.failIfNoSpecifiedTests=false"],
    ),
    "an integration test in a Maven profile": (
        {
            "pom.xml": f"<project><profiles><profile><id>slow</id>{FAILSAFE}</profile></profiles></project>",
            "src/test/java/TillIT.java": JAVA.replace("TillTest", "TillIT"),
        },
        ["mvn verify -Pslow -Dit.test=TillIT -Dtest=NoUnitTests -Dsurefire.failIfNoSpecifiedTests=false"],
    ),
    "an abstract test class": (
        {
            "pom.xml": "<project",
            f"src/test/{TILL}": JAVA.replace("class", "abstract class"),
            "src/test/java/shop/CardTest.java": "package shop;\nclass CardTest extends TillTest {}",
        },
        ["mvn test -Dtest=CardTest"],
    ),
}

PHP = "<?php\nclass TillTest { function pay() {} function testPays() { $this->pay(); } }"
OTHER_CASES = {
    ".NET": (
        {"t/T.csproj": "", "t/TillTests.cs": "namespace S { class Till { void pay() {} [Fact] void A() { pay(); } } }"},
        ["dotnet test t/T.csproj --filter 'FullyQualifiedName~Till'"],
    ),
    "PHPUnit": (
        {"a/composer.json": {"require-dev": {"phpunit/phpunit": "9"}}, "a/tests/TillTest.php": PHP},
        ["(cd a && vendor/bin/phpunit tests/TillTest.php)"],
    ),
    "RSpec in one of several gems": (
        {"Gemfile": "", "a/a.gemspec": "", "a/spec/a_spec.rb": 'def pay; end\nit "pays" do\n pay\nend'},
        ["(cd a && bundle exec rspec spec/a_spec.rb)"],
    ),
    "Rails": (
        {"Gemfile": "", "bin/rails": "", "test/a_test.rb": "def pay; end\nclass A\n def test_a\n pay\n end\nend"},
        ["bin/rails test test/a_test.rb"],
    ),
}
CASES = SCRIPT_CASES | PYTHON_CASES | GO_CASES | RUST_CASES | JVM_CASES | OTHER_CASES


@pytest.mark.parametrize("case", CASES)
def test_command_follows_the_project(project: Repository, case: str) -> None:
    files, commands = CASES[case]

    assert commands == find_tests(project, files).commands


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"package.json": make_package("", "jest-diff"), "a.test.js": PLAIN}, "the test runner is not known"),
        ({"package.json": '{"scripts": [', "a.test.js": PLAIN}, "the test runner is not known"),
        ({"package.json": make_package("", "jest", "mocha"), "a.test.js": PLAIN}, "it may be jest or mocha"),
        ({"jest.config.js": "", "a/package.json": make_package("ng test"), "a/a.spec.ts": PLAIN}, "a/package.json"),
        ({"package.json": make_package("jest"), "a\u202e.test.js": PLAIN}, "cannot be printed"),
        ({"TillTest.java": JAVA}, "neither a Gradle nor a Maven build"),
        ({"build.gradle": "", f"src/slow/{TILL}": JAVA}, "source set slow is not known"),
        ({"a_test.cpp": "void pay() {}\nTEST(Till, Pays) { pay(); }"}, "the test runner is not known"),
    ],
)
def test_unknown_runner_is_reported(project: Repository, files: dict[str, object], reason: str) -> None:
    report = find_tests(project, files)

    assert report.tests
    assert report.commands == []
    assert any(note.startswith("No command for") and reason in note for note in report.notes)


@pytest.mark.parametrize(
    "script", ["dotenv -e .env.test -- jest", "DB=pg://$USER@host/db jest", "HOME=~/x jest", "jest -c `pwd`/a.js"]
)
def test_setup_that_the_command_leaves_out_is_reported(project: Repository, script: str) -> None:
    report = find_tests(project, {"package.json": make_package(script), "a.test.js": PLAIN})

    assert report.commands == ["npx jest --runTestsByPath a.test.js"]
    assert any("leaves out" in note and "package.json" in note for note in report.notes)


def test_command_with_a_line_break_from_a_manifest_is_refused(project: Repository) -> None:
    report = find_tests(project, {"Cargo.toml": f'{CRATE}[[test]]\nname = "a\\nb"\npath = "a.rs"', "a.rs": RUST})

    assert report.commands == []
    assert any("cannot be printed" in note for note in report.notes)


@pytest.mark.parametrize(("folder", "program"), [("a=b", "./a=b/phpunit"), (None, "vendor/bin/phpunit")])
def test_odd_folder_of_composer_programs(project: Repository, folder: str | None, program: str) -> None:
    manifest = {"require-dev": {"phpunit/phpunit": "9"}, "config": {"bin-dir": folder}}

    report = find_tests(project, {"composer.json": manifest, "TillTest.php": PHP})

    assert report.commands == [f"{program} TillTest.php"]


def test_manifest_that_links_to_a_secrets_file_is_not_read(project: Repository) -> None:
    project.write({"credentials.json": json.dumps(make_package("TOKEN=hunter2 jest"))})
    (project.root / "package.json").symlink_to("credentials.json")

    assert find_tests(project, {"a.test.js": PLAIN}).commands == []


def test_command_follows_an_edit_of_the_manifest(project: Repository) -> None:
    for runner in ("mocha", "jasmine"):
        files = {"package.json": make_package(runner), "a.test.js": PLAIN}

        assert find_tests(project, files).commands == [f"npx {runner} a.test.js"]


def run_commands(project: Repository, report: CallReport) -> str:
    environment = project.home.environ | {"PATH": f"{Path(sys.executable).parent}:{project.home.environ['PATH']}"}
    environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"  # importing the installed plugins takes seconds
    script = " && ".join(report.commands)
    return subprocess.check_output(["sh", "-c", script], cwd=project.root, env=environment, text=True)


@pytest.mark.parametrize("name", ["-x y/test_$(touch hit)'.py", "a/[id]/test_a.py"])
def test_odd_paths_reach_pytest_as_text(project: Repository, name: str) -> None:
    assert "1 passed" in run_commands(project, find_tests(project, {name: FUNCTION}))
    assert not (project.root / "hit").exists()


@needs_program("node", "apt-get install nodejs")
def test_odd_paths_reach_node_as_text(project: Repository) -> None:
    source = make_script_test('const { it } = require("node:test")')

    output = run_commands(project, find_tests(project, {"-a b.test.js": source, "[id]/a.test.js": source}))

    assert output.count("pass 1") == 2
