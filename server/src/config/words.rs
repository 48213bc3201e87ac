//! The four-letter words that the client port answers.

use std::collections::BTreeSet;

/// The whitelist `4lw.commands.whitelist`. Unknown words do no harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FourLetterWords {
    /// `*`.
    All,
    /// Only these, with exact case.
    Only(BTreeSet<String>),
}

impl FourLetterWords {
    /// Parses a list separated by commas. Blanks around words are ignored, and a `*` means all.
    pub(super) fn parse(list: &str) -> Self {
        let words: BTreeSet<String> = super::value::list(list).collect();
        if words.contains("*") {
            Self::All
        } else {
            Self::Only(words)
        }
    }

    /// Whether `word` may be executed.
    pub(crate) fn allows(&self, word: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(words) => words.contains(word),
        }
    }
}
