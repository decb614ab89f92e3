//! Collects the changes of migrations per table, for the check of their foreign keys.

use std::collections::{BTreeMap, BTreeSet};

/// The codes of SQLite's authorizer.
const DELETE: u32 = 9;
const INSERT: u32 = 18;

/// The changes of migrations, by the lowercase name of the table.
#[derive(Debug, Default)]
pub(super) struct TableChanges(pub(super) BTreeMap<String, TableChange>);

#[derive(Clone, Debug, Default)]
pub(super) struct TableChange {
    pub(super) has_inserts: bool,
    pub(super) has_deletes: bool,
    /// Whether the other fields are incomplete, because the table's name or columns have changed.
    pub(super) is_altered: bool,
    pub(super) updated_columns: BTreeSet<String>,
    /// The lowest and the highest ID of the inserted and updated rows.
    pub(super) rowids: Option<(i64, i64)>,
}

impl TableChanges {
    pub(super) fn note_action(&mut self, action: u32, table: String, column: &str) {
        let change = self.table(table);
        match action {
            INSERT => change.has_inserts = true,
            DELETE => change.has_deletes = true,
            _ => drop(change.updated_columns.insert(column.to_ascii_lowercase())),
        }
    }

    pub(super) fn note_row(&mut self, table: String, rowid: i64) {
        let (low, high) = self.table(table).rowids.get_or_insert((rowid, rowid));
        (*low, *high) = (rowid.min(*low), rowid.max(*high));
    }

    fn table(&mut self, mut name: String) -> &mut TableChange {
        name.make_ascii_lowercase();
        self.0.entry(name).or_default()
    }
}

impl TableChange {
    pub(super) fn updates(&self, column: &str, is_generated: bool) -> bool {
        self.updated_columns
            .iter()
            .any(|updated| is_generated || updated == "rowid" || updated.eq_ignore_ascii_case(column))
    }
}
