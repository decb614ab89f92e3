//! A store whose manifest is lost yields its current rows, whatever was merged or deleted before.

use std::collections::BTreeMap;
use std::fs;
use std::time::SystemTime;

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use shardloom_store::state::{RunSummary, SalvagedStore, Scan, StateStore, StoreOptions};
use shardloom_store::{DiskSpace, SpaceWatermarks};

fn summary(key: &[u8], value: &[u8]) -> Option<RunSummary> {
    (key == b"z").then(|| RunSummary { position: value[0].into(), weight: value[1].into() })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 60,
        rng_seed: RngSeed::Fixed(1),
        max_shrink_iters: 50,
        ..ProptestConfig::default()
    })]

    /// All rows have the same weight, which makes wrong sets of runs hardest to tell apart.
    #[test]
    fn runs_are_derived_from_tables(
        flushes in vec(btree_map(0..4_u64, btree_map(0..12_u8, any::<bool>(), 1..6), 1..4), 1..30),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let (source, scratch) = (dir.path().join("source"), dir.path().join("scratch"));
        let space = DiskSpace::open(dir.path(), SpaceWatermarks::default()).unwrap();
        let options = StoreOptions { weigh: |key, _| (key != b"z").into(), ..StoreOptions::default() };
        let store = StateStore::open(&source, &space, options).unwrap();
        let mut model = BTreeMap::<u64, BTreeMap<u8, bool>>::new();
        for (position, flush) in (0..).zip(flushes) {
            let mut transaction = store.begin();
            for (group, changes) in flush {
                let rows = model.entry(group).or_default();
                for (key, exists) in changes {
                    rows.insert(key, exists);
                    transaction.write(group, &[key], exists.then(|| vec![position].into())).unwrap();
                }
                let weight = rows.values().filter(|exists| **exists).count() as u8;
                transaction.write(group, b"z", Some(Bytes::from(vec![position, weight]))).unwrap();
            }
            transaction.commit().unwrap();
            store.compact(SystemTime::now()).unwrap();
        }
        for name in ["manifest", "manifest.copy"] {
            fs::remove_file(source.join(name)).unwrap();
        }
        let salvaged = SalvagedStore::open(&source, &scratch, &space, options, summary).unwrap();
        for group in model.into_keys() {
            let rows = |store: &StateStore| store.scan(group, Scan::ALL).ok();
            prop_assert_eq!(rows(&salvaged.store), rows(&store));
        }
    }
}
