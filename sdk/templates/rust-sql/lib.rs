//! A to-do list for each key, in the object's own SQLite database.

use serde::{Deserialize, Serialize};
use shardloom_guest::sql::{Database, migrations};
use shardloom_guest::{Failure, durable};

/// To change the schema, add a file to the end of this list. Each object applies it on first use.
const DB: Database = Database::new(migrations!["../migrations/0001_todos.sql"]);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Todo {
    id: i64,
    title: String,
    done: bool,
}

struct Todos;

#[durable]
impl Todos {
    #[call]
    fn add(title: &str) -> Result<Todo, Failure> {
        if title.trim().is_empty() {
            return Err(Failure::invalid("the title is empty"));
        }
        Ok(DB.query_row_as("INSERT INTO todos (title) VALUES (?) RETURNING *", [title])?)
    }

    #[call]
    fn complete(id: i64) -> Result<(), Failure> {
        match DB.execute("UPDATE todos SET done = 1 WHERE id = ?", [id])? {
            0 => Err(Failure::not_found(format!("there is no to-do {id}"))),
            _ => Ok(()),
        }
    }

    /// Returns the to-dos that are not done, newest first.
    #[query]
    fn pending() -> Result<Vec<Todo>, Failure> {
        Ok(DB.query_as("SELECT * FROM todos WHERE done = 0 ORDER BY id DESC", ())?)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use shardloom_guest::testing::World;

    use super::*;

    #[test]
    fn each_key_lists_its_own_pending_todos() {
        let world = World::<Todos>::new();
        let ada = world.object("ada");
        let [milk, bread, tea] = ["Buy milk", "Bake bread", "Make tea"].map(|title| ada.add(title).unwrap());
        ada.complete(bread.id).unwrap();
        assert_eq!(ada.pending().unwrap(), [tea, milk]);
        assert_eq!(world.object("bob").pending().unwrap(), []);
    }

    #[test]
    fn rejects_an_empty_title_and_an_unknown_id() {
        let ada = World::<Todos>::new().object("ada");
        assert_matches!(ada.add(""), Err(Failure::Invalid(_)));
        assert_matches!(ada.complete(7), Err(Failure::NotFound(_)));
    }
}
