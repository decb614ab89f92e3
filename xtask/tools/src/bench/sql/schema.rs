//! The benchmark's table and operations, as steps for the `sql` guest.

use serde_json::{Value, json};
use shardloom_harness::random::Random;

const PROJECTS: u64 = 100;
/// The fewest rows that give each project a top 20.
pub(super) const ROWS_MIN: u64 = 20 * PROJECTS;
/// The rows per call while the table is filled, which is within the default limits.
const FILL_ROWS: u64 = 5_000;
/// The number of different requests per client. They touch nearly all pages of the table.
const VARIANTS: usize = 8_192;
const TITLE: &str = "The dashboard shows a stale value after the owner of a shard has changed";

const SCHEMA: &str = "
    CREATE TABLE issues(id INTEGER PRIMARY KEY, project INTEGER, created INTEGER, title TEXT);
    CREATE INDEX newest ON issues(project, created)";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    KeyValueRead,
    PointSelect,
    Top20,
    KeyValueWrite,
    Insert,
}

impl Operation {
    pub(super) fn name(self) -> &'static str {
        match self {
            Operation::KeyValueRead => "key-value read",
            Operation::PointSelect => "point select",
            Operation::Top20 => "indexed top 20",
            Operation::KeyValueWrite => "key-value write",
            Operation::Insert => "insert",
        }
    }

    pub(super) fn is_sql(self) -> bool {
        !matches!(self, Operation::KeyValueRead | Operation::KeyValueWrite)
    }

    /// Returns the guest's method. Reads run as queries.
    pub(super) fn method(self) -> &'static str {
        if matches!(self, Operation::KeyValueWrite | Operation::Insert) { "run" } else { "query" }
    }

    /// Returns the steps that a client cycles through, on uniformly random rows.
    pub(super) fn steps(self, rows: u64, client: usize) -> Vec<Value> {
        let mut random = Random::new(0, client as u64);
        (0..VARIANTS).map(|_| self.step(1 + random.next_u64() % rows)).collect()
    }

    pub(super) fn step(self, id: u64) -> Value {
        let (sql, values) = match self {
            Operation::KeyValueRead => return json!({ "get": format!("issue-{id}") }),
            Operation::KeyValueWrite => return json!({ "set": format!("issue-{id}"), "value": TITLE }),
            Operation::PointSelect => ("SELECT title FROM issues WHERE id = ?", json!([id])),
            Operation::Top20 => (
                "SELECT id, title FROM issues WHERE project = ? ORDER BY created DESC LIMIT 20",
                json!([id % PROJECTS]),
            ),
            Operation::Insert => (
                "INSERT INTO issues(project, created, title) VALUES (?, ?, ?)",
                json!([id % PROJECTS, id, TITLE]),
            ),
        };
        json!({ "sql": sql, "values": values })
    }

    /// Returns whether a step's result shows that it did its work.
    pub(super) fn is_expected(self, result: &Value) -> bool {
        match self {
            Operation::KeyValueRead => result == TITLE,
            Operation::PointSelect => result["rows"] == json!([[TITLE]]),
            Operation::Top20 => result["rows"].as_array().is_some_and(|rows| rows.len() == 20),
            Operation::KeyValueWrite => result.is_null(),
            Operation::Insert => result["changes"].as_u64() > Some(0),
        }
    }
}

/// Returns the scripts that create and fill the table, one for each call.
pub(super) fn setup(rows: u64) -> Vec<String> {
    let fill = |first: u64| {
        let last = rows.min(first + FILL_ROWS - 1);
        format!(
            "WITH RECURSIVE n(i) AS (SELECT {first} UNION ALL SELECT i + 1 FROM n WHERE i < {last})
             INSERT INTO issues SELECT i, i % {PROJECTS}, i * 7919 % {rows}, '{TITLE}' FROM n"
        )
    };
    [SCHEMA.to_owned()].into_iter().chain((1..=rows).step_by(FILL_ROWS as usize).map(fill)).collect()
}
