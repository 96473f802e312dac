use super::*;

/// One smoke test, and nine serial cases of which exactly three fit into the remaining budget.
fn crowded() -> Catalogue {
    let cases = (1..=9).map(|number| format!("covers src/{number}/\n{} - a::case{number} serial\n", BUDGET / 4));
    Catalogue::parse(&format!("suite a 0\n{}{} - a::main serial smoke", String::from_iter(cases), BUDGET / 4)).unwrap()
}

fn names(plan: &Plan<'_>) -> String {
    Vec::from_iter(plan.cases().map(|case| case.name.split_once("::").unwrap().1)).join(" ")
}

fn change(path: &str, text: &str) -> Change {
    Change { path: path.to_owned(), text: text.to_owned() }
}

#[test]
fn the_seed_rotates_the_selected_cases() {
    let catalogue = crowded();
    assert_eq!(names(&Plan::within_budget(&catalogue, &[], 0)), "case1 case2 case3 main");
    assert_eq!(names(&Plan::within_budget(&catalogue, &[], 17)), "case1 case8 case9 main");
}

#[test]
fn recent_changes_come_first_and_leave_budget_for_the_rotation() {
    let catalogue = crowded();
    let mut changes = vec![change("src/8/a.rs", ""), change("src/5/a.rs", ""), change("src/4/a.rs", "")];
    assert_eq!(names(&Plan::within_budget(&catalogue, &changes, 0)), "case1 case5 case8 main");
    changes.push(change("tests/a.rs", "fn case7(lab: &Lab)"));
    assert_eq!(names(&Plan::within_budget(&catalogue, &changes, 0)), "case1 case7 case8 main");
}

#[test]
fn fixtures_setup_and_prerequisites_count_against_the_budget() {
    let text = format!(
        "fixture slow {BUDGET}
         suite a 0\n1 - a::fits\n1 - a::fixture needs=slow\n- 1 a::soak
         suite b {BUDGET}\n1 - b::setup
         suite c {}\n20 - c::first\n1 - c::second after=first",
        BUDGET - 10
    );
    assert_eq!(names(&Plan::within_budget(&Catalogue::parse(&text).unwrap(), &[], 0)), "fits");
}

#[test]
fn a_case_selects_its_prerequisites() {
    let text = "suite a 0\n1 - a::one\n1 - a::other\n1 - a::two after=one\n- 1 a::three after=two";
    assert_eq!(names(&Plan::shards(&Catalogue::parse(text).unwrap(), Tier::Soak)[0]), "one two three");
}

#[test]
fn parallel_steps_share_the_workers_and_serial_steps_add_up() {
    let text = "suite a 1\n9 - a::one\n4 - a::alone serial\nsuite b 0\n20 - b::one\n7 - b::alone serial
                suite c 0\n21 - c::one\nsuite d 0\n22 - d::one\nsuite e 0\n100 - e::one in-process";
    let catalogue = Catalogue::parse(text).unwrap();
    let plan = Plan::matching(&catalogue, Tier::Full, |_| true);
    let order = Vec::from_iter(plan.steps().into_iter().map(|step| step.name));
    assert_eq!(order, ["e", "d", "c", "b", "a", "a-serial", "b-serial"]);
    assert_eq!(plan.cost(), 100 + (20 + 10) + (5 + 7));
}

#[test]
fn long_cases_of_one_suite_go_to_different_shards() {
    let text = "suite a 0\n- 1500 a::one serial\n- 3600 a::two serial\n1 - a::full\nsuite b 0\n1 5 b::three serial";
    let catalogue = Catalogue::parse(text).unwrap();
    assert_eq!(Vec::from_iter(Plan::shards(&catalogue, Tier::Soak).iter().map(names)), ["one three", "two"]);
}
