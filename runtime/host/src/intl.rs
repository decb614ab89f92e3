//! `shardloom:shard/intl`: runs the operations of [`shardloom_intl`], which are short, on the guest's fiber.

use shardloom_intl::{Error, Formatter, Pair, Service};

use crate::bindings::intl::shardloom::shard::intl as wit;
use crate::guest::Guest;

impl wit::Host for Guest {
    fn supported_locales(&mut self, locales: Vec<String>) -> Result<Vec<String>, wit::IntlError> {
        Ok(shardloom_intl::supported_locales(&locales)?)
    }

    fn resolved_options(&mut self, formatter: wit::Formatter) -> Result<Vec<Pair>, wit::IntlError> {
        Ok(Formatter::from(formatter).resolved_options()?)
    }

    fn format(
        &mut self,
        formatter: wit::Formatter,
        values: Vec<String>,
    ) -> Result<Vec<Pair>, wit::IntlError> {
        Ok(Formatter::from(formatter).format(&values)?)
    }
}

impl From<wit::Formatter> for Formatter {
    fn from(wit::Formatter { service, locales, options }: wit::Formatter) -> Formatter {
        let service = match service {
            wit::Service::Collator => Service::Collator,
            wit::Service::DateTimeFormat => Service::DateTimeFormat,
            wit::Service::ListFormat => Service::ListFormat,
            wit::Service::NumberFormat => Service::NumberFormat,
            wit::Service::PluralRules => Service::PluralRules,
            wit::Service::RelativeTimeFormat => Service::RelativeTimeFormat,
        };
        Formatter { service, locales, options }
    }
}

impl From<Error> for wit::IntlError {
    fn from(error: Error) -> wit::IntlError {
        match error {
            Error::Range(message) => wit::IntlError::RangeError(message),
            Error::Type(message) => wit::IntlError::TypeError(message),
        }
    }
}
