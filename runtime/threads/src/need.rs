//! Whether calls need the pool. Pure: it is told what the threads have done.

use std::time::Duration;

use crate::side::Side;

/// Calls leave the single thread when it is busy for this part of the time: beyond that they queue for it.
const FULL: f64 = 0.85;
/// Or when long polls hold it for this part of the time: short calls wait behind them.
const HELD: f64 = 0.05;
/// They come back when all threads together stay below this part of both marks. The rest keeps a steady load from
/// moving to and fro.
const CALM: f64 = 0.8;
/// So many looks in a row must find that: bursts tend to come again.
const CALM_LOOKS: u8 = 5;
/// Up to this size a pool wins little from other programs that want the processors. So there a thread that waits for
/// a processor is not busy. A larger pool would get many times the share of one thread.
const SMALL_POOL: usize = 2;

/// How threads have spent their time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spent {
    /// With tasks to run.
    pub(crate) awake: Duration,
    /// Of that, in polls that took long.
    pub(crate) in_long_polls: Duration,
    /// Waiting for a processor.
    pub(crate) delayed: Duration,
}

/// Decides where calls run.
#[derive(Debug)]
pub(crate) struct Need {
    pool_threads: usize,
    /// Calm looks that are still missing. At none, calls are on the single thread.
    calm_missing: u8,
}

impl Need {
    pub(crate) fn new(pool_threads: usize) -> Need {
        Need { pool_threads, calm_missing: 0 }
    }

    pub(crate) fn side(&self) -> Side {
        if self.calm_missing == 0 { Side::Single } else { Side::Pool }
    }

    /// Takes what the threads in use have spent within the time since the last look.
    pub(crate) fn look(&mut self, spent: Spent, within: Duration) {
        let excused = if self.pool_threads <= SMALL_POOL { spent.delayed } else { Duration::ZERO };
        let part = |time: Duration| time.saturating_sub(excused).div_duration_f64(within);
        let load = f64::max(part(spent.awake) / FULL, part(spent.in_long_polls) / HELD);
        let mark = match self.side() {
            Side::Single => 1.0,
            Side::Pool => CALM,
        };
        self.calm_missing = if load >= mark { CALM_LOOKS } else { self.calm_missing.saturating_sub(1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The side after each look. A look has the percentages of time awake, in long polls, and delayed.
    fn sides(pool_threads: usize, looks: &[[u64; 3]]) -> Vec<Side> {
        let mut need = Need::new(pool_threads);
        let look = |percent: &[u64; 3]| {
            let [awake, in_long_polls, delayed] = percent.map(Duration::from_millis);
            need.look(Spent { awake, in_long_polls, delayed }, Duration::from_millis(100));
            need.side()
        };
        looks.iter().map(look).collect()
    }

    #[test]
    fn calls_leave_a_thread_that_is_full_or_held() {
        assert_eq!(sides(8, &[[80, 4, 0], [90, 0, 0]]), [Side::Single, Side::Pool]);
        assert_eq!(sides(8, &[[10, 6, 0]]), [Side::Pool]);
    }

    #[test]
    fn waiting_for_a_processor_counts_only_where_the_pool_is_large() {
        assert_eq!(sides(2, &[[100, 40, 45]]), [Side::Single]);
        assert_eq!(sides(8, &[[100, 0, 45]]), [Side::Pool]);
    }

    #[test]
    fn a_load_just_below_the_mark_stays_where_it_is() {
        assert_eq!(sides(8, &[[75, 0, 0]; 20]), [Side::Single; 20]);
        let looks = [&[[90, 0, 0]], &[[75, 0, 0]; 19][..]].concat();
        assert_eq!(sides(8, &looks), [Side::Pool; 20]);
    }

    #[test]
    fn calls_come_back_after_enough_calm_looks_in_a_row() {
        let (busy, calm) = ([[300, 0, 0]], [[30, 0, 0]; CALM_LOOKS as usize]);
        let sides = sides(8, &[&busy, &calm[1..], &busy, &calm].concat());
        assert_eq!(sides.iter().position(|side| *side == Side::Single), Some(sides.len() - 1));
    }
}
