//! Snapshot encoding of the control state that format levels above 1 added.
//!
//! Levels 2 to 8 append fields by position, and are frozen. Later additions are sections with a name, a
//! length and bytes. A missing section takes its default value, so a new part of the state needs only one
//! line each in [`encode_sections`] and [`decode_sections`].

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use shardloom_control::level::{FormatLevel, LASTING_RULES, STAGED_RESTORES};
use shardloom_control::{ControlState, legacy};
use shardloom_protocol::envelope::{DecodeError, EncodeError};
use shardloom_protocol::layout::PoolLayout;
use shardloom_sharding::pools::Pools;

use crate::formats::encoded_bytes;

/// The first level with named sections.
const SECTIONS_LEVEL: FormatLevel = FormatLevel(9);

/// The bytes of each section, by name.
type Sections = BTreeMap<String, Vec<u8>>;

/// Generates the encoder, the decoder and the size function from one list of fields.
macro_rules! positional_fields {
    ($($level:literal: $($field:ident),+;)+) => {
        /// Appends the additions of all levels up to the state's level.
        pub(super) fn encode(control: &ControlState, body: &mut Vec<u8>) -> Result<(), EncodeError> {
            $(if control.level() >= FormatLevel($level) {
                $(postcard::to_extend(&control.$field, body)?;)+
            })+
            if control.level() >= SECTIONS_LEVEL {
                postcard::to_extend(&encode_sections(control)?, body)?;
            }
            Ok(())
        }

        /// Decodes the additions of all levels up to the snapshot's level.
        pub(super) fn decode_into(
            control: &mut ControlState,
            level: FormatLevel,
            mut rest: &[u8],
        ) -> Result<(), DecodeError> {
            control.pools = Arc::new(Pools::new(control.founding.shard_count));
            $(if level >= FormatLevel($level) {
                $((control.$field, rest) = postcard::take_from_bytes(rest)?;)+
            })+
            if level >= SECTIONS_LEVEL {
                decode_sections(control, &postcard::from_bytes(rest)?)?;
            }
            Ok(())
        }

        /// Returns the encoded size of the additions, including those above the state's level.
        pub(super) fn size_bytes(control: &ControlState) -> u64 {
            let sections = encode_sections(control).unwrap_or_default();
            encoded_bytes(&sections) $($(+ encoded_bytes(&control.$field))+)+
        }
    };
}

positional_fields! {
    2: level, certificates, exclusions;
    3: erasures, keys_left_by;
    4: restores, leases, joined;
    5: unreachable, movable, objects_left;
    6: paused;
    7: messages_retained_until;
    8: decided, secrets;
}

fn encode_sections(control: &ControlState) -> Result<Sections, EncodeError> {
    let mut sections = Sections::from([
        ("backups".to_owned(), postcard::to_vec(&control.backups)?),
        ("partial-restores".to_owned(), postcard::to_vec(&control.restores.partial)?),
        ("token-limits".to_owned(), postcard::to_vec(&control.access.limits())?),
    ]);
    if control.level() >= legacy::OPERATIONS {
        sections.insert("admin-operations".to_owned(), postcard::to_vec(&control.admin_operations)?);
    }
    if !control.function_locks.is_empty() {
        sections.insert("function-locks".to_owned(), postcard::to_vec(&control.function_locks)?);
    }
    if !control.weigher_config.is_empty() {
        sections.insert("weigher-config".to_owned(), postcard::to_vec(&control.weigher_config)?);
    }
    if control.level() >= legacy::FENCES {
        sections.insert("fences".to_owned(), postcard::to_vec(&control.fences)?);
        sections.insert("last-backup".to_owned(), postcard::to_vec(&control.last_backup_unix_ms)?);
    }
    if control.level() >= LASTING_RULES {
        sections.insert("rules-left".to_owned(), postcard::to_vec(&control.rules_left)?);
    }
    if !control.applications.is_empty() {
        sections.insert("applications".to_owned(), postcard::to_vec(&control.applications)?);
    }
    if control.level() >= STAGED_RESTORES {
        sections.insert("staged-restores".to_owned(), postcard::to_vec(&control.restores.staging)?);
    }
    if !control.pools.is_initial() {
        sections.insert("pools".to_owned(), postcard::to_vec(&control.pools)?);
    }
    if !control.pools_left.is_empty() {
        sections.insert("pools-left".to_owned(), postcard::to_vec(&control.pools_left)?);
    }
    let locks = control.function_locks.iter().filter(|(_, lock)| !lock.pools.is_default());
    let locked_pools = BTreeMap::from_iter(locks.map(|(name, lock)| (name, &lock.pools)));
    if !locked_pools.is_empty() {
        sections.insert("locked-pools".to_owned(), postcard::to_vec(&locked_pools)?);
    }
    if control.last_reshard_step > 0 {
        let reshards = (control.last_reshard_step, &control.erasures.relocated);
        sections.insert("reshards".to_owned(), postcard::to_vec(&reshards)?);
    }
    Ok(sections)
}

fn decode_sections(control: &mut ControlState, sections: &Sections) -> Result<(), DecodeError> {
    control.admin_operations = section(sections, "admin-operations")?;
    control.applications = section(sections, "applications")?;
    control.backups = section(sections, "backups")?;
    control.fences = section(sections, "fences")?;
    control.last_backup_unix_ms = section(sections, "last-backup")?;
    control.function_locks = section(sections, "function-locks")?;
    control.weigher_config = section(sections, "weigher-config")?;
    Arc::make_mut(&mut control.restores).partial = section(sections, "partial-restores")?;
    Arc::make_mut(&mut control.restores).staging = section(sections, "staged-restores")?;
    control.rules_left = section(sections, "rules-left")?;
    if sections.contains_key("pools") {
        control.pools = section(sections, "pools")?;
    }
    control.pools_left = section(sections, "pools-left")?;
    for (name, pools) in section::<BTreeMap<String, PoolLayout>>(sections, "locked-pools")? {
        control.function_locks.entry(name).and_modify(|lock| lock.pools = pools);
    }
    (control.last_reshard_step, control.erasures.relocated) = section(sections, "reshards")?;
    control.access.set_limits(section(sections, "token-limits")?);
    Ok(())
}

fn section<T: DeserializeOwned + Default>(sections: &Sections, name: &str) -> Result<T, DecodeError> {
    sections.get(name).map_or_else(|| Ok(T::default()), |bytes| postcard::from_bytes(bytes))
}
