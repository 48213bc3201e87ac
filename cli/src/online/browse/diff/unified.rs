//! Compares two texts line by line, in the format of `diff -u`.
//!
//! This calls the Myers algorithm directly. `similar::TextDiff` chooses among six algorithms at run time, and compiles
//! each for several types, which adds almost a minute to a release build.

use std::fmt::Write;
use std::ops::Range;
use std::time::{Duration, Instant};

use similar::algorithms::{Capture, Compact, Replace, myers};
use similar::{DiffOp, DiffTag, group_diff_ops};

/// After this time, the rest of the texts is compared roughly: the result is correct, but not the shortest.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Unchanged lines before and after a change, as in `diff -u`.
const CONTEXT_LINES: usize = 3;

/// Returns the hunks that turn `before` into `after`, without the header that names them.
pub(super) fn hunks(before: &str, after: &str) -> String {
    // Few values end with a newline, so a missing one is noted only where the two differ in that.
    let ends = [before, after].map(|text| text.is_empty() || text.ends_with('\n'));
    let missing_newline = match ends[0] == ends[1] {
        true => "\n",
        false => "\n\\ No newline at end of file\n",
    };
    let (old, new) = (lines(before), lines(after));
    let mut text = String::new();
    for hunk in group_diff_ops(operations(&old, &new), CONTEXT_LINES) {
        let (Some(first), Some(last)) = (hunk.first(), hunk.last()) else {
            continue;
        };
        let old_range = range(first.old_range().start..last.old_range().end);
        let new_range = range(first.new_range().start..last.new_range().end);
        let _ = writeln!(text, "@@ -{old_range} +{new_range} @@");
        let mut push = |sign: char, lines: &[&str]| {
            for line in lines {
                text.push(sign);
                text.push_str(line);
                if !line.ends_with(['\r', '\n']) {
                    text.push_str(missing_newline);
                }
            }
        };
        for operation in &hunk {
            match operation.as_tag_tuple() {
                (DiffTag::Equal, kept, _) => push(' ', &old[kept]),
                (_, removed, added) => {
                    push('-', &old[removed]);
                    push('+', &new[added]);
                }
            }
        }
    }
    text
}

/// Splits a text after each LF, CRLF and CR.
fn lines(text: &str) -> Vec<&str> {
    let (mut lines, mut rest) = (Vec::new(), text);
    while !rest.is_empty() {
        let end = match rest.find(['\r', '\n']) {
            Some(at) if rest[at..].starts_with("\r\n") => at + 2,
            Some(at) => at + 1,
            None => rest.len(),
        };
        lines.push(&rest[..end]);
        rest = &rest[end..];
    }
    lines
}

fn operations(old: &[&str], new: &[&str]) -> Vec<DiffOp> {
    let mut hook = Compact::new(Replace::new(Capture::new()), old, new);
    let deadline = Some(Instant::now() + TIMEOUT);
    let Ok(()) = myers::diff_deadline(&mut hook, old, 0..old.len(), new, 0..new.len(), deadline);
    hook.into_inner().into_inner().into_ops()
}

/// Lines count from 1. An empty range is named by the line before it.
fn range(lines: Range<usize>) -> String {
    match lines.len() {
        0 => format!("{},0", lines.start),
        1 => lines.end.to_string(),
        count => format!("{},{count}", lines.start + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::hunks;

    #[test]
    fn hunks_have_the_format_of_diff() {
        for (before, after, expected) in [
            ("a\n", "a\n", ""),
            ("", "a\n", "@@ -0,0 +1 @@\n+a\n"),
            ("a\nb\n", "", "@@ -1,2 +0,0 @@\n-a\n-b\n"),
            ("a\nb", "a\nc", "@@ -1,2 +1,2 @@\n a\n-b\n+c\n"),
            (
                "a\n",
                "a",
                "@@ -1 +1 @@\n-a\n+a\n\\ No newline at end of file\n",
            ),
            (
                "a\r\nb\rc\n",
                "a\r\nB\rc\n",
                "@@ -1,3 +1,3 @@\n a\r\n-b\r+B\r c\n",
            ),
            (
                "a\n1\n2\n3\n4\n5\n6\n7\nb\n",
                "1\n2\n3\n4\n5\n6\n7\nB\n",
                "@@ -1,4 +1,3 @@\n-a\n 1\n 2\n 3\n@@ -6,4 +5,4 @@\n 5\n 6\n 7\n-b\n+B\n",
            ),
        ] {
            assert_eq!(hunks(before, after), expected, "{before:?} to {after:?}");
        }
    }
}
