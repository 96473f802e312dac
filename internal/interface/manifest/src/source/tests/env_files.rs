use super::*;

fn service(service: &str) -> Case {
    Case::new(&[
        ("compose.yml", &format!("services: {{s: {service}}}")),
        ("a.env", "A=1\nB=1\nREF=${V}-${A}\nBARE\n"),
        ("b.env", "B='2 # x'\n"),
        ("raw.env", "R=\"$V\" # kept"),
        ("l.labels", "x=1\ny"),
        ("vars.env", "V=v\nFROM=file\n"),
    ])
}

fn becomes(given: &str, expected: &str) {
    service(given).becomes(&format!("services: {{s: {expected}}}"));
}

#[test]
fn files_are_merged_into_environment_and_labels() {
    becomes("{env_file: a.env}", "{environment: {A: '1', B: '1', REF: v-1, BARE: }}");
    becomes("{env_file: [a.env, b.env]}", "{environment: {A: '1', B: '2 # x', REF: v-1, BARE: }}");
    becomes("{env_file: [b.env, a.env]}", "{environment: {B: '1', A: '1', REF: v-1, BARE: }}");
    becomes("{env_file: ['./b.env'], environment: {B: own, C: true}}", "{environment: {B: own, C: true}}");
    becomes("{env_file: b.env, environment: [B=own, C]}", "{environment: {B: own, C: }}");
    becomes("{env_file: b.env, environment: {B: ''}}", "{environment: {B: ''}}");
    becomes("{env_file: b.env, environment: {B: }}", "{environment: {B: }}");
    becomes("{env_file: b.env, environment: }", "{environment: {B: '2 # x'}}");
    becomes("{env_file: [{path: raw.env, format: raw}]}", "{environment: {R: '\"$V\" # kept'}}");
    becomes("{env_file: [{path: no.env, required: false}, {path: b.env}]}", "{environment: {B: '2 # x'}}");
    becomes("{env_file: [{path: b.env, required: 'true'}]}", "{environment: {B: '2 # x'}}");
    becomes("{env_file: []}", "{}");
    becomes("{env_file: }", "{}");
    becomes("{label_file: l.labels, labels: [x=2]}", "{labels: {x: '2', y: ''}}");
}

#[test]
fn errors_include_the_file_and_position() {
    let table = [
        ("{env_file: no.env}", "compose.yml:1:26: services.s.env_file: cannot read env file `no.env`: no such file"),
        ("{env_file: [{path: no.env, required: true}]}", "`no.env`: no such file"),
        ("{env_file: [{required: false}]}", "services.s.env_file: the path is empty"),
        ("{env_file: ''}", "the path is empty"),
        ("{env_file: [[a]]}", "must be a path or a mapping with `path`, not a list"),
        (
            "{env_file: [{path: b.env, format: yaml}]}",
            "services.s.env_file.format: must be `raw` or omitted, not `yaml`",
        ),
        ("{env_file: [{path: b.env, requierd: false}]}", "services.s.env_file.requierd: unknown key `requierd`"),
        (
            "{env_file: [{path: b.env, required: maybe}]}",
            "services.s.env_file.required: must be true or false, not `maybe`",
        ),
    ];
    for (given, expected) in table {
        service(given).fails(expected);
    }
    Case::new(&[("compose.yml", "services: {s: {env_file: x.env}, t: {env_file: x.env}}"), ("x.env", "A=1\nB\u{1}=2")])
        .fails("x.env:2:1: `B\\u{1}` is not a valid variable name");
}

#[test]
fn keys_without_a_value_get_the_projects_variable() {
    becomes("{environment: [FROM, A=1]}", "{environment: [FROM=file, A=1]}");
    becomes("{environment: {FROM: , A: 1}}", "{environment: {FROM: file, A: 1}}");
    let project = service("{environment: {NOPE: , NOPE2: null}}").ok();
    let notes = warnings(&project);
    assert_eq!(notes.len(), 1, "{notes:?}");
    assert!(notes[0].contains("services.s.environment.NOPE: `NOPE`, `NOPE2` have no value here"), "{notes:?}");
    // Every process has a `PATH`, so this shows that the process environment is not used.
    becomes("{environment: [PATH]}", "{environment: [PATH]}");
    let twice = Case::new(&[("compose.yml", "services: {a: {environment: [X]}, b: {environment: [X]}}")]).ok();
    assert_eq!(warnings(&twice).len(), 1);
}

#[test]
fn env_file_values_are_marked_as_interpolated() {
    let project = service("{env_file: b.env, environment: {FROM: , C: c}}").ok();
    let tree = received(&project.compose_yaml);
    let environment = tree.get("services").unwrap().get("s").unwrap().get("environment").unwrap();
    let marked: Vec<bool> =
        environment.entries().iter().map(|entry| entry.value.as_scalar().unwrap().interpolated).collect();
    assert_eq!(marked, [true, true, false]);
}

#[test]
fn an_env_file_that_many_services_use_is_sent_once() {
    let variables = String::from_iter((0..200).map(|number| format!("SETTING_{number}=value-{number}\n")));
    let service = |number| format!("  s{number}: {{image: a, env_file: app.env, environment: {{OWN: '{number}'}}}}\n");
    let compose = format!("services:\n{}", String::from_iter((0..57).map(service)));
    let mut case = Case::new(&[("compose.yaml", &compose), ("app.env", &variables)]);
    case.request.parsing_mode = crate::ParsingMode::ComposeUp;
    let checked = crate::check(&crate::MapFiles::new(case.files), &case.request, &Default::default());
    let (sent, spec) = (checked.project.unwrap().compose_yaml, checked.resolution.spec.unwrap());
    assert_eq!(sent.matches("value-199").count(), 1);
    assert_eq!(spec.services["s56"].hidden_environment.len(), 200);
    assert_eq!(crate::resolve("deployment: d", &sent, &Default::default(), &Default::default()).spec, Some(spec));
}

#[test]
fn a_seccomp_profile_and_the_home_directory_are_resolved() {
    let compose = "services: {a: {security_opt: ['seccomp:p.json'], volumes: ['${HOME}/a:/a']}}";
    Case::new(&[("compose.yaml", compose), ("p.json", "{}\n")])
        .becomes("services: {a: {security_opt: ['seccomp={}'], volumes: ['~/a:/a']}}");
}
