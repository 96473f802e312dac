//! Tests the cycle detection on small crates.

use std::path::Path;

use super::cycles;
use super::modules::read_crate;

const A_AND_B: &str = "a.rs -> b.rs: B\nb.rs -> a.rs: A";
const NONE: [&str; 0] = [];

fn cycles_of(files: &[(&str, &str)]) -> Vec<String> {
    let read = |file: &Path| files.iter().find(|(name, _)| Path::new(name) == file).map(|(_, text)| (*text).to_owned());
    cycles(&read_crate(Path::new("lib.rs"), &read))
}

/// Returns the cycles of a crate in which `a.rs` imports `b.rs`, and `b.rs` contains this code.
fn cycles_with_b(code: &str) -> Vec<String> {
    cycles_of(&[
        ("lib.rs", "mod a; mod b; pub use a::A as Renamed; pub use a::*;"),
        ("a.rs", "use crate::b::B; pub struct A; pub fn helper() {}"),
        ("b.rs", &format!("pub struct B; {code}")),
    ])
}

#[test]
fn every_way_to_name_an_item_is_an_import() {
    for code in [
        "use crate::a::A;",
        "use super::{a::{A as Other}};",
        "use crate::a::{self}; fn f(_: Vec<a::A>) {}",
        "fn f() { use crate::a::A; }",
        "fn f() { crate::a::A::new(); }",
        "fn f() { warn!(value = %super::a::A::new()); }",
        "fn f() { vec![B { ..crate::a::A::new() }]; }",
        "mod inner { impl super::super::a::A {} }",
        "use crate::a::*; fn f(_: A) {}",
        "pub use crate::a::A; fn f(_: A) {}",
        "use crate::Renamed;",
        "use crate::A;",
        "#[cfg(not(test))] use crate::a::A;",
    ] {
        assert_eq!(cycles_with_b(code), [A_AND_B], "{code}");
    }
}

#[test]
fn tests_comments_and_plain_re_exports_are_not_imports() {
    for code in [
        "",
        "#[cfg(test)] use crate::a::A;",
        "#[cfg(test)] mod tests;",
        "#[cfg(test)] mod tests { use crate::a::A; }",
        "impl B { #[cfg(test)] fn f(_: crate::a::A) {} }",
        "/// See [`crate::a::A`].\nconst TEXT: &str = \"crate::a::A\";",
        "pub use crate::a::A;",
        "use other_crate::a::A; use anyhow::anyhow;",
        "use crate::a::*; fn f(helper: u8) -> u8 { helper }",
        "use crate::a::*; fn f() { assert!(B.helper()); }",
    ] {
        assert_eq!(cycles_with_b(code), NONE, "{code}");
    }
}

#[test]
fn a_long_cycle_is_reported_without_the_files_around_it() {
    let found = cycles_of(&[
        ("lib.rs", "mod a; mod b; mod c; mod above; mod below;"),
        ("above.rs", "use crate::a::A;"),
        ("a.rs", "use crate::b::B; pub struct A;"),
        ("b.rs", "use crate::c::C; pub struct B;"),
        ("c/mod.rs", "use crate::{a::A, below::Below}; pub struct C;"),
        ("below.rs", "pub struct Below;"),
    ]);
    assert_eq!(found, ["a.rs -> b.rs: B\nb.rs -> c/mod.rs: C\nc/mod.rs -> a.rs: A"]);
}

#[test]
fn a_file_may_use_what_the_files_above_it_define() {
    let found = cycles_of(&[
        ("lib.rs", "mod a; pub struct Root(a::A);"),
        ("a.rs", "mod part; pub struct A(part::Part);"),
        ("a/part.rs", "pub struct Part(super::A, crate::Root);"),
    ]);
    assert_eq!(found, NONE);
}

#[test]
fn siblings_cannot_hide_a_cycle_behind_their_parent() {
    let found = cycles_of(&[
        ("lib.rs", "mod a; mod b; use a::A; pub use b::B;"),
        ("a.rs", "use super::*; pub struct A(B);"),
        ("b.rs", "pub struct B(super::A);"),
    ]);
    assert_eq!(found, [A_AND_B]);
}

#[test]
fn a_cycle_may_pass_from_a_parent_through_its_child() {
    let found = cycles_of(&[
        ("lib.rs", "mod a; mod b;"),
        ("a.rs", "mod part; pub struct A(part::Part);"),
        ("a/part.rs", "pub struct Part(crate::b::B);"),
        ("b.rs", "pub struct B(crate::a::A);"),
    ]);
    assert_eq!(found, ["a/part.rs -> b.rs: B\na.rs -> a/part.rs: Part\nb.rs -> a.rs: A"]);
}

#[test]
fn an_item_that_a_macro_defines_belongs_to_the_file_of_the_call() {
    let found = cycles_of(&[
        ("lib.rs", "mod a; mod b; pub use a::A;"),
        ("a.rs", "use crate::b::B; name_type!(A);"),
        ("b.rs", "pub struct B(crate::A);"),
    ]);
    assert_eq!(found, [A_AND_B]);
}

#[test]
fn a_function_is_distinguished_from_a_module_of_the_same_name() {
    let found = cycles_of(&[
        ("lib.rs", "mod a; mod b; mod read;"),
        ("a.rs", "use crate::read; pub fn read() { read::text(); }"),
        ("b.rs", "pub fn start() { crate::a::read(); }"),
        ("read.rs", "pub fn text() { crate::b::start(); }"),
    ]);
    assert_eq!(found, ["a.rs -> read.rs: text\nb.rs -> a.rs: read\nread.rs -> b.rs: start"]);
}
