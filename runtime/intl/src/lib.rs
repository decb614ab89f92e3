//! The formatters of ECMA-402 (`Intl`) that guests import, for both nodes and the test host.
//!
//! ICU4X provides names, calendars, rounding, plural rules, lists and collation, and jiff provides time
//! zones. ICU4X has no equivalent of ECMA-402's date components and currency options, so this crate selects
//! and fills those patterns itself, from the CLDR extract in [`patterns`].
//!
//! Every operation is a pure function of its request. Requests come from guests, so their size is limited,
//! and nothing that depends on them is cached.

mod collator;
mod date;
mod list;
mod locale;
mod number;
mod options;
mod parts;
mod patterns;
mod plural;
mod relative_time;
#[cfg(test)]
mod tests;

use std::fmt::Display;

use crate::locale::Locale;
use crate::options::Options;

/// The most bytes of text in a request's values. An operation cannot yield its thread, and this much takes a
/// few milliseconds.
const VALUE_BYTES_MAX: usize = 64 * 1024;
/// The most items in a list, for the same reason.
const VALUES_MAX: usize = 10_000;

/// A name and a value: an option, or a part of a formatted text with its type.
pub type Pair = (String, String);

/// Names the JavaScript error that the guest throws.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Range(String),
    #[error("{0}")]
    Type(String),
}

impl Error {
    /// The standard allows `feature`, but the result could differ from that of other engines.
    fn unsupported(feature: impl Display) -> Error {
        Error::Range(format!("Intl does not support {feature} in components"))
    }

    fn missing_data(cause: impl Display) -> Error {
        Error::Range(format!("Intl has no data for this locale and these options: {cause}"))
    }
}

/// A class of `Intl`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    Collator,
    DateTimeFormat,
    ListFormat,
    NumberFormat,
    PluralRules,
    RelativeTimeFormat,
}

/// The arguments of a constructor. `wit/intl.wit` defines the values and results of each service.
pub struct Formatter {
    pub service: Service,
    pub locales: Vec<String>,
    pub options: Vec<Pair>,
}

/// A formatter whose options are validated.
trait Format {
    /// Returns the resolved options other than the locale.
    fn resolved_options(&self) -> Vec<Pair>;

    fn format(&self, values: &[String]) -> Result<Vec<Pair>, Error>;
}

impl Formatter {
    pub fn resolved_options(&self) -> Result<Vec<Pair>, Error> {
        let (locale, format) = self.resolve()?;
        Ok([vec![pair("locale", locale.resolved_tag())], format.resolved_options()].concat())
    }

    pub fn format(&self, values: &[String]) -> Result<Vec<Pair>, Error> {
        if values.len() > VALUES_MAX || values.iter().map(String::len).sum::<usize>() > VALUE_BYTES_MAX {
            let limit = format!("{VALUE_BYTES_MAX} bytes of text and {VALUES_MAX} list items");
            return Err(Error::Range(format!("Intl accepts at most {limit} at a time")));
        }
        self.resolve()?.1.format(values)
    }

    fn resolve(&self) -> Result<(Locale, Box<dyn Format>), Error> {
        let options = Options::new(&self.options)?;
        let mut locale = Locale::negotiate(&self.locales)?;
        let format: Box<dyn Format> = match self.service {
            Service::Collator => Box::new(collator::Collator::new(&mut locale, options)?),
            Service::DateTimeFormat => Box::new(date::DateTimeFormat::new(&mut locale, options)?),
            Service::ListFormat => Box::new(list::ListFormat::new(&locale, options)?),
            Service::NumberFormat => Box::new(number::NumberFormat::new(&mut locale, options)?),
            Service::PluralRules => Box::new(plural::PluralRules::new(&locale, options)?),
            Service::RelativeTimeFormat => {
                Box::new(relative_time::RelativeTimeFormat::new(&mut locale, options)?)
            }
        };
        Ok((locale, format))
    }
}

/// Returns the canonical form of each tag that has locale data.
pub fn supported_locales(tags: &[String]) -> Result<Vec<String>, Error> {
    Ok(locale::supported(tags)?.into_iter().map(|(requested, _)| requested.to_string()).collect())
}

fn pair(name: &str, value: impl Display) -> Pair {
    (name.to_owned(), value.to_string())
}

/// Returns the values of an operation that takes exactly `N`.
fn exactly<const N: usize>(values: &[String]) -> Result<&[String; N], Error> {
    values.try_into().map_err(|_| Error::Type(format!("expected {N} values, got {}", values.len())))
}
