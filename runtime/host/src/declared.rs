//! The deploy settings that a component declares in a custom section.

use std::collections::BTreeSet;

use serde::Deserialize;
use shardloom_protocol::migrations::MigrationScript;
use shardloom_protocol::workload::{StateScope, WorkloadLimits, WorkloadSpec};
use wasmparser::{Parser, Payload};

/// The name of the custom section.
const SECTION: &str = "shardloom-settings";
/// A section of its own, because released nodes reject unknown settings.
const METHODS_SECTION: &str = "shardloom-methods";
const MIGRATIONS_SECTION: &str = "shardloom-migrations";
/// The section in which a build records its project's `state_scope`, as text. A deploy may override it.
pub const SCOPE_SECTION: &str = "shardloom-scope";

/// The settings that a component needs in order to work. They grant no access to anything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeclaredSettings {
    state_scope: Option<StateScope>,
    read_only: BTreeSet<String>,
    host_only: BTreeSet<String>,
    interrupting: BTreeSet<String>,
    resident: bool,
    timeout_ms: Option<u32>,
    limits: WorkloadLimits,
}

/// The reason why a component's settings cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum DeclarationError {
    #[error("the settings that the class declares are not valid: {0}")]
    Invalid(#[from] serde_json::Error),
    #[error("the component has several `{SECTION}` sections, but a workload can have only one class")]
    Ambiguous,
}

impl DeclaredSettings {
    /// Reads the section from a component or from one of its core modules. Without one, nothing is declared.
    pub fn from_component(bytes: &[u8]) -> Result<DeclaredSettings, DeclarationError> {
        let mut sections = custom_sections(bytes, SECTION);
        match (sections.next(), sections.next()) {
            (None, _) => Ok(DeclaredSettings::default()),
            (Some(json), None) => DeclaredSettings::from_json(json),
            (Some(_), Some(_)) => Err(DeclarationError::Ambiguous),
        }
    }

    /// Parses the contents of the section.
    pub fn from_json(json: &[u8]) -> Result<DeclaredSettings, DeclarationError> {
        Ok(serde_json::from_slice(json)?)
    }

    /// Returns the methods that the component makes internal.
    pub fn host_only(&self) -> &BTreeSet<String> {
        &self.host_only
    }

    /// Adds the settings to a deploy's spec. The spec's own timeout and limits take precedence.
    pub fn apply(self, spec: &mut WorkloadSpec) {
        let DeclaredSettings {
            state_scope,
            read_only,
            host_only,
            interrupting,
            resident,
            timeout_ms,
            limits,
        } = self;
        spec.state_scope = state_scope.unwrap_or(spec.state_scope);
        spec.read_only.extend(read_only);
        spec.host_only.extend(host_only);
        spec.interrupting.extend(interrupting);
        spec.resident |= resident;
        spec.timeout_ms = spec.timeout_ms.or(timeout_ms);
        spec.limits = spec.limits.or(limits);
    }
}

/// Returns the scope that the component's build has recorded.
pub fn recorded_scope(bytes: &[u8]) -> Option<StateScope> {
    str::from_utf8(custom_sections(bytes, SCOPE_SECTION).last()?).ok()?.parse().ok()
}

/// Returns the names of all methods of a class, if its component lists them.
pub fn declared_methods(bytes: &[u8]) -> Option<BTreeSet<String>> {
    serde_json::from_slice(custom_sections(bytes, METHODS_SECTION).next()?).ok()
}

/// Returns the SQL migrations of a component that lists them, oldest first.
pub fn declared_migrations(bytes: &[u8]) -> Option<Vec<MigrationScript>> {
    serde_json::from_slice(custom_sections(bytes, MIGRATIONS_SECTION).next()?).ok()
}

pub(crate) fn custom_sections<'a>(bytes: &'a [u8], name: &str) -> impl Iterator<Item = &'a [u8]> {
    // Admission reports a malformed component.
    let payloads = Parser::new(0).parse_all(bytes).map_while(Result::ok);
    payloads.filter_map(move |payload| match payload {
        Payload::CustomSection(section) if section.name() == name => Some(section.data()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(component: &str) -> Result<DeclaredSettings, DeclarationError> {
        DeclaredSettings::from_component(&wat::parse_str(component).unwrap())
    }

    fn section(json: &str) -> String {
        format!("(@custom {SECTION:?} {json:?})")
    }

    #[test]
    fn deploy_options_extend_and_override_the_declaration() {
        let json = r#"{"state_scope":"object","read_only":["a"],"resident":true,"timeout_ms":9,
            "limits":{"deadline_ms":1,"changes":2}}"#;
        for component in
            [format!("(component {})", section(json)), format!("(component (core module {}))", section(json))]
        {
            let limits = WorkloadLimits { deadline_ms: Some(7), ..WorkloadLimits::default() };
            let mut spec =
                WorkloadSpec { read_only: ["b".to_owned()].into(), limits, ..WorkloadSpec::default() };
            read(&component).unwrap().apply(&mut spec);
            let expected = WorkloadSpec {
                state_scope: StateScope::Object,
                read_only: ["a", "b"].map(str::to_owned).into(),
                resident: true,
                timeout_ms: Some(9),
                limits: WorkloadLimits { changes: Some(2), ..limits },
                ..WorkloadSpec::default()
            };
            assert_eq!(spec, expected);
        }
    }

    #[test]
    fn rejects_grants_and_several_sections() {
        assert_eq!(read("(component)").unwrap(), DeclaredSettings::default());
        let error = read(&format!("(component {})", section(r#"{"grants":["http:a"]}"#))).unwrap_err();
        assert!(error.to_string().contains("unknown field `grants`"), "{error}");
        let twice = read(&format!("(component {0} (core module {0}))", section("{}")));
        assert!(matches!(twice, Err(DeclarationError::Ambiguous)));
    }
}
