"""Rust calls the methods of standard traits implicitly, so the places that create a type stand in for the calls."""

from collections.abc import Iterator

import pytest

from cortex.code.answers import questions as ask
from cortex.code.answers.text import format_answer
from repositories import CodeHome, Repository

SOURCE = """use std::fmt::{self, Display, Formatter};
pub struct Bag { size: u8 }
impl Bag { pub fn new() -> Self { Self { size: 1 } } }
impl Display for Bag { fn fmt(&self, f: &mut Formatter) -> fmt::Result { Ok(()) } }
impl From<u8> for Bag { fn from(size: u8) -> Bag { Bag { size } } }
impl From<Bag> for std::io::Error { fn from(bag: Bag) -> Self { todo!() } }
pub enum Fault { Empty, Full(u8), Torn { size: u8 } }
impl Fault { pub fn full() -> Self { Self::Full(1) } }
impl Display for Fault { fn fmt(&self, f: &mut Formatter) -> fmt::Result { Ok(()) } }
use self::Fault::Empty;
pub fn empty() -> Fault { Empty }
pub fn torn() -> Fault { Fault::Torn { size: 1 } }
pub fn only_matches(fault: Fault) { match fault { Fault::Empty | Fault::Full(_) | Fault::Torn { .. } => {} } }
pub struct Ticks;
pub struct Seal;
impl Clone for Seal { fn clone(&self) -> Seal { Seal } }
impl Iterator for Ticks { type Item = u8; fn next(&mut self) -> Option<u8> { None } }
pub fn count() -> usize { Ticks.count() }
pub fn only_takes(ticks: Ticks, more: crate::Ticks) {}
#[derive(Default)]
pub struct Tally(u8);
impl std::hash::Hash for Tally { fn hash<H>(&self, state: &mut H) {} }
pub fn tally() -> Tally { Tally::default() }
#[test]
fn shows_a_bag() { assert_eq!(Bag::new().to_string(), ""); }
#[test]
fn shows_a_fault() { assert_eq!(format!("{}", Fault::Empty), ""); }
"""
CREATORS = {
    "Bag.fmt": {"Bag.new", "Bag.from"},
    "Bag.from": {"Bag.new"},
    "Error.from": set(),
    "Fault.fmt": {"Fault.full", "empty", "torn", "shows_a_fault"},
    "Ticks.next": {"count"},
    "Seal.clone": set(),
    "Tally.hash": {"tally"},
}

pytestmark = pytest.mark.xdist_group("rust implicit calls")


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Repository]:
    with CodeHome(tmp_path_factory.mktemp("home"), code_deadline_ms=120_000) as home:
        files = {"src/lib.rs": SOURCE, "Cargo.toml": '[package]\nname = "shop"\n'}
        yield Repository(tmp_path_factory.mktemp("project"), home).write(files)


@pytest.mark.parametrize("name", CREATORS)
def test_creations_are_references_and_not_callers(project: Repository, name: str) -> None:
    answer = project.ask(ask.FindCallers(name=name))

    assert not answer.callers
    assert CREATORS[name] == {one.qualified_name for one in answer.references}
    assert all(one.relation == "instantiate" for one in answer.references)
    assert any("may be called implicitly: implements a trait of another crate" in note for note in answer.notes)
    assert not format_answer(answer)[0].startswith("No callers")


@pytest.mark.parametrize(("name", "test"), [("Bag.fmt", "shows_a_bag"), ("Fault.fmt", "shows_a_fault")])
def test_tests_that_create_the_type_are_named(project: Repository, name: str, test: str) -> None:
    assert [one.name for one in project.ask(ask.FindTests(name=name)).tests] == [test]


def test_implicitly_called_methods_are_not_unused(project: Repository) -> None:
    report = project.ask(ask.FindUnused(limit=500))

    assert CREATORS.keys().isdisjoint(
        one.qualified_name for one in report.units + report.exported + report.possibly_used
    )


def test_type_with_many_creations_still_has_tests(
    project: Repository, tmp_path_factory: pytest.TempPathFactory
) -> None:
    more = "".join(f"fn make_{size}() -> Bag {{ Bag {{ size: {size} }} }}\n" for size in range(20))
    other = Repository(tmp_path_factory.mktemp("many"), project.home).write({"src/lib.rs": SOURCE + more})

    assert [one.name for one in other.ask(ask.FindTests(name="Bag.fmt")).tests] == ["shows_a_bag"]
    assert not other.ask(ask.FindCallers(name="Bag.fmt")).guesses


def test_guessed_caller_does_not_hide_the_tests(project: Repository, tmp_path_factory: pytest.TempPathFactory) -> None:
    generic = "fn show<T: Display>(item: T, f: &mut Formatter) { item.fmt(f); }"
    other = Repository(tmp_path_factory.mktemp("other"), project.home).write({"src/lib.rs": SOURCE + generic})

    assert [one.name for one in other.ask(ask.FindTests(name="Bag.fmt")).tests] == ["shows_a_bag"]
