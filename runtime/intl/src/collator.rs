//! `Intl.Collator`. It returns sort keys, so that a sort calls the host once for each text.

use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, Strength};
use icu_collator::preferences::{CollationCaseFirst, CollationNumericOrdering};
use icu_collator::provider::{Baked, CollationMetadataV1};
use icu_collator::{CollatorBorrowed, CollatorPreferences};
use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};

use crate::locale::{self, Locale};
use crate::options::Options;
use crate::{Error, Format, Pair, exactly, pair};

/// The most consecutive combining marks. Matching contractions among them can take quadratic time, and
/// natural text has fewer than 30.
const MARKS_MAX: usize = 256;

pub(crate) struct Collator {
    sensitivity: &'static str,
    collation: Option<String>,
    collator: CollatorBorrowed<'static>,
}

impl Collator {
    pub(crate) fn new(locale: &mut Locale, options: Options<'_>) -> Result<Collator, Error> {
        if options.choice("usage", &["sort", "search"])? == Some("search") {
            return Err(Error::unsupported("the option usage: \"search\""));
        }
        let collation = locale.keyword("co", options.text("collation")).filter(|name| name != "default");
        let mut preferences = CollatorPreferences::from(&locale.icu);
        if let Some(name) = &collation {
            if locale::load::<CollationMetadataV1>(&Baked, &locale.icu, name).is_err() {
                return Err(Error::unsupported(format!("the collation {name:?} for {}", locale.icu)));
            }
            preferences = CollatorPreferences::from(&locale.with_keywords(&format!("co-{name}"))?);
        }
        let case_first = options.choice("caseFirst", &["upper", "lower", "false"])?;
        preferences.case_first = locale.keyword("kf", case_first).map(|case| match case.as_str() {
            "upper" => CollationCaseFirst::Upper,
            "lower" => CollationCaseFirst::Lower,
            _ => CollationCaseFirst::False,
        });
        if locale.keyword("kn", options.text("numeric")).as_deref() == Some("true") {
            preferences.numeric_ordering = Some(CollationNumericOrdering::True);
        }

        let sensitivity = options.choice_or_first("sensitivity", &["variant", "base", "accent", "case"])?;
        let mut settings = CollatorOptions::default();
        settings.strength = Some(match sensitivity {
            "variant" => Strength::Tertiary,
            "accent" => Strength::Secondary,
            _ => Strength::Primary,
        });
        settings.case_level = (sensitivity == "case").then_some(CaseLevel::On);
        settings.alternate_handling = options.flag("ignorePunctuation").map(|ignore| match ignore {
            true => AlternateHandling::Shifted,
            false => AlternateHandling::NonIgnorable,
        });
        let collator = CollatorBorrowed::try_new(preferences, settings).map_err(Error::missing_data)?;
        Ok(Collator { sensitivity, collation, collator })
    }
}

impl Format for Collator {
    fn resolved_options(&self) -> Vec<Pair> {
        let resolved = self.collator.resolved_options();
        vec![
            pair("usage", "sort"),
            pair("sensitivity", self.sensitivity),
            pair("ignorePunctuation", resolved.alternate_handling == AlternateHandling::Shifted),
            pair("collation", self.collation.as_deref().unwrap_or("default")),
            pair("numeric", resolved.numeric == CollationNumericOrdering::True),
            pair("caseFirst", resolved.case_first.as_str()),
        ]
    }

    fn format(&self, values: &[String]) -> Result<Vec<Pair>, Error> {
        let [text] = exactly(values)?;
        let categories = CodePointMapData::<GeneralCategory>::new();
        let mut mark_runs = text.split(|c| !GeneralCategoryGroup::Mark.contains(categories.get(c)));
        if mark_runs.any(|marks| marks.chars().count() > MARKS_MAX) {
            return Err(Error::unsupported(format!("more than {MARKS_MAX} consecutive combining marks")));
        }
        let mut key = Vec::<u8>::new();
        let Ok(()) = self.collator.write_sort_key_to(text, &mut key);
        Ok(vec![pair("key", key.into_iter().map(char::from).collect::<String>())])
    }
}
