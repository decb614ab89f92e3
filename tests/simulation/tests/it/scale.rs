//! With 50 nodes and 10,000 shards, the cores process the initial shard map cheaply.

use std::collections::VecDeque;
use std::time::Instant;

use shardloom_sharding::ids::{Boot, DiskId, Epoch, NodeId, Replica, Term};
use shardloom_sharding::plan::{Member, MemberStatus, PlanSettings, Zone};
use shardloom_sharding::protocol::control::ShardControl;
use shardloom_sharding::protocol::leader::{LeaderCommand, LeaderCore, LeaderEvent, LeaderSettings};
use shardloom_sharding::protocol::messages::{Entry, EntryBody, PeerMessage};
use shardloom_sharding::protocol::node::{ChangedShards, NodeCommand, NodeCore, NodeEvent};
use shardloom_sharding::protocol::timing::{Time, Timing};

const NODES: u64 = 50;
const SHARDS: u32 = 10_000;
const NOW: Time = Time(1_000_000_000);

struct Cluster {
    control: ShardControl,
    index: u64,
    nodes: Vec<NodeCore>,
    leader: LeaderCore,
    network: VecDeque<(NodeId, NodeId, PeerMessage)>,
    served: u32,
    messages: u64,
}

impl Cluster {
    fn node_step(&mut self, id: NodeId, event: NodeEvent) {
        let mut commands = Vec::new();
        let node = &mut self.nodes[id.0 as usize - 1];
        node.step(NOW, &self.control, event, &mut commands);
        for command in commands {
            match command {
                NodeCommand::Write { seq, .. } => self.node_step(id, NodeEvent::Durable { upto: seq }),
                NodeCommand::Send { to, message } => self.network.push_back((id, to, message)),
                NodeCommand::SendAppends { to, ranges } => {
                    let entry = |stamp| vec![Entry { stamp, body: EntryBody::Barrier }];
                    let with_barrier = |range: shardloom_sharding::protocol::node::AppendRange| {
                        let stamp = range.shard.epoch;
                        range.with_entries(entry(stamp))
                    };
                    let appends = ranges.into_iter().map(with_barrier).collect();
                    self.network.push_back((id, to, PeerMessage::Append(appends)));
                }
                NodeCommand::Serving { .. } => self.served += 1,
                _ => {}
            }
        }
    }

    fn leader_step(&mut self, event: LeaderEvent) {
        let mut commands = Vec::new();
        self.leader.step(NOW, &self.control, event, &mut commands);
        for command in commands {
            let index = self.index + 1;
            let (changed_shards, write_id) = match command {
                LeaderCommand::Propose { write_id, changes } => {
                    (self.control.apply_propose(index, &changes), write_id)
                }
                LeaderCommand::Commit { write_id, epoch, term, shards } => {
                    (self.control.apply_commit(Term(1), term, epoch, &shards), write_id)
                }
                LeaderCommand::Send { to, message } => {
                    self.network.push_back((NodeId(1), to, PeerMessage::FromLeader(message)));
                    continue;
                }
                LeaderCommand::Alarm(_)
                | LeaderCommand::SetLeaseBound { .. }
                | LeaderCommand::Quarantine { .. } => continue,
            };
            self.index = index;
            let changed_shards = ChangedShards::Shards(changed_shards);
            let newest_proposal = self.control.newest_proposal();
            self.leader_step(LeaderEvent::Applied { changed: changed_shards.clone() });
            for id in 1..=NODES {
                self.node_step(
                    NodeId(id),
                    NodeEvent::Applied { changed: changed_shards.clone(), newest_proposal },
                );
            }
            self.leader_step(LeaderEvent::Written { write_id });
        }
    }

    fn run(&mut self) {
        while let Some((from, to, message)) = self.network.pop_front() {
            self.messages += 1;
            match message {
                PeerMessage::ToLeader(message) => self.leader_step(LeaderEvent::Message { from, message }),
                message => self.node_step(to, NodeEvent::Message { from, message }),
            }
        }
    }
}

#[test]
fn large_initial_map_is_served() {
    let replica = |id| Replica { node: NodeId(id), disk: DiskId(id) };
    let node = |id| NodeCore::new(replica(id), Boot(1), Timing::DEFAULT, SHARDS, Vec::new());
    let plan = PlanSettings { replicas: 3, threshold_percent: 10, moves_max: None };
    let settings = LeaderSettings { timing: Timing::DEFAULT, plan, moves_in_flight: 256 };
    let mut cluster = Cluster {
        control: ShardControl::new(SHARDS),
        index: 0,
        nodes: (1..=NODES).map(node).collect(),
        leader: LeaderCore::new(settings),
        network: VecDeque::new(),
        served: 0,
        messages: 0,
    };
    for id in 1..=NODES {
        cluster.node_step(NodeId(id), NodeEvent::Leader(Some((NodeId(1), Term(1)))));
    }
    let start = Instant::now();
    let member = |id| Member {
        replica: replica(id),
        capacity: 1,
        zone: Zone(id as u32 % 5),
        status: MemberStatus::Live,
    };
    cluster.leader_step(LeaderEvent::Members((1..=NODES).map(member).collect()));
    cluster.leader_step(LeaderEvent::Elected { term: Term(1), at: NOW });
    cluster.run();
    println!(
        "{} shards are served after {:?} of one core, {} messages and {} control entries; a shard takes {} bytes",
        cluster.served,
        start.elapsed(),
        cluster.messages,
        cluster.index,
        size_of::<shardloom_sharding::protocol::shard::ShardCore>()
    );
    assert_eq!(cluster.served, SHARDS);
    let served_counts = cluster.nodes.iter().map(|node| {
        cluster.control.committed().shards().filter(|shard| node.serving(*shard).is_some()).count()
    });
    assert_eq!(served_counts.sum::<usize>(), SHARDS as usize);
    assert_eq!(cluster.control.newest_proposal(), Epoch(1));
}
