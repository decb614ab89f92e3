//! An exponentially weighted moving average of calls and CPU time.

use std::time::Duration;

use shardloom_protocol::load::LoadRates;

/// The time constant of the average: about two thirds of a change show after this long. It is long compared
/// with a burst, which is no reason to move a shard.
pub const LOAD_TIME_CONSTANT: Duration = Duration::from_secs(10);
/// The cost in milliseconds per second below which a meter is idle. One cheap call decays to it in 45 s.
const IDLE_COST_MAX: f64 = 1e-4;

/// An amount of work. It has the fields of a rate, as if all of it happened within one second.
#[derive(Debug, Clone, Copy)]
pub struct Usage(LoadRates);

impl Usage {
    pub fn call(is_write: bool, cpu: Duration) -> Usage {
        let writes = f64::from(u8::from(is_write));
        Usage(LoadRates { reads_per_second: 1.0 - writes, writes_per_second: writes, ..Usage::cpu(cpu).0 })
    }

    /// CPU time that is not a call of its own.
    pub fn cpu(cpu: Duration) -> Usage {
        Usage(LoadRates { cpu_ms_per_second: cpu.as_secs_f64() * 1e3, ..LoadRates::default() })
    }

    pub fn cost(self) -> f64 {
        self.0.cost()
    }
}

/// The time between two samples.
#[derive(Debug, Clone, Copy)]
pub struct SampleWindow {
    seconds: f64,
    /// The weight that earlier samples keep.
    pub decay: f64,
}

impl SampleWindow {
    pub fn new(elapsed: Duration) -> SampleWindow {
        let seconds = elapsed.as_secs_f64().max(1e-3);
        SampleWindow { seconds, decay: (-seconds / LOAD_TIME_CONSTANT.as_secs_f64()).exp() }
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub struct LoadMeter {
    /// The usage since the last sample.
    pending: LoadRates,
    average: LoadRates,
}

impl LoadMeter {
    pub fn record(&mut self, usage: Usage) {
        self.pending = self.pending + usage.0;
    }

    pub fn sample(&mut self, window: SampleWindow) {
        let pending = std::mem::take(&mut self.pending);
        self.average =
            self.average.scaled(window.decay) + pending.scaled((1.0 - window.decay) / window.seconds);
    }

    /// Returns the rates as of the last sample.
    pub fn rates(&self) -> LoadRates {
        self.average
    }

    pub fn is_idle(&self) -> bool {
        self.average.cost() < IDLE_COST_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smoothing_ignores_sample_interval() {
        for interval in [500, 1_000, 5_000].map(Duration::from_millis) {
            let mut meter = LoadMeter::default();
            for _ in 0..LOAD_TIME_CONSTANT.as_millis() / interval.as_millis() {
                (0..interval.as_millis() / 10).for_each(|_| meter.record(Usage::call(false, Duration::ZERO)));
                meter.sample(SampleWindow::new(interval));
            }
            let reads = meter.rates().reads_per_second;
            assert!((62.0..65.0).contains(&reads), "{reads} of 100, sampled every {interval:?}");
        }
    }
}
