//! Snapshot encoding of the control state added since level 9, as sections with a name, a length and bytes.
//!
//! A missing section takes its default value, so a new part of the state needs only one line in each function
//! here.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use shardloom_control::ControlState;
use shardloom_control::admin_operations::OPERATIONS_SINCE;

/// The bytes of each section, by name.
pub(super) type Sections = BTreeMap<String, Vec<u8>>;

/// Encodes the sections of a state.
pub(super) fn encode(control: &ControlState) -> Result<Sections, postcard::Error> {
    let mut sections = Sections::from([
        ("backups".to_owned(), postcard::to_stdvec(&control.backups)?),
        ("partial-restores".to_owned(), postcard::to_stdvec(&control.level_4.restores.partial)?),
        ("token-limits".to_owned(), postcard::to_stdvec(&control.access.limits())?),
    ]);
    if control.level() >= OPERATIONS_SINCE {
        sections.insert("admin-operations".to_owned(), postcard::to_stdvec(&control.admin_operations)?);
    }
    Ok(sections)
}

/// Decodes the sections into a state.
pub(super) fn decode_into(control: &mut ControlState, sections: &Sections) -> Result<(), postcard::Error> {
    control.admin_operations = section(sections, "admin-operations")?;
    control.backups = section(sections, "backups")?;
    Arc::make_mut(&mut control.level_4.restores).partial = section(sections, "partial-restores")?;
    control.access.set_limits(section(sections, "token-limits")?);
    Ok(())
}

fn section<T: DeserializeOwned + Default>(sections: &Sections, name: &str) -> Result<T, postcard::Error> {
    sections.get(name).map_or_else(|| Ok(T::default()), |bytes| postcard::from_bytes(bytes))
}
