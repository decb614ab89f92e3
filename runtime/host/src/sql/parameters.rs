//! A statement's text and values, and how the values are matched to its parameters.

use super::error::RANGE;
use super::{SqlError, SqlValue};

/// The characters that start a named parameter.
const PREFIXES: [char; 3] = [':', '@', '$'];

/// The arguments of `execute` in `wit/sql.wit`.
#[derive(Debug, Clone, Default)]
pub struct Statement {
    pub text: String,
    pub values: Vec<SqlValue>,
    /// The name of each value, or an empty list to bind by position.
    pub names: Vec<String>,
}

impl Statement {
    /// Creates a statement without values.
    pub fn new(text: impl Into<String>) -> Statement {
        Statement { text: text.into(), ..Statement::default() }
    }

    pub(super) fn check_parameter_count(&self, count: usize) -> Result<(), SqlError> {
        let (values, names) = (self.values.len(), self.names.len());
        let message = match names {
            0 if count != values => {
                format!("wrong number of values: the statement takes {count}, but got {values}")
            }
            1.. if names != values => format!("the numbers of names ({names}) and values ({values}) differ"),
            _ => return Ok(()),
        };
        Err(SqlError::new(RANGE, message))
    }

    /// Returns the index of the value for the parameter with this index and name.
    pub(super) fn find_value(&self, index: usize, name: &str) -> Result<usize, SqlError> {
        let position = if self.names.is_empty() {
            // SQLite numbers `$2` by its first occurrence, but its author means the second value.
            let number = name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok());
            number.map_or(Some(index), |number| number.checked_sub(1))
        } else {
            let bare_name = name.strip_prefix(PREFIXES);
            self.names.iter().position(|given| given == name || Some(given.as_str()) == bare_name)
        };
        position.filter(|position| *position < self.values.len()).ok_or_else(|| {
            let name = if name.is_empty() { format!("?{}", index + 1) } else { name.to_owned() };
            SqlError::new(RANGE, format!("no value was given for the parameter {name}"))
        })
    }
}
