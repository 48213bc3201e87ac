//! Suggests a correction for a mistyped name.

/// Returns the name closest to `name`, if they differ in at most a third of their characters. Ties go to the first in
/// sort order.
pub(crate) fn nearest(name: &str, names: impl IntoIterator<Item = String>) -> Option<String> {
    let name = name.to_lowercase();
    let distance = |other: &str| {
        let distance = strsim::damerau_levenshtein(&name, &other.to_lowercase());
        let length = name.chars().count().max(other.chars().count());
        (distance * 3 <= length).then_some(distance)
    };
    let near = names
        .into_iter()
        .filter_map(|other| Some((distance(&other)?, other)));
    near.min().map(|(_, other)| other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_corrects_typos_and_ignores_unrelated_names() {
        let names = || ["config", "Locks", "a", "services"].map(str::to_owned);
        for (name, expected) in [
            ("confg", Some("config")),
            ("cnofig", Some("config")),
            ("locks", Some("Locks")),
            ("service", Some("services")),
            ("b", None),
            ("workers", None),
        ] {
            assert_eq!(nearest(name, names()).as_deref(), expected, "{name}");
        }
    }
}
