//! The JSON of the `shardloom-settings` custom section.

use crate::class::Class;
use crate::method::{Kind, Method};

/// Returns the settings that a class declares. Names need no escaping, because the parser restricts them.
pub(crate) fn json(class: &Class) -> String {
    let names = |is_listed: fn(&Method) -> bool| {
        let listed = class.methods.iter().filter(|method| is_listed(method));
        listed.map(|method| format!("\"{}\"", method.name)).collect::<Vec<_>>().join(",")
    };
    let mut fields = vec![r#""state_scope":"object""#.to_owned()];
    for (field, names) in [
        ("read_only", names(|method| method.kind == Kind::Query)),
        ("host_only", names(|method| method.kind == Kind::Internal)),
        ("interrupting", names(|method| method.interrupts)),
    ] {
        fields.extend((!names.is_empty()).then(|| format!(r#""{field}":[{names}]"#)));
    }
    let options = &class.options;
    fields.extend(options.is_resident.then(|| r#""resident":true"#.to_owned()));
    fields.extend(options.timeout_ms.map(|timeout_ms| format!(r#""timeout_ms":{timeout_ms}"#)));
    let limits: Vec<_> = options.limits.iter().map(|(name, value)| format!(r#""{name}":{value}"#)).collect();
    fields.extend((!limits.is_empty()).then(|| format!(r#""limits":{{{}}}"#, limits.join(","))));
    format!("{{{}}}", fields.join(","))
}
