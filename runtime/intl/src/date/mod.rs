//! `Intl.DateTimeFormat`.

mod pattern;
mod render;
mod skeleton;
mod zone;

use self::pattern::{Field, Kind, Pattern};
use self::skeleton::{Matcher, STYLES};
use self::zone::Zone;
use crate::locale::Locale;
use crate::number::Symbols;
use crate::options::Options;
use crate::patterns::Patterns;
use crate::{Error, Format, Pair, exactly, pair};

/// The values of an option, with the field that each requests.
type Choices = &'static [(&'static str, &'static str)];

const COMPONENTS: [(&str, Kind, Choices); 10] = [
    ("weekday", Kind::Weekday, &[("short", "EEE"), ("long", "EEEE"), ("narrow", "EEEEE")]),
    ("era", Kind::Era, &[("short", "GGG"), ("long", "GGGG"), ("narrow", "GGGGG")]),
    ("year", Kind::Year, &[("numeric", "y"), ("2-digit", "yy")]),
    (
        "month",
        Kind::Month,
        &[("numeric", "M"), ("2-digit", "MM"), ("short", "MMM"), ("long", "MMMM"), ("narrow", "MMMMM")],
    ),
    ("day", Kind::Day, &[("numeric", "d"), ("2-digit", "dd")]),
    ("hour", Kind::Hour, &[("numeric", "H"), ("2-digit", "HH")]),
    ("minute", Kind::Minute, &[("numeric", "m"), ("2-digit", "mm")]),
    ("second", Kind::Second, &[("numeric", "s"), ("2-digit", "ss")]),
    ("fractionalSecondDigits", Kind::Fraction, &[("1", "S"), ("2", "SS"), ("3", "SSS")]),
    (
        "timeZoneName",
        Kind::Zone,
        &[("short", "z"), ("long", "zzzz"), ("shortOffset", "O"), ("longOffset", "OOOO")],
    ),
];
const HOUR_CYCLES: [(&str, char); 4] = [("h11", 'K'), ("h12", 'h'), ("h23", 'H'), ("h24", 'k')];

pub(crate) struct DateTimeFormat {
    locale: icu_locale::Locale,
    patterns: &'static Patterns,
    calendar_name: String,
    /// The calendar whose patterns and names are used.
    calendar: &'static str,
    hour_cycle: &'static str,
    styles: Vec<Pair>,
    pattern: Pattern,
    symbols: Symbols,
    zone: Zone,
}

impl DateTimeFormat {
    pub(crate) fn new(locale: &mut Locale, options: Options<'_>) -> Result<DateTimeFormat, Error> {
        let patterns = locale.patterns;
        let symbols = Symbols::new(locale, options)?;
        let own_calendar = patterns.get("calendar")?;
        let calendar_name = locale.keyword("ca", options.text("calendar")).unwrap_or(own_calendar.to_owned());
        let calendar = match calendar_name.as_str() {
            "gregory" | "iso8601" => "gregory",
            name if name == own_calendar => own_calendar,
            name => return Err(Error::unsupported(format!("the calendar {name:?} for {}", locale.icu))),
        };
        let (hour_cycle, hour_letter) = hour_cycle(locale, options)?;
        let set_hour_cycle = |field: Field| {
            if field.kind == Kind::Hour { Field { letter: hour_letter, ..field } } else { field }
        };
        let best_pattern = |fields: Vec<Field>| {
            Matcher::new(patterns, calendar, symbols.decimal, fields.into_iter().map(set_hour_cycle))?
                .best_pattern()
        };

        let mut fields = requested_fields(options)?;
        let (date_style, time_style) =
            (options.choice("dateStyle", &STYLES)?, options.choice("timeStyle", &STYLES)?);
        if !fields.is_empty() && date_style.or(time_style).is_some() {
            return Err(Error::Type(
                "dateStyle and timeStyle cannot be combined with options such as year".into(),
            ));
        }
        let entry = |name: &str, style: &str| patterns.get(&format!("{calendar}/{name}/{style}"));
        let styled = |name: &str, style: &str| entry(name, style).map(Pattern::parse);
        let mut pattern = match (date_style, time_style) {
            (Some(date), Some(time)) => {
                Pattern::join(entry("glue", date)?, [&styled("time", time)?, &styled("date", date)?])
            }
            (Some(date), None) => styled("date", date)?,
            (None, Some(time)) => styled("time", time)?,
            (None, None) => {
                if fields.iter().all(|field| matches!(field.kind, Kind::Era | Kind::Zone)) {
                    fields.extend(Pattern::parse("yMd").fields());
                }
                best_pattern(fields)?
            }
        };
        if time_style.is_some() && pattern.field(Kind::Hour).is_some_and(|hour| hour.letter != hour_letter) {
            pattern = best_pattern(pattern.fields().filter(|field| field.kind != Kind::DayPeriod).collect())?;
        }
        let styles = [("dateStyle", date_style), ("timeStyle", time_style)];
        Ok(DateTimeFormat {
            locale: locale.icu.clone(),
            patterns,
            calendar_name,
            calendar,
            hour_cycle,
            styles: styles.into_iter().filter_map(|(name, style)| Some(pair(name, style?))).collect(),
            pattern: pattern.map_fields(set_hour_cycle),
            symbols,
            zone: Zone::new(options.text("timeZone").unwrap_or("UTC"))?,
        })
    }
}

impl Format for DateTimeFormat {
    fn resolved_options(&self) -> Vec<Pair> {
        let mut resolved = vec![
            pair("calendar", &self.calendar_name),
            pair("numberingSystem", &self.symbols.system),
            pair("timeZone", &self.zone.name),
        ];
        if self.pattern.field(Kind::Hour).is_some() {
            let is_hour12 = matches!(self.hour_cycle, "h11" | "h12");
            resolved.extend([pair("hourCycle", self.hour_cycle), pair("hour12", is_hour12)]);
        }
        if !self.styles.is_empty() {
            return [resolved, self.styles.clone()].concat();
        }
        resolved.extend(COMPONENTS.iter().filter_map(|(name, kind, choices)| {
            let field = self.pattern.field(*kind)?;
            let is_offset = field.letter == 'O';
            let mut fitting = choices.iter().filter(|(_, letters)| letters.starts_with('O') == is_offset);
            let choice = fitting.find(|(_, letters)| letters.len() == field.length);
            Some(pair(name, choice.unwrap_or(&choices[0]).0))
        }));
        resolved
    }

    fn format(&self, values: &[String]) -> Result<Vec<Pair>, Error> {
        let [milliseconds] = exactly(values)?;
        render::render(self, &self.zone.local_time(milliseconds)?)
    }
}

fn requested_fields(options: Options<'_>) -> Result<Vec<Field>, Error> {
    if options.text("dayPeriod").is_some() {
        return Err(Error::unsupported("the option dayPeriod"));
    }
    if let Some(style @ ("shortGeneric" | "longGeneric")) = options.text("timeZoneName") {
        return Err(Error::unsupported(format!("the option timeZoneName: {style:?}")));
    }
    let mut fields = Vec::new();
    for (name, _, choices) in COMPONENTS {
        let chosen = options.choice(name, &choices.iter().map(|(value, _)| *value).collect::<Vec<_>>())?;
        if let Some((_, letters)) = choices.iter().find(|(value, _)| Some(*value) == chosen) {
            fields.extend(Pattern::parse(letters).fields());
        }
    }
    Ok(fields)
}

fn hour_cycle(locale: &mut Locale, options: Options<'_>) -> Result<(&'static str, char), Error> {
    let option = options.choice("hourCycle", &HOUR_CYCLES.map(|(name, _)| name))?;
    let requested = match options.flag("hour12") {
        // Only Japan counts twelve hours from zero.
        Some(true) if locale.icu.id.language.as_str() == "ja" => Some("h11".to_owned()),
        Some(true) => Some("h12".to_owned()),
        Some(false) => Some("h23".to_owned()),
        None => locale.keyword("hc", option),
    };
    let name = requested.as_deref().unwrap_or(locale.patterns.get("hourCycle")?);
    let cycle = HOUR_CYCLES.into_iter().find(|(cycle, _)| *cycle == name);
    cycle.ok_or_else(|| Error::unsupported(format!("the hour cycle {name:?}")))
}
