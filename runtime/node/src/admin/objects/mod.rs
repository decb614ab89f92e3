//! An operator's view of single objects: their location, size, timers, SQL, migrations and history.

pub mod history;
pub mod location;
pub mod migration_check;
pub mod migrations;
pub mod sizes;
pub mod sql;
pub mod timers;
