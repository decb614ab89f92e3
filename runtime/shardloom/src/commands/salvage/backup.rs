//! Writes salvaged shards in the format of `shardloom backup`.

use std::io::Write;

use shardloom::cluster::frozen::by_name;
use shardloom_backup::dir::BackupDir;
use shardloom_backup::manifest::ShardEntry;
use shardloom_backup::sent_messages;
use shardloom_cli::progress;
use shardloom_cluster::salvage::SalvagedNode;
use shardloom_cluster::shards::state::salvage::SalvagedShard;
use shardloom_control::Erasures;
use shardloom_node::admin::backup::is_included;
use shardloom_protocol::shard_file::{ShardFileEncoder, ShardFileHeader};
use shardloom_sharding::ids::ShardId;

use super::metadata::Metadata;
use super::placement::Placements;
use super::report::Report;

pub(super) fn write(
    node: &SalvagedNode,
    metadata: &Metadata,
    directory: &BackupDir,
    report: &mut Report,
) -> anyhow::Result<()> {
    let mut manifest = metadata.manifest.clone();
    let mut placements = Placements::new(manifest.shard_count);
    let bar = progress::count("shards saved", manifest.shard_count.into());
    for number in 0..manifest.shard_count {
        let shard = node.states.shard(ShardId(number))?;
        if !shard.condition.has_state() {
            manifest.add_missing_shard(number);
        }
        manifest.shards.push(write_shard(number, &shard, &metadata.erasures, &mut placements, directory)?);
        bar.inc(1);
    }
    bar.finish_and_clear();
    manifest.shards = sent_messages::remove_delivered(directory, &manifest.shards)?;

    let optional =
        manifest.optional_components().into_iter().filter(|digest| metadata.component(digest).is_ok());
    for digest in manifest.required_components().into_iter().chain(optional) {
        let bytes = metadata.component(&digest)?;
        let (file, ()) =
            directory.write(BackupDir::component_file(&digest), |file| Ok(file.write_all(&bytes)?))?;
        manifest.components.push(file);
    }
    placements.complete(&mut manifest, &mut report.warnings);
    manifest.salvage_warnings = report.losses();
    manifest
        .salvage_warnings
        .push("its time is the last modification of the files, and the data may be older".to_owned());
    report.rows = manifest.rows();
    directory.write_manifest(&manifest)
}

fn write_shard(
    number: u32,
    shard: &SalvagedShard<'_>,
    erasures: &Erasures,
    placements: &mut Placements,
    directory: &BackupDir,
) -> anyhow::Result<ShardEntry> {
    let tail = shard.tail();
    let (file, rows) = directory.write(BackupDir::shard_file(number), |file| {
        let mut encoder = ShardFileEncoder::default();
        file.write_all(&encoder.header(&ShardFileHeader { shard: ShardId(number), tail }))?;
        let mut count = 0;
        let mut page = shard.rows_after(None)?;
        while let Some(last_key) = page.last().map(|row| row.key.clone()) {
            let rows =
                Vec::from_iter(page.into_iter().filter_map(|row| by_name(erasures, row)).filter(is_included));
            file.write_all(&encoder.rows(&rows)?)?;
            rows.iter().for_each(|row| placements.observe(number, row));
            count += rows.len() as u64;
            page = shard.rows_after(Some(&last_key))?;
        }
        file.write_all(&encoder.finish())?;
        Ok(count)
    })?;
    Ok(ShardEntry { shard: number, file, rows, stamp: tail.stamp.0, position: tail.position.0, etag: None })
}
