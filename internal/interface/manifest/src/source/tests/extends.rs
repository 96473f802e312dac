use super::*;

fn one_file(text: &str) -> Case {
    Case::new(&[("compose.yml", text)])
}

#[test]
fn a_service_extends_another_of_the_same_file() {
    one_file("services: {a: {image: a, environment: [A=1, B=1]}, b: {extends: a, environment: {B: 2}}}")
        .becomes("services: {a: {image: a, environment: [A=1, B=1]}, b: {image: a, environment: {A: '1', B: 2}}}");
    one_file("services: {b: {extends: {service: a}, init: true}, a: {image: a}}")
        .becomes("services: {b: {image: a, init: true}, a: {image: a}}");
    one_file("services: {c: {extends: b}, b: {extends: a, user: u}, a: {image: a}}")
        .becomes("services: {c: {image: a, user: u}, b: {image: a, user: u}, a: {image: a}}");
    one_file("services: {a: {image: a, ports: ['80']}, b: {extends: a, ports: !reset }}")
        .becomes("services: {a: {image: a, ports: ['80']}, b: {image: a}}");
}

#[test]
fn a_service_extends_one_of_another_file() {
    Case::new(&[
        ("compose.yml", "services: {web: {extends: {file: sub/base.yml, service: app}, environment: {B: $V}}}"),
        (
            "sub/base.yml",
            "services:\n  app:\n    extends: {file: deeper/root.yml, service: root}\n    image: app\n    env_file: \
             app.env\n    volumes: ['./data:/data', 'named:/n', '/abs:/abs', '~/h:/h', {type: bind, source: ../up, \
             target: /up}]\n    build: .\n    environment: {A: $V}\nvolumes: {named: }",
        ),
        (
            "sub/deeper/root.yml",
            "services: {root: {user: root, build: {target: t}, volumes: ['./r:/r', '../../../out:/o']}}",
        ),
        ("sub/app.env", "FROM_FILE=1"),
        ("vars.env", "V=v"),
    ])
    .becomes(
        "services:\n  web:\n    user: root\n    build: {target: t, context: ./sub}\n    volumes: \
         ['./sub/deeper/r:/r', '../out:/o', './sub/data:/data', 'named:/n', '/abs:/abs', '~/h:/h', {type: bind, \
         source: ./up, target: /up}]\n    image: app\n    environment: {FROM_FILE: '1', A: v, B: v}",
    );
}

#[test]
fn extends_may_refer_to_its_own_file() {
    one_file("services: {b: {extends: {file: ./compose.yml, service: a}}, a: {image: a}}")
        .becomes("services: {b: {image: a}, a: {image: a}}");
}

#[test]
fn a_reset_over_a_base_service_also_applies_to_earlier_files() {
    Case::new(&[
        ("a.yml", "services: {web: {image: a, ports: ['1']}}"),
        ("b.yml", "services: {base: {ports: ['2']}, web: {extends: base, ports: !reset }}"),
    ])
    .compose(&["a.yml", "b.yml"])
    .becomes("services: {web: {image: a}, base: {ports: ['2']}}");
}

#[test]
fn invalid_extends_is_rejected() {
    let cycle = "services: {a: {extends: b}, b: {extends: c}, c: {extends: a}}";
    let errors = one_file(cycle).errors();
    assert!(
        errors[0].contains("compose.yml:1:61: services.a.extends")
            || errors[0].contains("circular `extends` between services: a -> b -> c -> a"),
        "{errors:?}"
    );
    one_file("services: {a: {extends: a}}").fails("circular `extends` between services: a -> a");
    one_file("services: {a: {extends: nope}}")
        .fails("services.a.extends: service `nope` is not defined in compose.yml");
    one_file("services: {a: {extends: {file: no.yml, service: b}}}")
        .fails("cannot read compose file `no.yml`: no such file");
    one_file("services: {a: {extends: {service: b, flie: x}}, b: {}}")
        .fails("services.a.extends.flie: unknown key `flie`");
    one_file("services: {a: {extends: {file: x.yml}}}").fails("`service` is required");
    one_file("services: {a: {extends: [b]}}").fails("must be a service name or a mapping");
    one_file("services: {a: {extends: {service: [b]}}}")
        .fails("services.a.extends.service: must be a string, not a list");
    for remote in ["https://example.com/c.yml", "git@example.com:x/y.git", "oci://example.com/x", "github.com/x/y"] {
        one_file(&format!("services: {{a: {{extends: {{file: '{remote}', service: b}}}}}}"))
            .fails("copy the file into the project");
    }
    let two = Case::new(&[
        ("compose.yml", "services: {a: {extends: {file: b.yml, service: b}}}"),
        ("b.yml", "services: {b: {extends: {file: compose.yml, service: a}}}"),
    ]);
    two.fails("circular `extends` between services: a -> b -> a");
}

#[test]
fn the_length_of_a_chain_and_the_number_of_values_are_limited() {
    let chain: String = (0..100).map(|i| format!("  s{i}: {{extends: s{}}}\n", i + 1)).collect();
    let errors = one_file(&format!("services:\n{chain}  s100: {{image: a}}\n")).errors();
    assert!(errors[0].contains("the `extends` chain exceeds the limit of 32 services"), "{}", errors[0]);
    let base: String = (0..20_000).map(|i| format!("k{i}: 1, ")).collect();
    let time_to_reject = |users: u32| {
        let users: String = (0..users).map(|i| format!("  s{i}: {{extends: base}}\n")).collect();
        let timer = crate::test_cpu_time::CpuTimer::start();
        let errors = one_file(&format!("services:\n  base: {{environment: {{{base}}}}}\n{users}")).errors();
        assert!(errors[0].contains("the resolved project is too large: more than 200000 YAML values"), "{}", errors[0]);
        timer.elapsed()
    };
    // Both exceed the limit. If work continued after that point, the second would take many times longer.
    let (few, many) = (time_to_reject(20), time_to_reject(2000));
    assert!(many < few * 3, "{few:?} and {many:?}");
}
