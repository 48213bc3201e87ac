//! The progress of one fuzz target. Runs and findings belong to the exact binary that produced them.

use serde::{Deserialize, Serialize};

/// The runs of one target's binary so far.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tally {
    /// The fingerprint of the binary.
    #[serde(default)]
    pub(crate) binary: String,
    pub(crate) runs: u64,
    pub(crate) seconds: f64,
    /// Inputs that made this binary fail.
    pub(crate) findings: u64,
    /// The seed of the last fuzzer process; each one takes the next.
    pub(crate) last_seed: u64,
    /// The commit that was checked out during the last run.
    pub(crate) commit: String,
}

impl Tally {
    /// Starts from zero, unless the tally was counted with this binary.
    pub(crate) fn resume_with(&mut self, binary: String) {
        if self.binary != binary {
            *self = Self {
                binary,
                ..Self::default()
            };
        }
    }

    pub(crate) fn needs_runs(&self, required: u64) -> bool {
        self.findings == 0 && self.runs < required
    }

    pub(crate) fn has_passed(&self, required: u64) -> bool {
        self.findings == 0 && self.runs >= required
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resumes 100 runs of the binary `old`.
    fn resumed(findings: u64, binary: &str) -> Tally {
        let mut tally = Tally {
            binary: "old".to_owned(),
            runs: 100,
            findings,
            ..Tally::default()
        };
        tally.resume_with(binary.to_owned());
        tally
    }

    #[test]
    fn runs_count_only_for_the_binary_that_made_them() {
        let same = resumed(0, "old");
        assert!(same.has_passed(100) && !same.needs_runs(100));
        assert!(!same.has_passed(101) && same.needs_runs(101));
        assert_eq!(resumed(0, "new").runs, 0);
    }

    #[test]
    fn a_finding_stays_open_until_the_binary_changes() {
        let same = resumed(1, "old");
        assert!(!same.has_passed(100) && !same.needs_runs(200));
        assert!(resumed(1, "new").needs_runs(100));
    }

    #[test]
    fn counts_without_a_fingerprint_are_discarded() {
        let saved = r#"{"runs":9,"seconds":1,"findings":0,"last_seed":1,"commit":"abc"}"#;
        let mut tally: Tally = serde_json::from_str(saved).unwrap();
        tally.resume_with("new".to_owned());
        assert_eq!(tally.runs, 0);
    }
}
