//! Determines a component's world and imports from its import and export names, without compiling it.

use wasmparser::component_types::{ComponentEntityType, ComponentItem};
use wasmparser::{ComponentTypeRef, Encoding, Parser, Payload, ValidPayload, Validator, WasmFeatures};

use crate::rejection::ComponentRejection;
use crate::world::{World, missing_imports, outgoing_http};

/// The world and imports of a component, derived from its top-level names.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outline {
    pub(crate) world: World,
    /// The import names, sorted.
    pub(crate) imports: Vec<String>,
}

/// The availability of an import in a component's world.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportStatus {
    /// Always available.
    Granted,
    /// Available if the deploy includes a grant for it.
    NeedsGrant,
    /// Not available, so the component is rejected.
    Unavailable,
}

/// A report on a component's imports and exports, for a user who wants to deploy it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    /// The component's world, or `None` if its exports match no world or several.
    pub world: Option<World>,
    /// The imports, sorted by name.
    pub imports: Vec<(String, ImportStatus)>,
    /// The export names, sorted.
    pub exports: Vec<String>,
    /// The reason why the component would be rejected, judging by names alone.
    pub rejection: Option<ComponentRejection>,
}

/// Reports a component's world, imports and exports without compiling it. Fails if `bytes` is not a
/// component.
pub fn inspect(bytes: &[u8]) -> Result<Inspection, ComponentRejection> {
    check_kind(bytes)?;
    let (imports, exports) = read_names(bytes)?;
    let outline_result = outline(bytes);
    let world = match &outline_result {
        Ok(outline) => Some(outline.world),
        Err(ComponentRejection::ImportNotGranted { world, .. }) => Some(*world),
        Err(_) => None,
    };
    let rejection = world.and_then(|world| reject_missing_imports(world, &imports)).or(outline_result.err());
    let status = |import: &String| match world {
        Some(world) if !world.is_granted(import) => ImportStatus::Unavailable,
        Some(_) if outgoing_http(std::slice::from_ref(import)).is_some() => ImportStatus::NeedsGrant,
        Some(_) => ImportStatus::Granted,
        None => ImportStatus::Unavailable,
    };
    let imports = imports.into_iter().map(|import| (import.clone(), status(&import))).collect();
    Ok(Inspection { world, imports, exports, rejection })
}

fn check_kind(bytes: &[u8]) -> Result<(), ComponentRejection> {
    if wasmtime::Engine::detect_precompiled(bytes).is_some() || bytes.starts_with(b"\x7fELF") {
        return Err(ComponentRejection::Native);
    }
    if !bytes.starts_with(b"\0asm") {
        return Err(ComponentRejection::Invalid("the WebAssembly magic number is missing".to_owned()));
    }
    Ok(())
}

/// Reads the component's top-level imports and exports without compiling it. Unavailable imports of a
/// workload are not an error here, because admission decides whether to allow them.
pub(crate) fn outline(bytes: &[u8]) -> Result<Outline, ComponentRejection> {
    check_kind(bytes)?;
    let (imports, exports) = read_names(bytes)?;
    let mut worlds: Vec<World> = exports.iter().filter_map(|name| World::from_export(name)).collect();
    worlds.dedup();
    let world = match worlds[..] {
        [world] => world,
        [] => return Err(ComponentRejection::NoWorld { exports: format_names(&exports) }),
        [..] => {
            let worlds: Vec<String> = worlds.iter().map(World::to_string).collect();
            return Err(ComponentRejection::SeveralWorlds { worlds: format_names(&worlds) });
        }
    };
    match reject_missing_imports(world, &imports) {
        Some(rejection) if !world.is_workload() => Err(rejection),
        _ => Ok(Outline { world, imports }),
    }
}

/// Returns a rejection if `world` does not grant all of `imports`.
fn reject_missing_imports(world: World, imports: &[String]) -> Option<ComponentRejection> {
    let mut missing_names = missing_imports(world, imports).into_iter().map(str::to_owned);
    let (import, other_imports) = (missing_names.next()?, missing_names.collect());
    let grant_names: Vec<_> = world.grants().map(|grant| grant.trim_end_matches('.')).collect();
    Some(ComponentRejection::ImportNotGranted {
        import,
        others: other_imports,
        world,
        granted: grant_names.join(", "),
    })
}

/// Returns the sorted import and export names of the outermost component. Type-only imports are omitted.
fn read_names(bytes: &[u8]) -> Result<(Vec<String>, Vec<String>), ComponentRejection> {
    let invalid = |error: wasmparser::BinaryReaderError| ComponentRejection::Invalid(error.to_string());
    let (mut imports, mut exports) = (Vec::new(), Vec::new());
    let mut depth = 0_usize;
    for payload in Parser::new(0).parse_all(bytes) {
        match payload.map_err(invalid)? {
            Payload::Version { encoding: Encoding::Module, .. } if depth == 0 => {
                return Err(ComponentRejection::CoreModule);
            }
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            Payload::ComponentImportSection(section) if depth == 0 => {
                for import in section {
                    let import = import.map_err(invalid)?;
                    if !matches!(import.ty, ComponentTypeRef::Type(_)) {
                        imports.push(import.name.name.to_owned());
                    }
                }
            }
            Payload::ComponentExportSection(section) if depth == 0 => {
                for export in section {
                    exports.push(export.map_err(invalid)?.name.name.to_owned());
                }
            }
            _ => {}
        }
    }
    imports.sort();
    exports.sort();
    // Few components have imports that no world grants. Skip the second pass for all others.
    if !missing_imports(World::HttpHandler, &imports).is_empty() {
        let type_only = type_only_imports(bytes, &imports);
        imports.retain(|import| !type_only.contains(import));
    }
    Ok((imports, exports))
}

/// Returns the imports that contain only types. A component runs without them. Some compilers import
/// `wasi:http/handler` this way, for the types in its signature.
fn type_only_imports(bytes: &[u8], imports: &[String]) -> Vec<String> {
    let mut validator = Validator::new_with_features(WasmFeatures::all());
    let mut outermost = None;
    for payload in Parser::new(0).parse_all(bytes) {
        match payload.and_then(|payload| validator.payload(&payload)) {
            Ok(ValidPayload::End(types)) => outermost = Some(types),
            Ok(_) => {}
            // Compilation will report the validation error.
            Err(_) => return Vec::new(),
        }
    }
    let Some(types) = outermost else { return Vec::new() };
    let is_type_only = |import: &&String| match types.as_ref().component_item_for_import(import) {
        Some(ComponentItem { ty: ComponentEntityType::Instance(instance), .. }) => {
            let mut exports = types[*instance].exports.values();
            exports.all(|export| matches!(export.ty, ComponentEntityType::Type { .. }))
        }
        _ => false,
    };
    imports.iter().filter(is_type_only).cloned().collect()
}

/// Formats up to 30 names for an error message.
fn format_names(names: &[impl AsRef<str>]) -> String {
    const NAMES_MAX: usize = 30;
    let mut text =
        names.iter().take(NAMES_MAX).map(|name| format!("`{}`", name.as_ref())).collect::<Vec<_>>();
    if names.len() > NAMES_MAX {
        text.push(format!("{} more", names.len() - NAMES_MAX));
    }
    if text.is_empty() { "nothing".to_owned() } else { text.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_invalid_inputs() {
        assert!(matches!(outline(b"garbage"), Err(ComponentRejection::Invalid(_))));
        assert!(matches!(outline(b""), Err(ComponentRejection::Invalid(_))));
        assert_eq!(outline(b"\0asm\x01\0\0\0"), Err(ComponentRejection::CoreModule));
        assert_eq!(outline(b"\x7fELF\x02\x01\x01\0"), Err(ComponentRejection::Native));
        let empty = outline(b"\0asm\x0d\0\x01\0");
        assert_eq!(empty, Err(ComponentRejection::NoWorld { exports: "nothing".to_owned() }));
    }

    #[test]
    fn type_only_imports_are_ignored() {
        let component_importing = |call: &str| {
            let text = format!(
                r#"(component
                    (type $code (enum "closed"))
                    (import "wasi:http/handler@0.3.0" (instance
                        (alias outer 1 $code (type $inner))
                        (export "error-code" (type (eq $inner)))
                        {call}))
                    (component $server)
                    (instance $server (instantiate $server))
                    (export "wasi:http/handler@0.3.0" (instance $server)))"#
            );
            inspect(&wat::parse_str(text).unwrap()).unwrap()
        };
        let types = component_importing("");
        assert_eq!((types.rejection, types.imports), (None, Vec::new()));
        let called = component_importing(r#"(export "handle" (func))"#);
        assert!(
            matches!(called.rejection, Some(ComponentRejection::ImportNotGranted { .. })),
            "{:?}",
            called.rejection
        );
    }
}
