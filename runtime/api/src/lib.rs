//! Typed definitions of the admin API: its endpoints, requests and responses.
//!
//! The server responds with these types, the CLI and the tests parse them, and `/v1/openapi.json` is
//! generated from them, so each field is named in one place.
//!
//! To add an operation, declare an [`Endpoint`] with its query, body and response types in the module for its
//! topic. Then add its handler to the server's route table.
//!
//! Responses are parsed leniently. A field that an older node omits gets its default, and an enum value that
//! only a newer node knows becomes `Unknown`. Fields may be added at any time, but never renamed or removed.
//!
//! - [`endpoint`]: endpoint definitions, shared by the server and its clients.
//! - [`openapi`]: the OpenAPI description.
//! - [`code`], [`problem`]: errors.
//! - [`credentials`]: the user's saved tokens, which both the server and the CLI write.
//! - [`entry_time`]: timestamps of Raft log entries; [`calendar`]: formatting of wall-clock times.
//! - [`string_enum`]: string-valued enums; [`text`]: decoding and escaping of untrusted text.
//! - [`manifest`]: the body of a deploy; [`spec_fields`]: the workload spec as stored in deploys and backups.
//! - By topic: [`access`], [`applications`], [`audit`], [`backup`], [`calls`], [`certificates`],
//!   [`components`], [`events`], [`health`], [`load`], [`logs`], [`messages`], [`moves`], [`nodes`],
//!   [`operations`], [`location`], [`plan`], [`pools`], [`repair`], [`restore`], [`secrets`], [`settings`],
//!   [`shards`], [`sql`], [`status`], [`timers`], [`tolerance`], [`traffic`], [`weigher`], [`why`],
//!   [`workflows`],
//!   [`workloads`].

pub mod access;
pub mod applications;
pub mod audit;
pub mod backup;
pub mod calendar;
pub mod calls;
pub mod certificates;
pub mod code;
pub mod components;
pub mod credentials;
pub mod endpoint;
pub mod entry_time;
pub mod events;
pub mod fences;
pub mod health;
pub mod history;
pub mod load;
pub mod location;
pub mod logs;
pub mod manifest;
pub mod messages;
pub mod migrations;
pub mod moves;
pub mod nodes;
pub mod objects;
pub mod openapi;
pub mod operations;
pub mod plan;
pub mod pools;
pub mod problem;
pub mod repair;
pub mod restore;
pub mod secrets;
pub mod settings;
pub mod shards;
pub mod spec_fields;
pub mod sql;
pub mod status;
pub mod string_enum;
pub mod text;
pub mod timers;
pub mod tolerance;
pub mod traffic;
pub mod weigher;
pub mod why;
pub mod workflows;
pub mod workloads;

pub use code::Code;
pub use endpoint::{Endpoint, EndpointScope, Operation, Verb};
pub use problem::Problem;
