//! The symbols and names of currencies and units.

use icu_experimental::dimension::currency::CurrencyType;
use icu_experimental::dimension::provider::currency::extended::CurrencyExtendedDataV1;
use icu_experimental::dimension::provider::currency::fractions::CurrencyFractionsV1;
use icu_experimental::dimension::provider::currency::patterns::CurrencyPatternsDataV1;
use icu_experimental::dimension::provider::currency::symbols::CurrencySymbolsV1;
use icu_experimental::dimension::provider::units::categorized_display_names as units;
use icu_experimental::dimension::provider::units::display_names::UnitsDisplayNames;
use icu_experimental::provider::Baked;
use icu_locale::Locale;
use icu_plurals::{PluralOperands, PluralRules};
use icu_provider::marker::ErasedMarker;
use icu_provider::{DataPayload, DataResponse};

use crate::Error;
use crate::locale::load;
use crate::parts::NUMBER;

pub(super) type UnitNames = DataPayload<ErasedMarker<UnitsDisplayNames<'static>>>;

/// The operands and the rules that select a plural form. Numbers that are not finite have none.
pub(super) type Plural<'a> = Option<(PluralOperands, &'a PluralRules)>;

pub(super) fn currency_digits(code: &str) -> Result<i16, Error> {
    let currency = CurrencyType::try_from_str(code).map_err(Error::missing_data)?;
    let fractions = load::<CurrencyFractionsV1>(&Baked, &Locale::UNKNOWN, "")?.payload;
    Ok(fractions.get().resolve(currency).digits.into())
}

pub(super) fn currency_symbol(locale: &Locale, code: &str, display: &str) -> String {
    let find = |suffix: &str| load::<CurrencySymbolsV1>(&Baked, locale, &format!("{code}{suffix}")).ok();
    let symbol = match display {
        "narrowSymbol" => find("n").or_else(|| find("")),
        "symbol" => find(""),
        _ => None,
    };
    symbol.map_or_else(|| code.to_owned(), |symbol| symbol.payload.get().as_str().to_owned())
}

/// Returns a template such as `"\0 euros"`.
pub(super) fn currency_template(locale: &Locale, code: &str, plural: Plural<'_>) -> Result<String, Error> {
    let names = load::<CurrencyExtendedDataV1>(&Baked, locale, code).ok();
    let name = names.as_ref().map_or(code, |names| match plural {
        Some((operands, rules)) => names.payload.get().get(operands, rules),
        None => names.payload.get().elements.get_default().1,
    });
    let patterns = load::<CurrencyPatternsDataV1>(&Baked, locale, "")?.payload;
    let pattern = match plural {
        Some((operands, rules)) => patterns.get().get(operands, rules),
        None => patterns.get().elements.get_default().1,
    };
    Ok(pattern.interpolate([NUMBER, name]).to_string())
}

pub(super) fn unit_names(locale: &Locale, unit: &str, width: &str) -> Result<UnitNames, Error> {
    let attributes = format!("{width}-{unit}");
    macro_rules! responses {
        ($($marker:ident),*) => {
            vec![$(load::<units::$marker>(&Baked, locale, &attributes).ok().map(DataResponse::cast)),*]
        };
    }
    let responses: Vec<Option<DataResponse<ErasedMarker<UnitsDisplayNames<'static>>>>> = match unit {
        "acre" | "hectare" => {
            responses!(UnitsNamesAreaCoreV1, UnitsNamesAreaExtendedV1, UnitsNamesAreaOutlierV1)
        }
        "nanosecond" | "microsecond" | "millisecond" | "second" | "minute" | "hour" | "day" | "week"
        | "month" | "year" => {
            responses!(UnitsNamesDurationCoreV1, UnitsNamesDurationExtendedV1, UnitsNamesDurationOutlierV1)
        }
        "millimeter" | "centimeter" | "meter" | "kilometer" | "inch" | "foot" | "yard" | "mile"
        | "mile-scandinavian" => {
            responses!(UnitsNamesLengthCoreV1, UnitsNamesLengthExtendedV1, UnitsNamesLengthOutlierV1)
        }
        "gram" | "kilogram" | "ounce" | "pound" | "stone" => {
            responses!(UnitsNamesMassCoreV1, UnitsNamesMassExtendedV1, UnitsNamesMassOutlierV1)
        }
        "milliliter" | "liter" | "fluid-ounce" | "gallon" => {
            responses!(UnitsNamesVolumeCoreV1, UnitsNamesVolumeExtendedV1, UnitsNamesVolumeOutlierV1)
        }
        _ => Vec::new(),
    };
    // ICU4X files a unit by how common it is in a region, so several files can have it for an ancestor of the
    // locale. The closest one counts. A response names its locale only if that is an ancestor.
    let closest = responses.into_iter().flatten().max_by_key(|response| match &response.metadata.locale {
        None => usize::MAX,
        Some(ancestor) if ancestor.is_unknown() => 0,
        Some(ancestor) => ancestor.to_string().len(),
    });
    Ok(closest.ok_or_else(|| Error::unsupported(format!("the option unit: {unit:?}")))?.payload)
}

pub(super) fn unit_template(names: &UnitNames, plural: Plural<'_>) -> String {
    let pattern = match plural {
        Some((operands, rules)) => names.get().get(operands, rules),
        None => names.get().elements.get_default().1,
    };
    pattern.interpolate([NUMBER]).to_string()
}
