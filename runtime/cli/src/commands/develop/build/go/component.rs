//! Wraps a WASI 0.1 module as a component.

use std::borrow::Cow;

use anyhow::Context;
use wasi_preview1_component_adapter_provider::WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

use super::realloc;
use crate::commands::develop::build::wasi_stubs;
use crate::commands::develop::new;
use crate::project::ProjectKind;

/// Creates a component for `world` from `module`.
pub(super) fn from_module(module: &[u8], world: &str, kind: ProjectKind) -> anyhow::Result<Vec<u8>> {
    let adapter = match kind {
        ProjectKind::Workload => Cow::Borrowed(WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER),
        ProjectKind::ShardFunction | ProjectKind::PoolFunction | ProjectKind::Weigher => {
            Cow::Owned(wasi_stubs::adapter(module)?)
        }
    };
    let mut module = realloc::add(module)?;
    let wit = tempfile::tempdir().context("cannot create a temporary directory for the WIT files")?;
    new::write_wit_files(wit.path())?;
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_dir(wit.path()).context("cannot load the WIT files")?;
    let world = resolve.select_world(&[package], Some(world))?;
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false)?;
    ComponentEncoder::default()
        .module(&module)?
        .adapter(wasi_stubs::MODULE, &adapter)?
        .validate(true)
        .encode()
}
