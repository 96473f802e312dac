//! Validates the projects in `examples`. The lab's `guides` suite applies them.

use std::fs;
use std::path::Path;

use crate::run::{jaco, run};

#[test]
fn every_example_is_in_the_index_and_passes_strict_validation() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples");
    let index = fs::read_to_string(directory.join("README.md")).unwrap();
    let paths = fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
    let examples = Vec::from_iter(paths.filter(|path| path.is_dir()));
    assert!(!examples.is_empty());
    for example in examples {
        let name = example.file_name().unwrap().display();
        assert!(index.contains(&format!("]({name}/README.md)")), "examples/README.md does not link to {name}");
        // The reader creates the `.env` file, which Git ignores.
        let copy = tempfile::tempdir().unwrap();
        assert!(std::process::Command::new("cp").arg("-R").arg(&example).arg(copy.path()).status().unwrap().success());
        let project = copy.path().join(name.to_string());
        let mut validate = jaco(&["validate", "--strict"]);
        if fs::read_to_string(project.join(".gitignore")).is_ok_and(|ignored| ignored.contains(".env")) {
            fs::write(project.join(".env"), "POSTGRES_PASSWORD=sesame").unwrap();
            validate.args(["--env-file", ".env"]);
        }
        let end = run(validate.current_dir(&project));
        assert_eq!((end.code, end.stderr.as_str()), (0, ""), "{name}");
    }
}
