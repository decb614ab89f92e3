//! Selects a supported locale for a list of language tags, and resolves its `-u-` keywords.

use std::collections::BTreeMap;

use icu_locale::LocaleCanonicalizer;
use icu_locale::extensions::unicode::{Key, Keywords};
use icu_provider::prelude::{
    DataIdentifierBorrowed, DataMarker, DataMarkerAttributes, DataProvider, DataRequest, DataResponse,
};

use crate::Error;
use crate::patterns::Patterns;

/// The locale of a guest that requests none that is supported. It does not depend on the machine.
const DEFAULT: &str = "en-US";
/// The most tags in a list. A browser's `Accept-Language` has a few.
const TAGS_MAX: usize = 100;
/// The longest tag, in bytes. A tag with every keyword that `Intl` reads has about 80.
const TAG_BYTES_MAX: usize = 256;

pub(crate) struct Locale {
    pub(crate) patterns: &'static Patterns,
    /// The supported locale, without keywords.
    pub(crate) icu: icu_locale::Locale,
    requested_keywords: Keywords,
    /// The requested keywords that the formatter uses.
    used_keywords: BTreeMap<&'static str, String>,
}

impl Locale {
    pub(crate) fn negotiate(tags: &[String]) -> Result<Locale, Error> {
        let (requested_keywords, patterns) = match supported(tags)?.into_iter().next() {
            Some((requested, patterns)) => (requested.extensions.unicode.keywords, patterns),
            None => (Keywords::new(), Patterns::of(DEFAULT).ok_or_else(|| Error::missing_data(DEFAULT))?),
        };
        let icu = patterns.tag.parse().map_err(Error::missing_data)?;
        Ok(Locale { patterns, icu, requested_keywords, used_keywords: BTreeMap::new() })
    }

    /// Returns the value of a setting that is both an option and a keyword. The option takes precedence.
    pub(crate) fn keyword(&mut self, key: &'static str, option: Option<&str>) -> Option<String> {
        let option = option.map(str::to_ascii_lowercase);
        let requested = key.parse::<Key>().ok().and_then(|key| self.requested_keywords.get(&key));
        // The canonical form of `kn-true` is `kn`.
        let requested = requested.map(|value| match value.to_string() {
            value if value.is_empty() => "true".to_owned(),
            value => value,
        });
        if let Some(value) = &requested
            && option.as_ref().is_none_or(|option| option == value)
        {
            self.used_keywords.insert(key, value.clone());
        }
        option.or(requested)
    }

    pub(crate) fn resolved_tag(&self) -> String {
        let keywords = self.used_keywords.iter().map(|(key, value)| match value.as_str() {
            "true" => format!("-{key}"),
            value => format!("-{key}-{value}"),
        });
        let extension = if self.used_keywords.is_empty() { "" } else { "-u" };
        format!("{}{extension}{}", self.patterns.tag, keywords.collect::<String>())
    }

    /// Returns the supported locale with keywords, such as `co-phonebk`, which is how ICU4X takes
    /// preferences.
    pub(crate) fn with_keywords(&self, keywords: &str) -> Result<icu_locale::Locale, Error> {
        format!("{}-u-{keywords}", self.patterns.tag).parse().map_err(Error::missing_data)
    }
}

/// Loads ICU4X's data for a locale, or for its closest ancestor that has some.
pub(crate) fn load<M: DataMarker>(
    provider: &impl DataProvider<M>,
    locale: &icu_locale::Locale,
    attributes: &str,
) -> Result<DataResponse<M>, Error> {
    let locale = M::INFO.make_locale(locale.into());
    let attributes = DataMarkerAttributes::try_from_str(attributes);
    let attributes = attributes.map_err(|_| Error::missing_data("invalid name"))?;
    let id = DataIdentifierBorrowed::for_marker_attributes_and_locale(attributes, &locale);
    provider.load(DataRequest { id, ..Default::default() }).map_err(Error::missing_data)
}

/// Returns the tags that have data, in canonical form and without duplicates.
pub(crate) fn supported(tags: &[String]) -> Result<Vec<(icu_locale::Locale, &'static Patterns)>, Error> {
    if tags.len() > TAGS_MAX || tags.iter().any(|tag| tag.len() > TAG_BYTES_MAX) {
        return Err(Error::Range(format!(
            "Intl accepts at most {TAGS_MAX} locales of {TAG_BYTES_MAX} bytes"
        )));
    }
    let mut found = Vec::new();
    for tag in tags.iter().filter(|tag| !has_reserved_language(tag)) {
        let invalid = |_| Error::Range(format!("{tag:?} is not a valid language tag, such as \"de-DE\""));
        let mut requested: icu_locale::Locale = tag.parse().map_err(invalid)?;
        LocaleCanonicalizer::new_extended().canonicalize(&mut requested);
        let name = requested.id.to_string();
        let shorter = |name: &&str| name.rfind('-');
        let mut prefixes = std::iter::successors(Some(name.as_str()), |name| Some(&name[..shorter(name)?]));
        if let Some(patterns) = prefixes.find_map(Patterns::of)
            && found.iter().all(|(earlier, _)| *earlier != requested)
        {
            found.push((requested, patterns));
        }
    }
    Ok(found)
}

/// Languages of 5 to 8 letters are valid but unassigned, and ICU4X rejects them. Programs use `default`.
fn has_reserved_language(tag: &str) -> bool {
    let language = tag.split_once('-').map_or(tag, |(language, _)| language);
    (5..=8).contains(&language.len()) && language.bytes().all(|byte| byte.is_ascii_alphabetic())
}
