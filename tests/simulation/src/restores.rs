//! Simulates two clients that restore one object at the same time, while it is read, receives messages and
//! changes owners. A reader must see exactly one version, and a message that arrives after a commit must
//! survive the switch. The batches come from [`shardloom_objects::staged_restore`].

use bytes::Bytes;
use shardloom_objects::memory::MemoryState;
use shardloom_objects::messages::{InboxMessage, PENDING};
use shardloom_objects::staged_restore::{
    RequestContext, RestoreMarker, handle_request, handle_timeout, next_step,
};
use shardloom_objects::{StateView, Write, inbox, object};
use shardloom_protocol::objects::{CommitMode, RestoreAction, RestoreRequest};
use shardloom_protocol::shard_file::StateRow;

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;
use crate::shard_log::{ShardLog, append_number, read_list};

/// The number of steps in a run.
const STEPS: usize = 100;
const KEY: &str = "ada";
const CONTEXT: RequestContext<'static> = RequestContext { key: KEY, now: 0, state_bytes: u64::MAX };
/// The number of values in each version of the object. Each is one part.
const VALUES: u32 = 2;
/// The row that has the ID of the last committed restore. The ID is also the content of each value.
const VERSION_ROW: &str = "version";
/// The row that lists the messages that have arrived since that commit.
const ARRIVALS_ROW: &str = "arrivals";

/// A client's progress through its requests.
#[derive(Clone, Copy)]
struct RestoreClient {
    id: u64,
    sent: u32,
}

impl RestoreClient {
    fn action(self) -> RestoreAction {
        match self.sent.checked_sub(1) {
            None => RestoreAction::Begin { ttl_ms: 1 },
            Some(part @ ..VALUES) => {
                let row = StateRow { key: vec![0, part as u8].into(), value: version_bytes(self.id) };
                RestoreAction::Stage { part, rows: vec![row] }
            }
            Some(VALUES) => RestoreAction::Commit { parts: VALUES, mode: CommitMode::Replace },
            Some(_) => RestoreAction::End,
        }
    }
}

/// Runs one seed. Fails if a reader sees a partial object or a message is lost.
pub fn run(rules: RuleSet, seed: u64) -> Result<(), Violation> {
    let (mut random, mut log) = (Random::new(seed), ShardLog::new());
    let mut clients = [1, 2].map(|id| RestoreClient { id, sent: 0 });
    for step in 0..STEPS as u64 {
        let marker = RestoreMarker::read(log.rows(), KEY)?;
        match random.range(0, 19) {
            number @ 0..=8 => {
                let client = &mut clients[usize::from(number < 2)];
                let is_lost = random.permille(200);
                *client = match send(rules, &mut log, *client) {
                    Some(is_complete) if is_lost || !is_complete => *client,
                    Some(_) if client.action() != RestoreAction::End => {
                        // The reply waits at the output gate.
                        log.commit_all();
                        RestoreClient { sent: client.sent + 1, ..*client }
                    }
                    _ => RestoreClient { id: client.id + 2, sent: 0 },
                };
            }
            9..=14 => {
                if let Some(step) = next_step(log.rows(), KEY, CONTEXT.now)? {
                    log.write(step.update.writes);
                }
            }
            15 | 16 if marker.as_ref().is_some_and(|marker| marker.closes_inbox(rules)) => {}
            15 | 16 => log.write(arrival(log.rows(), step)?),
            17 => log.commit_one(),
            18 => log.change_owner(&mut random),
            _ => log.write(handle_timeout(log.rows(), KEY, CONTEXT.now)?),
        }
        if !RestoreMarker::read(log.rows(), KEY)?.is_some_and(|marker| marker.hides_object(rules)) {
            check(log.rows()).map_err(|violation| Violation(format!("step {step}: {}", violation.0)))?;
        }
    }
    Ok(())
}

/// Handles a client's next request. Returns whether it is complete, or `None` if it was rejected.
fn send(rules: RuleSet, log: &mut ShardLog, client: RestoreClient) -> Option<bool> {
    let request = RestoreRequest { id: client.id, action: client.action() };
    let plan = handle_request(rules, log.rows(), CONTEXT, &request).ok()?;
    for mut batch in plan.batches {
        if matches!(request.action, RestoreAction::Commit { .. }) {
            batch.push(Write { key: VERSION_ROW.into(), value: Some(version_bytes(client.id)) });
            batch.push(Write { key: ARRIVALS_ROW.into(), value: None });
        }
        log.write(batch);
    }
    Some(plan.is_complete)
}

fn arrival(rows: &MemoryState, number: u64) -> Result<Vec<Write>, Violation> {
    let (method, headers, body) = (String::new(), Vec::new(), Bytes::new());
    let message = InboxMessage { from: None, method, headers, body, ticket: None, trouble: None };
    let mut writes = inbox::enqueue(rows, vec![(KEY.into(), message)], CONTEXT.now)?.writes;
    writes.push(append_number(rows, ARRIVALS_ROW, number));
    Ok(writes)
}

fn version_bytes(id: u64) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

fn check(rows: &MemoryState) -> Result<(), Violation> {
    let values = rows.0.range(object::prefix(KEY)..object::start_after(KEY)).map(|(_, value)| value.clone());
    let expected =
        rows.get(VERSION_ROW.as_bytes())?.map_or(Vec::new(), |version| vec![version; VALUES as usize]);
    if !values.clone().eq(expected.iter().cloned()) {
        return Err(Violation(format!("a reader sees {:?} instead of {expected:?}", Vec::from_iter(values))));
    }
    let (pending, arrivals) =
        (rows.0.keys().filter(|row| row[0] == PENDING).count(), read_list(rows, ARRIVALS_ROW));
    if pending != arrivals.len() {
        return Err(Violation(format!("{pending} messages are pending, but {arrivals:?} have arrived")));
    }
    Ok(())
}
