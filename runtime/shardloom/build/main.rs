//! Embeds what changes most often: the commit, and the SDKs. A change to either then rebuilds only this
//! crate.

mod sdk_files;
#[path = "../../cli/src/sdk_files/sets.rs"]
#[allow(unreachable_pub)]
mod sets;
mod version;

fn main() -> std::io::Result<()> {
    version::embed();
    sdk_files::embed()
}
