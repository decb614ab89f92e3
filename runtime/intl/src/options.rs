//! Reads a constructor's options, which have the names that ECMA-402 gives them.

use std::ops::RangeInclusive;

use crate::{Error, Pair};

/// The most options of a formatter. `NumberFormat` has the most, with 20.
const OPTIONS_MAX: usize = 32;
/// The longest value of an option, in bytes. Errors quote values, and no time zone's name is half as long.
const OPTION_BYTES_MAX: usize = 128;

pub(crate) const WIDTHS: [&str; 3] = ["long", "short", "narrow"];

#[derive(Clone, Copy)]
pub(crate) struct Options<'a>(&'a [Pair]);

impl<'a> Options<'a> {
    pub(crate) fn new(pairs: &'a [Pair]) -> Result<Options<'a>, Error> {
        if pairs.len() > OPTIONS_MAX || pairs.iter().any(|(_, value)| value.len() > OPTION_BYTES_MAX) {
            let limit = format!("{OPTIONS_MAX} options of {OPTION_BYTES_MAX} bytes each");
            return Err(Error::Range(format!("Intl accepts at most {limit}")));
        }
        Ok(Options(pairs))
    }

    pub(crate) fn text(self, name: &str) -> Option<&'a str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn flag(self, name: &str) -> Option<bool> {
        self.text(name).map(|value| value == "true")
    }

    pub(crate) fn choice(self, name: &str, choices: &[&'static str]) -> Result<Option<&'static str>, Error> {
        let Some(value) = self.text(name) else { return Ok(None) };
        match choices.iter().find(|choice| **choice == value) {
            Some(choice) => Ok(Some(choice)),
            None => Err(Error::Range(format!("{name} must be one of {}, got {value}", choices.join(", ")))),
        }
    }

    /// Like `choice`, with the first choice as the default.
    pub(crate) fn choice_or_first(self, name: &str, choices: &[&'static str]) -> Result<&'static str, Error> {
        Ok(self.choice(name, choices)?.unwrap_or(choices[0]))
    }

    pub(crate) fn integer(self, name: &str, range: RangeInclusive<i16>) -> Result<Option<i16>, Error> {
        let Some(value) = self.text(name) else { return Ok(None) };
        let (min, max) = range.into_inner();
        match value.parse::<f64>() {
            Ok(number) if (f64::from(min)..=f64::from(max)).contains(&number) => Ok(Some(number as i16)),
            _ => Err(Error::Range(format!("{name} must be between {min} and {max}, got {value}"))),
        }
    }
}
