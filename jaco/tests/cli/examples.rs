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
        let end = run(jaco(&["validate", "--strict"]).current_dir(&example));
        assert_eq!((end.code, end.stderr.as_str()), (0, ""), "{name}");
    }
}
