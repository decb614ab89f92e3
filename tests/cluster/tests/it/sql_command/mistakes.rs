//! Wrong files and unlucky timing in imports and migrations lose no rows.

use std::fs;

use anyhow::ensure;

use super::{expect_error, insert_blobs, sql, with_workload};

const MIGRATIONS: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS bills(id INTEGER PRIMARY KEY)",
    "CREATE TABLE new(id INTEGER PRIMARY KEY); INSERT INTO new SELECT id FROM bills; DROP TABLE bills; \
     ALTER TABLE new RENAME TO bills",
    "ALTER TABLE bills ADD payer",
];

#[test]
fn imported_rows_survive() {
    with_workload(1, |cluster| {
        let file = cluster.directory().join("bills.sqlite").display().to_string();
        sql(
            cluster,
            &[
                "--write",
                &format!(
                    "{}; INSERT INTO bills VALUES (1, 'ada'); {}",
                    MIGRATIONS.join(";"),
                    insert_blobs(20)
                ),
            ],
        )?;
        sql(cluster, &["--export", &file])?;
        let configs =
            [0, 1, 2].map(|index| format!("--config=migration.{}={}", index + 1, MIGRATIONS[index]));
        cluster.deploy("sql", "app", &["--state-scope=object", &configs[0], &configs[1], &configs[2]])?;
        let import =
            |key, flags: &[&str]| cluster.cli(&[&["sql", "app", key, "--import", &file], flags].concat());
        let payer = |key| cluster.cli(&["call", "app", key, "--body", r#"["SELECT payer FROM bills"]"#]);

        import("counted", &["--mark-applied", "3"])?;
        ensure!(payer("counted")?.contains("ada"));
        import("uncounted", &[])?;
        expect_error(payer("uncounted"), "--mark-applied")?;
        cluster.cli(&["sql", "app", "uncounted", "--mark-applied", "3"])?;
        ensure!(payer("uncounted")?.contains("ada"));
        let dump = "CREATE TABLE bills(id INTEGER PRIMARY KEY, payer); INSERT INTO bills VALUES (1, 'ada')";
        for statement in [dump, "VACUUM"] {
            cluster.cli(&["sql", "app", "dumped", "--write", statement])?;
            expect_error(payer("dumped"), "--mark-applied")?;
        }
        cluster.cli(&["sql", "app", "dumped", "--mark-applied", "3"])?;
        ensure!(payer("dumped")?.contains("ada"));

        import("zero", &["--mark-applied", "0"])?;
        ensure!(payer("zero")?.contains("[[null]]"), "the operator has asked for all migrations");

        cluster.call(0, "w", "ada", "", b"set plan gold")?.ensure_ok()?;
        sql(cluster, &["--write", "DELETE FROM bills"])?;
        cluster.cli(&["fence", "w"])?;
        sql(cluster, &["--import", &file, "--replace-database"])?;
        let mut bytes = fs::read(&file)?;
        let half = bytes.len() / 2;
        bytes[half..].fill(0);
        fs::write(&file, bytes)?;
        expect_error(sql(cluster, &["--import", &file, "--force"]), "damaged or incomplete")?;
        ensure!(sql(cluster, &["SELECT payer FROM bills"])?.contains("ada"));
        ensure!(cluster.call(0, "w", "ada", "", b"get plan")?.text().contains("gold"));
        Ok(())
    });
}

#[test]
fn comment_ends_at_every_kind_of_line_end() {
    with_workload(1, |cluster| {
        let file = cluster.directory().join("script.sql");
        for (table, line_end) in [("lf", "\n"), ("crlf", "\r\n"), ("cr", "\r")] {
            fs::write(&file, format!("-- Notes{line_end}CREATE TABLE {table} (body);{line_end}"))?;
            let mut command = cluster.cli_command(&["sql", "w", "ada", "--write"])?;
            ensure!(command.stdin(fs::File::open(&file)?).output()?.status.success());
            sql(cluster, &[&format!("SELECT * FROM {table}")])?;
        }
        Ok(())
    });
}

#[test]
fn foreign_keys_can_be_turned_off_inside_a_transaction() {
    with_workload(1, |cluster| {
        let schema = "CREATE TABLE IF NOT EXISTS items(bill REFERENCES bills ON DELETE CASCADE); \
                      INSERT INTO bills VALUES (1); INSERT INTO items VALUES (1)";
        sql(cluster, &["--write", &format!("{}; {schema}", MIGRATIONS[0])])?;
        sql(cluster, &["--write", &format!("BEGIN; PRAGMA foreign_keys = OFF; {}; COMMIT", MIGRATIONS[1])])?;
        ensure!(sql(cluster, &["SELECT 'kept' AS state FROM items"])?.contains("kept"));
        expect_error(sql(cluster, &["--write", "INSERT INTO items VALUES (2)"]), "FOREIGN KEY")
    });
}
