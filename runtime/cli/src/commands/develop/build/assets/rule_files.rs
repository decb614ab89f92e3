//! Parses `_headers` and `_redirects`. As on Cloudflare, an invalid line is skipped with a note.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use shardloom_host::site::rules::{
    HeaderRule, REDIRECT_STATUSES, REWRITE_STATUS, RedirectRule, is_valid_header,
};

pub(super) const HEADERS_FILE: &str = "_headers";
pub(super) const REDIRECTS_FILE: &str = "_redirects";
/// The ASCII characters that browsers encode in a path.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`').add(b'{').add(b'}');

/// Calls `parse` with each line that is not blank or a comment, and adds a note for each error.
fn parse_lines(
    file: &str,
    text: &str,
    notes: &mut Vec<String>,
    mut parse: impl FnMut(&str) -> Result<(), &'static str>,
) {
    for (index, line) in text.replace("\r\n", "\n").split(['\r', '\n']).map(str::trim).enumerate() {
        if !line.is_empty()
            && !line.starts_with('#')
            && let Err(reason) = parse(line)
        {
            notes.push(format!("line {} of {file} has no effect: {reason}", index + 1));
        }
    }
}

pub(super) fn parse_headers(text: &str, notes: &mut Vec<String>) -> Vec<HeaderRule> {
    let (mut rules, mut current) = (Vec::new(), None);
    parse_lines(HEADERS_FILE, text, notes, |line| {
        let is_url = line.split_once(':').is_some_and(|(_, rest)| rest.starts_with("//"));
        if line.starts_with('/') || is_url {
            rules.extend(current.take());
            current = Some(HeaderRule { pattern: parse_pattern(line)?, ..HeaderRule::default() });
            return Ok(());
        }
        let rule = current.as_mut().ok_or("it does not follow a valid path")?;
        match (line.strip_prefix("! "), line.split_once(':')) {
            (Some(name), _) if is_valid_header(name.trim(), "") => rule.removed.push(name.trim().to_owned()),
            (None, Some((name, value))) if !value.is_empty() && is_valid_header(name.trim(), value) => {
                rule.added.push((name.trim().to_owned(), value.trim().to_owned()));
            }
            _ => return Err("expected `NAME: VALUE` or `! NAME`"),
        }
        Ok(())
    });
    rules.extend(current);
    rules
}

/// `strips_index` says whether the site redirects `/index.html` to `/`.
pub(super) fn parse_redirects(text: &str, strips_index: bool, notes: &mut Vec<String>) -> Vec<RedirectRule> {
    let mut rules = Vec::new();
    parse_lines(REDIRECTS_FILE, text, notes, |line| {
        let words = Vec::from_iter(line.split_whitespace().take_while(|word| !word.starts_with('#')));
        let (source, target, status) = match words[..] {
            [source, target] => (source, target, "302"),
            [source, target, status] => (source, target, status),
            _ => return Err("expected `SOURCE TARGET [STATUS]`"),
        };
        let status = status.parse::<u16>().ok().filter(|status| REDIRECT_STATUSES.contains(status));
        let status = status.ok_or("the status must be 200, 301, 302, 303, 307 or 308")?;
        if source.contains("://") {
            return Err("the source must be a path");
        }
        let pattern = parse_pattern(&format!("/{}", source.trim_start_matches('/')))?;
        let is_local = target.starts_with('/');
        if !is_local && (status == REWRITE_STATUS || !target.starts_with("https://")) {
            return Err("the target must be a path, or an https:// URL with a status other than 200");
        }
        let is_index = is_local && (target.ends_with("/index") || target.ends_with("/index.html"));
        if is_index && (pattern.ends_with("/*") || (strips_index && pattern.ends_with('/'))) {
            return Err("it would match its own target. Set `fallback` or `not_found_handling` instead");
        }
        rules.push(RedirectRule { pattern, target: utf8_percent_encode(target, ENCODED).collect(), status });
        Ok(())
    });
    rules
}

fn parse_pattern(text: &str) -> Result<String, &'static str> {
    let text = text.split(['?', '#']).next().unwrap_or_default();
    if text.matches('*').count() > 1 {
        return Err("a pattern can have only one *");
    }
    let (origin, path) = match text.strip_prefix("https://") {
        Some(rest) => {
            let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
            if host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
                return Err("a pattern cannot have a port");
            }
            (format!("https://{host}"), path)
        }
        None => (String::new(), text.strip_prefix('/').ok_or("a pattern must start with / or https://")?),
    };
    Ok(format!("{origin}/{}", utf8_percent_encode(path, ENCODED)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line_numbers(notes: &[String]) -> Vec<&str> {
        notes.iter().filter_map(|note| note.split(' ').nth(1)).collect()
    }

    #[test]
    fn parses_headers() {
        let text = "early: 1\r\n# comment\r\n/caf\u{e9}/*\r  Link: <https://a.example>\n\t! ETag\n\
                    bad name: 1\nempty:\n/*/*\n  lost: 1\nhttps://:site.example\n  a:b\nhttps://a.example:80/";
        let mut notes = Vec::new();
        let rule = |pattern: &str, removed: &[&str], name: &str, value: &str| HeaderRule {
            pattern: pattern.into(),
            removed: removed.iter().map(|&name| name.into()).collect(),
            added: vec![(name.into(), value.into())],
        };
        assert_eq!(
            parse_headers(text, &mut notes),
            [
                rule("/caf%C3%A9/*", &["ETag"], "Link", "<https://a.example>"),
                rule("https://:site.example/", &[], "a", "b")
            ]
        );
        assert_eq!(line_numbers(&notes), ["1", "6", "7", "8", "9", "12"]);
    }

    #[test]
    fn parses_redirects() {
        let text = "old /new#top # comment\n/a/*\thttps://a.example/:splat 301\n/b /c 200\n/one\n/a /b 404\n\
                    /a https://a.example 200\nhttps://a.example/ /b\n/* /index.html 200\n/ /index.html\n/a b";
        let mut notes = Vec::new();
        let rules = parse_redirects(text, true, &mut notes);
        assert_eq!(
            Vec::from_iter(rules.iter().map(|rule| (&*rule.pattern, &*rule.target, rule.status))),
            [("/old", "/new#top", 302), ("/a/*", "https://a.example/:splat", 301), ("/b", "/c", 200)]
        );
        assert_eq!(line_numbers(&notes), ["4", "5", "6", "7", "8", "9", "10"]);
    }
}
