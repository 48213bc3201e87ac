//! Regenerates the table in `docs/trust.md` from `docs/trust/figures.jsonl` and the list of open seeds from
//! `tests/failed-seeds.txt`, and keeps the sections below them.
//!
//! Usage: `trust [DOCS]`, where DOCS is the documentation directory (default `docs`). Figures that are below their
//! target or have violations are listed on standard error. If there are no violations, the record is compacted to
//! one line per figure; a violation stays in the record until the same seeds pass.

use std::error::Error;
use std::io::Write as _;
use std::path::PathBuf;
use std::{env, fs, io};

use quorate_checker::{Figure, trust};

fn main() -> Result<(), Box<dyn Error>> {
    let docs = PathBuf::from(env::args().nth(1).unwrap_or_else(|| "docs".to_owned()));
    let record = docs.join("trust/figures.jsonl");
    let figures = Figure::parse(&text_of(&record)?)?;
    let page = docs.join("trust.md");
    let text = text_of(&page)?;
    let below = text.find("\n## ").map_or("", |heading| &text[heading..]);
    let open = trust::open_seeds(&text_of(&docs.join("../tests/failed-seeds.txt"))?);
    fs::write(page, trust::page(&figures, &(open + below)))?;
    for shortfall in trust::shortfalls(&figures) {
        writeln!(io::stderr(), "{shortfall}")?;
    }
    if figures.iter().all(|figure| figure.violations == 0) {
        // Beside it first: the only copy of what took hours is never half there.
        let shorter = docs.join("trust/figures.jsonl.new");
        let _ = fs::remove_file(&shorter);
        for figure in trust::current(&figures) {
            figure.record(&shorter)?;
        }
        if shorter.exists() {
            fs::rename(shorter, record)?;
        }
    }
    Ok(())
}

/// A file's text; none if there is no file yet.
fn text_of(file: &std::path::Path) -> io::Result<String> {
    match fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        read => read
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", file.display()))),
    }
}
