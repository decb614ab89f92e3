//! Parses decimal numbers, and rounds them according to the digit options of ECMA-402.

use fixed_decimal::{Decimal, RoundingIncrement, Sign, SignedRoundingMode, UnsignedRoundingMode};

use crate::options::Options;
use crate::{Error, Pair, pair};

/// The most digits of a number, and its largest exponent. Their sum must fit in `Decimal`'s 16 bits.
const DIGITS_MAX: u16 = 10_000;
const INCREMENTS: [i16; 15] = [1, 2, 5, 10, 20, 25, 50, 100, 200, 250, 500, 1000, 2000, 2500, 5000];
const MODES: [(&str, SignedRoundingMode); 9] = [
    ("halfExpand", SignedRoundingMode::Unsigned(UnsignedRoundingMode::HalfExpand)),
    ("halfTrunc", SignedRoundingMode::Unsigned(UnsignedRoundingMode::HalfTrunc)),
    ("halfEven", SignedRoundingMode::Unsigned(UnsignedRoundingMode::HalfEven)),
    ("halfCeil", SignedRoundingMode::HalfCeil),
    ("halfFloor", SignedRoundingMode::HalfFloor),
    ("expand", SignedRoundingMode::Unsigned(UnsignedRoundingMode::Expand)),
    ("trunc", SignedRoundingMode::Unsigned(UnsignedRoundingMode::Trunc)),
    ("ceil", SignedRoundingMode::Ceil),
    ("floor", SignedRoundingMode::Floor),
];

pub(crate) enum Number {
    Finite(Decimal),
    Infinite(Sign),
    Nan,
}

impl Number {
    pub(crate) fn parse(text: &str) -> Result<Number, Error> {
        let (digits, exponent) = match text {
            "NaN" => return Ok(Number::Nan),
            "Infinity" => return Ok(Number::Infinite(Sign::None)),
            "-Infinity" => return Ok(Number::Infinite(Sign::Negative)),
            _ => text.split_once(['e', 'E']).unwrap_or((text, "0")),
        };
        let exponent = exponent.parse::<i16>().ok().filter(|exponent| exponent.unsigned_abs() <= DIGITS_MAX);
        let is_plain = |byte: u8| byte.is_ascii_digit() || matches!(byte, b'-' | b'.');
        let is_valid = digits.len() <= usize::from(DIGITS_MAX) && digits.bytes().all(is_plain);
        let value = is_valid.then(|| Decimal::try_from_str(digits).ok()).flatten();
        let (Some(mut value), Some(exponent)) = (value, exponent) else {
            return Err(Error::Range(format!("expected a decimal number of at most {DIGITS_MAX} digits")));
        };
        value.absolute.multiply_pow10(exponent);
        Ok(Number::Finite(value))
    }
}

/// The minimum and the maximum number of digits.
type DigitRange = (i16, i16);

pub(crate) struct Rounding {
    integer_digits: i16,
    fraction: Option<DigitRange>,
    significant: Option<DigitRange>,
    priority: &'static str,
    increment: i16,
    mode: (&'static str, SignedRoundingMode),
    trailing_zeros: &'static str,
}

impl Rounding {
    /// Implements `SetNumberFormatDigitOptions`. `default` has the fraction digits of the number's style.
    pub(crate) fn new(options: Options<'_>, default: DigitRange, notation: &str) -> Result<Rounding, Error> {
        let increment = options.integer("roundingIncrement", 1..=5000)?.unwrap_or(1);
        if !INCREMENTS.contains(&increment) {
            return Err(Error::Range(format!("roundingIncrement must be one of {INCREMENTS:?}")));
        }
        let mode = options.choice_or_first("roundingMode", &MODES.map(|(name, _)| name))?;
        let priorities = ["auto", "morePrecision", "lessPrecision"];
        let mut priority = options.choice_or_first("roundingPriority", &priorities)?;
        let has = |names: [&str; 2]| names.iter().any(|name| options.text(name).is_some());
        let has_significant = has(["minimumSignificantDigits", "maximumSignificantDigits"]);
        let has_fraction = has(["minimumFractionDigits", "maximumFractionDigits"]);
        let default = if increment == 1 { default } else { (default.0, default.0) };

        let (fraction, significant) = match priority {
            "auto" if has_significant => (None, Some(significant_digits(options)?)),
            "auto" if notation == "compact" && !has_fraction => {
                priority = "morePrecision";
                (Some((0, 0)), Some((1, 2)))
            }
            "auto" => (Some(fraction_digits(options, default)?), None),
            _ => (Some(fraction_digits(options, default)?), Some(significant_digits(options)?)),
        };
        if increment != 1 && significant.is_some() {
            return Err(Error::Type("roundingIncrement cannot be combined with significant digits".into()));
        }
        if increment != 1 && fraction.is_some_and(|(min, max)| min != max) {
            return Err(Error::Range("roundingIncrement needs a fixed number of fraction digits".into()));
        }
        Ok(Rounding {
            integer_digits: options.integer("minimumIntegerDigits", 1..=21)?.unwrap_or(1),
            fraction,
            significant,
            priority,
            increment,
            mode: MODES.into_iter().find(|(name, _)| *name == mode).unwrap_or(MODES[0]),
            trailing_zeros: options.choice_or_first("trailingZeroDisplay", &["auto", "stripIfInteger"])?,
        })
    }

    pub(crate) fn resolved_options(&self) -> Vec<Pair> {
        let mut resolved = vec![pair("minimumIntegerDigits", self.integer_digits)];
        for (name, range) in [("FractionDigits", self.fraction), ("SignificantDigits", self.significant)] {
            if let Some((min, max)) = range {
                resolved.extend([pair(&format!("minimum{name}"), min), pair(&format!("maximum{name}"), max)]);
            }
        }
        resolved.extend([
            pair("roundingIncrement", self.increment),
            pair("roundingMode", self.mode.0),
            pair("roundingPriority", self.priority),
            pair("trailingZeroDisplay", self.trailing_zeros),
        ]);
        resolved
    }

    /// Returns the value with exactly the digits to display.
    pub(crate) fn round(&self, value: &Decimal) -> Decimal {
        let by_fraction = self.fraction.map(|range| self.round_to_fraction(value, range));
        let by_significant = self.significant.map(|range| self.round_to_significant(value, range));
        let mut rounded = match (by_fraction, by_significant) {
            (Some((fraction, fraction_end)), Some((significant, significant_end))) => {
                let is_more_precise = significant_end <= fraction_end;
                if is_more_precise == (self.priority == "morePrecision") { significant } else { fraction }
            }
            (Some((rounded, _)), None) | (None, Some((rounded, _))) => rounded,
            (None, None) => value.clone(),
        };
        if self.trailing_zeros == "stripIfInteger" {
            rounded.absolute.trim_end_if_integer();
        }
        rounded.absolute.trim_start();
        rounded.absolute.pad_start(self.integer_digits);
        rounded
    }

    /// Also returns the magnitude of the last digit that could be kept.
    fn round_to_fraction(&self, value: &Decimal, (min, max): DigitRange) -> (Decimal, i16) {
        let (mut factor, mut position) = (self.increment, -max);
        while factor % 10 == 0 {
            (factor, position) = (factor / 10, position + 1);
        }
        let increment = match factor {
            2 => RoundingIncrement::MultiplesOf2,
            5 => RoundingIncrement::MultiplesOf5,
            25 => RoundingIncrement::MultiplesOf25,
            _ => RoundingIncrement::MultiplesOf1,
        };
        let mut rounded = value.clone().rounded_with_mode_and_increment(position, self.mode.1, increment);
        rounded.absolute.trim_end();
        rounded.absolute.pad_end(-min);
        (rounded, -max)
    }

    fn round_to_significant(&self, value: &Decimal, (min, max): DigitRange) -> (Decimal, i16) {
        let position = value.absolute.nonzero_magnitude_start() - max + 1;
        let mut rounded = value.clone().rounded_with_mode(position, self.mode.1);
        let start = rounded.absolute.nonzero_magnitude_start();
        rounded.absolute.trim_end();
        rounded.absolute.pad_end(start - min + 1);
        (rounded, start - max + 1)
    }
}

fn significant_digits(options: Options<'_>) -> Result<DigitRange, Error> {
    let min = options.integer("minimumSignificantDigits", 1..=21)?.unwrap_or(1);
    Ok((min, options.integer("maximumSignificantDigits", min..=21)?.unwrap_or(21)))
}

fn fraction_digits(options: Options<'_>, default: DigitRange) -> Result<DigitRange, Error> {
    let min = options.integer("minimumFractionDigits", 0..=100)?;
    let least = min.unwrap_or(0);
    let max = options.integer("maximumFractionDigits", least..=100)?.unwrap_or(default.1.max(least));
    Ok((min.unwrap_or(default.0.min(max)), max))
}
