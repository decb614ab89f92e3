//! `Intl.RelativeTimeFormat`.

use fixed_decimal::Sign;
use icu_experimental::provider::Baked;
use icu_experimental::relativetime::provider as data;
use icu_plurals::PluralRules;
use icu_provider::DataPayload;
use icu_provider::marker::ErasedMarker;

use crate::locale::{self, Locale};
use crate::number::{Number, Rounding, Symbols};
use crate::options::{Options, WIDTHS};
use crate::parts::NUMBER;
use crate::{Error, Format, Pair, exactly, pair};

type UnitPatterns = DataPayload<ErasedMarker<data::RelativeTimePatternData<'static>>>;

pub(crate) struct RelativeTimeFormat {
    locale: icu_locale::Locale,
    style: &'static str,
    numeric: &'static str,
    symbols: Symbols,
}

impl RelativeTimeFormat {
    pub(crate) fn new(locale: &mut Locale, options: Options<'_>) -> Result<RelativeTimeFormat, Error> {
        Ok(RelativeTimeFormat {
            symbols: Symbols::new(locale, options)?,
            locale: locale.icu.clone(),
            style: options.choice_or_first("style", &WIDTHS)?,
            numeric: options.choice_or_first("numeric", &["always", "auto"])?,
        })
    }

    fn patterns(&self, unit: &str) -> Result<UnitPatterns, Error> {
        macro_rules! by_style {
            ($long:ident, $short:ident, $narrow:ident) => {
                match self.style {
                    "long" => locale::load::<data::$long>(&Baked, &self.locale, "")?.payload.cast(),
                    "short" => locale::load::<data::$short>(&Baked, &self.locale, "")?.payload.cast(),
                    _ => locale::load::<data::$narrow>(&Baked, &self.locale, "")?.payload.cast(),
                }
            };
        }
        Ok(match unit.strip_suffix('s').unwrap_or(unit) {
            "second" => by_style!(
                DatetimeRelativeSecondLongV1,
                DatetimeRelativeSecondShortV1,
                DatetimeRelativeSecondNarrowV1
            ),
            "minute" => by_style!(
                DatetimeRelativeMinuteLongV1,
                DatetimeRelativeMinuteShortV1,
                DatetimeRelativeMinuteNarrowV1
            ),
            "hour" => by_style!(
                DatetimeRelativeHourLongV1,
                DatetimeRelativeHourShortV1,
                DatetimeRelativeHourNarrowV1
            ),
            "day" => {
                by_style!(DatetimeRelativeDayLongV1, DatetimeRelativeDayShortV1, DatetimeRelativeDayNarrowV1)
            }
            "week" => by_style!(
                DatetimeRelativeWeekLongV1,
                DatetimeRelativeWeekShortV1,
                DatetimeRelativeWeekNarrowV1
            ),
            "month" => by_style!(
                DatetimeRelativeMonthLongV1,
                DatetimeRelativeMonthShortV1,
                DatetimeRelativeMonthNarrowV1
            ),
            "quarter" => by_style!(
                DatetimeRelativeQuarterLongV1,
                DatetimeRelativeQuarterShortV1,
                DatetimeRelativeQuarterNarrowV1
            ),
            "year" => by_style!(
                DatetimeRelativeYearLongV1,
                DatetimeRelativeYearShortV1,
                DatetimeRelativeYearNarrowV1
            ),
            _ => return Err(Error::Range(format!("{unit:?} is not a unit of time, such as \"day\""))),
        })
    }
}

impl Format for RelativeTimeFormat {
    fn resolved_options(&self) -> Vec<Pair> {
        let system = pair("numberingSystem", &self.symbols.system);
        vec![pair("style", self.style), pair("numeric", self.numeric), system]
    }

    fn format(&self, values: &[String]) -> Result<Vec<Pair>, Error> {
        let [text, unit] = exactly(values)?;
        let Number::Finite(value) = Number::parse(text)? else {
            return Err(Error::Range(format!("a relative time must be finite, got {text}")));
        };
        let patterns = self.patterns(unit)?;
        let patterns = patterns.get();
        if self.numeric == "auto"
            && let Some(phrase) = nearby_offset(text).and_then(|offset| patterns.get_relative(offset))
        {
            return Ok(vec![pair("literal", phrase)]);
        }
        let forms = if value.sign == Sign::Negative { &patterns.past } else { &patterns.future };
        let half_even = [pair("roundingMode", "halfEven")];
        let value = Rounding::new(Options::new(&half_even)?, (0, 3), "standard")?.round(&value);
        let rules = PluralRules::try_new_cardinal((&self.locale).into()).map_err(Error::missing_data)?;
        let template = forms.get((&value).into(), &rules).interpolate([NUMBER]).to_string();
        let digits = self.symbols.digits_of(&value.absolute, self.symbols.get("decimalPattern")?, "auto");
        Ok(digits.inside(&template, "literal").0)
    }
}

/// Returns the offset of a phrase such as "tomorrow". As in ICU4C, the value is rounded to hundredths first.
fn nearby_offset(text: &str) -> Option<i8> {
    let hundredths = (text.parse::<f64>().ok()? * 100.0).round() as i32;
    (-2..=2).find(|offset: &i8| i32::from(*offset) * 100 == hundredths)
}
