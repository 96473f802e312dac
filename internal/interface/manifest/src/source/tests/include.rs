use super::*;

#[test]
fn a_build_without_a_context_has_the_directory_of_its_own_project() {
    Case::new(&[("compose.yml", "include: [a/compose.yml]"), ("a/compose.yml", "services: {a: {build: {target: t}}}")])
        .becomes("services: {a: {build: {target: t, context: ./a}}}");
}

#[test]
fn the_short_and_the_long_form_are_resolved() {
    Case::new(&[
        ("compose.yml", "include: [db/compose.yml]\nservices: {web: {image: a, depends_on: [db]}}"),
        (
            "db/compose.yml",
            "services: {db: {image: b, volumes: ['./d:/d', 'v:/v'], env_file: x.env}}\nvolumes: {v: }\nname: other",
        ),
        ("db/x.env", "X=1"),
    ])
    .becomes(
        "services: {web: {image: a, depends_on: [db]}, db: {image: b, volumes: ['./db/d:/d', 'v:/v'], environment: \
         {X: '1'}}}\nvolumes: {v: }",
    );
    Case::new(&[
        ("compose.yml", "include: [{path: [db/a.yml, db/b.yml], project_directory: ., env_file: [one.env]}]"),
        ("db/a.yml", "services: {db: {image: 'b:$TAG', volumes: ['./d:/d']}}"),
        ("db/b.yml", "services: {db: {image: 'c:$TAG'}}"),
        ("one.env", "TAG=7"),
    ])
    .becomes("services: {db: {image: 'c:7', volumes: ['./d:/d']}}");
}

#[test]
fn variables_of_the_including_project_win() {
    let files = [
        ("compose.yml", "include: [db/compose.yml]\nservices: {web: {image: '$A/$B'}}"),
        ("db/compose.yml", "services: {db: {image: '$A/$B'}}"),
        ("db/.env", "A=inner\nB=inner"),
        ("vars.env", "A=outer"),
    ];
    Case::new(&files).becomes("services: {web: {image: 'outer/'}, db: {image: 'outer/inner'}}");
}

#[test]
fn nested_includes_and_extends() {
    Case::new(&[
        ("compose.yml", "include: [a/compose.yml]\nservices: {web: {extends: deep, init: true}}"),
        ("a/compose.yml", "include: [b/compose.yml]"),
        ("a/b/compose.yml", "services: {deep: {image: d, volumes: ['./x:/x', '../../../y:/y']}}"),
    ])
    .becomes(
        "services: {web: {image: d, volumes: ['./a/b/x:/x', '../y:/y'], init: true}, \
         deep: {image: d, volumes: ['./a/b/x:/x', '../y:/y']}}",
    );
}

#[test]
fn an_override_file_may_change_included_services() {
    Case::new(&[
        ("compose.yml", "include: [b.yml]"),
        ("b.yml", "services: {db: {image: b}}"),
        ("compose.override.yml", "services: {db: {image: c}}"),
    ])
    .becomes("services: {db: {image: c}}");
}

#[test]
fn a_project_overrides_what_it_includes_and_a_later_include_an_earlier_one() {
    Case::new(&[
        ("compose.yml", "include: [a.yml, b.yml]\nservices: {db: {environment: {A: own}}}\nvolumes: {v: }"),
        ("a.yml", "services: {db: {image: a, environment: {A: a, B: a}}}\nvolumes: {v: }"),
        ("b.yml", "services: {db: {image: b}}"),
    ])
    .becomes("services: {db: {image: b, environment: {A: own, B: a}}}\nvolumes: {v: }");
}

#[test]
fn invalid_includes_are_rejected() {
    let including = |include: &str| {
        Case::new(&[
            ("compose.yml", &format!("include: {include}\nservices: {{}}")),
            ("a.yml", "include: [b.yml]"),
            ("b.yml", "include: [a.yml]"),
        ])
    };
    including("a.yml").fails("include: must be a list of files, not `a.yml`");
    including("[{paht: a.yml, path: b.env}]").errors();
    including("[{project_directory: x}]").fails("include[0]: `path` is required");
    including("[{path: {a: b}}]").fails("include[0].path: must be a path, not a mapping");
    including("[[a]]").fails("include[0]: must be a path or a mapping with `path`, not a list");
    including("[no.yml]").fails("include[0]: cannot read compose file `no.yml`: no such file");
    including("[a.yml]").fails("circular `include` between files: compose.yml -> a.yml -> b.yml -> a.yml");
    including("[compose.yml]").fails("circular `include` between files: compose.yml -> compose.yml");
    including("['https://example.com/x.git']").fails("copy the file into this project");
    including("[{path: 'oci://example.com/x'}]").fails("copy the file into this project");
}

#[test]
fn repeated_includes_are_limited() {
    let mut files = vec![("compose.yml".to_owned(), "include: [l0.yml, l0.yml]".to_owned())];
    for level in 0..15 {
        files.push((format!("l{level}.yml"), format!("include: [l{}.yml, l{0}.yml, l{0}.yml]", level + 1)));
    }
    files.push(("l15.yml".to_owned(), "services: {a: {image: a}}".to_owned()));
    let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    let timer = crate::test_cpu_time::CpuTimer::start();
    assert!(!Case::new(&files).errors().is_empty());
    assert!(timer.elapsed() < std::time::Duration::from_secs(10), "{:?}", timer.elapsed());
}
