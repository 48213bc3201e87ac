//! Checks that the directories of `cli/src` do not import each other in a cycle.

use std::path::Path;

use crate::layers::upward_imports;

/// From the lowest layer up. A directory may use only those before it.
const LAYERS: [&str; 3] = ["shared", "online", "commands"];

#[test]
fn cli_directories_do_not_use_higher_layers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cli/src");
    let found = upward_imports(&root, "crate::", &LAYERS).unwrap();
    assert!(
        found.is_empty(),
        "move the code that both layers need to cli/src/shared: {found:#?}"
    );
}
