//! The reasons for rejecting a component, with messages for the user who uploaded it.

use serde::{Deserialize, Serialize};

use crate::world::World;

/// The reason why a component is rejected. The component itself is at fault, so every machine would reject
/// it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ComponentRejection {
    /// The component exceeds the size limit.
    #[error("the component is {bytes} bytes; the limit is {max}")]
    TooLarge {
        /// The actual size.
        bytes: u64,
        /// The limit.
        max: u64,
    },
    /// A core module, which is what compilers emit by default.
    #[error(
        "this is a core WebAssembly module, not a component: convert it, for example with `wasm-tools \
         component new`"
    )]
    CoreModule,
    /// Native code. Only WebAssembly is accepted from users.
    #[error("this is native code; only WebAssembly components are accepted")]
    Native,
    /// Not WebAssembly, or corrupt.
    #[error("this is not a valid WebAssembly component: {0}")]
    Invalid(String),
    /// The component has an import that its world does not grant.
    #[error(
        "import `{import}` is not available to {world} components{}: {}",
        nor(.others), remedy(.import, *.world, .granted)
    )]
    ImportNotGranted {
        /// The first such import.
        import: String,
        /// The remaining such imports.
        others: Vec<String>,
        /// The world that the exports indicate.
        world: World,
        /// The available imports, as a comma-separated list.
        granted: String,
    },
    /// The exports match no world.
    #[error(
        "the component implements no supported WIT world: it must export `shardloom:shard/handler@0.1.0`, \
         `wasi:http/incoming-handler@0.2`, `wasi:http/handler@0.3`, `shard-of` or `weigh`, but it exports \
         {exports}{}", candidate(.exports)
    )]
    NoWorld {
        /// The exports, formatted for display.
        exports: String,
    },
    /// The exports match several worlds.
    #[error("the component implements several WIT worlds ({worlds}); it must implement exactly one")]
    SeveralWorlds {
        /// The worlds, formatted for display.
        worlds: String,
    },
    /// The names match a world, but the types do not.
    #[error("the component does not match the WIT world {world}: {detail}")]
    Signature {
        /// The world that the exports indicate.
        world: World,
        /// A description of the type mismatch.
        detail: String,
    },
}

/// Returns advice to append if an export is from a release candidate.
fn candidate(exports: &str) -> &'static str {
    match exports.contains("-rc") {
        true => {
            ". Release candidates of an interface are not compatible with the final release: rebuild with a \
             newer SDK"
        }
        false => "",
    }
}

/// Formats the remaining unavailable imports.
fn nor(other_imports: &[String]) -> String {
    const NAMED_MAX: usize = 3;
    let quoted_names: Vec<_> =
        other_imports.iter().take(NAMED_MAX).map(|import| format!("`{import}`")).collect();
    match other_imports.len() {
        0 => String::new(),
        1 => format!(", nor is {}", quoted_names[0]),
        count if count <= NAMED_MAX => format!(", nor are {}", quoted_names.join(" and ")),
        count => format!(", nor are {} and {} more", quoted_names.join(", "), count - NAMED_MAX),
    }
}

/// Suggests a fix for an unavailable import, which may be available in another version.
fn remedy(import: &str, world: World, granted: &str) -> String {
    let name = |import: &str| import.split('@').next().unwrap_or_default().to_owned();
    let names = granted.split(", ");
    let nearest = names.filter(|grant| {
        let granted = name(grant);
        granted == name(import)
            || granted.strip_suffix('*').is_some_and(|package| import.starts_with(package))
    });
    match nearest.last() {
        Some(nearest) => format!("the runtime provides `{nearest}`, so build the component for that version"),
        None if world.is_workload() => {
            "remove the code that needs the import, or deploy with --allow-missing-imports if it is never \
             called"
                .to_owned()
        }
        None => "remove the code that needs the import".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_suggests_available_version() {
        let grants = "wasi:io/*@0.2, wasi:http/types@0.2, wasi:http/types@0.3";
        let remedy = |import, world| remedy(import, world, grants);
        assert!(remedy("wasi:http/types@0.1.0", World::HttpHandler).contains("`wasi:http/types@0.3`"));
        assert!(remedy("wasi:io/poll@0.3.0", World::HttpHandler).contains("`wasi:io/*@0.2`"));
        assert!(remedy("wasi:nn/graph@0.2.0", World::HttpHandler).contains("--allow-missing-imports"));
        assert!(!remedy("wasi:nn/graph@0.2.0", World::ShardFunction).contains("--allow"));
    }

    #[test]
    fn long_import_list_is_abbreviated() {
        let other_imports = ["a", "b", "c", "d", "e"].map(str::to_owned);
        assert_eq!(nor(&other_imports[..1]), ", nor is `a`");
        assert_eq!(nor(&other_imports[..2]), ", nor are `a` and `b`");
        assert_eq!(nor(&other_imports), ", nor are `a`, `b`, `c` and 2 more");
    }
}
