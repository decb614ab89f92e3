//! Formats the events of a scripted cluster. `scenarios/README.md` explains the notation.

use std::collections::BTreeMap;

use shardloom_sharding::ids::{DiskId, NodeId, Position, Replica, Tail};
use shardloom_sharding::plan::Member;
use shardloom_sharding::protocol::control::Assignment;
use shardloom_sharding::protocol::messages::{AppendResult, Entry, FromLeader, PeerMessage, ToLeader};
use shardloom_sharding::protocol::record::Record;
use shardloom_sharding::protocol::timing::Time;

use super::super::control_log::LeaderDecision;
use super::super::disk::{DiskShard, EntryValue, value};
use super::super::queue::WireMessage;

/// The lines that the test has not taken yet.
#[derive(Default)]
pub(super) struct Transcript {
    text: String,
    start: Time,
    last_line_at: Time,
    /// The last message shown for each sender and receiver, so that resends can be omitted.
    last_messages: BTreeMap<(NodeId, NodeId), String>,
}

impl Transcript {
    pub(super) fn starting_at(start: Time) -> Transcript {
        Transcript { start, last_line_at: start, ..Transcript::default() }
    }

    pub(super) fn take(&mut self) -> String {
        std::mem::take(&mut self.text)
    }

    pub(super) fn contains(&self, text: &str) -> bool {
        self.text.contains(text)
    }

    /// Adds a line, preceded by the time if that has changed.
    pub(super) fn push(&mut self, now: Time, line: String) {
        if std::mem::replace(&mut self.last_line_at, now) != now {
            self.text += &format!("[{} ms]\n", now.since(self.start).as_millis());
        }
        self.text += &line;
        self.text.push('\n');
    }

    pub(super) fn record_message(
        &mut self,
        now: Time,
        from: NodeId,
        to: NodeId,
        message: &WireMessage,
        arrives: bool,
    ) {
        let Some(message) = format_message(message) else { return };
        let line =
            format!("{} -> {} {message}{}", name(from), name(to), if arrives { "" } else { " (lost)" });
        if self.last_messages.insert((from, to), line.clone()).as_ref() != Some(&line) {
            self.push(now, line);
        }
    }

    /// Records that `record` is written to a disk that holds `disk_shard`.
    pub(super) fn record_write(&mut self, now: Time, id: NodeId, disk_shard: &DiskShard, record: &Record) {
        let action = match record {
            Record::Seal { epoch, .. } => format!("seals epoch {epoch}"),
            Record::Append { previous, entries, .. } => {
                let previous_position = previous.position;
                let append_text = format!("appends {}", format_entries(previous_position, entries));
                match disk_shard.read(previous_position, disk_shard.last()).as_slice() {
                    [] => append_text,
                    removed => {
                        format!("removes {} and {append_text}", format_entries(previous_position, removed))
                    }
                }
            }
            Record::Snapshot { base, .. } | Record::Restore { base, .. } => {
                format!("installs the snapshot at {}", format_tail(*base))
            }
            Record::Truncate { base, .. } => format!("compacts its log up to {}", format_tail(*base)),
            Record::Drop { .. } => "deletes its log".to_owned(),
        };
        self.push(now, format!("{} {action}", name(id)));
    }

    /// Records the control log entry at `index`. `old_members` are the members before it.
    pub(super) fn record_control_entry(
        &mut self,
        now: Time,
        index: u64,
        decision: &LeaderDecision,
        old_members: &[Member],
    ) {
        let entry = match decision {
            LeaderDecision::Propose(changes) => join(changes, |change| {
                let (owner, replicas) = (name(change.owner), format_replicas(&change.replicas));
                format!("Propose epoch={index} base={} owner={owner} replicas={replicas}", change.base)
            }),
            LeaderDecision::Commit(term, epoch, _) => format!("Commit epoch={epoch} term={term}"),
            LeaderDecision::Members(members) => {
                let changed_members = members.iter().filter(|member| !old_members.contains(member));
                join(changed_members, |member| {
                    format!("Member {} {:?}", format_replica(&member.replica), member.status)
                })
            }
            LeaderDecision::BoundLeases(_, ms) => format!("LeaseBound {ms} ms"),
            LeaderDecision::Blank => "Blank".to_owned(),
        };
        self.push(now, format!("control log {index}: {entry}"));
    }
}

/// Formats a message, or returns `None` for lease renewals and other routine messages.
fn format_message(message: &WireMessage) -> Option<String> {
    let message = match message {
        WireMessage::Peer(message) => message,
        WireMessage::Snapshot(shard, snapshot) => {
            return Some(format!("Snapshot epoch={} at={}", shard.epoch, format_tail(snapshot.base)));
        }
        WireMessage::Heartbeat(..) | WireMessage::HeartbeatAck(..) => return None,
    };
    Some(match message {
        PeerMessage::ToLeader(message) => format_to_leader(message)?,
        PeerMessage::FromLeader(message) => format_from_leader(message)?,
        PeerMessage::Append(appends) => join(appends, |append| {
            let (epoch, previous) = (append.shard.epoch, format_tail(append.previous));
            let entries = format_entries(append.previous.position, &append.entries);
            format!("Append epoch={epoch} after={previous} {entries} commit={}", append.commit)
        }),
        PeerMessage::Appended { replies, .. } => join(replies, |reply| {
            let outcome = match &reply.outcome {
                AppendResult::Matched(position) => format!("matched={position}"),
                AppendResult::Mismatch(log) => format!("mismatch tail={}", format_tail(log.tail())),
            };
            format!("Appended epoch={} {outcome}", reply.shard.epoch)
        }),
        PeerMessage::Fetch(fetches) => join(fetches, |fetch| {
            format!("Fetch epoch={} tail={}", fetch.shard.epoch, format_tail(fetch.log.tail()))
        }),
        PeerMessage::Fetched(parts) => join(parts, |part| {
            let entries = format_entries(part.previous.position, &part.entries);
            format!("Fetched epoch={} after={} {entries}", part.shard.epoch, format_tail(part.previous))
        }),
    })
}

fn format_to_leader(message: &ToLeader) -> Option<String> {
    Some(match message {
        ToLeader::SealAck { through, tails, .. } => match tails.first() {
            Some((shard, tail)) => format!("SealAck epoch={} tail={}", shard.epoch, format_tail(*tail)),
            None => format!("SealAck epoch={through}"),
        },
        ToLeader::Confirm { shards, .. } => join(shards, |shard| format!("Confirm epoch={}", shard.epoch)),
        ToLeader::CannotServe { lost, stuck, .. } => match stuck.first() {
            Some(shard) => format!("CannotServe epoch={} stuck", shard.epoch),
            None => join(lost, |shard| format!("CannotServe epoch={} lost", shard.epoch)),
        },
        ToLeader::CatchingUp { .. } => "CatchingUp".to_owned(),
        ToLeader::CaughtUp { .. } => "CaughtUp".to_owned(),
        ToLeader::WaitingForCalls { .. } => "WaitingForCalls".to_owned(),
        ToLeader::Held { .. } => "Held".to_owned(),
        ToLeader::Leaving { .. } => "Leaving".to_owned(),
        ToLeader::Renew { .. } | ToLeader::Space { .. } => return None,
    })
}

fn format_from_leader(message: &FromLeader) -> Option<String> {
    Some(match message {
        FromLeader::Recover { shards } => join(shards, |(shard, source)| {
            let source = source.as_ref().map_or_else(|| "none".to_owned(), format_replica);
            format!("Recover epoch={} source={source}", shard.epoch)
        }),
        FromLeader::Learn { shards } => join(shards, |(_, learners)| {
            format!("Learn owner={} replicas={}", name(learners.owner), format_replicas(&learners.replicas))
        }),
        FromLeader::Hold { .. } => "Hold".to_owned(),
        FromLeader::Grant { .. } | FromLeader::GrantWithLength { .. } | FromLeader::SealReply { .. } => {
            return None;
        }
    })
}

pub(super) fn name(id: NodeId) -> String {
    format!("n{}", id.0)
}

pub(super) fn format_assignment(assignment: &Assignment) -> String {
    let (owner, replicas) = (join(assignment.owner, name), format_replicas(&assignment.replicas));
    format!("epoch={} owner={owner} replicas={replicas}", assignment.epoch)
}

pub(super) fn format_log(disk_shard: &DiskShard) -> String {
    let log = format_entries(disk_shard.base.position, &disk_shard.log);
    match disk_shard.base.position {
        Position(0) => format!("log={log}"),
        _ => format!("base={} log={log}", format_tail(disk_shard.base)),
    }
}

/// Formats the values of writes, and omits barriers.
pub(super) fn format_values(values: &[EntryValue]) -> String {
    let letter = |value: &u64| u32::try_from(*value).ok().and_then(char::from_u32).unwrap_or('?');
    join(values.iter().flatten(), |value| letter(value).to_string())
}

fn format_entries(previous: Position, entries: &[Entry]) -> String {
    let entries = join(entries.iter().zip(previous.0 + 1..), |(entry, position)| {
        let body = value(entry).map_or_else(|| "barrier".to_owned(), |value| format_values(&[Some(value)]));
        format!("{position}@{}:{body}", entry.stamp)
    });
    format!("[{entries}]")
}

fn format_tail(tail: Tail) -> String {
    format!("{}@{}", tail.position, tail.stamp)
}

fn format_replica(replica: &Replica) -> String {
    match replica.disk {
        DiskId(1) => name(replica.node),
        DiskId(disk) => format!("{}/disk{disk}", name(replica.node)),
    }
}

fn format_replicas(replicas: &[Replica]) -> String {
    let mut names: Vec<String> = replicas.iter().map(format_replica).collect();
    names.sort();
    format!("[{}]", names.join(" "))
}

fn join<T>(items: impl IntoIterator<Item = T>, format: impl Fn(T) -> String) -> String {
    items.into_iter().map(format).collect::<Vec<_>>().join(" ")
}
