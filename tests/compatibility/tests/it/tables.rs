//! Reads released table files without a node, whose log could hide lost rows. The engine uses internal
//! interfaces of `lsm-tree`, so an update of that crate may change the format without notice.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use shardloom_compatibility::{ROW_PREFIX, TABLES, table_rows};
use shardloom_store::state::Scan;

use crate::migration::open_state;
use crate::recorded;
use crate::recorded_cluster::RecordedCluster;

#[test]
fn released_files_contain_every_row() -> Result<()> {
    for recording in recorded(TABLES)? {
        let cluster = RecordedCluster::unpack(&recording)?;
        let store = open_state(&cluster.nodes[0].data_directory())?;
        let mut scrub = store.scrub();
        let mut table_count = 0;
        while scrub.verify_next()?.is_some() {
            table_count += 1;
        }
        ensure!(table_count > 1, "the recording has {table_count} tables");

        let mut rows = BTreeMap::new();
        for group in store.groups() {
            for (key, value) in store.scan(group, Scan::ALL)? {
                // Unlike a scan, a lookup uses the Bloom filters.
                ensure!(store.get(group, &key)?.as_ref() == Some(&value), "the lookup of {key:?} differs");
                let key = String::from_utf8_lossy(&key);
                if let Some(start) = key.find(ROW_PREFIX) {
                    rows.insert(key[start..].to_owned(), String::from_utf8(value.to_vec())?);
                }
            }
        }
        let expected = table_rows();
        let difference = expected.keys().chain(rows.keys()).find(|key| expected.get(*key) != rows.get(*key));
        ensure!(difference.is_none(), "{} differs in row {difference:?}", recording.display());
        ensure!(store.stats().damaged_tables == 0, "a table was reported as damaged");
    }
    Ok(())
}
