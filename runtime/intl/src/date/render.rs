//! Fills a date pattern with the numbers and names of a local time.

use icu_calendar::Date;
use icu_calendar::cal::{Buddhist, Gregorian, Persian};
use icu_datetime::fieldsets::enums::CompositeFieldSet;
use icu_datetime::pattern::{DateTimePattern, FixedCalendarDateTimeNames};
use icu_time::{Time, ZonedDateTime};
use writeable::TryWriteable;

use super::DateTimeFormat;
use super::pattern::{Field, Item, KINDS, Kind};
use super::zone::LocalTime;
use crate::parts::Parts;
use crate::{Error, Pair};

pub(super) fn render(format: &DateTimeFormat, local: &LocalTime) -> Result<Vec<Pair>, Error> {
    let civil = local.time;
    let date = Date::try_new_iso(civil.year().into(), civil.month() as u8, civil.day() as u8);
    let date = date.map_err(Error::missing_data)?;
    let time = Time::try_new(civil.hour() as u8, civil.minute() as u8, civil.second() as u8, 0);
    let time = time.map_err(Error::missing_data)?;
    let year = i64::from(civil.year()) + local.skipped_years;
    let (year, month, day) = match format.calendar {
        "persian" if local.skipped_years != 0 => {
            return Err(Error::unsupported("the calendar \"persian\" for such a distant year"));
        }
        "persian" => {
            let date = date.to_calendar(Persian);
            (date.era_year().year.into(), date.month().ordinal.into(), date.day_of_month().0.into())
        }
        "buddhist" => (year + 543, i64::from(civil.month()), i64::from(civil.day())),
        _ => (if year > 0 { year } else { 1 - year }, civil.month().into(), civil.day().into()),
    };

    let number = |field: Field| {
        let hour = i64::from(civil.hour());
        let value = match field.letter {
            // A few patterns have the week's year, `Y`, by mistake.
            'y' | 'Y' if field.length == 2 => year % 100,
            'y' | 'Y' => year,
            'M' | 'L' => month,
            'd' => day,
            'H' => hour,
            'K' => hour % 12,
            'h' => (hour + 11) % 12 + 1,
            'k' => (hour + 23) % 24 + 1,
            'm' => civil.minute().into(),
            's' => civil.second().into(),
            _ => i64::from(civil.millisecond()) / 10_i64.pow(3_u32.saturating_sub(field.length as u32)),
        };
        format.symbols.localize(&format!("{value:0width$}", width = field.length))
    };
    let name = |field: Field| {
        // `c` and `e` are numeric below three letters, which no pattern intends.
        let length = if field.kind == Kind::Weekday { field.length.max(3) } else { field.length };
        let pattern = DateTimePattern::try_from_pattern_str(&field.letter.to_string().repeat(length));
        let pattern = pattern.map_err(Error::missing_data)?;
        macro_rules! name_in {
            ($calendar:ident) => {{
                let names = FixedCalendarDateTimeNames::<$calendar, CompositeFieldSet>::try_new;
                let mut names = names((&format.locale).into()).map_err(Error::missing_data)?;
                let formatter = names.include_for_pattern(&pattern).map_err(Error::missing_data)?;
                let input = ZonedDateTime { date: date.to_calendar($calendar), time, zone: local.zone };
                let formatted = formatter.format(&input);
                let text =
                    formatted.try_write_to_string().map_err(|(error, _)| Error::missing_data(error))?;
                Ok::<String, Error>(text.into_owned())
            }};
        }
        match format.calendar {
            "buddhist" => name_in!(Buddhist),
            "persian" => name_in!(Persian),
            _ => name_in!(Gregorian),
        }
    };

    let mut parts = Parts::default();
    for item in &format.pattern.0 {
        match item {
            Item::Field(field) => {
                let text = match *field {
                    field if field.is_numeric() => number(field),
                    // ICU4X also has CLDR's unconfirmed abbreviations of UTC, which other engines omit.
                    Field { letter: 'z', length: ..4, .. } if format.zone.name == "UTC" => "UTC".to_owned(),
                    field if field.kind != Kind::Zone => name(field)?,
                    field => {
                        // ICU4X falls back to the offset if a zone has no name.
                        let zone_name = name(field)?;
                        let is_offset = zone_name == name(Field { letter: 'O', ..field })?;
                        if is_offset { offset_text(format, local, field)? } else { zone_name }
                    }
                };
                parts.push(KINDS[field.kind as usize].2, &text);
            }
            Item::Literal(c) => parts.push("literal", &c.to_string()),
            Item::Argument(_) => {}
        }
    }
    Ok(parts.0)
}

/// Formats an offset such as `GMT+2`. ICU4X would use the signs of numbers, which differ in some locales.
fn offset_text(format: &DateTimeFormat, local: &LocalTime, field: Field) -> Result<String, Error> {
    let offset = local.zone.offset().map_or(0, |offset| offset.to_seconds());
    let (hours, minutes, seconds) = (offset.abs() / 3600, offset.abs() / 60 % 60, offset.abs() % 60);
    // For example, `+HH:mm;-HH:mm`.
    let patterns = format.patterns.get("hourFormat")?.split_once(';');
    let pieces = patterns.and_then(|(positive, negative)| {
        let (sign, rest) = if offset < 0 { negative } else { positive }.split_once('H')?;
        Some((sign, rest.trim_start_matches('H').split_once("mm")?))
    });
    let (sign, (separator, suffix)) = pieces.ok_or_else(|| Error::missing_data("hourFormat"))?;
    let width = if field.length == 4 { 2 } else { 1 };
    let rest = match (minutes, seconds) {
        (0, 0) if width == 1 => String::new(),
        (_, 0) => format!("{separator}{minutes:02}{suffix}"),
        _ => format!("{separator}{minutes:02}{separator}{seconds:02}{suffix}"),
    };
    let text = format.symbols.localize(&format!("{sign}{hours:0width$}{rest}"));
    Ok(format.patterns.get("gmtFormat")?.replace("{0}", &text))
}
