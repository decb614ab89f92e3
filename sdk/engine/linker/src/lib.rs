//! Turns a snapshot of the engine into a component. `sdk/javascript/bin/engine.js` runs this module in
//! Node.js: it writes an input with `input`, calls a step, and reads the step's output or error message.

mod bindings;
mod glue;
mod layouts;
mod snapshot;

use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow};
use serde::Deserialize;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::{Resolve, SourceMap, UnresolvedPackageGroup};

#[derive(Deserialize)]
struct Request {
    /// The source of a package with one world.
    world: String,
    /// The interfaces that JavaScript imports.
    modules: Vec<String>,
    /// The sources of the other packages, each by file name.
    packages: Vec<BTreeMap<String, String>>,
}

thread_local! {
    static INPUTS: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
    static OUTPUT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static GLUE: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Adds an input for the next step, and returns its address.
#[unsafe(no_mangle)]
extern "C" fn input(length: usize) -> *mut u8 {
    INPUTS.with_borrow_mut(|inputs| inputs.push_mut(vec![0; length]).as_mut_ptr())
}

#[unsafe(no_mangle)]
extern "C" fn output_address() -> *const u8 {
    OUTPUT.with_borrow(|output| output.as_ptr())
}

#[unsafe(no_mangle)]
extern "C" fn output_length() -> usize {
    OUTPUT.with_borrow(Vec::len)
}

/// Takes a [`Request`] as JSON, and returns the world's description for the engine.
#[unsafe(no_mangle)]
extern "C" fn describe() -> bool {
    step(|[request]| {
        let request: Request = serde_json::from_slice(&request)?;
        let main = parse(BTreeMap::from([("component.wit".into(), request.world)]))?;
        let packages = request.packages.into_iter().map(parse).collect::<Result<_>>()?;
        let mut resolve = Resolve::default();
        let package = resolve.push_groups(main, packages)?;
        let world = resolve.select_world(&[package], None)?;

        let (description, glue) = bindings::generate(&resolve, world, &request.modules)?;
        let mut glue = glue.encode();
        let canonical_names = false;
        embed_component_metadata(&mut glue, &resolve, world, StringEncoding::UTF8, canonical_names)?;
        GLUE.set(glue);
        Ok(postcard::to_vec(&description)?)
    })
}

/// Takes the engine's module and its memory, and returns the component for the described world.
#[unsafe(no_mangle)]
extern "C" fn link() -> bool {
    step(|[engine, memory]| {
        let module = snapshot::with_memory(&engine, &memory)?;
        // The node validates the component when it compiles it.
        ComponentEncoder::default()
            .validate(false)
            .module(&module)?
            .adapter(glue::NAME, &GLUE.take())?
            .encode()
    })
}

fn step<const N: usize>(run: impl FnOnce([Vec<u8>; N]) -> Result<Vec<u8>>) -> bool {
    let inputs = INPUTS.take().try_into().ok().context("wrong number of inputs");
    let result = inputs.and_then(run);
    let has_succeeded = result.is_ok();
    OUTPUT.set(result.unwrap_or_else(|error| format!("{error:#}").into_bytes()));
    has_succeeded
}

fn parse(files: BTreeMap<String, String>) -> Result<UnresolvedPackageGroup> {
    let mut sources = SourceMap::new();
    for (name, text) in files {
        sources.push_str(&name, text);
    }
    sources.parse().map_err(|(sources, error)| anyhow!(error.render(&sources)))
}
