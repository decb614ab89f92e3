//! Statements, transactions and migrations.

use std::panic::{AssertUnwindSafe, catch_unwind};

use shardloom_guest::sql::{Database, Error, Migration, OptionalExtension, Result, migrations};
use shardloom_guest::testing::World;
use shardloom_guest::{Context, Failure, durable};

const FIRST_VERSION: Database = Database::new(migrations!["migrations/0001_lists.sql"]);
const DB: Database = Database::new(migrations!["migrations/0001_lists.sql", "migrations/0002_notes.sql"]);

struct Shelf;

#[durable]
impl Shelf {
    #[call]
    fn add(cx: &mut Context<Self>, name: &str, ending: &str) -> Result<(), Failure> {
        let transaction = DB.transaction()?;
        insert(&transaction, name)?;
        // The nested query must not disturb the open transaction.
        cx.query("other").names()?;
        transaction.commit()?;
        match ending {
            "fail" => return Err(Failure::failed("as asked")),
            "panic" => panic!("as asked"),
            "discard" => cx.state.discard(),
            _ => {}
        }
        Ok(())
    }

    #[query]
    fn names() -> Result<Vec<String>, Failure> {
        Ok(names()?)
    }

    #[query]
    fn note(name: &str) -> Result<String, Failure> {
        Ok(DB.query_row_as("SELECT note FROM items WHERE name = ?", [name])?)
    }

    #[query]
    fn clear() -> Result<usize, Failure> {
        Ok(DB.execute("DELETE FROM items", ())?)
    }
}

fn insert(database: &Database, name: &str) -> Result<usize> {
    database.execute("INSERT INTO items(name) VALUES (?)", [name])
}

fn names() -> Result<Vec<String>> {
    DB.query_as("SELECT name FROM items ORDER BY name", ())
}

/// Runs a test as one call on an empty database.
pub(crate) fn in_call(test: impl FnOnce() -> Result<()>) {
    World::<Shelf>::new().shard().in_call("ada", test).expect("the statements succeed");
}

#[test]
fn rows_commit_with_the_call_of_their_object() {
    let world = World::<Shelf>::new();
    let ada = world.object("ada");
    ada.add("kept", "").unwrap();
    assert_eq!(ada.add("failed", "fail"), Err(Failure::failed("as asked")));
    assert!(catch_unwind(AssertUnwindSafe(|| ada.add("panicked", "panic"))).is_err());
    ada.add("discarded", "discard").unwrap();
    assert_eq!(ada.names().unwrap(), ["kept"]);
    assert_eq!(world.object("bob").names(), Ok(Vec::new()));
    // A second test host on this thread needs the migrations too.
    assert_eq!(World::<Shelf>::new().object("ada").names(), Ok(Vec::new()));
}

#[test]
fn errors_convert_to_failures() {
    let ada = World::<Shelf>::new().object("ada");
    ada.add("pen", "").unwrap();
    let message = "SQLITE_CONSTRAINT_UNIQUE: UNIQUE constraint failed: items.name";
    assert_eq!(ada.add("pen", ""), Err(Failure::failed(message)));
    assert_eq!(ada.note("ink"), Err(Failure::not_found("the query returned no rows")));
    assert!(ada.clear().unwrap_err().text().starts_with("SQLITE_READONLY"));
}

#[test]
fn reports_changes_rowids_and_missing_rows() {
    in_call(|| {
        DB.execute_batch("INSERT INTO lists VALUES (7); INSERT INTO lists VALUES (-9)")?;
        assert_eq!(DB.last_insert_rowid()?, -9);
        assert_eq!(DB.execute("DELETE FROM lists", [])?, 2);
        assert_eq!(DB.query_row_as::<i64>("SELECT id FROM lists", ()).optional()?, None);
        assert!(!DB.query_row_as::<i64>("SELEC", ()).optional().unwrap_err().is_constraint_violation());
        let rows = DB.query("SELECT name, 1 AS one FROM items", ())?;
        assert_eq!([rows.columns(), rows.column_types()], [["name", "one"], ["TEXT", ""]]);
        Ok(())
    });
}

#[test]
fn migrations_apply_in_order_and_cannot_be_edited() {
    const EDITED: Database = Database::new(&[Migration::new("db/0001_edited.sql", "CREATE TABLE other(a)")]);
    let world = World::<Shelf>::new();
    world.shard().in_call("ada", || insert(&FIRST_VERSION, "pen")).unwrap();
    assert_eq!(world.object("ada").note("pen").unwrap(), "none");
    let message = world.shard().in_call("ada", || insert(&EDITED, "ink")).unwrap_err().to_string();
    assert!(message.contains("0001_edited.sql") && !message.contains("db/"), "{message}");
}

#[test]
fn nested_transactions_roll_back_unless_committed() {
    in_call(|| {
        let outer = DB.transaction()?;
        insert(&outer, "outer")?;
        let dropped = outer.transaction()?;
        insert(&dropped, "dropped")?;
        drop(dropped);
        let inner = outer.transaction()?;
        insert(&inner, "inner")?;
        assert!(insert(&inner, "outer").unwrap_err().is_constraint_violation());
        inner.commit()?;
        outer.commit()?;
        let undone = DB.transaction()?;
        insert(&undone, "undone")?;
        undone.rollback()?;
        assert_eq!(names()?, ["inner", "outer"]);
        Ok(())
    });
}

#[test]
fn outer_rollback_includes_an_open_inner_transaction() {
    in_call(|| {
        let outer = DB.transaction()?;
        insert(&outer, "outer")?;
        let inner = outer.transaction()?;
        outer.rollback()?;
        assert_eq!(inner.commit(), Err(Error::TransactionEnded));
        assert!(names()?.is_empty());
        Ok(())
    });
}

#[test]
fn failed_commit_rolls_back() {
    in_call(|| {
        let transaction = DB.transaction()?;
        transaction.execute("INSERT INTO items(name, list) VALUES ('orphan', 1)", ())?;
        assert!(transaction.commit().unwrap_err().is_constraint_violation());
        assert!(names()?.is_empty());
        Ok(())
    });
}

#[test]
fn aborted_transaction_runs_no_more_statements() {
    in_call(|| {
        let transaction = DB.transaction()?;
        insert(&transaction, "pen")?;
        assert!(transaction.execute("INSERT OR ROLLBACK INTO items(name) VALUES ('pen')", ()).is_err());
        assert_eq!(insert(&transaction, "ink"), Err(Error::TransactionEnded));
        assert_eq!(transaction.commit(), Err(Error::TransactionEnded));
        assert!(names()?.is_empty());
        Ok(())
    });
}

#[test]
#[should_panic(expected = "use `shard.in_call")]
fn statement_outside_a_call_panics() {
    in_call(|| names().map(drop));
    let _ = names();
}
