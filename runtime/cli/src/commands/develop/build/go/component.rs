//! Wraps a WASI 0.1 module as a component.

use anyhow::Context;
use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME as WASI, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER as ADAPTER,
};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

use super::realloc;
use crate::commands::develop::new;

/// Creates a component for `world` from `module`.
pub(super) fn from_module(module: &[u8], world: &str) -> anyhow::Result<Vec<u8>> {
    let mut module = realloc::add(module)?;
    let wit = tempfile::tempdir().context("cannot create a temporary directory for the WIT files")?;
    new::write_wit_files(wit.path())?;
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_dir(wit.path()).context("cannot load the WIT files")?;
    let world = resolve.select_world(&[package], Some(world))?;
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8)?;
    ComponentEncoder::default().module(&module)?.adapter(WASI, ADAPTER)?.validate(true).encode()
}
