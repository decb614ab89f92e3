//! Splits a text into words: maximal runs of letters, in lower case.

use std::collections::BTreeMap;

/// Returns the words of a text, in order.
pub(crate) fn words(text: &str) -> impl Iterator<Item = String> {
    text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty()).map(str::to_lowercase)
}

/// Counts the occurrences of each word.
pub(crate) fn count(text: &str) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for word in words(text) {
        *counts.entry(word).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_and_lowercases_words() {
        let actual: Vec<String> = words("Don't PANIC: Größe42Ж\n\n--a").collect();
        assert_eq!(actual, ["don", "t", "panic", "größe", "ж", "a"]);
    }

    #[test]
    fn counting_ignores_case() {
        let counts = count("The the THE end");
        assert_eq!(counts["the"], 3);
        assert_eq!(counts.len(), 2);
    }
}
