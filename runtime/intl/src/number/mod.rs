//! `Intl.NumberFormat`.

mod measure;
mod rounding;
mod symbols;

use fixed_decimal::{Decimal, Sign, SignDisplay};
use icu_decimal::provider::{Baked, DecimalCompactLongV1, DecimalCompactShortV1};
use icu_plurals::{PluralOperands, PluralRules};
use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};
use icu_provider::marker::ErasedMarker;
use icu_provider::{DataPayload, DynamicDataMarker};

pub(crate) use self::rounding::{Number, Rounding};
pub(crate) use self::symbols::Symbols;
use crate::locale::{self, Locale};
use crate::options::Options;
use crate::parts::{NUMBER, Parts};
use crate::{Error, Format, Pair, exactly, pair};

type CompactPatterns = DataPayload<ErasedMarker<<DecimalCompactLongV1 as DynamicDataMarker>::DataStruct>>;

enum Style {
    Decimal,
    Percent,
    Currency { code: String, display: &'static str, sign: &'static str },
    Unit { name: String, display: &'static str, names: measure::UnitNames },
}

impl Style {
    fn new(locale: &Locale, options: Options<'_>) -> Result<Style, Error> {
        let style = options.choice_or_first("style", &["decimal", "percent", "currency", "unit"])?;
        let required = |name| {
            options
                .text(name)
                .ok_or_else(|| Error::Type(format!("the style {style:?} needs the option {name}")))
        };
        Ok(match style {
            "decimal" => Style::Decimal,
            "percent" => Style::Percent,
            "currency" => {
                let code = required("currency")?.to_ascii_uppercase();
                if code.len() != 3 || !code.bytes().all(|byte| byte.is_ascii_uppercase()) {
                    return Err(Error::Range(format!("{code} is not a valid currency code")));
                }
                let displays = ["symbol", "narrowSymbol", "code", "name"];
                let display = options.choice_or_first("currencyDisplay", &displays)?;
                let sign = options.choice_or_first("currencySign", &["standard", "accounting"])?;
                Style::Currency { code, display, sign }
            }
            _ => {
                let name = required("unit")?.to_owned();
                let display = options.choice_or_first("unitDisplay", &["short", "long", "narrow"])?;
                Style::Unit { names: measure::unit_names(&locale.icu, &name, display)?, name, display }
            }
        })
    }
}

pub(crate) struct NumberFormat {
    locale: icu_locale::Locale,
    style: Style,
    notation: &'static str,
    compact_display: &'static str,
    compact_patterns: Option<CompactPatterns>,
    grouping: &'static str,
    sign_display: &'static str,
    /// A CLDR pattern, such as `¤#,##0.00;(¤#,##0.00)`.
    pattern: &'static str,
    rounding: Rounding,
    symbols: Symbols,
    plural_rules: PluralRules,
}

impl NumberFormat {
    pub(crate) fn new(locale: &mut Locale, options: Options<'_>) -> Result<NumberFormat, Error> {
        let mut symbols = Symbols::new(locale, options)?;
        let style = Style::new(locale, options)?;
        let notations = ["standard", "compact", "scientific", "engineering"];
        let notation = options.choice_or_first("notation", &notations)?;
        let compact_display = options.choice_or_first("compactDisplay", &["short", "long"])?;
        let sign_displays = ["auto", "never", "always", "exceptZero", "negative"];
        let sign_display = options.choice_or_first("signDisplay", &sign_displays)?;
        let grouping = options.choice("useGrouping", &["auto", "always", "min2", "false"])?;

        let (pattern, fraction_digits) = match &style {
            Style::Percent if notation == "compact" => {
                return Err(Error::unsupported("the option notation: \"compact\" for percentages"));
            }
            Style::Percent => (symbols.get("percentPattern")?, (0, 0)),
            Style::Currency { code, display, sign } => {
                symbols.use_currency(code);
                let pattern = match locale.patterns.find(&format!("{code}/pattern")) {
                    _ if *display == "name" => symbols.get("decimalPattern")?,
                    Some(pattern) => pattern,
                    None if *sign == "accounting" && sign_display != "never" => {
                        symbols.get("accountingPattern")?
                    }
                    None => symbols.get("currencyPattern")?,
                };
                let digits = measure::currency_digits(code)?;
                (pattern, if notation == "standard" { (digits, digits) } else { (0, 3) })
            }
            Style::Decimal | Style::Unit { .. } => (symbols.get("decimalPattern")?, (0, 3)),
        };
        let has_symbol = matches!(&style, Style::Currency { display, .. } if *display != "name");
        let compact_patterns = match notation {
            "compact" if compact_display == "long" && !has_symbol => {
                Some(locale::load::<DecimalCompactLongV1>(&Baked, &locale.icu, "")?.payload.cast())
            }
            "compact" => Some(locale::load::<DecimalCompactShortV1>(&Baked, &locale.icu, "")?.payload.cast()),
            _ => None,
        };
        Ok(NumberFormat {
            locale: locale.icu.clone(),
            style,
            notation,
            compact_display,
            compact_patterns,
            grouping: grouping.unwrap_or(if notation == "compact" { "min2" } else { "auto" }),
            sign_display,
            pattern,
            rounding: Rounding::new(options, fraction_digits, notation)?,
            symbols,
            plural_rules: PluralRules::try_new_cardinal((&locale.icu).into()).map_err(Error::missing_data)?,
        })
    }

    /// Returns the power of ten that the notation takes out of a number whose first digit has this magnitude.
    fn exponent_for(&self, magnitude: i16) -> i16 {
        match (&self.compact_patterns, self.notation) {
            (Some(patterns), _) => {
                let entry =
                    patterns.get().0.iter().filter(|entry| i16::from(entry.sized) <= magnitude).last();
                entry.map_or(0, |entry| i16::from(entry.sized - entry.variable.get_default().0.get()))
            }
            (None, "scientific") => magnitude,
            (None, "engineering") => magnitude.div_euclid(3) * 3,
            (None, _) => 0,
        }
    }

    /// Returns the rounded significand and the exponent.
    fn scale(&self, value: &Decimal) -> (Decimal, i16) {
        let scale_by = |exponent: i16| {
            let mut scaled = value.clone();
            scaled.absolute.multiply_pow10(-exponent);
            (self.rounding.round(&scaled), exponent)
        };
        let magnitude = value.absolute.nonzero_magnitude_start();
        let (significand, exponent) = scale_by(self.exponent_for(magnitude));
        // Rounding can carry into the next power of ten: 999,999 is 1M, not 1000K.
        let has_carried = significand.absolute.nonzero_magnitude_start() + exponent > magnitude;
        match has_carried && !significand.absolute.is_zero() {
            true => scale_by(self.exponent_for(magnitude + 1)),
            false => (significand, exponent),
        }
    }

    /// Formats a number without its sign.
    fn format_notation(&self, significand: &Decimal, exponent: i16) -> Result<Parts, Error> {
        let mut parts = self.symbols.digits_of(&significand.absolute, self.pattern, self.grouping);
        if let Some(patterns) = &self.compact_patterns {
            let magnitude = significand.absolute.nonzero_magnitude_start() + exponent;
            let entry = patterns.get().0.iter().filter(|entry| i16::from(entry.sized) <= magnitude).last();
            if let Some(entry) = entry {
                let (_, pattern) = entry.variable.get(significand.into(), &self.plural_rules);
                parts = parts.inside(&pattern.interpolate([NUMBER]).to_string(), "compact");
            }
        } else if self.notation != "standard" {
            parts.push_symbol("exponentSeparator", self.symbols.get("exponential")?);
            if exponent < 0 {
                parts.push_symbol("exponentMinusSign", self.symbols.get("minusSign")?);
            }
            parts.push("exponentInteger", &self.symbols.localize(&exponent.unsigned_abs().to_string()));
        }
        Ok(parts)
    }

    fn displayed_sign(&self, value: &Decimal) -> Sign {
        let display = match self.sign_display {
            "never" => SignDisplay::Never,
            "always" => SignDisplay::Always,
            "exceptZero" => SignDisplay::ExceptZero,
            "negative" => SignDisplay::Negative,
            _ => SignDisplay::Auto,
        };
        value.clone().with_sign_display(display).sign
    }

    /// Puts a number into the pattern, which places the sign and the percent or currency symbol.
    fn fill_pattern(&self, number: &Parts, sign: Sign) -> Result<Parts, Error> {
        let (positive, negative) = match self.pattern.split_once(';') {
            // CLDR's compact amounts have no accounting form, and always start with the sign.
            Some((positive, _)) if number.0.iter().any(|(kind, _)| kind == "compact") => (positive, ""),
            subpatterns => subpatterns.unwrap_or((self.pattern, "")),
        };
        let pattern = match sign {
            Sign::None => positive.to_owned(),
            Sign::Negative if !negative.is_empty() => negative.to_owned(),
            Sign::Positive if negative.contains('-') => negative.to_owned(),
            _ => format!("-{positive}"),
        };
        let is_placeholder = |c: char| matches!(c, '#' | '0' | ',' | '.');
        let (prefix, rest) = pattern.split_at(pattern.find(is_placeholder).unwrap_or(0));
        let suffix = rest.trim_start_matches(is_placeholder);
        let currency = match &self.style {
            Style::Currency { code, display, .. } => measure::currency_symbol(&self.locale, code, display),
            _ => String::new(),
        };
        let push_affix = |parts: &mut Parts, affix: &str| {
            for c in affix.chars() {
                match c {
                    '-' if sign == Sign::Positive => {
                        parts.push_symbol("plusSign", self.symbols.get("plusSign")?)
                    }
                    '-' => parts.push_symbol("minusSign", self.symbols.get("minusSign")?),
                    '%' => parts.push_symbol("percentSign", self.symbols.get("percentSign")?),
                    '¤' => parts.push_symbol("currency", &currency),
                    _ => parts.push("literal", &c.to_string()),
                }
            }
            Ok::<(), Error>(())
        };

        let mut parts = Parts::default();
        push_affix(&mut parts, prefix)?;
        if prefix.ends_with('¤') && needs_space(currency.chars().next_back(), number.0.first()) {
            parts.push("literal", "\u{a0}");
        }
        parts.append(number);
        if suffix.starts_with('¤') && needs_space(currency.chars().next(), number.0.last()) {
            parts.push("literal", "\u{a0}");
        }
        push_affix(&mut parts, suffix)?;
        Ok(parts)
    }
}

impl Format for NumberFormat {
    fn resolved_options(&self) -> Vec<Pair> {
        let mut resolved = vec![pair("numberingSystem", &self.symbols.system)];
        resolved.extend(match &self.style {
            Style::Decimal => vec![pair("style", "decimal")],
            Style::Percent => vec![pair("style", "percent")],
            Style::Currency { code, display, sign } => vec![
                pair("style", "currency"),
                pair("currency", code),
                pair("currencyDisplay", display),
                pair("currencySign", sign),
            ],
            Style::Unit { name, display, .. } => {
                vec![pair("style", "unit"), pair("unit", name), pair("unitDisplay", display)]
            }
        });
        resolved.extend(self.rounding.resolved_options());
        resolved.extend([pair("useGrouping", self.grouping), pair("notation", self.notation)]);
        resolved.extend((self.notation == "compact").then(|| pair("compactDisplay", self.compact_display)));
        resolved.push(pair("signDisplay", self.sign_display));
        resolved
    }

    fn format(&self, values: &[String]) -> Result<Vec<Pair>, Error> {
        let [value] = exactly(values)?;
        let (number, signed, operands) = match Number::parse(value)? {
            Number::Nan => (Parts(vec![pair("nan", self.symbols.get("nan")?)]), Decimal::from(0), None),
            Number::Infinite(sign) => {
                (Parts(vec![pair("infinity", "∞")]), Decimal::from(1).with_sign(sign), None)
            }
            Number::Finite(mut value) => {
                if matches!(self.style, Style::Percent) {
                    value.absolute.multiply_pow10(2);
                }
                let (significand, exponent) = self.scale(&value);
                let power = u8::try_from(exponent).unwrap_or(0);
                let operands = PluralOperands::from_significand_and_exponent(&significand.absolute, power);
                (self.format_notation(&significand, exponent)?, significand, Some(operands))
            }
        };
        let parts = self.fill_pattern(&number, self.displayed_sign(&signed))?;
        let plural = operands.map(|operands| (operands, &self.plural_rules));
        Ok(match &self.style {
            Style::Currency { code, display: "name", .. } => {
                parts.inside(&measure::currency_template(&self.locale, code, plural)?, "currency").0
            }
            Style::Unit { names, .. } => parts.inside(&measure::unit_template(names, plural), "unit").0,
            _ => parts.0,
        })
    }
}

/// CLDR's currency spacing: a space separates digits from a currency such as `CHF`, but not from `$`.
fn needs_space(currency: Option<char>, number: Option<&Pair>) -> bool {
    let attached = GeneralCategoryGroup::Symbol.union(GeneralCategoryGroup::Separator);
    currency.is_some_and(|c| !attached.contains(CodePointMapData::<GeneralCategory>::new().get(c)))
        && number.is_some_and(|(kind, _)| matches!(kind.as_str(), "integer" | "fraction" | "exponentInteger"))
}
