//! Restores one object of a backup, in the place of what it keeps at present.

use anyhow::{Context, ensure};
use shardloom_api::objects::{Mended, ObjectQuery, REPLACE, REPLACED_BYTES_MAX};
use shardloom_objects::extract::Extract;
use shardloom_protocol::shard_file::{StateRow, encode_rows};

use super::client::{Client, Outgoing, SLOW};
use super::restore_steps::Checked;

/// The values and timers that an object has in a backup.
///
/// # Errors
/// It has none.
pub(super) fn find(backup: &Checked, workload: &str, key: &str) -> anyhow::Result<Vec<StateRow>> {
    let shards = backup.manifest.shards.iter().zip(&backup.contents);
    for (entry, _) in shards.filter(|(_, contents)| contents.names.contains(workload)) {
        let mut extract = Extract::of(key);
        let read = |extract: &mut Extract<'_>| {
            backup.directory.rows(entry, |row| match row.split_key()? {
                (name, key) if name == workload => Ok(extract.see(key, row.value.clone())?),
                _ => Ok(()),
            })
        };
        read(&mut extract)?;
        if extract.lacks_parts() {
            read(&mut extract)?;
        }
        let rows = extract.into_rows()?;
        if !rows.is_empty() {
            return Ok(rows.into_iter().map(|(key, value)| StateRow { key, value }).collect());
        }
    }
    anyhow::bail!("the backup has no object {key:?} of {workload}; nothing was changed")
}

/// Has the object keep these rows, and no others.
///
/// # Errors
/// They are too many, or the cluster does not take them.
pub(super) fn replace(
    client: &Client,
    (workload, key): (&str, &str),
    rows: &[StateRow],
) -> anyhow::Result<()> {
    let body = encode_rows(rows)?;
    ensure!(
        body.len() <= REPLACED_BYTES_MAX,
        "{key:?} has {} bytes, and one object is restored with {REPLACED_BYTES_MAX} at most: restore its workload into another \
         cluster, and copy from there",
        body.len()
    );
    let outgoing = Outgoing::of(&REPLACE, workload, &ObjectQuery { key: key.to_owned() }).body(&body);
    let outgoing = outgoing.header("content-type", REPLACE.takes.media_type()).deadline(SLOW);
    client.answer::<Mended>(outgoing).map(drop).with_context(|| format!("{key:?} of {workload}"))
}
