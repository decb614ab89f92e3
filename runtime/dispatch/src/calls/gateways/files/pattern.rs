//! The patterns of `_headers`, `_redirects` and `run_worker_first`. Matching takes linear time.

use regex_lite::Regex;

pub(super) const URL_PREFIX: &str = "https://";
/// The name of the text that `*` matches.
const SPLAT: &str = "splat";

pub(super) struct Pattern {
    /// The text before the first placeholder. It rules out most paths without the slower expression.
    prefix: String,
    rest: PatternRest,
}

enum PatternRest {
    Nothing,
    Splat,
    /// An expression with one group for each name.
    Placeholders(Regex, Vec<String>),
}

/// The names of a pattern's placeholders, with the text that each has matched.
#[derive(Default)]
pub(super) struct Captures<'a>(Vec<(&'a str, &'a str)>);

impl Pattern {
    /// Parses a pattern in which `*` matches anything, and `:name` one segment of the path or the hostname.
    pub(super) fn with_names(text: &str) -> anyhow::Result<Pattern> {
        Pattern::parse(text, name_at)
    }

    /// Parses a pattern in which only `*` is special.
    pub(super) fn glob(text: &str) -> anyhow::Result<Pattern> {
        Pattern::parse(text, |_| None)
    }

    fn parse(text: &str, name_at: fn(&str) -> Option<&str>) -> anyhow::Result<Pattern> {
        let mut starts = text.char_indices().map(|(start, _)| start);
        let start = starts.find(|&start| text[start..].starts_with('*') || name_at(&text[start..]).is_some());
        let (prefix, mut remaining) = text.split_at(start.unwrap_or(text.len()));
        let rest = match remaining {
            "" => PatternRest::Nothing,
            "*" => PatternRest::Splat,
            _ => {
                let mut is_host = prefix.strip_prefix(URL_PREFIX).is_some_and(|host| !host.contains('/'));
                let (mut expression, mut names) = (String::new(), Vec::new());
                while let Some(character) = remaining.chars().next() {
                    let mut length = character.len_utf8();
                    if let Some(name) = name_at(remaining) {
                        expression.push_str(if is_host { "([^/.]+)" } else { "([^/]+)" });
                        names.push(name.to_owned());
                        length += name.len();
                    } else if character == '*' {
                        expression.push_str("(.*)");
                        names.push(SPLAT.to_owned());
                    } else {
                        expression.push_str(&regex_lite::escape(&remaining[..length]));
                        is_host &= character != '/';
                    }
                    remaining = &remaining[length..];
                }
                PatternRest::Placeholders(Regex::new(&format!("^{expression}$"))?, names)
            }
        };
        Ok(Pattern { prefix: prefix.to_owned(), rest })
    }

    pub(super) fn is_url(&self) -> bool {
        self.prefix.starts_with(URL_PREFIX)
    }

    pub(super) fn captures<'a>(&'a self, text: &'a str) -> Option<Captures<'a>> {
        let rest = text.strip_prefix(self.prefix.as_str())?;
        match &self.rest {
            PatternRest::Nothing => rest.is_empty().then(Captures::default),
            PatternRest::Splat => Some(Captures(vec![(SPLAT, rest)])),
            PatternRest::Placeholders(expression, names) => {
                let groups = expression.captures(rest)?;
                let values = groups.iter().skip(1).map(|group| group.map_or("", |group| group.as_str()));
                Some(Captures(names.iter().map(String::as_str).zip(values).collect()))
            }
        }
    }
}

impl Captures<'_> {
    /// Replaces each `:name` in a template. The inserted text is not searched for names.
    pub(super) fn expand(&self, template: &str) -> String {
        let mut parts = template.split(':');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let matches = self.0.iter().filter(|(name, _)| part.starts_with(*name));
            let (name, value) = matches.max_by_key(|(name, _)| name.len()).copied().unwrap_or(("", ":"));
            text.extend([value, &part[name.len()..]]);
        }
        text
    }
}

/// Returns the name of the placeholder at the start of `text`.
fn name_at(text: &str) -> Option<&str> {
    let rest =
        text.strip_prefix(':').filter(|rest| rest.starts_with(|first: char| first.is_ascii_alphabetic()))?;
    rest.split(|character: char| !character.is_ascii_alphanumeric() && character != '_').next()
}
