//! Dumps and CSV files.

use anyhow::ensure;
use serde_json::json;
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::random::Random;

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

/// A new table gets its rows in batches, and an existing one gets them singly, by column name.
#[test]
fn generated_csv_files_import_whole() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[], &[])?;
        for (seed, (width, height)) in (0..).zip([(2, 700), (7, 300), (1_200, 3)]) {
            let mut random = Random::new(seed, 0);
            let long = "x".repeat(20_000);
            let mut cell = |column: usize| match (column % 2, random.below(200)) {
                (0, number) => json!(number as i64 - 100),
                (_, 0) => json!(long),
                (_, number) => json!(random.pick(&["", "\"", "a,\"\"b", "\n"]).repeat(number % 3) + "c"),
            };
            let rows = Vec::from_iter((0..height).map(|_| Vec::from_iter((0..width).map(&mut cell))));
            let names = Vec::from_iter((0..width).map(|column| json!(format!("c{column}"))));
            let field = |cell: &serde_json::Value| match cell.as_str() {
                Some(text) => format!("\"{}\"", text.replace('"', "\"\"")),
                None => cell.to_string(),
            };
            let table = format!("t{seed}");
            for is_appended in [false, true] {
                let mut text = String::new();
                for row in [&names].into_iter().chain(&rows) {
                    let mut fields = Vec::from_iter(row.iter().map(field));
                    fields.rotate_left(usize::from(is_appended));
                    text += &(fields.join(",") + "\n");
                }
                let path = write_file(cluster, &format!("{table}.csv"), text)?;
                let flags: &[&str] = if is_appended { &["--append"] } else { &[] };
                cluster.cli(&[&["sql", "w", "ada", "--import", &path], flags].concat())?;
            }
            let twice = json!([&rows[..], &rows].concat());
            check_past(cluster, "ada", &[], &format!("SELECT * FROM {table}"), twice)?;
        }
        Ok(())
    });
}

#[test]
fn csv_numbers_are_unambiguous_and_exports_import_unchanged() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[], &[])?;
        for (table, text, cause, flag, rows) in [
            ("stock", "a;n\nx;1.250\ny;980\n", "may mean 1250", "--number-column=n", json!([[1.25], [980]])),
            (
                "releases",
                "a,n\nx,1.1\ny,1.10\n",
                "become equal",
                "--text-column=n",
                json!([["1.1"], ["1.10"]]),
            ),
        ] {
            let import =
                ["sql", "w", "ada", "--import", &write_file(cluster, &format!("{table}.csv"), text)?];
            check_fails(cluster, &import, cause)?;
            cluster.cli(&[&import[..], &[flag]].concat())?;
            check_past(cluster, "ada", &[], &format!("SELECT n FROM {table}"), rows)?;
        }

        for (table, values, rows) in [
            ("one", "('a'), (''), (NULL), ('b')", json!([["a"], [""], ["b"]])),
            ("two", "('', NULL), (NULL, NULL), ('', '')", json!([["", null], ["", ""]])),
            ("reals", "(9.5), (31.0 / 3), (1e20), (NULL)", json!([[9.5], [31.0 / 3.0], [1e20]])),
        ] {
            let csv =
                cluster.cli(&["sql", "w", "ada", &format!("SELECT * FROM (VALUES {values})"), "--csv"])?;
            let path = write_file(cluster, &format!("{table}.csv"), csv)?;
            let stderr =
                String::from_utf8(cluster.cli_output(&["sql", "w", "ada", "--import", &path])?.stderr)?;
            ensure!(stderr.contains("skipped 1 blank row(s)"), "{table}: {stderr}");
            check_past(cluster, "ada", &[], &format!("SELECT * FROM {table}"), rows)?;
        }

        let select = "SELECT '+4930' AS a, 'a;=1+1' AS b, '12' AS c, '' AS d, -3 AS e, 0.5 AS f";
        let csv = cluster.cli(&["sql", "w", "ada", select, "--csv"])?;
        ensure!(csv.ends_with("\n\"'+4930\",\"a;=1+1\",\"12\",\"\",-3,0.5\n"), "{csv}");
        cluster.cli(&["sql", "w", "ada", "--import", &write_file(cluster, "copy.csv", csv)?])?;
        check_past(cluster, "ada", &[], "SELECT * FROM copy", json!([["+4930", "a;=1+1", "12", "", -3, 0.5]]))
    });
}
