//! Components, addressed by the SHA-256 digest of their bytes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Deployer, Reader};

use crate::endpoint::EndpointScope::{Cluster, Shared};
use crate::endpoint::{Content, Endpoint, Verb};

const WASM: Content = Content::Bytes("application/wasm");

/// Uploads a component.
pub const UPLOAD: Endpoint<UploadQuery, (), Uploaded> =
    Endpoint::new(Verb::Put, "/v1/components/{sha256}", Deployer, Shared, "Upload a component by its digest")
        .with_request_content(WASM)
        .creates();
/// Downloads a component.
pub const DOWNLOAD: Endpoint =
    Endpoint::new(Verb::Get, "/v1/components/{sha256}", Reader, Cluster, "Download a component")
        .with_response_content(WASM);

/// Upload options.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UploadQuery {
    /// Accept a component with imports that the runtime does not provide. It runs until it calls one of them.
    pub allow_missing_imports: bool,
}

/// An uploaded component.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Uploaded {
    /// The component's SHA-256 digest.
    pub sha256: String,
    /// The component's size, in bytes.
    pub bytes: usize,
    /// The component's WIT world, determined from its exports.
    pub world: String,
}
