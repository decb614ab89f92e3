//! Locates one object in a backup, so that only its shard has to be read.

use anyhow::{Context, anyhow, ensure};
use shardloom_api::calendar::format_utc;
use shardloom_backup::manifest::BackupManifest;
use shardloom_protocol::digest::Digest;

use crate::compiled_function::CompiledLayout;

#[derive(Clone, Copy)]
pub(crate) struct ObjectSelector<'a> {
    pub(crate) workload: &'a str,
    pub(crate) key: &'a str,
    /// The time by which the backup must have finished.
    pub(crate) unix_ms: Option<u64>,
}

impl ObjectSelector<'_> {
    /// Returns `None` if all shards must be searched. Fails if the backup is too new, or lacks the shard.
    pub(super) fn find_shard(
        self,
        manifest: &BackupManifest,
        read_component: impl Fn(Digest) -> anyhow::Result<Option<Vec<u8>>>,
    ) -> anyhow::Result<Option<u32>> {
        if let Some(time) = self.unix_ms {
            let finish = manifest
                .finished_at_unix_ms
                .context("this backup does not record when it finished: omit --at")?;
            ensure!(
                finish <= time,
                "this backup finished at {}, after the requested time",
                format_utc(finish)
            );
        }
        // A salvaged backup may name an outdated shard function.
        let Some(saved) =
            manifest.names().remove(self.workload).filter(|_| manifest.salvage_warnings.is_empty())
        else {
            return Ok(None);
        };
        let layout = saved.layout();
        let components: Option<Vec<Vec<u8>>> =
            layout.components().map(&read_component).collect::<anyhow::Result<_>>()?;
        if components.is_none() {
            return Ok(None);
        }
        let read = |digest| read_component(digest)?.context("the backup does not contain the function");
        let compiled = CompiledLayout::compile(layout, read)?;
        let shard = compiled
            .functions
            .shard_of(layout.pools, &manifest.pools(), self.key)
            .map_err(|error| anyhow!(error))?
            .0;
        ensure!(
            !manifest.missing_shards.contains(&shard),
            "the backup is partial, and lacks the object's shard {shard}"
        );
        Ok(Some(shard))
    }
}
