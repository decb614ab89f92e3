//! Lists an object's points, and selects one of them.

use shardloom_protocol::history::{Moment, PastState, RestorePoint, RestorePoints};

use super::{Coverage, Head, HistoryBatch, Point};
use crate::erasure::{self, Erasure};
use crate::state::{StateError, StateView};

/// The reason why an earlier state cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    #[error("the object has no data and no history")]
    NoObject,
    #[error("the object's history does not reach back that far")]
    TooOld,
    #[error("that time is in the future")]
    Future,
    #[error("the cluster's clock was set back, so that time is ambiguous: select a point by its number")]
    ClockStep,
    #[error("the object has no restore point {0}")]
    NoPoint(u64),
    #[error("version {0} has not written to the object")]
    NoWrite(u64),
    #[error("the first write of version {0} may be missing: history was off, or its points were dropped")]
    OldVersion(u64),
    #[error("the object was erased, or its history was dropped, while the command was running")]
    Dropped,
    #[error(transparent)]
    State(#[from] StateError),
}

#[derive(Debug)]
pub struct Selection {
    pub state: PastState,
    /// The time at which the object had this state.
    pub unix_ms: u64,
    /// Must be logged before the read. If the state is the current one, it makes the next write start a
    /// point.
    pub batch: HistoryBatch,
}

pub fn list(
    view: &dyn StateView,
    key: &str,
    coverage: &Coverage,
    now: u64,
) -> Result<RestorePoints, StateError> {
    let is_erased = Erasure::new(key).is_in_progress(view)?;
    let head = Head::current(Head::read(view, key)?.as_ref().filter(|_| !is_erased), coverage, 0, now);
    let describe = |(number, Point { interval, version, cause, .. })| RestorePoint {
        number,
        unix_ms: interval.start,
        version,
        cause: cause.name().to_owned(),
    };
    let points = points(view, key, &head)?.into_iter().map(describe).collect();
    Ok(RestorePoints { since_unix_ms: Some(head.floor.since.max(coverage.cutoff(now))), points })
}

/// Whether an object has a point, or whether `version` may have written to it. That includes lost writes.
pub fn has_written(
    view: &dyn StateView,
    key: &str,
    coverage: &Coverage,
    version: Option<u64>,
) -> Result<bool, StateError> {
    let head = Head::current(Head::read(view, key)?.as_ref(), coverage, 0, 0);
    let Some(version) = version else { return Ok(!head.points.is_empty()) };
    let is_lost = (coverage.floor.version + 1..=head.floor.version).contains(&version);
    Ok(is_lost || points(view, key, &head)?.iter().any(|(_, point)| is_by(point, version)))
}

/// Selects a state. `new_id` is a random number, in case the object has no history yet.
pub fn select(
    view: &dyn StateView,
    key: &str,
    coverage: &Coverage,
    moment: Moment,
    now: u64,
    new_id: u64,
) -> Result<Selection, HistoryError> {
    let stored = Head::read(view, key)?;
    if Erasure::new(key).is_in_progress(view)? || stored.is_none() && !erasure::has_live_data(view, key)? {
        return Err(HistoryError::NoObject);
    }
    let mut head = Head::current(stored.as_ref(), coverage, new_id, now);
    let points = points(view, key, &head)?;
    let start_of = |(number, point): &(u64, Point)| (*number, point.interval.start);
    let at = |time: u64| {
        if time > now {
            return Err(HistoryError::Future);
        }
        if time < head.floor.since.max(coverage.cutoff(now)) {
            return Err(HistoryError::TooOld);
        }
        // A point's writes also end when the next point starts.
        let has_ended = |index: usize| {
            let interval = &points[index].1.interval;
            let next_start = points.get(index + 1).map(|(_, next)| next.interval.start);
            interval.end <= time || next_start.is_some_and(|start| (interval.start..=time).contains(&start))
        };
        let ended_count = (0..points.len()).take_while(|index| has_ended(*index)).count();
        let mut undone = points[ended_count..].iter().map(start_of);
        let (number, start) = undone.next().unwrap_or((head.points.end, time));
        if undone.any(|(_, later)| later < start && later + coverage.interval_ms() <= time) {
            return Err(HistoryError::ClockStep);
        }
        Ok((number, start.min(time)))
    };
    let (point, unix_ms) = match moment {
        Moment::UnixMs(time) => at(time)?,
        Moment::AgoMs(age) => at(now.saturating_sub(age))?,
        Moment::Point(wanted) => points
            .iter()
            .find(|(number, _)| *number == wanted)
            .map(start_of)
            .ok_or(HistoryError::NoPoint(wanted))?,
        Moment::BeforeVersion(version) if version <= head.floor.version => {
            return Err(HistoryError::OldVersion(version));
        }
        Moment::BeforeVersion(version) => points
            .iter()
            .find(|(_, point)| is_by(point, version))
            .map(start_of)
            .ok_or(HistoryError::NoWrite(version))?,
    };
    if point == head.points.end {
        head.open = None;
    }
    let batch = HistoryBatch::new(key, stored.as_ref(), Some(&head), Vec::new());
    Ok(Selection { state: PastState { history: head.id, point }, unix_ms, batch })
}

/// Returns the object's head if `state` can still be read.
pub fn check_state(view: &dyn StateView, key: &str, state: PastState) -> Result<Head, HistoryError> {
    // In this order, because an erasure deletes the head before its marker.
    let is_erased = Erasure::new(key).is_in_progress(view)?;
    match Head::read(view, key)?.zip(Coverage::read(view)?) {
        Some((head, coverage))
            if !is_erased
                && head.coverage == coverage.id
                && head.id == state.history
                && head.points.start <= state.point =>
        {
            Ok(head)
        }
        _ => Err(HistoryError::Dropped),
    }
}

fn is_by(point: &Point, version: u64) -> bool {
    point.cause.is_by_version() && point.version == version
}

fn points(view: &dyn StateView, key: &str, head: &Head) -> Result<Vec<(u64, Point)>, StateError> {
    head.points.clone().map(|number| Ok((number, Point::read(view, key, number)?))).collect()
}
