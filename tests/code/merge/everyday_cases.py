"""What two agents add at the same place: harmless pairs, and similar pairs that clash. The notation is in `merge_cases`.

A name is a description, a slash and the name of the file.
"""

from collections.abc import Callable


def place(head: str, tail: str = "", line: str = "{}\n") -> Callable[[str, str], str]:
    """Return a function that writes a case in which each side inserts its text between `head` and `tail`."""
    return lambda ours, theirs: f"{head}«¦{line.replace('{}', ours)}¦{line.replace('{}', theirs)}»{tail}"


def place_in_list(head: str, tail: str = "]\n") -> Callable[[str, str], str]:
    return place(head, tail, "    {},\n")


def lines(first: str) -> Callable[[str, str], str]:
    return place(first + "\n")


jest = place(
    'describe("cart", () => {\n  it("is empty", () => {\n    expect(size()).toBe(0);\n  });\n', "});\n", "\n  {}\n"
)
express = place('const app = express();\napp.get("/", home);\n', "app.listen(3000);\n")
django = place_in_list('urlpatterns = [\n    path("", views.home),\n')
go = place('package a\n\nfunc f(r *E) {\n\tr.GET("/", home)\n', "}\n", "\t{}\n")
init = place(
    "class A:\n    def __init__(self, db):\n        self.db = db\n", "\n    def f(self): ...\n", "        {}\n"
)
python = place("def f(parser, app):\n    start()\n", "    return 1\n", "    {}\n")
script = place("function f() {\n  start();\n", "  return 1;\n}\n", "  {}\n")
java = place("class A {\n  A() {\n    start();\n", "  }\n}\n", "    {}\n")
csharp = place("var builder = Create(args);\n", "app.Run();\n")
rails = place('Rails.application.routes.draw do\n  root "home#index"\n', "end\n", "  {}\n")
model = place("class User < Base\n  has_many :posts\n", "end\n", "  {}\n")
laravel = place("<?php\nRoute::get('/', [Home::class, 'show']);\n")
axum = place('fn app() -> Router {\n    Router::new()\n        .route("/", get(home))', "\n}\n", "\n        {}")
switch = place(
    'function f(x) {\n  switch (x) {\n    case "a":\n      return 1;\n',
    "    default:\n      return 0;\n  }\n}\n",
    "    {}\n",
)
go_switch = place('package a\n\nfunc f() {\n\tswitch x {\n\tcase "a":\n\t\ta()\n', "\t}\n}\n", "\t{}\n")
arms = place("fn f(x: E) -> u8 {\n    match x {\n        E::A => 1,\n", "        _ => 0,\n    }\n}\n", "        {}\n")
when = place("fun f(x: E) = when (x) {\n    E.A -> 1\n", "    else -> 0\n}\n", "    {}\n")
match = place('match x:\n    case "a":\n        a()\n', "    case _:\n        z()\n", "    {}:\n        g()\n")
branches = place(
    'def f(x):\n    if x == "a":\n        a()\n', "    else:\n        z()\n", "    elif {}:\n        g()\n"
)
ruby_case = place("case x\nwhen :a then 1\n", "else 0\nend\n")
steps = place(
    "jobs:\n  test:\n    steps:\n      - uses: actions/checkout@v4\n      - run: npm ci\n", "", "      - {}\n"
)
css = place("body {\n  margin: 0;\n}\n", "", "\n{}\n")
properties = place(".card {\n  top: 0;\n", "}\n", "  {};\n")
jsx = place('const a = (\n  <Routes>\n    <Route path="/" element={<Home />} />\n', "  </Routes>\n);\n", "    {}\n")
table = place(
    'package a\n\nfunc TestF(t *testing.T) {\n\ttests := []struct{ name string }{\n\t\t{name: "a", in: 1},\n',
    "\t}\n\trun(tests)\n}\n",
    "\t\t{},\n",
)
parametrize = place_in_list('@pytest.mark.parametrize("a, b", [\n    (1, 2),\n', "])\ndef test_f(a, b): ...\n")
changelog = place("# Changelog\n\n## Unreleased\n\n- Add login\n", "\n## 1.0.0\n\n- First release\n")
sections = place("# Tool\n\n## Install\n\nRun it.\n\n", "## License\n\nMIT\n", "{}\n\n")
rows = place("| Name | Use |\n|---|---|\n| `A` | first |\n", "\nText.\n")
go_mod = place("module a\n\nrequire (\n\tx.org/a v1.0.0\n", ")\n", "\t{}\n")
gradle = place('dependencies {\n    implementation("a:a:1")\n', "}\n", "    {}\n")
make = place("all:\n\tcc a.c\n", "", "\n{}\n")
proto = place('syntax = "proto3";\n\nmessage A {\n  string a = 1;\n', "}\n", "  {}\n")
pom = place(
    "<project>\n  <dependencies>\n",
    "    <dependency>\n      <artifactId>z</artifactId>\n    </dependency>\n  </dependencies>\n</project>\n",
    "    <dependency>\n      <groupId>g</groupId>\n      {}\n    </dependency>\n",
)
csproj = place(
    '<Project>\n  <ItemGroup>\n    <PackageReference Include="A" Version="1" />\n',
    "  </ItemGroup>\n</Project>\n",
    "    <PackageReference {} />\n",
)
compose = place("services:\n  web:\n    environment:\n      - A=1\n", "", "      - {}\n")

HARMLESS = {
    "tests/a.test.ts": jest('it("adds", () => {\n    add();\n  });', 'it("removes", async () => {\n    await remove();\n  });'),
    "top-level tests/a.test.js": lines('test("a", () => {});')('test("b", () => {});', 'describe("c", () => {});'),
    "test edited beside a new one/a.test.ts": 'describe("a", () => {\n  it("b", () => { f(«1¦2¦1»); });\n«¦¦  it("c", () => {});\n»});\n',
    "tests/a_spec.rb": place('describe A do\n  it "a" do\n    a\n  end\n', "end\n", '\n  it "{}" do\n    b\n  end\n')("b", "c"),
    "tests/A.kt": place('class A : FunSpec({\n    test("a") { a() }\n', "})\n", '    test("{}") { b() }\n')("b", "c"),
    "subtests/a_test.go": go('t.Run("b", func(t *testing.T) {})', 't.Run("c", func(t *testing.T) {})'),
    "test runner/a.c": place("int main(void) {\n  RUN_TEST(a);\n", "  return 0;\n}\n", "  RUN_TEST({});\n")("b", "c"),
    "assertions/test_a.py": python('assert slug("A") == "a"', 'assert slug("") == ""'),
    "table/a_test.go": table('{name: "b", in: 2}', '{name: "c", in: 2}'),
    "table/test_a.py": parametrize("(2, 4)", "(3, 6)"),
    "table with remarks/test_a.py": place("CASES = [\n    (1, 2),\n", "]\n", "    {}\n")("(2, 4),  # even", "(3, 6),  # odd"),
    "table/a.test.js": place_in_list("it.each([\n    [1, 2],\n", '])("a", f);\n')("[2, 4]", "[3, 6]"),
    "table/A.cs": place("class A {\n  [Theory]\n  [InlineData(1, 2)]\n", "  void F(int a, int b) {}\n}\n", "  [InlineData({})]\n")("2, 4", "3, 6"),
    "routes/a.js": express('app.get("/users/:id", auth, show);', 'app.get("/orders/new", (req, res) => res.end());'),
    "verbs/a.js": express('app.get("/users", list);', 'app.post("/users", create);'),
    "mounts/a.js": express('const users = require("./users");\napp.use("/api/users", users);', 'app.use("/api/orders", orders);'),
    "routes/urls.py": django('path("users/<int:pk>/", views.user, name="user")', 'path("orders/", include("orders.urls"))'),
    "typed parameter/urls.py": django('path("users/<int:pk>/", views.user)', 'path("users/me/", views.me)'),
    "routers/a.py": lines("app = App()")("app.include_router(users.router)", 'app.include_router(orders.router, prefix="/orders")'),
    "routes/a.go": go('mux.HandleFunc("GET /a", a)', 'mux.HandleFunc("POST /a", b)'),
    "groups/a.go": go('u := r.Group("/users")\n\tu.Use(auth)\n\tu.GET("/:id", a)', 'o := r.Group("/orders")\n\t{\n\t\to.GET("/:id", b)\n\t}'),
    "wiring/a.go": go('users := NewUsers(db)\n\tr.GET("/users", users.List)', 'orders := NewOrders(db)\n\tr.GET("/orders", orders.List)'),
    "routes/routes.rb": rails("resources :users, only: [:index]", 'get "health", to: "health#show"'),
    "routes/web.php": laravel("Route::get('/a', [A::class, 'a'])->name('a');", "Route::resource('b', B::class);"),
    "routes/Program.cs": csharp('app.MapGet("/a", () => 1);', 'app.MapGet("/b", () => 2);'),
    "routes/a.kt": place('fun Application.f() {\n    routing {\n        get("/") { a() }\n', "    }\n}\n", '        get("/{}") { b() }\n')("b", "c"),
    "routes/a.rs": axum('.route("/a", get(a))', '.route("/b", post(b))'),
    "routes/a.tsx": jsx('<Route path="/a" element={<A />} />', '<Route path="/b" element={<B />} />'),
    "route objects/a.ts": place_in_list('const routes = [\n    { path: "", component: Home },\n')('{ path: "a", component: A }', '{ path: "b/:id", component: B }'),
    "links/a.tsx": jsx('<li><Link to="/a">A</Link></li>', '<li><Link to="/b">B</Link></li>'),
    "links/a.html": place('<ul>\n  <li><a href="/">Home</a></li>\n', "</ul>\n", '  <li><a href="/{}">{}</a></li>\n')("a", "b"),
    "services/Program.cs": csharp("builder.Services.AddScoped<IA, A>();", "builder.Services.AddSingleton<IB, B>();"),
    "commands/a.go": go("root.AddCommand(newA())", "root.AddCommand(bCmd)"),
    "flags/a.go": go('cmd.Flags().BoolVarP(&a, "all", "a", false, "x")', 'cmd.Flags().IntVar(&n, "count", 1, "x")'),
    "flags/a.py": python('parser.add_argument("-v", "--verbose")', 'parser.add_argument("--json", action="store_true")'),
    "subcommands/a.py": python('a = sub.add_parser("a")\n    a.add_argument("name")', 'b = sub.add_parser("b")\n    b.add_argument("name")'),
    "options/a.py": place("@click.command()\n", "def f(**options): ...\n", '@click.option("--{}")\n')("a", "b"),
    "admin/a.py": lines("admin.site.register(A)")("admin.site.register(B, BAdmin)", "admin.site.register(C)"),
    "map entries/A.java": java('handlers.put("a", new B());', 'handlers.put("b", new C());'),
    "map entries/a.py": lines("H = {}")('H["a"] = a', 'H["b"] = b'),
    "map entries/a.kt": place_in_list('val m = mapOf(\n    "a" to 1,\n', ")\n")('"b" to 2', '"c" to 3'),
    "map entries/A.cs": place_in_list('class A { D d = new D {\n    ["a"] = 1,\n', "}; }\n")('["b"] = 2', '["c"] = 3'),
    "events/a.js": script('socket.on("join", join);', 'socket.on("leave", leave);'),
    "associations/user.rb": model("has_many :orders", "validates :email, presence: true"),
    "exports/a.js": lines("exports.a = a;")("exports.b = b;", "exports.c = function () {};"),
    "barrel/index.ts": lines('export * from "./a";')('export * from "./b";', 'export { C } from "./c";'),
    "imports of one module/a.py": place("from .u import a\n", "from .u import z\n")("from .u import m", "from .u import n"),
    "attributes/a.py": init("self.cache = {}\n        self.hits = 0", "self.log = logging.getLogger(__name__)"),
    "attributes from one object/a.py": init("self.users = Users(self.db)", "self.orders: Orders = Orders(self.db)"),
    "attributes/A.java": java("this.a = new ArrayList<>();", "this.b = 0;"),
    "attributes/a.rb": place("def initialize\n  @a = 1\n", "end\n", "  {}\n")("@b = []", "@c = Set.new"),
    "attributes/a.php": place("<?php\nfunction f() {\n  $this->a = 1;\n", "}\n", "  {}\n")("$this->b = [];", "$this->c = null;"),
    "attributes/a.c": place("void f(S *s) {\n  s->a = 1;\n", "}\n", "  {}\n")("s->b = 0;", "s->c = NULL;"),
    "state/a.tsx": script("const [a, setA] = useState(0);", 'const [b, setB] = useState<string>("");\n  const reset = () => setB("");'),
    "keyword-only parameters/a.py": "def f(a, *, b=1«¦, c=2¦, d=3»): ...\n",
    "cases/a.ts": switch('case "b":\n      return 2;', 'case "c":\n    case "d": {\n      g();\n      break;\n    }'),
    "labels/a.js": place('switch (x) {\n  case "a":\n', '  case "z":\n    f();\n}\n', '  case "{}":\n')("b", "c"),
    "cases/a.go": go_switch('case "b", "c":\n\t\tb()', 'case "d":\n\t\td()'),
    "cases/a.c": place("void f(int x) {\n  switch (x) {\n  case A: a(); break;\n", "  }\n}\n", "  case {}: g(); break;\n")("B", "C"),
    "cases/A.java": place("class A { int f() { return switch (x) {\n  case A -> 1;\n", "}; } }\n", "  case {} -> 2;\n")("B", "C, D"),
    "cases/A.cs": place("class A { void F() { switch (x) {\n  case E.A: break;\n", "} } }\n", "  case E.{}:\n    G();\n    break;\n")("B", "C"),
    "arms/A.cs": place_in_list("class A { int F() => x switch {\n    E.A => 1,\n", "    _ => 0\n}; }\n")("E.B => 2", "E.C => 3"),
    "arms/a.php": place_in_list("<?php\n$y = match ($x) {\n    'a' => 1,\n", "};\n")("'b' => 2", "'c', 'd' => 3"),
    "arms/a.rs": arms("E::B(n) => n,", "E::C { .. } | E::D => {\n            3\n        }"),
    "arms/a.kt": when("is E.B -> 2", "E.C -> 3"),
    "arms/a.py": match('case "b" | "c"', 'case "d"'),
    "branches/a.py": branches('x == "b"', 'x == "c"'),
    "arms/a.rb": ruby_case("when :b then 2", "when :c, :d\n  3"),
    "arms/a.sh": place("case $1 in\n  a) a ;;\n", "  *) z ;;\nesac\n", "  {}) g ;;\n")("b", "-c|--count"),
    "functions/a.sh": lines("set -e")("b() {\n  x\n}", "c() {\n  y\n}"),
    "macros/a.h": lines("#define A 1")("#define B 2", "#define C 3"),
    "constants/a.go": place('package a\n\nconst (\n\tA = "a"\n', ")\n", "\t{}\n")('B = "b"', 'C Kind = "c"'),
    "command table/a.c": place_in_list('struct command commands[] = {\n    {"a", a},\n', "    {NULL, NULL}\n};\n")('{"b", b}', '{"c", c}'),
    "apps/settings.py": place_in_list('INSTALLED_APPS = [\n    "a",\n')('"b"', '"c"'),
    "modules/a.ts": "@Module({ imports: [A«¦, B¦, C»] })\nclass M {}\n",
    "menu/a.ts": place_in_list('export const navItems = [\n    { label: "A", href: "/a" },\n')('{ label: "B", href: "/b" }', '{ label: "C", href: "/c" }'),
    "requirements/setup.py": 'setup(install_requires=["a"«¦, "b>=1"¦, "c>=1"»])\n',
    "members/Cargo.toml": '[workspace]\nmembers = ["a"«¦, "b"¦, "c"»]\n',
    "includes/tsconfig.json": '{"include": ["a"«¦, "b"¦, "c"»]}\n',
    "new section/package.json": '{\n  "name": "a"«¦,\n  "scripts": {\n    "b": "x"\n  }¦,\n  "scripts": {\n    "c": "y"\n  }¦,\n  "scripts": {\n    "b": "x",\n    "c": "y"\n  }»\n}\n',
    "new section/Cargo.toml": '[package]\nname = "a"\n«¦\n[dev-dependencies]\nb = "1"\n¦\n[dev-dependencies]\nc = "2"\n¦\n[dev-dependencies]\nb = "1"\nc = "2"\n»',
    "new section/a.yaml": "a: 1\n«¦env:\n  B: b\n¦env:\n  C: c\n¦env:\n  B: b\n  C: c\n»",
    "steps/ci.yml": steps("name: Lint\n        run: npm run lint", "name: Types\n        run: npx tsc --noEmit"),
    "check and report/ci.yml": steps("run: pip install mypy && mypy src", "uses: codecov/codecov-action@v4"),
    "variables/compose.yml": compose("B=1", "C=1"),
    "hooks/.pre-commit-config.yaml": place("repos:\n  - repo: a\n    rev: v1\n", "", "  - repo: https://a.org/{}\n    rev: v1\n")("b", "c"),
    "rules/a.css": css(".card {\n  color: red;\n}", ".modal {\n  color: blue;\n}\n\n@media print {\n  .modal { top: 0; }\n}"),
    "properties/a.css": properties("font-size: 1px", "font-weight: bold"),
    "rules/a.scss": css(".card {\n  color: red;\n  &:hover { top: 0; }\n}", ".modal {\n  color: blue;\n}"),
    "entries/CHANGELOG.md": changelog("- Add export\n  to CSV", "- Fix a crash"),
    "new heading/CHANGELOG.md": "## Unreleased\n\n«¦### Added\n\n- B\n\n¦### Added\n\n- C\n\n¦### Added\n\n- B\n- C\n\n»## 1.0\n",
    "first entries/CHANGES.rst": place("Next\n----\n\n", "- Old\n")("- Add b", "- Fix c"),
    "entry and heading/CHANGELOG.md": "## Next\n\n### Added\n\n- A\n«¦\n### Fixed\n\n- B\n¦- C\n¦- C\n\n### Fixed\n\n- B\n»",
    "sections/README.md": sections("## Export\n\n```sh\n# run\nx\n```", "## Import\n\n```sh\n# run\nx\n```"),
    "rows/README.md": rows("| `B` | second |", "| `C` | third |"),
    "packages/requirements-dev.txt": lines("flask==3.0")("# Cache\nredis>=5", "celery[redis]==5.3"),
    "upgrade beside a new package/requirements.txt": "flask==«2¦3¦2»\n«¦¦redis\n»",
    "patterns/.gitignore": lines("*.pyc")("\n# Coverage\n.coverage", "\n# Logs\n*.log"),
    "modules/go.mod": go_mod("x.org/b v1.0.0", "x.org/c v1.0.0 // indirect"),
    "gems/Gemfile": lines('gem "rails"')('gem "pg", "~> 1.5"', "gem 'puma'"),
    "dependencies/build.gradle.kts": gradle('implementation("a:b:1")', "testImplementation(libs.c)"),
    "dependencies/build.gradle": gradle("implementation 'a:b:1'", "runtimeOnly 'a:c:1'"),
    "dependencies/pom.xml": pom("<artifactId>b</artifactId>", "<artifactId>c</artifactId>"),
    "dependencies/a.csproj": csproj('Include="B" Version="1"', 'Include="C" Version="1"'),
    "variables/.env.example": lines("A=1")("B=", "# Mail\nC=x"),
    "keys/application.properties": lines("a.a=1")("a.b=true", "a.c=true"),
    "keys and sections/setup.cfg": "[a]\nx = 1\n«¦\n[b]\ny = 1\n¦y = 2\n¦y = 2\n\n[b]\ny = 1\n»",
    "described sections/tox.ini": place("[a]\nx = 1\n", "", "\n# About {}\n[{}]\ny = 1\n")("b", "c"),
    "targets/Makefile": ".PHONY: all«¦ lint¦ docs»\n" + make("lint:\n\truff .", "docs: all\n\tmkdocs build"),
    "own phony lines/Makefile": make(".PHONY: lint\nlint:\n\truff .", ".PHONY: docs\ndocs:\n\tmkdocs build"),
    "owners/CODEOWNERS": lines("* @all")("/api/ @a", "/web/ @b"),
    "fields/a.proto": proto("string b = 2;", "int32 c = 3;"),
    "fields/schema.graphql": place("type Query {\n  a: A\n", "}\n", "  {}\n")("b(id: ID!): B", "c: [C!]!"),
    "sources/CMakeLists.txt": place("add_library(a\n  a.c\n", ")\n", "  {}.c\n")("b", "c"),
    "packages/Dockerfile": place("RUN apt-get install -y \\\n    curl \\\n", "    && true\n", "    {} \\\n")("git", "jq"),
    "tables/schema.sql": place("CREATE TABLE a (id int);\n", "", "\nCREATE TABLE {} (\n  id int\n);\n")("b", "c"),
    "quotes and an edit/a.py": "x = f(«'a', 1¦\n    \"a\",\n    1,\n¦'a', 2¦\n    \"a\",\n    2,\n»)\n",
    "indentation and an edit/a.py": "def f(a):\n«  if a:\n    g(1)\n¦    if a:\n        g(1)\n¦  if a:\n    g(1)\n    h(2)\n¦    if a:\n        g(1)\n        h(2)\n»",
    "semicolons and an edit/a.js": "const f = «a => g('x', 1)¦(a) => g(\"x\", 1);¦a => g('x', 2)¦(a) => g(\"x\", 2);»\n",
}  # fmt: skip

CLASHING = {
    "one title/a.test.ts": jest('it("adds", () => { a(); });', "it('adds', () => { b(); });"),
    "focused test/a.test.ts": jest('it.only("adds", () => {});', 'it("removes", () => {});'),
    "hooks/a.test.ts": jest("beforeEach(() => reset());", "beforeEach(() => seed());"),
    "one input/test_a.py": parametrize("(2, 4)", "(2, 5)"),
    "one name/a_test.go": table('{name: "b", in: 2}', '{name: "b", in: 3}'),
    "contradicting assertions/test_a.py": python("assert len(app.items) == 2", "assert len(app.items) == 3"),
    "assertions with effects/test_a.py": python("assert app.pop() == 2", "assert app.size == 3"),
    "one route/a.js": express('app.get("/a", a);', "app.get('/a/', b);"),
    "shadowed route/a.js": express('app.get("/users/:id", a);', 'app.get("/users/me", b);'),
    "optional parameter/a.js": express('app.get("/users/:id?", a);', 'app.get("/users", b);'),
    "catch-all/a.js": express('app.get("*", a);', 'app.get("/b/c", b);'),
    "middleware/a.js": express("app.use(auth);", 'app.get("/b", b);'),
    "guarded prefix/a.js": express('app.use("/admin", auth);', 'app.get("/admin/b", b);'),
    "chained middleware/a.js": express('app.get("/a", a).use(auth);', 'app.get("/b", b);'),
    "rival elsewhere/a.js": 'function f() {\n«¦  app.get("/u/:id", a);\n¦»  g();\n«¦  app.get("/a", a);\n¦  app.get("/u/me", b);\n»}\n',
    "rival elsewhere at the top level/a.js": '«¦app.get("/u/:id", a);\n¦»g();\n«¦app.get("/a", a);\n¦app.get("/u/me", b);\n»',
    "requests/a.js": script('api.post("/login", payload);', 'api.post("/orders", data);'),
    "shadowed route/urls.py": django('path("<slug:name>/", views.page)', 'path("about/", views.about)'),
    "pattern/urls.py": django('re_path(r"^.*$", views.page)', 'path("a/b/", views.about)'),
    "route name/urls.py": django('path("a/", views.a, name="x")', 'path("b/", views.b, name="x")'),
    "one prefix/a.py": lines("app = App()")('app.include_router(a, prefix="/x")', 'app.include_router(b, prefix="/x")'),
    "middleware/a.go": go("r.Use(auth)", 'r.GET("/a", a)'),
    "resource/routes.rb": rails("resources :users", 'get "users/me", to: "users#me"'),
    "shadowed route/web.php": laravel("Route::get('/a/{id}', 'a');", "Route::get('/a/new', 'b');"),
    "layer/a.rs": axum(".layer(auth)", '.route("/b", post(b))'),
    "one route/a.tsx": jsx('<Route path="/a" element={<A />} />', '<Route path="/a" element={<B />} />'),
    "scripts/a.html": place("<head>\n  <title>A</title>\n", "</head>\n", '  <script src="{}"></script>\n')("a", "b"),
    "middleware/Program.cs": csharp("app.UseAuthentication();", "app.UseAuthorization();"),
    "one service/Program.cs": csharp("builder.Services.AddScoped<IA, A>();", "builder.Services.AddSingleton<IA, B>();"),
    "behaviours/a.java": java("registry.registerInterceptor(a);", "registry.registerInterceptor(b);"),
    "plugins/a.js": express("app.register(cookies);", "app.register(session);"),
    "one flag/a.py": python('parser.add_argument("-v", "--verbose")', 'parser.add_argument("-v", "--version")'),
    "positional arguments/a.py": python('parser.add_argument("a")', 'parser.add_argument("b")'),
    "one key/A.java": java('handlers.put("a", new B());', 'handlers.put("a", new C());'),
    "appends/A.java": java("chain.add(new B());", "chain.add(new C());"),
    "one event/a.js": script('socket.on("join", a);', 'socket.on("join", b);'),
    "callbacks/user.rb": model("before_save :a", "before_save :b"),
    "one attribute/a.py": init("self.a = 1", "self.a = 2"),
    "dependent attribute/a.py": init("self.a = 1", "self.b = self.a"),
    "dependent method/a.py": init("self.a = 1", "self.b = self.compute()"),
    "replaced attribute/a.py": init("self.db = Cached(db)", "self.users = Users(self.db)"),
    "stream/a.py": init("self.a = db.read(4)", "self.b = db.read(2)"),
    "field without this/A.java": java("this.a = 2;", "this.b = a + 1;"),
    "buffer/A.java": java("this.a = in.getInt();", "this.b = in.getLong();"),
    "counter/a.js": script("this.a = n++;", "this.b = n++;"),
    "dependent variable/a.py": python("price = price * 0.9", "tax = price * 0.2"),
    "shared check/a.go": go("a, err := A()\n\tif err != nil {\n\t\treturn\n\t}", "b, err := B()\n\tif err != nil {\n\t\treturn\n\t}"),
    "parameters/a.py": "def f(a, b=1«¦, c=2¦, d=3»): ...\n",
    "one label/a.js": switch('case "b":\n      return 2;', "case 'c':\n    case 'b':\n      return 3;"),
    "fall-through/a.js": switch('case "b":\n      g();', 'case "c":\n      return 3;'),
    "label and case/a.js": switch('case "b":', 'case "c":\n      return 3;'),
    "below a fall-through/a.js": place("switch (x) {\n  case 1:\n    f();\n", "}\n", "  case {}:\n    g();\n    break;\n")("2", "3"),
    "conditions/a.js": place("switch (true) {\n  case a: return;\n", "}\n", "  case {}: return;\n")("user.isAdmin", "user.isOwner"),
    "fall-through/a.go": go_switch('case "b":\n\t\tfallthrough', 'case "d":\n\t\td()'),
    "guard/a.rs": arms("E::B(n) if n > 1 => n,", "E::B(n) => 3,"),
    "wildcard/a.rs": arms("other => 2,", "E::B => 3,"),
    "range/a.rs": arms("1..=9 => 2,", "5 => 3,"),
    "one number/a.rs": arms("0x10 => 2,", "16 => 3,"),
    "subtypes/a.kt": when("is IOException -> 2", "is FileNotFoundException -> 3"),
    "capture/a.py": match("case other if other", 'case "d"'),
    "branches/a.py": branches("x > 1", "x > 2"),
    "two subjects/a.py": branches('x == "b"', 'y == "c"'),
    "classes/a.rb": ruby_case("when Numeric then 2", "when Integer then 3"),
    "pattern/a.sh": place("case $1 in\n  a) a ;;\n", "esac\n", "  {}) g ;;\n")("b*", "build"),
    "one value/a.h": lines("#define A 1")("#define B 2", "#define C 2"),
    "middleware/settings.py": place_in_list('MIDDLEWARE = [\n    "a",\n')('"b"', '"c"'),
    "unknown list/a.py": place_in_list('THINGS = [\n    "a",\n')('"b"', '"c"'),
    "one id/a.ts": place_in_list('const tools = [\n    { id: 1, name: "a" },\n')('{ id: 2, name: "b" }', '{ id: 2, name: "c" }'),
    "two versions/setup.py": 'setup(install_requires=["a"«¦, "B_c>=2"¦, "b-c<2"»])\n',
    "negation/package.json": '{"files": ["a"«¦, "b"¦, "!b/c"»]}\n',
    "one key of a new section/a.json": '{"a": 1«¦, "s": {"b": 1}¦, "s": {"b": 2, "c": 1}»}\n',
    "one service/compose.yml": "services:\n  a:\n    image: a\n«¦  b:\n    image: b\n¦  b:\n    build: .\n»",
    "one variable/compose.yml": compose("B=1", "B=2"),
    "build and upload/ci.yml": steps("run: npm run build", "uses: actions/upload-artifact@v4\n        with:\n          path: dist"),
    "test and deploy/ci.yml": steps("run: npm test", "run: ./deploy.sh"),
    "migrate and test/ci.yml": steps("run: npm run migrate", "run: npm test"),
    "coverage/ci.yml": steps("run: pytest --cov", "uses: codecov/codecov-action@v4"),
    "fix and check/ci.yml": steps("run: ruff check --fix .", "run: mypy ."),
    "one selector/a.css": css(".a { margin: 0; }", ".b, .a { margin-top: 1px; }"),
    "modifiers/a.css": css(".btn-primary { color: red; }", ".btn-disabled { color: grey; }"),
    "shorthand/a.css": properties("margin: 0", "margin-top: 1px"),
    "releases/CHANGELOG.md": sections("## 1.1.0\n\n- A", "## 1.2.0\n\n- B"),
    "one release/CHANGELOG.md": sections("## 1.1.0\n\n- A", "## 1.1.0\n\n- B"),
    "two numbers/CHANGELOG.md": changelog("- Raise the timeout to 30 s", "- Raise the timeout to 60 s"),
    "one heading/README.md": sections("## Export\n\nUse a.", "## Export\n\nUse b."),
    "numbered steps/README.md": lines("1. Clone")("2. Build", "2. Install"),
    "commands/README.md": place("```sh\n- a\n", "```\n")("- b", "- c"),
    "one row/README.md": rows("| `B` | second |", "| B | third |"),
    "two versions/requirements.txt": lines("flask")("Redis==4", "redis[a]>=5"),
    "two versions apart/requirements.txt": "«¦redis==4\n¦»flask\n«¦b\n¦redis==5\n»",
    "negation/.gitignore": lines("*.pyc")("*.log", "!keep.log"),
    "two versions/go.mod": go_mod("x.org/b v1.0.0", "x.org/b v1.1.0"),
    "two versions/Gemfile": lines('gem "rails"')('gem "pg", "1"', "gem 'pg', '2'"),
    "two versions/build.gradle": gradle("implementation 'a:b:1'", "api 'a:b:2'"),
    "two versions/pom.xml": pom("<artifactId>b</artifactId><version>1</version>", "<artifactId>b</artifactId><version>2</version>"),
    "two versions/a.csproj": csproj('Include="B" Version="1"', 'Include="b" Version="2"'),
    "one variable/.env.example": lines("A=1")("B=1", "export B=2"),
    "dependent variable/.env": lines("A=1")("B=1", "C=${B}"),
    "one port/.env": lines("A=1")("B_PORT=9000", "C_PORT=9000"),
    "one target/Makefile": make("lint:\n\truff .", "lint:\n\tflake8"),
    "recipe/Makefile": lines("all:\n\tcc a.c")("\tstrip a", "\tcp a b"),
    "nested owners/CODEOWNERS": lines("* @all")("/api/ @a", "/api/pay/ @b"),
    "one number/a.proto": proto("string b = 2;", "int32 c = 2;"),
    "instructions/Dockerfile": lines("FROM a")("USER app", "RUN apt-get install b"),
    "dependent table/schema.sql": lines("CREATE TABLE a (id int);")("CREATE TABLE b (id int);", "CREATE TABLE c (id int REFERENCES b);"),
    "prose/notes.txt": lines("a")("b", "c"),
    "moved out of a block/a.py": "if a:\n    f()\n«    g(1)¦g(1)¦    g(2)»\n",
    "tuple/a.py": "x = a[«1¦1,¦2»]\n",
}  # fmt: skip
