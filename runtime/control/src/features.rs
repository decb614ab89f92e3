//! The format level that introduced each feature. A node uses a feature only once the cluster's active level
//! is at least this high, because older builds may still be members until then.

use crate::level::FormatLevel;

/// The control log records state deletions.
pub const DELETION: FormatLevel = FormatLevel(3);

/// Operators' membership changes are checked when their entry is applied.
pub const MEMBER_CHECKS: FormatLevel = FormatLevel(4);
/// The control log supports restores.
pub const RESTORE: FormatLevel = FormatLevel(4);

/// Writes and changes of key placement detect each other.
pub const MOVE_KEYS: FormatLevel = FormatLevel(5);
/// The control log records which members are reachable.
pub const REACHABILITY: FormatLevel = FormatLevel(5);

/// Workloads can set timers.
pub const TIMERS: FormatLevel = FormatLevel(6);

/// Workloads can send messages.
pub const MESSAGES: FormatLevel = FormatLevel(7);

/// The later of two operator decisions about a node wins.
pub const CONDITIONAL_MEMBERSHIP_CHANGES: FormatLevel = FormatLevel(8);
/// Workloads can have secrets.
pub const SECRETS: FormatLevel = FormatLevel(8);
/// All nodes forward streamed calls.
pub const STREAM_FORWARDING: FormatLevel = FormatLevel(8);

/// A lease is valid only once its node has applied the latest access change. Older builds would wait forever
/// for a proposal at the index of such an entry.
pub const ACCESS_IN_LEASES: FormatLevel = FormatLevel(9);
/// The control log distinguishes concurrent backups.
pub const BACKUP_IDS: FormatLevel = FormatLevel(9);
/// Timers can have a first due time and a time zone.
pub const CALENDAR: FormatLevel = FormatLevel(9);
/// Owners can change a timer on the condition that it is dead-lettered.
pub const DEAD_LETTER_CONDITION: FormatLevel = FormatLevel(9);
/// Nodes report their state usage to each other.
pub const FULLEST_SHARDS: FormatLevel = FormatLevel(9);
/// All nodes use the bulk class for calls whose replies may be large.
pub const LARGE_REPLIES: FormatLevel = FormatLevel(9);
/// The shard's owner receives the client's credentials and authorizes the call. Below this level, the
/// receiving node authorizes the call and the owner trusts that decision.
pub const OWNER_AUTH: FormatLevel = FormatLevel(9);
/// Individual workloads can be restored alongside existing ones.
pub const PARTIAL: FormatLevel = FormatLevel(9);
/// Nodes relay calls for each other.
pub const RELAYS: FormatLevel = FormatLevel(9);
/// A pause applies to a workload's state, whether or not the workload is deployed.
pub const STATES_PAUSE: FormatLevel = FormatLevel(9);
/// A drained member stays empty, regardless of earlier plans.
pub const STAYS_DRAINED: FormatLevel = FormatLevel(9);
/// Nodes report stuck messages to each other.
pub const STUCK_REPORTS: FormatLevel = FormatLevel(9);
/// All nodes enforce a token's workload restrictions and expiry.
pub const TOKEN_LIMITS: FormatLevel = FormatLevel(9);
/// All nodes support trailers in streamed calls.
pub const TRAILERS: FormatLevel = FormatLevel(9);

/// An owner distinguishes an aborted call from one that did not start.
pub const ABORTED_REPLIES: FormatLevel = FormatLevel(10);
/// A node can fetch a snapshot from a peer. Older builds treat an unknown Raft request as a sign that they
/// are outdated, and stop.
pub const FETCH: FormatLevel = FormatLevel(10);
/// A deploy can replace the shard function of a workload that has objects.
pub const FUNCTION_LOCKS: FormatLevel = FormatLevel(10);
/// Snapshots can exceed 64 MiB. Older builds stop on such a snapshot.
pub const LARGE_SNAPSHOTS: FormatLevel = FormatLevel(10);
/// Forwarded calls carry a start limit.
pub const LIMITS: FormatLevel = FormatLevel(10);
/// Nodes report load by workload and by key, and a weigher can have a configuration.
pub const LOAD_REPORTS: FormatLevel = FormatLevel(10);
/// Nodes report the workloads that they cannot run, and the control log records that as a reason for a move.
pub const MISSING_COMPONENTS: FormatLevel = FormatLevel(10);
/// The leader reports the total progress of its moves to other nodes.
pub const MOVE_PROGRESS: FormatLevel = FormatLevel(10);
/// Nodes report the shards whose state is damaged on their disks.
pub const DAMAGED_SHARDS: FormatLevel = FormatLevel(10);
/// Nodes notify each other of erased keys, with `PeerRequest::ForgetObjects`.
pub const NOTICES: FormatLevel = FormatLevel(10);
/// The control state has the table of admin operations.
pub const OPERATIONS: FormatLevel = FormatLevel(10);
/// A node requests current call counts before it rejects a call because of other nodes' reports.
pub const RECHECK: FormatLevel = FormatLevel(10);
/// Owners list an object's rows in descending order.
pub const REVERSE_ROWS: FormatLevel = FormatLevel(10);
/// Owners run an operator's SQL statements, and export databases.
pub const SQL_COMMANDS: FormatLevel = FormatLevel(10);
/// The control log rejects a hostname that another workload uses.
pub const UNIQUE_HOSTS: FormatLevel = FormatLevel(10);
/// Shard handlers can be asynchronous and send HTTP requests, and all nodes have the imports that came with
/// them.
pub const WAITING_HANDLERS: FormatLevel = FormatLevel(10);
/// Feeds carry the frames of WebSockets with hooks.
pub const SOCKET_HOOKS: FormatLevel = FormatLevel(10);

/// Operators can fence writes.
pub const FENCES: FormatLevel = FormatLevel(11);
/// Owners tag the contents of their shards, and the control log records when a backup was stored.
pub const BACKUP_COMMITS: FormatLevel = FormatLevel(11);
/// A renewal that arrives after its backup has ended does not start another operation.
pub const LATE_BACKUP_RENEWALS: FormatLevel = FormatLevel(11);

/// Only its sender can read the status of a message.
pub const BOUND_MESSAGE_IDS: FormatLevel = FormatLevel(11);
/// Nodes serve each other's admin API requests over the peer link.
pub const API_TUNNELS: FormatLevel = FormatLevel(11);
/// Owners run an admin's calls without authenticating a caller.
pub const ADMIN_CALLS: FormatLevel = FormatLevel(11);
/// Owners delay planned changes for long calls.
pub const MOVE_WAITS: FormatLevel = FormatLevel(11);
/// Handlers can import `ephemeral-frames` and `text`.
pub const FRAME_AND_TEXT_IMPORTS: FormatLevel = FormatLevel(11);
/// Owners record and read history, measure objects, and run an operator's migrations.
pub const OBJECT_COMMANDS: FormatLevel = FormatLevel(11);
/// A call can change more SQL pages than one log entry holds.
pub const PAGE_PATCHES: FormatLevel = FormatLevel(11);
/// Nodes relay calls with streamed bodies.
pub const TUNNEL_RELAYS: FormatLevel = FormatLevel(11);
/// Nodes run gateways, and owners accept their calls.
pub const GATEWAYS: FormatLevel = FormatLevel(11);
