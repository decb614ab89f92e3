//! The digits and separators of a locale's numbering system.

use fixed_decimal::UnsignedDecimal;
use icu_decimal::provider::{Baked, DecimalDigitsV1};

use crate::Error;
use crate::locale::{self, Locale};
use crate::options::Options;
use crate::parts::Parts;
use crate::patterns::Patterns;

pub(crate) struct Symbols {
    pub(crate) system: String,
    pub(crate) decimal: &'static str,
    group: &'static str,
    digits: [char; 10],
    grouping_digits_min: usize,
    patterns: &'static Patterns,
}

impl Symbols {
    pub(crate) fn new(locale: &mut Locale, options: Options<'_>) -> Result<Symbols, Error> {
        let patterns = locale.patterns;
        let system = match locale.keyword("nu", options.text("numberingSystem")) {
            Some(system) => system,
            None => patterns.get("numberingSystem")?.to_owned(),
        };
        let unsupported = || Error::unsupported(format!("the numberingSystem {system:?} for {}", locale.icu));
        // Other systems share the symbols of Latin digits, but the Arabic ones have their own.
        if system.starts_with("arab") && patterns.find(&format!("{system}/decimal")).is_none() {
            return Err(unsupported());
        }
        let digits = locale::load::<DecimalDigitsV1>(&Baked, &icu_locale::Locale::UNKNOWN, &system);
        let digits = *digits.map_err(|_| unsupported())?.payload.get();
        let grouping_digits_min = patterns.get("minimumGroupingDigits")?.parse().unwrap_or(1);
        let mut symbols = Symbols { system, decimal: "", group: "", digits, grouping_digits_min, patterns };
        (symbols.decimal, symbols.group) = (symbols.get("decimal")?, symbols.get("group")?);
        Ok(symbols)
    }

    pub(crate) fn get(&self, name: &str) -> Result<&'static str, Error> {
        let system = &self.system;
        match self.patterns.find(&format!("{system}/decimal")) {
            Some(_) => self.patterns.get(&format!("{system}/{name}")),
            None => self.patterns.get(&format!("latn/{name}")),
        }
    }

    /// Switches to the separators for amounts of a currency.
    pub(super) fn use_currency(&mut self, code: &str) {
        let find = |of_code: &str, of_locale: &str| {
            self.patterns.find(&format!("{code}/{of_code}")).or_else(|| self.get(of_locale).ok())
        };
        let (decimal, group) = (find("decimal", "currencyDecimal"), find("group", "currencyGroup"));
        (self.decimal, self.group) = (decimal.unwrap_or(self.decimal), group.unwrap_or(self.group));
    }

    /// Replaces ASCII digits with those of the numbering system.
    pub(crate) fn localize(&self, text: &str) -> String {
        text.chars().map(|c| c.to_digit(10).map_or(c, |digit| self.digits[digit as usize])).collect()
    }

    /// Formats digits in the groups of a pattern such as `#,##,##0.00`. `grouping` is `useGrouping`.
    pub(crate) fn digits_of(&self, value: &UnsignedDecimal, pattern: &str, grouping: &str) -> Parts {
        let text = value.to_string();
        let (integer, fraction) = text.split_once('.').unwrap_or((text.as_str(), ""));
        let integer_pattern = pattern.split(['.', ';']).next().unwrap_or_default();
        let mut sizes = integer_pattern.split(',').skip(1).map(|group| group.matches(['#', '0']).count());
        let (first, last) = (sizes.next(), sizes.last());
        let digits_min = match grouping {
            "auto" => Some(self.grouping_digits_min),
            "min2" => Some(2),
            "always" => Some(1),
            _ => None,
        };

        let mut groups = Vec::new();
        let mut rest = integer;
        if let (Some(secondary @ 1..), Some(digits_min)) = (first, digits_min) {
            let mut size = last.unwrap_or(secondary);
            while integer.len() >= last.unwrap_or(secondary) + digits_min && rest.len() > size {
                let (higher, group) = rest.split_at(rest.len() - size);
                groups.push(group);
                (rest, size) = (higher, secondary);
            }
        }
        let mut parts = Parts::default();
        parts.push("integer", &self.localize(rest));
        for group in groups.into_iter().rev() {
            parts.push("group", self.group);
            parts.push("integer", &self.localize(group));
        }
        if !fraction.is_empty() {
            parts.push("decimal", self.decimal);
            parts.push("fraction", &self.localize(fraction));
        }
        parts
    }
}
