//! Compares the check after migrations with SQLite's check of the whole database.

use serde_json::json;

use super::runner::{SqlRunner, attempt};

const SCHEMA: &str = "
    CREATE TABLE users(id INTEGER PRIMARY KEY, mail TEXT UNIQUE COLLATE NOCASE, note);
    CREATE TABLE posts(id INTEGER PRIMARY KEY, author REFERENCES Users, note);
    CREATE TABLE drafts(id INTEGER PRIMARY KEY, author, note);
    CREATE TABLE aliases(mail PRIMARY KEY REFERENCES users(MAIL)) WITHOUT ROWID;
    CREATE TABLE votes(raw, post AS (raw + 1) REFERENCES posts);
    CREATE VIEW inbox AS SELECT 1 AS author;
    CREATE TRIGGER post INSTEAD OF INSERT ON inbox BEGIN INSERT INTO posts(author) VALUES (new.author); END;
    INSERT INTO users VALUES (1, 'a', 0), (2, 'b', 0); INSERT INTO posts VALUES (1, 1, 0);
    INSERT INTO drafts VALUES (5, 9, 0); INSERT INTO aliases VALUES ('A'); INSERT INTO votes VALUES (0)";
const HARMLESS: [&str; 4] = [
    "INSERT INTO users VALUES (9, 'c', 0)",
    "UPDATE users SET note = replace(note, 0, 1); UPDATE posts SET note = 1",
    "INSERT INTO posts(author) VALUES (2)",
    "ALTER TABLE users ADD age; UPDATE users SET age = 1",
];
const RISKY: [&str; 14] = [
    "DELETE FROM users WHERE id = 2",
    "DELETE FROM users",
    "UPDATE users SET rowid = 7 WHERE id = 1",
    "UPDATE users SET mail = 'z' WHERE id = 1",
    "REPLACE INTO users(id, mail) VALUES (8, 'a')",
    "INSERT INTO posts(id) VALUES (1) ON CONFLICT DO UPDATE SET author = 9",
    "INSERT INTO posts SELECT * FROM drafts",
    "INSERT INTO inbox VALUES (9)",
    "INSERT INTO aliases VALUES ('c')",
    "UPDATE votes SET raw = 4",
    "DROP TABLE users",
    "ALTER TABLE posts RENAME TO a; ALTER TABLE a RENAME TO b",
    "ALTER TABLE posts RENAME author TO writer",
    "ALTER TABLE drafts ADD editor DEFAULT 9 REFERENCES users",
];

#[tokio::test]
async fn migration_fails_exactly_if_it_leaves_an_orphan() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.call("ada", json!(["SELECT 1"])).await;
    let statements = || HARMLESS.iter().chain(&RISKY);
    for script in statements().flat_map(|first| statements().map(move |second| format!("{first}; {second}")))
    {
        runner.deploy(&[SCHEMA]);
        let check = attempt(&format!("PRAGMA foreign_keys = OFF; {script}; PRAGMA foreign_key_check"));
        let expected = runner.call("ada", json!([check, { "do": "discard" }])).await.remove(0);
        runner.deploy(&[SCHEMA, &script]);
        let actual = runner.query("ada", json!([attempt("SELECT 1")])).await.remove(0);
        assert_eq!(
            actual["error"].is_null(),
            expected["rows"] == json!([]),
            "{script}: {actual}, {expected}"
        );
    }
}

/// A check that read the other rows would find the orphan.
#[tokio::test]
async fn harmless_migration_reads_no_other_rows() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.call("ada", json!(["PRAGMA foreign_keys = OFF; INSERT INTO posts VALUES (2, 77, 0)"])).await;
    for script in HARMLESS {
        runner.deploy(&[SCHEMA, script]);
        runner.query("ada", json!(["SELECT 1"])).await;
    }
}
