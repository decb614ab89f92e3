//! Runs an operator's script as one SQL transaction, and loads the dumps of other tools.

use shardloom_objects::transaction::Transaction;

use super::error::{CONSTRAINT_FOREIGNKEY, ERROR};
use super::lexer::{starts_with, statements, terms};
use super::{ResultSet, SqlCall, SqlError, SqlSession, SqlValue, Statement};
use crate::call::CallError;

/// The statements that control transactions, or cannot run in one.
const TRANSACTION_STATEMENTS: [&str; 8] =
    ["begin", "commit", "end", "rollback", "savepoint", "vacuum", "attach", "detach"];
/// The statements that dumps consist of.
const DUMP_STATEMENTS: [&str; 9] = [
    "insert into",
    "create",
    "pragma",
    "begin",
    "commit",
    "rollback",
    "analyze",
    "drop table if exists",
    "delete from sqlite_sequence",
];
const FIND_ORPHAN: &str = r#"SELECT "table", parent FROM pragma_foreign_key_check LIMIT 1"#;

type ScriptResult<T> = Result<Result<T, SqlError>, CallError>;

/// The result of loading a dump.
#[derive(Debug)]
pub struct DumpCheck {
    /// The result of the last statement.
    pub result: ResultSet,
    /// A violated foreign key, unless the dump turns them off.
    pub violation: Option<SqlError>,
}

/// Whether a script has the form in which `sqlite3`, Python's `iterdump` and D1 write a database.
pub fn is_dump(script: &str) -> bool {
    is_one_of(script, &["pragma", "begin"])
        && nonempty_statements(script).all(|statement| is_one_of(statement, &DUMP_STATEMENTS))
}

/// Whether a text starts like a script that creates a database.
pub fn is_sql(text: &str) -> bool {
    is_one_of(text, &DUMP_STATEMENTS) || starts_with(text, "drop")
}

impl SqlSession {
    /// Like [`SqlSession::execute`], but checks deferred foreign keys only after the last statement.
    pub async fn execute_script(
        &mut self,
        transaction: &mut Transaction,
        call: SqlCall<'_>,
        script: &Statement,
    ) -> ScriptResult<ResultSet> {
        if nonempty_statements(&script.text).nth(1).is_none()
            || statements(&script.text).any(|statement| is_one_of(statement, &TRANSACTION_STATEMENTS))
        {
            return self.execute(transaction, call, script).await;
        }
        if let Err(error) = self.execute(transaction, call, &Statement::new("BEGIN")).await? {
            return Ok(Err(error));
        }
        Ok(match self.execute(transaction, call, script).await? {
            Ok(result) => self.execute(transaction, call, &Statement::new("COMMIT")).await?.map(|_| result),
            Err(error) => Err(error),
        })
    }

    /// Loads a dump into an empty database. After an error, the call must not commit.
    pub async fn load_dump(
        &mut self,
        transaction: &mut Transaction,
        call: SqlCall<'_>,
        dump: &str,
    ) -> ScriptResult<DumpCheck> {
        let incomplete = |reason: &str| {
            let message =
                format!("the dump is incomplete: {reason} (line {})", dump.trim_end().lines().count());
            Ok(Err(SqlError::new(ERROR, message)))
        };
        if nonempty_statements(dump).last().is_some_and(|last| starts_with(last, "rollback")) {
            return incomplete("it ends with ROLLBACK, which `sqlite3` writes after an error");
        }
        let script = Statement { text: without_virtual_rows(dump), ..Statement::default() };
        self.database.is_loading_dump = true;
        let result = self.execute_script(transaction, call, &script).await;
        self.database.is_loading_dump = false;
        let result = match result? {
            Ok(result) => result,
            Err(error) => return Ok(Err(error)),
        };
        if self.end_call().is_err() {
            return incomplete("it has a BEGIN without a COMMIT");
        }
        // The new connection also parses the schema, which the dump may have written directly.
        let check = if starts_with(dump, "pragma foreign_keys = off") {
            "SELECT 1 FROM sqlite_schema LIMIT 0"
        } else {
            FIND_ORPHAN
        };
        let violation = match self.execute(transaction, call, &Statement::new(check)).await? {
            Ok(orphans) => match &orphans.rows.concat()[..] {
                [SqlValue::Text(table), SqlValue::Text(parent)] => Some(SqlError::new(
                    CONSTRAINT_FOREIGNKEY,
                    format!("a row of {table} refers to a missing row of {parent}"),
                )),
                _ => None,
            },
            Err(error) if error.message.starts_with("foreign key mismatch") => Some(error),
            Err(error) => return Ok(Err(error)),
        };
        Ok(Ok(DumpCheck { result, violation }))
    }
}

/// Blanks the rows that `iterdump` writes for a virtual table. The dump also has the tables that store them.
fn without_virtual_rows(dump: &str) -> String {
    let mut virtual_tables = Vec::new();
    let mut output = String::with_capacity(dump.len());
    for statement in statements(dump) {
        match terms(statement).nth(2).filter(|_| starts_with(statement, "insert into")) {
            Some(table) if virtual_tables.contains(&table) => {
                output.extend(statement.matches('\n'));
                continue;
            }
            Some("sqlite_master") => {
                virtual_tables.extend(terms(statement).skip_while(|term| *term != "table").nth(2))
            }
            _ => {}
        }
        output.push_str(statement);
    }
    output
}

fn nonempty_statements(script: &str) -> impl Iterator<Item = &str> {
    statements(script).filter(|statement| terms(statement).next().is_some())
}

fn is_one_of(statement: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| starts_with(statement, start))
}
