use std::collections::BTreeMap;

use serde::Serialize;

use super::*;

#[derive(Serialize)]
struct Sample {
    name: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    missing: Option<u32>,
    list: Vec<u32>,
    map: BTreeMap<&'static str, &'static str>,
}

impl Printable for Sample {
    fn table(&self) -> String {
        format!("NAME\n{}\n", self.name)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        format!("{} on {} columns\n", self.name, screen.columns)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.name)
    }
}

fn sample(name: &'static str) -> Sample {
    Sample { name, missing: None, list: Vec::new(), map: BTreeMap::from([("b", "off"), ("a", "1")]) }
}

fn printed(format: Format, quiet: bool, screen: Option<Screen>, act: impl Fn(&mut Printer<&mut Vec<u8>>)) -> String {
    let mut out = Vec::new();
    act(&mut Printer::new(&mut out, format, quiet, screen));
    String::from_utf8(out).unwrap()
}

#[test]
fn json_omits_the_unset_keeps_empty_lists_and_sorts_maps() {
    let text = printed(Format::Json, false, None, |p| p.show(&sample("x")).unwrap());
    assert_eq!(
        text,
        "{\n  \"name\": \"x\",\n  \"list\": [],\n  \"map\": {\n    \"a\": \"1\",\n    \"b\": \"off\"\n  }\n}\n"
    );
}

#[test]
fn yaml_reads_back_as_the_same_value() {
    let text = printed(Format::Yaml, false, None, |p| p.show(&sample("x")).unwrap());
    let value: serde_json::Value = serde_saphyr::from_str(&text).unwrap();
    assert_eq!(value, serde_json::to_value(sample("x")).unwrap(), "{text}");
}

#[test]
fn quiet_changes_only_the_text_format() {
    assert_eq!(printed(Format::Table, true, None, |p| p.show(&sample("x")).unwrap()), "x\n");
    assert!(printed(Format::Json, true, None, |p| p.show(&sample("x")).unwrap()).starts_with('{'));
}

#[test]
fn terminal_output_has_its_own_layout() {
    let screen = Some(Screen::plain(10, 5));
    let show = |p: &mut Printer<&mut Vec<u8>>| p.show(&sample("x")).unwrap();
    assert_eq!(printed(Format::Table, false, screen, show), "x on 10 columns\n");
    assert_eq!(printed(Format::Table, true, screen, show), "x\n");
    assert_eq!(printed(Format::Table, false, None, show), "NAME\nx\n");
    assert_eq!(printed(Format::Json, false, screen, show), printed(Format::Json, false, None, show));
}

/// A view without a table, like those that print tokens and commands.
#[derive(Serialize)]
struct Secret;

impl Printable for Secret {
    fn table(&self) -> String {
        format!("token: {}\n", "0".repeat(200))
    }

    fn quiet(&self) -> String {
        String::new()
    }
}

#[test]
fn text_that_users_copy_is_never_cut() {
    let text = printed(Format::Table, false, Some(Screen::plain(10, 5)), |p| p.show(&Secret).unwrap());
    assert_eq!(text, Secret.table());
}

#[test]
fn watch_states_are_separated_and_one_line_each_in_json() {
    let two = |p: &mut Printer<&mut Vec<u8>>| {
        p.frame(&sample("a")).unwrap();
        p.frame(&sample("b")).unwrap();
    };
    assert_eq!(printed(Format::Table, false, None, two), "NAME\na\n---\nNAME\nb\n");
    assert_eq!(printed(Format::Yaml, false, None, two).matches("---\n").count(), 1);
    let json = printed(Format::Json, false, None, two);
    assert_eq!(json.lines().count(), 2);
    for line in json.lines() {
        serde_json::from_str::<serde_json::Value>(line).unwrap();
    }
}

#[test]
fn items_are_lines() {
    let two = |p: &mut Printer<&mut Vec<u8>>| {
        p.item(&sample("a")).unwrap();
        p.item(&sample("b")).unwrap();
    };
    assert_eq!(printed(Format::Json, false, None, two).lines().count(), 2);
    assert_eq!(printed(Format::Yaml, false, None, two).matches("---\n").count(), 1);
}
