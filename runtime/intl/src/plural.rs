//! `Intl.PluralRules`.

use icu_plurals::PluralCategory;

use crate::locale::Locale;
use crate::number::{Number, Rounding};
use crate::options::Options;
use crate::{Error, Format, Pair, exactly, pair};

pub(crate) struct PluralRules {
    kind: &'static str,
    rounding: Rounding,
    rules: icu_plurals::PluralRules,
}

impl PluralRules {
    pub(crate) fn new(locale: &Locale, options: Options<'_>) -> Result<PluralRules, Error> {
        if let Some(notation) = options.text("notation").filter(|notation| *notation != "standard") {
            return Err(Error::unsupported(format!("the option notation: {notation:?} of PluralRules")));
        }
        let kind = options.choice_or_first("type", &["cardinal", "ordinal"])?;
        let rules = match kind {
            "cardinal" => icu_plurals::PluralRules::try_new_cardinal((&locale.icu).into()),
            _ => icu_plurals::PluralRules::try_new_ordinal((&locale.icu).into()),
        };
        let rounding = Rounding::new(options, (0, 3), "standard")?;
        Ok(PluralRules { kind, rounding, rules: rules.map_err(Error::missing_data)? })
    }
}

impl Format for PluralRules {
    fn resolved_options(&self) -> Vec<Pair> {
        let categories = self.rules.categories().map(name).collect::<Vec<_>>().join(",");
        let own =
            vec![pair("type", self.kind), pair("notation", "standard"), pair("pluralCategories", categories)];
        [own, self.rounding.resolved_options()].concat()
    }

    fn format(&self, values: &[String]) -> Result<Vec<Pair>, Error> {
        let [value] = exactly(values)?;
        let category = match Number::parse(value)? {
            Number::Finite(value) => self.rules.category_for(&self.rounding.round(&value)),
            _ => PluralCategory::Other,
        };
        Ok(vec![pair("category", name(category))])
    }
}

fn name(category: PluralCategory) -> &'static str {
    match category {
        PluralCategory::Zero => "zero",
        PluralCategory::One => "one",
        PluralCategory::Two => "two",
        PluralCategory::Few => "few",
        PluralCategory::Many => "many",
        PluralCategory::Other => "other",
    }
}
