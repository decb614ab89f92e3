//! Transport between nodes, and TLS for clients: identities, authentication, and framed, multiplexed QUIC
//! streams.
//!
//! This crate wraps quinn, rustls and rcgen. It must not know what a message means, which nodes are members,
//! or which node leads. It carries opaque bodies between nodes that authenticate with certificates from the
//! same cluster.
//!
//! In reading order:
//! - [`TrafficClass`] and [`PeerOptions`]: the kinds of traffic and their limits;
//! - [`ClusterCa`], [`NodeIdentity`], [`Credentials`], [`JoinToken`] and [`SharedSecret`]: identities;
//! - [`PeerNet`]: requests and [`Tunnel`]s, with a [`PeerHandler`] at the peer and [`TransportError`] for
//!   failures;
//! - [`NodeThreads`]: the threads on which the transport runs;
//! - [`https`]: TLS for incoming clients;
//! - [`outbound`]: TLS to hosts outside the cluster.

mod ca;
mod class;
mod connection;
mod credentials;
mod dedicated_stream;
mod error;
mod frame;
#[doc(hidden)]
pub mod fuzzing;
mod handler;
pub mod https;
mod identity;
mod incoming;
mod link;
mod member;
mod member_probe;
mod name;
mod net;
mod offer;
mod options;
pub mod outbound;
#[cfg(feature = "failpoints")]
mod partitions;
mod peer;
pub mod pem;
mod quic;
mod reader;
mod server_state;
mod shared_secret;
mod socket;
mod stream_server;
mod threads;
mod tls;
mod token;
mod tunnel;
mod turn;
mod udp;

pub use ca::{ClusterCa, IdentityError, NodeCertificates, SigningRequest, pem_fingerprint};
pub use class::TrafficClass;
pub use credentials::Credentials;
pub use error::{Delivery, PeerTarget, TransportError};
pub use handler::{IncomingMessage, PeerHandler};
pub use identity::{NodeIdentity, NodeKey};
pub use member_probe::detect_expected_member;
pub use net::{PeerNet, TrafficStats};
pub use options::{ClassLimits, PeerOptions};
pub use shared_secret::{SECRET_CHARS_MIN, SharedSecret};
pub use threads::NodeThreads;
pub use token::{JoinToken, TokenError};
pub use tunnel::Tunnel;
pub use turn::Phase;
