//! `Intl.ListFormat`.

use std::fmt;

use icu_list::ListFormatter;
use icu_list::options::{ListFormatterOptions, ListLength};
use writeable::{Part, PartsWrite, Writeable};

use crate::locale::Locale;
use crate::options::{Options, WIDTHS};
use crate::parts::Parts;
use crate::{Error, Format, Pair, pair};

pub(crate) struct ListFormat {
    kind: &'static str,
    style: &'static str,
    formatter: ListFormatter,
}

impl ListFormat {
    pub(crate) fn new(locale: &Locale, options: Options<'_>) -> Result<ListFormat, Error> {
        let kind = options.choice_or_first("type", &["conjunction", "disjunction", "unit"])?;
        let style = options.choice_or_first("style", &WIDTHS)?;
        let length = ListFormatterOptions::default().with_length(match style {
            "long" => ListLength::Wide,
            "short" => ListLength::Short,
            _ => ListLength::Narrow,
        });
        let preferences = (&locale.icu).into();
        let formatter = match kind {
            "conjunction" => ListFormatter::try_new_and(preferences, length),
            "disjunction" => ListFormatter::try_new_or(preferences, length),
            _ => ListFormatter::try_new_unit(preferences, length),
        };
        Ok(ListFormat { kind, style, formatter: formatter.map_err(Error::missing_data)? })
    }
}

impl Format for ListFormat {
    fn resolved_options(&self) -> Vec<Pair> {
        vec![pair("type", self.kind), pair("style", self.style)]
    }

    fn format(&self, values: &[String]) -> Result<Vec<Pair>, Error> {
        let mut sink = ListSink { parts: Parts::default(), kind: "literal" };
        let list = self.formatter.format(values.iter().map(String::as_str));
        list.write_to_parts(&mut sink).map_err(Error::missing_data)?;
        Ok(sink.parts.0)
    }
}

struct ListSink {
    parts: Parts,
    /// ICU4X's names for the parts of a list are those of ECMA-402.
    kind: &'static str,
}

impl fmt::Write for ListSink {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.parts.push(self.kind, text);
        Ok(())
    }
}

impl PartsWrite for ListSink {
    type SubPartsWrite = ListSink;

    fn with_part(&mut self, part: Part, mut write: impl FnMut(&mut ListSink) -> fmt::Result) -> fmt::Result {
        self.kind = part.value;
        write(self)
    }
}
