//! Builds the result of `formatToParts`.

use crate::{Pair, pair};

/// Stands for the number in a template, such as `"\0 km"`.
pub(crate) const NUMBER: &str = "\0";

#[derive(Default)]
pub(crate) struct Parts(pub(crate) Vec<Pair>);

impl Parts {
    /// Adjacent literals become one part.
    pub(crate) fn push(&mut self, kind: &str, text: &str) {
        match self.0.last_mut() {
            _ if text.is_empty() => {}
            Some((last_kind, last)) if kind == "literal" && last_kind == kind => last.push_str(text),
            _ => self.0.push(pair(kind, text)),
        }
    }

    /// Pushes a symbol or a word. The spaces and direction marks around it are literals.
    pub(crate) fn push_symbol(&mut self, kind: &str, text: &str) {
        let is_padding = |c: char| c.is_whitespace() || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}');
        let rest = text.trim_start_matches(is_padding);
        let symbol = rest.trim_end_matches(is_padding);
        self.push("literal", &text[..text.len() - rest.len()]);
        self.push(kind, symbol);
        self.push("literal", &rest[symbol.len()..]);
    }

    pub(crate) fn append(&mut self, other: &Parts) {
        for (kind, text) in &other.0 {
            self.push(kind, text);
        }
    }

    /// Puts these parts into a template, whose own text is of type `kind`. A template can omit the number.
    pub(crate) fn inside(&self, template: &str, kind: &str) -> Parts {
        let mut parts = Parts::default();
        for (index, text) in template.split(NUMBER).enumerate() {
            if index > 0 {
                parts.append(self);
            }
            parts.push_symbol(kind, text);
        }
        parts
    }
}
