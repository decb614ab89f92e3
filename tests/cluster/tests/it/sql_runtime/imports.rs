//! Dumps and CSV files.

use anyhow::ensure;
use serde_json::json;
use shardloom_harness::cluster::with_cluster;

use super::{check_fails, check_past, deploy, options, write_file};

/// The child precedes its parent, as in a dump that sorts its tables.
const TABLES: &str = "CREATE TABLE child(parent REFERENCES parent);
INSERT INTO child VALUES(7);
CREATE TABLE parent(id INTEGER PRIMARY KEY AUTOINCREMENT, name);
INSERT INTO parent VALUES(7,'“a”; b');
CREATE TRIGGER log AFTER DELETE ON parent BEGIN DELETE FROM child; SELECT CASE 1 WHEN 1 THEN 2 END; END;
";
const SEQUENCE: &str = "DELETE FROM \"sqlite_sequence\";\nINSERT INTO sqlite_sequence VALUES('parent',9);\n";

#[test]
fn dumps_load_whole_or_not_at_all() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[], &[])?;
        let sqlite3 = format!(
            "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n{TABLES}PRAGMA writable_schema=ON;\n\
             CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq);\n{SEQUENCE}PRAGMA writable_schema=OFF;\nCOMMIT;\n"
        );
        let python = format!("BEGIN TRANSACTION;\n{TABLES}{SEQUENCE}COMMIT;\n");
        let d1 = format!("PRAGMA defer_foreign_keys=TRUE;\n{TABLES}{SEQUENCE}");
        let check = |key: &str| {
            check_past(
                cluster,
                key,
                &[],
                "SELECT parent.name, seq FROM parent, child, sqlite_sequence",
                json!([["“a”; b", 9]]),
            )
        };
        for (number, dump) in [&sqlite3, &python, &d1].into_iter().enumerate() {
            let key = format!("written-{number}");
            cluster.cli(&["sql", "w", &key, "--write", dump])?;
            cluster.cli(&["sql", "w", "ada", "--force", "--import", &write_file(cluster, "dump", dump)?])?;
            check(&key).and(check("ada"))?;
        }
        for (dump, expected) in [
            (python.replace("COMMIT;", ""), "BEGIN without a COMMIT (line 8)"),
            (python.replace("COMMIT;", "ROLLBACK; -- due to errors"), "ends with ROLLBACK"),
            (python.replace("'parent'", "‘parent’"), "line 8 has a curly quote"),
        ] {
            check_fails(
                cluster,
                &["sql", "w", "ada", "--force", "--import", &write_file(cluster, "dump", dump)?],
                expected,
            )?;
        }
        check("ada")?;
        let deferred =
            "PRAGMA defer_foreign_keys = ON; INSERT INTO child VALUES (8); INSERT INTO parent VALUES (8, '')";
        cluster.cli(&["sql", "w", "ada", "--write", deferred])?;
        check_fails(
            cluster,
            &["sql", "w", "ada", "--write", "PRAGMA defer_foreign_keys = ON; INSERT INTO child VALUES (1)"],
            "FOREIGN KEY",
        )?;
        ensure!(cluster.cli(&["sql", "w", "ada", "SELECT char(8238)", "--json"])?.contains("\\u202e"));
        Ok(())
    });
}

#[test]
fn csv_cells_are_never_changed() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[], &[])?;
        let text = "\u{feff}id;zip;card;price\r\n1;007;12345678901234567890;1.5\r\n2;10115;1;\r\n";
        let import = ["sql", "w", "ada", "--import", &write_file(cluster, "people.csv", text)?];
        cluster.cli(&import)?;
        check_fails(cluster, &import, "already has rows")?;
        check_fails(cluster, &[&import[..], &["--force"]].concat(), "would replace all tables")?;
        check_fails(
            cluster,
            &["sql", "w", "ada", "SELECT id, ID FROM people", "--inserts=people"],
            "two columns",
        )?;
        write_file(cluster, "people.csv", "ID,zip\n3,a\n04,b\n")?;
        let append = [&import[..], &["--append"]].concat();
        check_fails(cluster, &append, "line 3: the numeric column")?;
        write_file(cluster, "people.csv", "ID,zip\n3,a\n")?;
        cluster.cli(&append)?;
        let prices =
            ["sql", "w", "ada", "--import", &write_file(cluster, "prices.csv", "id;price\n1;3\n2;1,5\n")?];
        check_fails(cluster, &prices, "line 3: the column")?;
        cluster.cli(&[&prices[..], &["--text-column=price"]].concat())?;
        let rows =
            json!([[1, "007", "12345678901234567890", 1.5], [2, "10115", "1", null], [3, "a", null, null]]);
        check_past(cluster, "ada", &[], "SELECT * FROM people", rows)
    });
}
