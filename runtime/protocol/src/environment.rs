//! Environments: separate copies of an application on one cluster.
//!
//! In the environment `staging`, the workload `shop` has the full name `shop@staging`. State, secrets, tokens
//! and logs all use the full name, so they need no knowledge of environments. A name without `@` belongs to
//! the default environment.
//!
//! Code never sees that suffix. [`Names`] translates between its names and full names, and keeps two rules:
//! - Code reaches another environment only through one of its workload's links.
//! - Each workload has one name in the code. A handler can therefore compare a sender with the name that it
//!   sent to, and a sender from another environment never passes for a sibling.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::workload::WorkloadSpec;

/// Separates a workload's name from its environment. No name had it before environments existed.
pub const SEPARATOR: char = '@';
/// Stands for the default environment where code in another one sees its workloads. It is not a valid suffix.
pub const DEFAULT: &str = "default";
/// Maximum length of a full name, which appears in paths, metrics and logs.
pub const NAME_BYTES_MAX: usize = 128;
/// Maximum number of links per workload. They are stored in the control log, and a lookup may scan them.
pub const LINKS_MAX: usize = 128;

/// Maps the names that a workload's code uses to full names.
pub type Links = BTreeMap<String, String>;

/// Returns the name without its environment, and the environment.
pub fn split(full_name: &str) -> (&str, Option<&str>) {
    match full_name.split_once(SEPARATOR) {
        Some((name, environment)) => (name, Some(environment)),
        None => (full_name, None),
    }
}

/// Returns the full name of the workload `name` in an environment.
pub fn qualify(name: &str, environment: Option<&str>) -> String {
    match environment {
        Some(environment) => format!("{name}{SEPARATOR}{environment}"),
        None => name.to_owned(),
    }
}

fn is_valid_part(part: &str) -> bool {
    let is_valid_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    (1..=NAME_BYTES_MAX).contains(&part.len()) && !part.starts_with('.') && part.chars().all(is_valid_char)
}

pub fn is_valid_environment(environment: &str) -> bool {
    is_valid_part(environment) && environment != DEFAULT
}

/// Returns whether a workload can have this full name.
pub fn is_valid_name(full_name: &str) -> bool {
    let (name, environment) = split(full_name);
    full_name.len() <= NAME_BYTES_MAX && is_valid_part(name) && environment.is_none_or(is_valid_environment)
}

/// Returns the name under which the code of `workload` sees `other`, if links are ignored.
pub fn relative_name<'a>(workload: &str, other: &'a str) -> Cow<'a, str> {
    match split(other) {
        (name, environment) if environment == split(workload).1 => Cow::Borrowed(name),
        _ => explicit_name(other),
    }
}

/// Returns a name that always has an environment, and that code therefore cannot use.
fn explicit_name(full_name: &str) -> Cow<'_, str> {
    match full_name.contains(SEPARATOR) {
        true => Cow::Borrowed(full_name),
        false => Cow::Owned(qualify(full_name, Some(DEFAULT))),
    }
}

/// The reason that code cannot use a name. The text is shown to the guest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error(
        "code cannot name an environment, as in {0:?}: use a name without `@`, and map it to a workload of \
         another environment with --link NAME=WORKLOAD"
    )]
    HasEnvironment(String),
    #[error("the workload {name:?} is linked as {link:?}: use that name")]
    Linked { name: String, link: String },
}

/// The workload names as the code of one workload version sees them.
#[derive(Debug, Clone, Copy)]
pub struct Names<'a> {
    workload: &'a str,
    links: &'a Links,
}

impl<'a> Names<'a> {
    /// `workload` is the full name of the workload whose code runs.
    pub fn new(workload: &'a str, links: &'a Links) -> Names<'a> {
        Names { workload, links }
    }

    /// Returns the full name of the workload that the code calls `name`. It may not be deployed.
    pub fn resolve(self, name: &'a str) -> Result<Cow<'a, str>, NameError> {
        if let Some(target) = self.links.get(name) {
            return Ok(Cow::Borrowed(target));
        }
        if name.contains(SEPARATOR) {
            return Err(NameError::HasEnvironment(name.to_owned()));
        }
        let full_name = match split(self.workload).1 {
            None => Cow::Borrowed(name),
            environment => Cow::Owned(qualify(name, environment)),
        };
        match self.link_to(&full_name) {
            Some(link) => Err(NameError::Linked { name: name.to_owned(), link: link.to_owned() }),
            None => Ok(full_name),
        }
    }

    /// Returns the name that the code uses for a workload. If the code has none, the result contains `@`.
    pub fn code_name(self, full_name: &'a str) -> Cow<'a, str> {
        if let Some(link) = self.link_to(full_name) {
            return Cow::Borrowed(link);
        }
        match relative_name(self.workload, full_name) {
            name if self.links.contains_key(&*name) => explicit_name(full_name),
            name => name,
        }
    }

    /// Returns the name under which the code sees its own workload.
    pub fn own_name(self) -> &'a str {
        self.link_to(self.workload).unwrap_or(split(self.workload).0)
    }

    /// Returns whether any name differs from its full name.
    pub fn translates(self) -> bool {
        !self.links.is_empty() || self.workload.contains(SEPARATOR)
    }

    /// Translates the workload in a value of `shardloom-from`. Returns `None` if the value names none.
    pub fn translate_sender(self, sender: &str) -> Option<String> {
        let (kind, rest) = sender.split_once(' ')?;
        let (workload, key) = rest.split_once(' ')?;
        // The node's own senders, such as `.admin`, belong to no environment.
        let is_workload = matches!(kind, "message" | "question") && !workload.starts_with('.');
        is_workload.then(|| format!("{kind} {} {key}", self.code_name(workload)))
    }

    fn link_to(self, full_name: &str) -> Option<&'a str> {
        self.links.iter().find(|(_, target)| *target == full_name).map(|(link, _)| link.as_str())
    }
}

impl WorkloadSpec {
    /// Checks the links of the workload `name`, and that its code has a name for each granted workload.
    pub fn check_links(&self, name: &str) -> Result<(), String> {
        if self.links.len() > LINKS_MAX {
            return Err(format!("too many links: {} (the limit is {LINKS_MAX})", self.links.len()));
        }
        let names = Names::new(name, &self.links);
        for (link, target) in &self.links {
            if !is_valid_part(link) || !is_valid_name(target) {
                return Err(format!(
                    "invalid link {link:?} to {target:?}: use a name without `@`, and a workload's full name"
                ));
            }
            if let Some(first) = names.link_to(target).filter(|first| first != link) {
                return Err(format!(
                    "{name} links both {first} and {link} to {target}, but code has one name for each \
                     workload: remove one link"
                ));
            }
        }
        // A gateway has no objects, so its code never addresses it.
        if !self.is_gateway() && names.code_name(name).contains(SEPARATOR) {
            return Err(format!("the link {} hides the name of {name} itself: rename it", split(name).0));
        }
        for (grant, target) in self.grants.iter().filter_map(|grant| Some((grant, grant.workload()?))) {
            if !names.code_name(target).contains(SEPARATOR) {
                continue;
            }
            let short_name = split(target).0;
            return Err(match self.links.get(short_name) {
                Some(linked) => format!(
                    "{name} cannot use --grant {grant}, because {short_name} is linked to {linked}: grant that \
                     workload, or link another name to {target}"
                ),
                None => format!(
                    "--grant {grant} leaves the environment of {name}: add --link {short_name}={target} (`links` \
                     in shardloom.toml), or grant {}",
                    qualify(short_name, split(name).1)
                ),
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL_NAMES: [&str; 9] = ["a", "b", "a-x", "a@x", "b@x", "a-x@x", "a@y", "b@y", "a-x@y"];

    fn spec(links: &[(&str, &str)], grant: Option<&str>) -> WorkloadSpec {
        WorkloadSpec {
            links: links.iter().map(|(name, target)| ((*name).to_owned(), (*target).to_owned())).collect(),
            grants: grant.iter().map(|grant| grant.parse().unwrap()).collect(),
            ..WorkloadSpec::default()
        }
    }

    /// Checks both rules of the module for every workload with up to two links that a deploy accepts.
    #[test]
    fn only_links_cross_and_names_are_unique() {
        let targets = || FULL_NAMES.into_iter().map(Some).chain([None]);
        let link_sets = targets().flat_map(|a| targets().map(move |c| [("a", a), ("c", c)]));
        let specs = link_sets.map(|links| {
            spec(&Vec::from_iter(links.into_iter().filter_map(|(name, to)| Some((name, to?)))), None)
        });
        let mut checked_count = 0;
        for (spec, own) in specs.flat_map(|spec| FULL_NAMES.map(|own| (spec.clone(), own))) {
            if spec.check_links(own).is_err() {
                continue;
            }
            checked_count += 1;
            let names = Names::new(own, &spec.links);
            assert_eq!(names.resolve(names.own_name()).unwrap(), own);
            for name in FULL_NAMES.into_iter().chain(["c", "a@default", "a@", "@x", ""]) {
                let Ok(target) = names.resolve(name) else { continue };
                assert!(split(&target).1 == split(own).1 || spec.links[name] == target, "{names:?} {name}");
                assert_eq!(names.code_name(&target), name, "{names:?}");
            }
            for sender in FULL_NAMES {
                let seen = names.code_name(sender);
                assert!(
                    names.resolve(&seen).map_or(seen.contains('@'), |to| to == sender),
                    "{names:?} {seen}"
                );
                assert_eq!(FULL_NAMES.iter().filter(|other| names.code_name(other) == seen).count(), 1);
            }
        }
        assert!(checked_count > 400, "{checked_count}");
    }

    #[test]
    fn senders_are_translated() {
        let spec = spec(&[("search", "shop-search@x")], None);
        let translate = |sender| Names::new("shop@x", &spec.links).translate_sender(sender);
        assert_eq!(translate("message shop-search@x k").unwrap(), "message search k");
        assert_eq!(translate("question shop@x ").unwrap(), "question shop ");
        assert_eq!(translate("message shop k").unwrap(), "message shop@default k");
        for sender in ["message .admin admin", "question", "timer a b", "socket 1"] {
            assert_eq!(translate(sender), None);
        }
    }

    #[test]
    fn grant_needs_a_name() {
        assert!(spec(&[], Some("call:b@x")).check_links("a@x").is_ok());
        assert!(spec(&[("c", "b")], Some("ask:b")).check_links("a@x").is_ok());
        for (links, grant, own, advice) in [
            (&[][..], "call:b", "a@x", "--link b=b "),
            (&[], "invoke:b@x", "a", "--link b=b@x "),
            (&[("b", "c")], "ask:b", "a", "b is linked to c"),
            (&[("b", "d"), ("c", "d")], "ask:d", "a", "both b and c"),
            (&[("a", "d")], "ask:d", "a", "hides the name"),
            (&[("b@x", "b@x")], "ask:b@x", "a", "invalid link"),
        ] {
            let error = spec(links, Some(grant)).check_links(own).unwrap_err();
            assert!(error.contains(advice), "{error}");
        }
    }

    #[test]
    fn name_has_at_most_one_environment() {
        assert!(["a", "a.b_c-1@pr-7"].into_iter().all(is_valid_name));
        let long = format!("a@{}", "x".repeat(NAME_BYTES_MAX - 1));
        for name in ["", "@x", "a@", "a@x@y", "a@default", ".a", "a@.x", "a@x/y", "a%40x", &long] {
            assert!(!is_valid_name(name), "{name}");
        }
    }
}
