//! Compares a table of entry points with the manual, for tests.

#[track_caller]
pub(crate) fn assert_has_table(rows: impl IntoIterator<Item = String>) {
    let page = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/end-to-end/entry_points/README.md"
    );
    let rows = Vec::from_iter(rows).join("\n");
    let text = std::fs::read_to_string(page).expect("the page exists");
    assert!(
        text.contains(&format!("--- |\n{rows}\n\n")),
        "{page} must have a table with these rows:\n{rows}"
    );
}
