//! The HTTP contract: each operation of `shardloom-api` with its handler.
//!
//! - [`routes`] lists them all; the [`table`] sets a guard ([`auth`]) before each, and [`asked`] reads requests by the types of their operation.
//! - Each request of a client passes the [`entrance`] first.
//! - Calls of workloads: [`calls`]; requests of components of wasi:http: [`web`], with [`web_key`] and `web_stream`; [`headers`] and `trailers` of both, and what `grpc` says besides.
//! - [`questions`], and who is `following` after one: by a `feed`, or by a `socket` after its `upgrade`; `takeover` gives them their connections.
//! - What there is: [`state`], [`why`], [`logs`], [`events`], [`audit`], [`certificates`], [`traffic`], [`place`]; [`neighbours`] asks other nodes.
//! - `refusals` are what a node answers in a workload's place: whose pages may read them, and where `login` has who issues the tokens.
//! - [`page`] has the files of the web page, which shows it, at the address of `admin`.
//! - What changes it: [`components`], [`workloads`], [`secrets`], [`timers`], [`nodes`], [`access`], [`settings`], [`weigher`], [`plans`], [`repair`].
//! - What workloads keep, out and in: [`backup`], [`restore`].
//! - Sockets: `serve`, [`connection`]; `versions` tells HTTP/2 from HTTP/1.1, `waiting` ends those that stand still, `paced` has readers of HTTP/2 get no more than they take, and `plain_words` answers what is not HTTP. `early`
//!   answers before the node takes part.

pub mod access;
mod access_log;
mod admin;
pub mod asked;
pub mod audit;
pub mod auth;
pub mod backup;
pub mod calls;
pub mod certificates;
pub mod components;
pub mod connection;
mod cross_origin;
pub(super) mod early;
pub mod entrance;
pub mod events;
mod feed;
mod following;
mod forwarded;
mod grpc;
pub mod headers;
mod hosts;
pub(super) mod listener;
mod login;
pub mod logs;
pub mod messages;
pub mod neighbours;
pub mod nodes;
mod paced;
pub mod page;
pub mod place;
mod plain_words;
pub mod plans;
pub mod questions;
mod refusals;
pub mod repair;
pub mod restore;
pub mod routes;
pub mod secrets;
mod serve;
pub mod settings;
mod socket;
pub mod state;
mod strict;
pub mod table;
mod takeover;
pub mod timers;
pub mod traffic;
mod trailers;
mod unread;
mod upgrade;
mod versions;
mod waiting;
pub mod web;
pub mod web_key;
mod web_session;
mod web_stream;
pub mod weigher;
pub mod why;
pub mod workloads;
