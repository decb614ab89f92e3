//! Schema migrations.

/// One step in the history of the schema. Never edit, remove or reorder a migration that has been deployed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Migration {
    path: &'static str,
    pub(crate) script: &'static str,
}

impl Migration {
    /// Creates a migration from any number of statements. Errors use `name`, without any directory.
    pub const fn new(name: &'static str, script: &'static str) -> Migration {
        Migration { path: name, script }
    }

    pub(crate) fn name(&self) -> &'static str {
        self.path.rsplit('/').next().unwrap_or(self.path)
    }
}

/// Includes files as a list of [`Migration`]s, oldest first. As in `include_str!`, paths are relative to the
/// current source file: `migrations!["../migrations/0001_todos.sql"]`.
#[doc(hidden)]
#[macro_export]
macro_rules! __migrations {
    ($($path:expr),* $(,)?) => {
        const { &[$($crate::sql::Migration::new($path, ::core::include_str!($path))),*] }
    };
}
