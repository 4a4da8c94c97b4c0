"""Callers in Rust. In each program, a line that ends in `// certain` or `// possible` must be reported as such."""

import re

import pytest

from cortex.bench.code.accuracy import build_tree
from cortex.code.resolve.resolver import Resolver
from cortex.code.units import UnitId

# Each program's callers of `Bag::len` are checked. `Other::len` has the same name.
TYPES = """
use std::collections::HashMap;
pub struct Bag;
impl Bag { pub fn len(&self) -> usize { 0 } }
pub struct Other;
impl Other { pub fn len(&self) -> usize { 0 } }
"""
RECEIVERS = {
    "standard types": """
        fn a(s: &str, bags: Vec<Bag>, path: &std::path::Path) {
            s.trim().split(',').next().unwrap().len();
            std::fs::read(path).unwrap().len();
            path.metadata().unwrap().len();
            format!("{s}").len();
            vec![Bag].len();
            std::mem::replace(&mut bags, vec![]).len();
            bags[1..].len();
            bags.get(1..2).unwrap().len();
            bags.get(1).unwrap().len(); // certain
        }""",
    "adaptors and closures": """
        fn a(pairs: &[(Other, Bag)], map: HashMap<Other, Bag>) {
            pairs.iter().map(|(other, _)| other.len());
            pairs.iter().rev().map(|pair| &pair.1).fold(0, |sum, bag| sum + bag.len()); // certain
            for (key, _) in &map { key.len(); }
            map.values().max_by(|a, b| b.len().cmp(&1)); // certain
            let copy = map.into_iter().collect::<HashMap<_, _>>();
            copy[&Other].len(); // certain
            let size = |bag| bag.len(); // certain
            size(Bag);
        }""",
    "errors, variants and locks": """
        enum Either<A, B> { Left(A), Right { value: B } }
        fn a(result: Result<Other, Bag>, either: Either<Other, Bag>, lock: std::sync::Mutex<Bag>) {
            match result {
                Ok(other) => other.len(),
                Err(bag) => bag.len(), // certain
            };
            if let Either::Left(other) = either { other.len(); }
            if let Either::Right { value } = either { value.len(); } // certain
            lock.lock().unwrap().len(); // certain
        }""",
    "associated and default types": """
        trait Source { type Item; fn take(&self) -> Self::Item; fn first(&self) -> Self::Item { self.take() } }
        impl Source for Other { type Item = Bag; fn take(&self) -> Bag { Bag } }
        struct Slot<T = Bag>(T);
        fn a<I: Iterator<Item = Bag>, S: Source>(item: I::Item, source: S, slot: Slot) {
            Other.first().len(); // certain
            item.len(); // certain
            source.take().len();
            slot.0.len(); // certain
        }
        fn b<S: Source<Item = Bag>>(source: S) {
            source.take().len(); // possible
        }""",
    "types from later statements": """
        fn keep(bag: &Bag) {}
        fn a(text: &str) {
            let mut bags = Vec::new();
            bags.push(Bag);
            bags[0].len(); // certain
            let parsed = outside::decode(text).unwrap();
            keep(&parsed);
            parsed.len(); // possible
            let mut cache = outside::Cache::new(5);
            cache.put(1, Bag);
            cache.get(1).len(); // possible
            let (sender, receiver) = outside::channel(1);
            sender.send(Bag);
            receiver.recv().len(); // possible
        }""",
    "other crates": """
        fn a(client: &outside::Client, state: outside::State<Bag>, other: outside::State<Other>) {
            client.get("x").send().body().len();
            state.len(); // possible
            other.inner().len();
            client.load::<Bag>().len(); // possible
            client.run(|| Bag).len(); // possible
        }""",
    "assignments and branches": """
        fn a(result: Result<Other, ()>) {
            let mut item = match result { Ok(item) => Bag, Err(_) => return };
            item = match result { Ok(item) => Bag, Err(_) => return };
            item.len(); // certain
            let mut last = None;
            loop { last = Some(Bag); last.unwrap().len(); } // certain
        }""",
    "macros": """
        macro_rules! bag { ($size:expr) => { Bag }; }
        macro_rules! size { ($value:expr) => {
            $value.len() // possible
        }; }
        macro_rules! check { ($e:expr) => { match $e { Ok(value) => value, Err(_) => return } }; }
        fn b<const N: usize>(bag: Result<Bag, ()>, other: Result<Other, ()>, list: outside::List<u8, N>) {
            check!(bag).len(); // certain
            check!(other).len();
            list.as_slice().len();
        }
        lazy_static! { static ref SHARED: Bag = Bag; }
        fn a() {
            bag!(1).len(); // certain
            SHARED.len(); // certain
            GENERATED.len(); // possible
            unknown!().len(); // possible
            unknown!().len(1);
            unknown!().len;
        }""",
}
PACKAGE = '[package]\nname = "%s"\n'
# The first file defines the function.
PROGRAMS = {
    "a variable does not hide a module": (
        "vet",
        {
            "src/prefs.rs": "pub fn vet(_: u8) {}",
            "src/lib.rs": """mod prefs; mod app;
                fn a(prefs: u8) { prefs::vet(prefs) } // certain
                fn b(n: u8) { let prefs = n; (|| prefs::vet(prefs))() } // certain""",
            "src/app.rs": """use crate::prefs;
                fn c(prefs: u8) { prefs::vet(prefs) } // certain
                fn d(n: u8) { use crate::prefs as p; let p = n; p::vet(p) } // certain""",
        },
    ),
    "an impl on an alias": (
        "Owned.flip",
        {
            "src/lib.rs": """struct Grid<T>(T); type Owned = Grid<u8>;
                impl Owned { fn flip(&self) {} }
                impl Grid<char> { fn flip(&self) {} }
                fn a(grid: &Owned) { grid.flip() } // certain
                fn b(grid: Grid<u8>) { grid.flip() } // certain
                fn c(grid: Grid<char>) { grid.flip() }"""
        },
    ),
    "generated types and glob imports are other types": (
        "Task.new",
        {
            "src/lib.rs": """use outside::prelude::*;
                struct Task; impl Task { fn new() -> Task { Task } }
                mod ids { macro_rules! id { ($n:ident) => { pub struct $n; impl $n { pub fn new() {} } } } id!(Key); }
                use crate::ids::Key;
                fn a() { Key::new(); Theirs::new(); }
                fn b() { unknown!().new(); new(); }
                fn c() { Task::new(); } // certain"""
        },
    ),
    "a method that a macro generates": (
        "id.$n.raw",
        {
            "src/lib.rs": """macro_rules! id { ($n:ident) => { impl $n { fn raw(&self) {} } } }
                struct Key; id!(Key);
                fn a(key: Key) { key.raw() } // possible
                fn b(text: &str) { text.raw() }"""
        },
    ),
    "a type that a macro defines under a fixed name": (
        "Door.open",
        {
            "src/lib.rs": """macro_rules! door { ($(#[$doc:meta])*) => { $(#[$doc])* pub struct Door; } }
                door!();
                impl Door { fn open(&self) {} }
                fn a(door: Door) { door.open() } // certain"""
        },
    ),
    "a method call is not a call of a free function": (
        "push",
        {"src/lib.rs": "fn push(n: u8) {}\nfn a() { unknown!().push(1); Theirs::push(1) }"},
    ),
    "a private method": (
        "Bag.seal",
        {
            "src/bag.rs": "mod inner; pub struct Bag; impl Bag { fn seal(&self) {} }",
            "src/bag/inner.rs": "fn a() { unknown!().seal() } // possible",
            "src/lib.rs": """mod bag; fn b() { unknown!().seal() }
                macro_rules! seal { ($e:expr) => { $e.seal() } } // possible""",
            "Cargo.toml": PACKAGE % "shop",
        },
    ),
    "only dependent crates": (
        "Bag.seal",
        {
            "store/src/lib.rs": "pub struct Bag; impl Bag { pub fn seal(&self) {} }",
            "store/Cargo.toml": PACKAGE % "store",
            "Cargo.toml": '[workspace.dependencies]\ndb = { package = "store", path = "store" }',
            "api/Cargo.toml": PACKAGE % "api" + "[dependencies]\ndb.workspace = true",
            "app/Cargo.toml": PACKAGE % "app" + "[target.'cfg(unix)'.dev-dependencies]\napi = '1'",
            "tool/Cargo.toml": PACKAGE % "tool",
            "api/src/lib.rs": "fn a(bag: db::Bag) { bag.seal() } // certain",
            "app/src/lib.rs": "fn a() { unknown!().seal() } // possible",
            "tool/src/lib.rs": "fn a() { unknown!().seal() }",
        },
    ),
    "a standard trait": (
        "Bag.fmt",
        {
            "src/lib.rs": """use std::fmt::{self, Debug, Display};
                struct Bag; impl Display for Bag { fn fmt(&self, f: &mut fmt::Formatter) {} }
                fn a(f: &mut fmt::Formatter) { Display::fmt(&Bag, f) } // certain
                fn b<T: Display>(t: T, f: &mut fmt::Formatter) { t.fmt(f) } // possible
                fn c(e: &dyn std::error::Error, f: &mut fmt::Formatter) { e.fmt(f) } // possible
                fn d<T: Debug>(t: T, f: &mut fmt::Formatter) { Debug::fmt(&t, f); Display::fmt(&1, f); "a".fmt(f) }"""
        },
    ),
    "the expected type selects a default": (
        "Bag.default",
        {
            "src/lib.rs": """struct Bag { n: u8 } impl Default for Bag { fn default() -> Bag { Bag { n: 1 } } }
                struct Shelf { bag: Bag, n: u8 }
                fn a() -> Shelf { Shelf { bag: Default::default(), n: 1 } } // certain
                fn b(bag: Bag) -> Shelf { Shelf { bag, n: Default::default() } }
                fn c() -> Bag { Default::default() } // certain
                fn d() { Bag { ..Default::default() }; } // certain
                fn e() { b(Default::default()); } // certain
                enum Load { Count(u8) }
                fn f() { Load::Count(Default::default()); outside::Style { ..Default::default() }; }"""
        },
    ),
    "a default method of an extension trait": (
        "Pairs.pairs",
        {
            "src/lib.rs": """trait Pairs { fn pairs(&self) {} } impl<T: Iterator> Pairs for T {}
                fn a(text: &str) { text.chars().pairs() } // possible"""
        },
    ),
    "an extension trait on a constant of another crate": (
        "Duration.show",
        {
            "src/lib.rs": """use std::time::Duration; trait Show { fn show(&self); }
                impl Show for Duration { fn show(&self) {} }
                fn a() { Duration::ZERO.show() } // possible
                fn b(time: Duration) { time.show() } // certain"""
        },
    ),
    "a private import does not hide a re-export": (
        "Builder.new",
        {
            "src/builder.rs": "pub struct Builder; impl Builder { pub fn new() {} }",
            "src/lib.rs": "mod builder; mod text; pub use crate::{builder::*, text::*};",
            "src/text.rs": "use crate::Builder; fn a() { Builder::new() } // certain",
        },
    ),
    "modules for each platform": (
        "stop",
        {
            "src/unix.rs": "pub fn stop() {}",
            "src/windows.rs": "pub fn stop() {}",
            "src/lib.rs": """mod unix; mod windows; mod app;
                #[cfg(unix)] pub use unix::*;
                #[cfg(windows)] pub use windows::*;
                fn a() { stop() } // certain""",
            "src/app.rs": "fn b() { crate::stop() } // certain",
        },
    ),
    "parameters and arguments under conditions": (
        "Bag.fill",
        {
            "src/lib.rs": """struct Bag; impl Bag { fn fill(&self, n: u8, #[cfg(unix)] mode: u8) {} }
                fn a(bag: Bag) { bag.fill(1, #[cfg(unix)] 2) } // certain
                fn b(bag: Bag) { bag.fill(1) } // certain
                macro_rules! fill { ($($n:expr),*) => { Bag.fill($($n),*) } } // certain"""
        },
    ),
    "a glob import does not reach a private module": (
        "open",
        {
            "src/icmp.rs": "pub fn open() {}",
            "src/wire/icmp.rs": "pub fn open() {}",
            "src/wire.rs": "mod icmp;",
            "src/lib.rs": "mod icmp; mod wire; mod app;",
            "src/app.rs": "use super::*; use crate::wire::*; fn a() { icmp::open() } // certain",
        },
    ),
    "the argument selects a conversion": (
        "Span.from",
        {
            "src/lib.rs": """use std::ops::{Range, RangeFrom}; struct Span;
                impl From<RangeFrom<u8>> for Span { fn from(range: RangeFrom<u8>) -> Span { Span } }
                impl From<Range<u8>> for Span { fn from(range: Range<u8>) -> Span { Span } }
                fn a() { Span::from(1..); } // certain
                fn b() { Span::from(1..2); }"""
        },
    ),
    "conversions that differ only in a pointer": (
        "Span.from",
        {
            "src/lib.rs": """struct Span;
                impl From<char> for Span { fn from(letter: char) -> Span { Span } }
                impl From<Box<char>> for Span { fn from(letter: Box<char>) -> Span { Span } }
                fn a(letter: Box<char>) { Span::from(letter); } // possible"""
        },
    ),
    "a conversion to a pointer": (
        "Box.from",
        {
            "src/lib.rs": """struct Name; impl From<Name> for Box<str> { fn from(name: Name) -> Self { todo!() } }
                fn a() { Box::from(Name); } // possible
                fn b() { Box::from("a"); }"""
        },
    ),
    "a local function for each platform": (
        "a.stop",
        {
            "src/lib.rs": """fn a() {
                    stop(); // certain
                    #[cfg(unix)] fn stop() {}
                    #[cfg(windows)] fn stop() {}
                    stop(); // certain
                }"""
        },
    ),
    "a benchmark that is named like the crate": (
        "fill",
        {
            "src/lib.rs": "pub fn fill() {}",
            "benches/shop.rs": "pub fn fill() {}",
            "benches/other.rs": """use shop::fill; fn a() { fill() } // certain
                fn b() { shop::fill() } // certain""",
            "benches/third.rs": "mod shop; fn a() { shop::fill() }",
            "Cargo.toml": PACKAGE % "shop",
        },
    ),
    "a leading :: skips the modules of the file": (
        "fill",
        {
            "src/lib.rs": "pub fn fill() {}",
            "tests/all.rs": """use ::shop::fill; use ::shop::{fill as pour};
                mod shop { pub fn fill() {} }
                fn a() { fill() } // certain
                fn b() { pour() } // certain
                fn c() { ::shop::fill() } // certain
                fn d() { shop::fill() }""",
            "Cargo.toml": PACKAGE % "shop",
        },
    ),
    "a leading :: in the 2015 edition": (
        "inner.fill",
        {
            "src/lib.rs": """mod inner { pub fn fill() {} }
                mod app { use ::inner::fill; fn a() { fill() } } // certain
                fn b() { ::inner::fill() } // possible
                use ::self; use inner::{::other};"""
        },
    ),
    "variants from a glob import of another crate": (
        "Theme.plain",
        {
            "src/lib.rs": """use paint::Colour::*;
                struct Theme; impl Theme { fn plain(&self) {} }
                fn a() { Red.plain(); Fixed(1).plain(); }
                fn b() { GENERATED.plain() } // possible
                fn c() { Theme.plain() } // certain"""
        },
    ),
    "the argument selects a comparison of a standard type": (
        "str.eq",
        {
            "src/lib.rs": """struct Name; impl PartialEq<Name> for str { fn eq(&self, name: &Name) -> bool { true } }
                fn a(text: &str) { text.eq(text); <str as PartialEq<str>>::eq(text, "a"); }
                fn b(text: &str) { text.eq(&Name); } // certain
                fn c(text: &str) { <str as PartialEq<Name>>::eq(text, &Name); } // certain"""
        },
    ),
    "macros of one name in several files": (
        "Size.read",
        {
            "src/size.rs": """pub struct Size; impl Size { pub fn read() {} }
                macro_rules! check { ($t:ident) => { $t::read() } } // possible
                fn a() { check!(Size); }""",
            "src/mode.rs": """struct Mode; impl Mode { fn read() {} }
                macro_rules! check { ($t:ident) => { $t::read() } }
                fn a() { check!(Mode); }""",
        },
    ),
    "an explicit dereference": (
        "Name.len",
        {
            "src/lib.rs": """struct Name; impl std::ops::Deref for Name { type Target = str; }
                impl Name { fn len(&self) -> usize { (**self).len() } }
                fn a(name: &Name) { (*name).len(); } // certain
                fn b(name: &&Name) { (**name).len(); } // possible
                impl Size for &Name { fn size(&self) { (**self).len(); } } // possible"""
        },
    ),
    "a type of another crate may dereference to any conversion": (
        "Width.from",
        {
            "src/lib.rs": """struct Width;
                impl From<&str> for Width { fn from(text: &str) -> Width { Width } }
                impl From<usize> for Width { fn from(size: usize) -> Width { Width } }
                fn a(text: &paint::Text) { Width::from(&**text); } // possible
                fn b(text: paint::Text) { Width::from(&*text); } // possible
                fn c(text: &String) { Width::from(&**text); } // certain
                fn d() { Width::from(1); }"""
        },
    ),
    "tests that are modules of one crate": (
        "prepare",
        {
            "tests/all.rs": "mod cart; fn prepare() {}",
            "tests/cart.rs": "use super::*; fn a() { prepare() } // certain",
            "Cargo.toml": PACKAGE % "shop" + 'autotests = false\n[[test]]\nname = "all"',
        },
    ),
}


def check_callers(name: str, files: dict[str, str]) -> None:
    tree = build_tree({path: text.encode() for path, text in files.items()})
    path = next(iter(files))
    ordinal = [unit.qualified_name for unit in tree.parsed[path].units].index(name)

    edges = [edge for edge in Resolver(tree).callers(UnitId(path, ordinal)).edges if edge.kind != "instantiate"]

    expected = {
        (line, mark[1])
        for text in files.values()
        for line in text.splitlines()
        if (mark := re.search(r"// (\w+)$", line))
    }
    assert {(files[edge.source.path].splitlines()[edge.line - 1], edge.certainty) for edge in edges} == expected


@pytest.mark.parametrize("case", RECEIVERS)
def test_receiver_type_decides_the_callers(case: str) -> None:
    check_callers("Bag.len", {"src/lib.rs": TYPES + RECEIVERS[case]})


@pytest.mark.parametrize("case", PROGRAMS)
def test_program_has_the_marked_callers(case: str) -> None:
    check_callers(*PROGRAMS[case])


def test_method_of_a_standard_trait_is_not_its_own_caller() -> None:
    text = "struct Bag;\nimpl From<u8> for Bag { fn from(n: u8) -> Bag { Bag } }\nfn a() -> Bag { 1.into() }"

    check_callers("Bag.from", {"src/lib.rs": text})


def test_implementation_for_a_primitive_overrides_its_trait_method() -> None:
    tree = build_tree({"lib.rs": b"trait Low { fn low(self); }\nimpl Low for u32 { fn low(self) {} }"})
    names = [unit.qualified_name for unit in tree.parsed["lib.rs"].units]
    resolver = Resolver(tree)
    declared = UnitId("lib.rs", names.index("Low.low"))
    implemented = UnitId("lib.rs", names.index("u32.low"))

    assert [edge.source for edge in resolver.overriders(declared).edges] == [implemented]
    assert [edge.target for edge in resolver.overrides(implemented).edges] == [declared]
    assert not resolver.callers(implemented).edges
