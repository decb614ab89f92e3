//! Generates random calls to the `sql` guest, and predicts their results.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::random::Random;

/// The migration that each object needs. A body repeats its row's tag, which names the object and the call. A
/// page of another object or of a rolled-back call is therefore detected wherever it appears.
pub const SCHEMA: &str = "CREATE TABLE items(id INTEGER PRIMARY KEY, rank INTEGER, tag TEXT, body TEXT); \
                          CREATE INDEX by_rank ON items(rank);";

/// Enough rows for trees with interior pages, and few enough that statements often conflict.
const IDS: usize = 60;
const RANKS: usize = 10;
/// The maximum number of steps before a call's ending.
const STEPS_MAX: usize = 8;
/// The maximum number of tags in an ordinary body, and in a body that needs overflow pages.
const REPEATS_MAX: usize = 20;
const LARGE_REPEATS_MAX: usize = 500;

/// The expected committed state of one object.
#[derive(Clone, Debug, Default)]
pub struct ObjectModel {
    items: BTreeMap<usize, Item>,
    /// A key-value row, which commits with the database but is not affected by SQL transactions.
    note: Option<String>,
}

#[derive(Clone, Debug)]
struct Item {
    rank: usize,
    tag: String,
    repeats: usize,
}

/// The way in which a call ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Commit,
    /// The call is a query.
    Query,
    Reject,
    Trap,
    /// The guest replies while an SQL transaction is open, which fails the call.
    OpenTransaction,
}

impl Ending {
    /// Returns a part of the call's error, or `None` if the call succeeds.
    pub fn error_text(self) -> Option<&'static str> {
        match self {
            Ending::Commit | Ending::Query => None,
            Ending::Reject => Some("rejected as requested"),
            Ending::Trap => Some("trapped"),
            Ending::OpenTransaction => Some("SQL transaction"),
        }
    }
}

/// A request, and its expected effects.
pub struct ModelCall {
    steps: Vec<Value>,
    /// The expected result of each step. An object lists only the fields that must match.
    expected: Vec<Value>,
    pub ending: Ending,
    /// The object's state after the call.
    pub after: ObjectModel,
}

impl ObjectModel {
    /// Generates the object's next call. `tag` must be unique among all calls to all objects.
    pub fn random_call(&self, tag: &str, random: &mut Random) -> ModelCall {
        let ending = match random.below(100) {
            0..60 => Ending::Commit,
            60..80 => return self.full_check(),
            80..90 => Ending::Reject,
            90..95 => Ending::Trap,
            _ => Ending::OpenTransaction,
        };
        let mut builder = CallBuilder::new(self, ending);
        for step in 0..=random.below(STEPS_MAX) {
            builder.add_random_step(&format!("{tag}.{step};"), random);
        }
        // An idempotency key only stops late attempts of a call that wrote something.
        builder.add(json!({ "set": "last-call", "value": tag }), Value::Null);
        builder.finish()
    }

    /// Returns a query that checks the integrity and all contents of the database.
    pub fn full_check(&self) -> ModelCall {
        let mut builder = CallBuilder::new(self, Ending::Query);
        builder.add(json!("PRAGMA integrity_check"), json!({ "rows": [["ok"]] }));
        builder.add(json!("SELECT name FROM sqlite_temp_schema"), json!({ "rows": [] }));
        builder.add(json!({ "get": "note" }), json!(self.note));
        builder.select_all();
        builder.finish()
    }
}

impl ModelCall {
    pub fn body(&self) -> String {
        json!(self.steps).to_string()
    }

    /// Compares the body of a successful reply with the expected results.
    pub fn check_reply(&self, body: &[u8]) -> Result<(), String> {
        let results: Vec<Value> = serde_json::from_slice(body).map_err(|error| error.to_string())?;
        if results.len() != self.steps.len() {
            return Err(format!("got {} results for {}", results.len(), self.body()));
        }
        for ((step, expected), result) in self.steps.iter().zip(&self.expected).zip(&results) {
            let is_match = match expected {
                Value::Object(fields) => fields.iter().all(|(name, value)| result.get(name) == Some(value)),
                _ => result == expected,
            };
            if !is_match {
                return Err(format!("{step} returned {result}, expected {expected}, in {}", self.body()));
            }
        }
        Ok(())
    }
}

/// The state that an SQL savepoint restores.
struct Savepoint {
    items: BTreeMap<usize, Item>,
    scratch: Vec<String>,
}

/// Adds steps to a call, and applies them to the model.
struct CallBuilder<'a> {
    before: &'a ObjectModel,
    call: ModelCall,
    /// The rows of a temporary table, which no other call may see.
    scratch: Vec<String>,
    savepoints: Vec<Savepoint>,
}

impl<'a> CallBuilder<'a> {
    fn new(before: &'a ObjectModel, ending: Ending) -> Self {
        let call = ModelCall { steps: Vec::new(), expected: Vec::new(), ending, after: before.clone() };
        Self { before, call, scratch: Vec::new(), savepoints: Vec::new() }
    }

    fn add(&mut self, step: Value, expected: Value) {
        self.call.steps.push(step);
        self.call.expected.push(expected);
    }

    /// Adds statements that must succeed.
    fn execute(&mut self, sql: &str) {
        self.add(json!(sql), json!({}));
    }

    fn add_random_step(&mut self, tag: &str, random: &mut Random) {
        let id = random.below(IDS);
        match random.below(100) {
            0..35 => self.upsert(id, tag, random),
            35..42 => self.insert_pair(id, tag),
            42..50 => self.update(id, id + random.below(10)),
            50..55 => self.delete(id, id + random.below(10)),
            55..63 => self.select_by_rank(random.below(RANKS)),
            63..68 => self.select_all(),
            68..75 => self.open_savepoint(),
            75..83 => self.close_savepoint(random.percent(60)),
            83..89 => {
                self.add(json!({ "get": "note" }), json!(self.call.after.note));
                self.add(json!({ "set": "note", "value": tag }), Value::Null);
                self.call.after.note = Some(tag.to_owned());
            }
            89..92 => self.use_temporary_table(tag),
            92..95 => self.discard(),
            95..97 => self.execute("DROP INDEX IF EXISTS by_rank"),
            97 if self.savepoints.is_empty() => self.execute("VACUUM"),
            _ => self.execute("CREATE INDEX IF NOT EXISTS by_rank ON items(rank)"),
        }
    }

    fn upsert(&mut self, id: usize, tag: &str, random: &mut Random) {
        let repeats_max = if random.percent(10) { LARGE_REPEATS_MAX } else { REPEATS_MAX };
        let (rank, repeats) = (random.below(RANKS), 1 + random.below(repeats_max));
        let sql = "REPLACE INTO items VALUES (?1, ?2, ?3, replace(hex(zeroblob(?4)), '00', ?3))";
        self.add(
            json!({ "sql": sql, "values": [id, rank, tag, repeats] }),
            json!({ "changes": 1, "rowid": id }),
        );
        self.call.after.items.insert(id, Item { rank, tag: tag.to_owned(), repeats });
    }

    /// Inserts two rows in one statement. If the second conflicts, the first must be rolled back.
    fn insert_pair(&mut self, id: usize, tag: &str) {
        let (ids, items) = ([id, id + 1], &mut self.call.after.items);
        let expected = if ids.iter().any(|id| items.contains_key(id)) {
            json!({ "error": "SQLITE_CONSTRAINT_PRIMARYKEY" })
        } else {
            items.extend(ids.map(|id| (id, Item { rank: 0, tag: tag.to_owned(), repeats: 1 })));
            json!({ "changes": 2 })
        };
        let sql = "INSERT INTO items VALUES (?1, 0, ?2, ?2), (?1 + 1, 0, ?2, ?2)";
        self.add(json!({ "sql": sql, "values": [id, tag], "try": true }), expected);
    }

    fn update(&mut self, first: usize, last: usize) {
        let mut changes = 0;
        for (_, item) in self.call.after.items.range_mut(first..=last) {
            item.rank = (item.rank + 1) % RANKS;
            changes += 1;
        }
        let sql = "UPDATE items SET rank = (rank + 1) % ? WHERE id BETWEEN ? AND ?";
        self.add(json!({ "sql": sql, "values": [RANKS, first, last] }), json!({ "changes": changes }));
    }

    fn delete(&mut self, first: usize, last: usize) {
        let changes = self.call.after.items.extract_if(first..=last, |_, _| true).count();
        let sql = "DELETE FROM items WHERE id BETWEEN :first AND :last";
        let step = json!({ "sql": sql, "values": [last, first], "names": ["last", "first"] });
        self.add(step, json!({ "changes": changes }));
    }

    fn select_by_rank(&mut self, rank: usize) {
        let items = self.call.after.items.iter().filter(|(_, item)| item.rank == rank);
        let rows: Vec<Value> = items.map(|(id, item)| json!([id, item.tag])).collect();
        let sql = "SELECT id, tag FROM items WHERE rank = ? ORDER BY id";
        self.add(json!({ "sql": sql, "values": [rank] }), json!({ "rows": rows }));
    }

    fn select_all(&mut self) {
        let row =
            |(id, item): (&usize, &Item)| json!([id, item.rank, item.tag, item.tag.len() * item.repeats, ""]);
        let rows: Vec<Value> = self.call.after.items.iter().map(row).collect();
        let sql = "SELECT id, rank, tag, length(body), replace(body, tag, '') FROM items ORDER BY id";
        self.add(json!(sql), json!({ "rows": rows }));
    }

    fn use_temporary_table(&mut self, tag: &str) {
        self.execute("CREATE TEMP TABLE IF NOT EXISTS scratch(tag)");
        self.add(
            json!({ "sql": "INSERT INTO scratch VALUES (?)", "values": [tag] }),
            json!({ "changes": 1 }),
        );
        self.scratch.push(tag.to_owned());
        let rows: Vec<Value> = self.scratch.iter().map(|tag| json!([tag])).collect();
        self.add(json!("SELECT tag FROM scratch ORDER BY rowid"), json!({ "rows": rows }));
    }

    fn open_savepoint(&mut self) {
        self.execute(if self.savepoints.is_empty() { "BEGIN" } else { "SAVEPOINT nested" });
        self.savepoints
            .push(Savepoint { items: self.call.after.items.clone(), scratch: self.scratch.clone() });
    }

    fn close_savepoint(&mut self, should_roll_back: bool) {
        self.add(json!({ "do": "in-transaction" }), json!(!self.savepoints.is_empty()));
        let Some(savepoint) = self.savepoints.pop() else { return };
        if should_roll_back {
            self.execute(if self.savepoints.is_empty() {
                "ROLLBACK"
            } else {
                "ROLLBACK TO nested; RELEASE nested"
            });
            (self.call.after.items, self.scratch) = (savepoint.items, savepoint.scratch);
        } else {
            self.execute(if self.savepoints.is_empty() { "COMMIT" } else { "RELEASE nested" });
        }
    }

    fn discard(&mut self) {
        self.add(json!({ "do": "discard" }), Value::Null);
        self.call.after = self.before.clone();
        self.scratch.clear();
        self.savepoints.clear();
    }

    fn finish(mut self) -> ModelCall {
        match self.call.ending {
            Ending::Commit | Ending::Query => {
                if !self.savepoints.is_empty() {
                    self.execute("COMMIT");
                }
                return self.call;
            }
            Ending::Reject => self.add(json!({ "do": "reject" }), Value::Null),
            Ending::Trap => self.add(json!({ "do": "trap" }), Value::Null),
            Ending::OpenTransaction => self.execute("SAVEPOINT unfinished; DELETE FROM items"),
        }
        ModelCall { after: self.before.clone(), ..self.call }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_missing_foreign_and_corrupt_rows() {
        let item = Item { rank: 2, tag: "ada;".to_owned(), repeats: 3 };
        let call = ObjectModel { items: [(1, item)].into(), note: None }.full_check();
        let check = |integrity: &str, rows: Value| {
            let reply = json!([{ "rows": [[integrity]] }, { "rows": [] }, null, { "rows": rows }]);
            call.check_reply(reply.to_string().as_bytes())
        };
        assert_eq!(check("ok", json!([[1, 2, "ada;", 12, ""]])), Ok(()));
        assert!(check("page 3 is never used", json!([[1, 2, "ada;", 12, ""]])).is_err());
        for rows in [json!([]), json!([[1, 2, "bob;", 12, ""]]), json!([[1, 2, "ada;", 12, "bob;"]])] {
            assert!(check("ok", rows).is_err());
        }
    }
}
