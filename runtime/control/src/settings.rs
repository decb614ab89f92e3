//! Cluster-wide settings that operators can change at runtime. The values are in the control log, so every
//! node has the same ones.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use shardloom_sharding::map::REPLICAS_MAX;
use shardloom_sharding::protocol::leader::{FLAPS_MAX, FlapRule, RebalancingMode};

use crate::level::FormatLevel;

/// A cluster setting. Variants are encoded by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Setting {
    /// The number of replicas per shard.
    Replicas,
    /// The number of shards that a node copies at a time.
    MovesInFlight,
    /// The rate at which a node sends snapshots, in bytes per second.
    MoveRate,
    /// The time for which an unreachable node remains a replica, in milliseconds.
    ReplicaGrace,
    /// Whether the leader rebalances shards: 1, or 0 while rebalancing is paused.
    Levelling,
    /// The allowed deviation of a node's load from its share, in percent of the share.
    BalanceThreshold,
    /// The time before a rebalanced shard can be rebalanced again, in milliseconds.
    CoolDown,
    /// The number of outages that a node may have within the window before it is quarantined.
    FlapLimit,
    /// The window in which a node's outages are counted, in milliseconds.
    FlapWindow,
}

/// The unit of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingUnit {
    Count,
    BytesPerSecond,
    Milliseconds,
    /// On or off.
    Switch,
    Percent,
}

/// The reason why a setting or its value is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error("unknown setting {name:?}: list settings with `shardloom settings`")]
    Unknown { name: String },
    /// The text cannot be parsed as a value of this setting.
    #[error("invalid value {text:?} for {}: {}", setting.name(), setting.unit().example())]
    Unreadable { setting: Setting, text: String },
    #[error(
        "{} is outside the range {} to {} for {}",
        setting.format_value(*value), setting.format_value(setting.min_value()), setting.format_value(setting.max_value()), setting.name()
    )]
    OutOfRange { setting: Setting, value: u64 },
}

const MINUTE_MS: u64 = 60_000;
const DEFAULT_REPLICAS: u64 = 3;
/// Each shard copy costs the owner reads and the learner writes, on top of their regular load.
const DEFAULT_MOVES_IN_FLIGHT: u64 = 8;
/// A higher value would effectively be no limit.
const MOVES_IN_FLIGHT_MAX: u64 = 4_096;
/// A quarter of a 1 Gbit/s link, and a third of an ordinary disk's write throughput.
const DEFAULT_MOVE_RATE: u64 = 32 << 20;
/// At a lower rate, copying a large shard would never finish.
const MOVE_RATE_MIN: u64 = 64 << 10;
const MOVE_RATE_MAX: u64 = 16 << 30;
/// Restarting a node, or rebooting its machine, must not cause all of its data to move.
const DEFAULT_REPLICA_GRACE_MS: u64 = 10 * MINUTE_MS;
/// Twice the lease duration. Any sooner, it is not known whether the node is unreachable at all.
const REPLICA_GRACE_MIN_MS: u64 = 2_000;
const REPLICA_GRACE_MAX_MS: u64 = 7 * 24 * 60 * MINUTE_MS;
/// A load difference of 10% is not worth the cost of moving shards.
const DEFAULT_BALANCE_THRESHOLD_PERCENT: u64 = 10;
/// Above this, a node could carry twice its share, which is no longer balanced.
const BALANCE_THRESHOLD_MAX_PERCENT: u64 = 100;
/// Ten weigher runs. A load spike within that time moves a shard only once.
const DEFAULT_COOL_DOWN_MS: u64 = 5 * MINUTE_MS;
const COOL_DOWN_MAX_MS: u64 = 24 * 60 * MINUTE_MS;
/// With a shorter window, two outages would have to follow each other faster than a node can start.
const FLAP_WINDOW_MIN_MS: u64 = 10_000;
const FLAP_WINDOW_MAX_MS: u64 = 24 * 60 * MINUTE_MS;

impl Setting {
    /// All settings, in display order.
    pub const ALL: [Setting; 9] = [
        Setting::Replicas,
        Setting::MovesInFlight,
        Setting::MoveRate,
        Setting::ReplicaGrace,
        Setting::Levelling,
        Setting::BalanceThreshold,
        Setting::CoolDown,
        Setting::FlapLimit,
        Setting::FlapWindow,
    ];

    /// Returns the name that operators use.
    pub fn name(self) -> &'static str {
        match self {
            Setting::Replicas => "replicas",
            Setting::MovesInFlight => "moves_in_flight",
            Setting::MoveRate => "move_rate",
            Setting::ReplicaGrace => "replica_grace",
            Setting::Levelling => "levelling",
            Setting::BalanceThreshold => "balance_threshold",
            Setting::CoolDown => "cool_down",
            Setting::FlapLimit => "flap_limit",
            Setting::FlapWindow => "flap_window",
        }
    }

    /// Returns a one-sentence description.
    pub fn description(self) -> &'static str {
        match self {
            Setting::Replicas => "number of nodes that store each shard (all nodes, in a smaller cluster)",
            Setting::MovesInFlight => "number of shards that a node copies at a time",
            Setting::MoveRate => "rate at which a node sends shard copies",
            Setting::ReplicaGrace => "time before an unreachable node's replicas are rebuilt elsewhere",
            Setting::Levelling => "whether shards are rebalanced automatically",
            Setting::BalanceThreshold => {
                "deviation from a node's fair share of load that starts rebalancing, which stops at half \
                 this value"
            }
            Setting::CoolDown => "time before a rebalanced shard can be rebalanced again",
            Setting::FlapLimit => {
                "outages allowed within flap_window before a node is quarantined (0 disables this)"
            }
            Setting::FlapWindow => "period over which a node's outages are counted",
        }
    }

    pub fn unit(self) -> SettingUnit {
        match self {
            Setting::Replicas | Setting::MovesInFlight | Setting::FlapLimit => SettingUnit::Count,
            Setting::MoveRate => SettingUnit::BytesPerSecond,
            Setting::ReplicaGrace | Setting::CoolDown | Setting::FlapWindow => SettingUnit::Milliseconds,
            Setting::Levelling => SettingUnit::Switch,
            Setting::BalanceThreshold => SettingUnit::Percent,
        }
    }

    pub fn default_value(self) -> u64 {
        match self {
            Setting::Replicas => DEFAULT_REPLICAS,
            Setting::MovesInFlight => DEFAULT_MOVES_IN_FLIGHT,
            Setting::MoveRate => DEFAULT_MOVE_RATE,
            Setting::ReplicaGrace => DEFAULT_REPLICA_GRACE_MS,
            Setting::Levelling => 1,
            Setting::BalanceThreshold => DEFAULT_BALANCE_THRESHOLD_PERCENT,
            Setting::CoolDown => DEFAULT_COOL_DOWN_MS,
            Setting::FlapLimit => u64::from(FlapRule::DEFAULT.limit),
            Setting::FlapWindow => FlapRule::DEFAULT.window.as_millis() as u64,
        }
    }

    pub fn min_value(self) -> u64 {
        match self {
            Setting::Replicas | Setting::MovesInFlight => 1,
            Setting::MoveRate => MOVE_RATE_MIN,
            Setting::ReplicaGrace => REPLICA_GRACE_MIN_MS,
            Setting::Levelling | Setting::BalanceThreshold | Setting::CoolDown | Setting::FlapLimit => 0,
            Setting::FlapWindow => FLAP_WINDOW_MIN_MS,
        }
    }

    pub fn max_value(self) -> u64 {
        match self {
            Setting::Replicas => REPLICAS_MAX as u64,
            Setting::MovesInFlight => MOVES_IN_FLIGHT_MAX,
            Setting::MoveRate => MOVE_RATE_MAX,
            Setting::ReplicaGrace => REPLICA_GRACE_MAX_MS,
            Setting::Levelling => 1,
            Setting::BalanceThreshold => BALANCE_THRESHOLD_MAX_PERCENT,
            Setting::CoolDown => COOL_DOWN_MAX_MS,
            // The leader must be able to track one more outage than the limit.
            Setting::FlapLimit => u64::from(FLAPS_MAX) - 1,
            Setting::FlapWindow => FLAP_WINDOW_MAX_MS,
        }
    }

    /// Returns the setting with this name.
    pub fn from_name(name: &str) -> Result<Setting, SettingError> {
        let matching_setting = Setting::ALL.into_iter().find(|setting| setting.name() == name);
        matching_setting.ok_or_else(|| SettingError::Unknown { name: name.to_owned() })
    }

    /// Parses a human-readable value, and checks its range.
    pub fn parse(self, text: &str) -> Result<u64, SettingError> {
        let unreadable = || SettingError::Unreadable { setting: self, text: text.to_owned() };
        let text = text.trim();
        if self.unit() == SettingUnit::Switch {
            return match text {
                "on" => Ok(1),
                "off" => Ok(0),
                _ => Err(unreadable()),
            };
        }
        let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        let (number, suffix) = text.split_at(digits);
        let number: u64 = number.parse().map_err(|_| unreadable())?;
        let factor = self.unit().factor(suffix.trim()).ok_or_else(unreadable)?;
        let value = number.saturating_mul(factor);
        self.check(value)?;
        Ok(value)
    }

    /// Checks that the value is in range.
    pub fn check(self, value: u64) -> Result<(), SettingError> {
        match (self.min_value()..=self.max_value()).contains(&value) {
            true => Ok(()),
            false => Err(SettingError::OutOfRange { setting: self, value }),
        }
    }

    /// Formats a value for humans, in a form that `parse` accepts.
    pub fn format_value(self, value: u64) -> String {
        if self.unit() == SettingUnit::Switch {
            return if value == 0 { "off" } else { "on" }.to_owned();
        }
        let fitting_suffix =
            self.unit().suffixes().iter().find(|(_, factor)| value > 0 && value.is_multiple_of(*factor));
        fitting_suffix
            .map_or_else(|| value.to_string(), |(suffix, factor)| format!("{}{suffix}", value / factor))
    }
}

impl Setting {
    /// Returns the format level that this setting requires.
    pub(crate) fn level(self) -> FormatLevel {
        match self {
            Setting::Replicas
            | Setting::MovesInFlight
            | Setting::MoveRate
            | Setting::ReplicaGrace
            | Setting::Levelling
            | Setting::BalanceThreshold
            | Setting::CoolDown => FormatLevel(1),
            Setting::FlapLimit | Setting::FlapWindow => FormatLevel(2),
        }
    }
}

impl SettingUnit {
    /// Returns the unit's name in the API.
    pub fn name(self) -> &'static str {
        match self {
            SettingUnit::Count => "count",
            SettingUnit::BytesPerSecond => "bytes/s",
            SettingUnit::Milliseconds => "ms",
            SettingUnit::Switch => "switch",
            SettingUnit::Percent => "percent",
        }
    }

    /// Returns the unit's suffixes and their multipliers, largest first.
    fn suffixes(self) -> &'static [(&'static str, u64)] {
        match self {
            SettingUnit::Count | SettingUnit::Switch => &[("", 1)],
            SettingUnit::Percent => &[("%", 1)],
            SettingUnit::BytesPerSecond => {
                &[("GiB/s", 1 << 30), ("MiB/s", 1 << 20), ("KiB/s", 1 << 10), ("B/s", 1)]
            }
            SettingUnit::Milliseconds => &[("h", 60 * MINUTE_MS), ("m", MINUTE_MS), ("s", 1_000), ("ms", 1)],
        }
    }

    /// Returns the multiplier for a suffix. A number without a suffix is in the base unit.
    fn factor(self, suffix: &str) -> Option<u64> {
        let match_suffix = |(known_suffix, factor): &(&str, u64)| {
            let short_suffix = known_suffix.trim_end_matches("/s");
            (suffix == *known_suffix || (self == SettingUnit::BytesPerSecond && suffix == short_suffix))
                .then_some(*factor)
        };
        if suffix.is_empty() { Some(1) } else { self.suffixes().iter().find_map(match_suffix) }
    }

    /// Returns a hint that shows an example value.
    fn example(self) -> &'static str {
        match self {
            SettingUnit::Count => "expected a whole number, such as 3",
            SettingUnit::BytesPerSecond => "expected a rate, such as 32MiB/s",
            SettingUnit::Milliseconds => "expected a duration, such as 90s, 10m or 2h",
            SettingUnit::Switch => "expected on or off",
            SettingUnit::Percent => "expected a percentage, such as 10%",
        }
    }
}

/// The values of all settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The values that were set explicitly.
    set: BTreeMap<Setting, u64>,
}

impl Settings {
    /// Returns the settings of a new cluster.
    pub(crate) fn bootstrap(replicas: u32) -> Settings {
        Settings { set: BTreeMap::from([(Setting::Replicas, u64::from(replicas))]) }
    }

    /// Returns the effective value.
    pub fn value(&self, setting: Setting) -> u64 {
        self.set.get(&setting).copied().unwrap_or_else(|| setting.default_value())
    }

    /// Sets several values atomically. Fails if any of them is out of range.
    pub fn set(&mut self, values: &[(Setting, u64)]) -> Result<(), SettingError> {
        values.iter().try_for_each(|(setting, value)| setting.check(*value))?;
        self.set.extend(values.iter().copied());
        Ok(())
    }

    /// Returns the configured number of replicas per shard.
    pub fn replicas(&self) -> u8 {
        self.value(Setting::Replicas).clamp(1, REPLICAS_MAX as u64) as u8
    }

    /// Returns the number of shards that a node may copy at a time.
    pub fn moves_in_flight(&self) -> usize {
        self.value(Setting::MovesInFlight) as usize
    }

    /// Returns the rate at which a node may send snapshots, in bytes per second.
    pub fn move_rate_bytes(&self) -> u64 {
        self.value(Setting::MoveRate)
    }

    /// Returns the allowed deviation of a node's load from its share, in percent of the share.
    pub fn balance_threshold_percent(&self) -> u32 {
        self.value(Setting::BalanceThreshold).min(BALANCE_THRESHOLD_MAX_PERCENT) as u32
    }

    /// Returns the time before a rebalanced shard can be rebalanced again.
    pub fn cool_down(&self) -> Duration {
        Duration::from_millis(self.value(Setting::CoolDown))
    }

    /// Returns whether the leader rebalances shards automatically.
    pub fn rebalancing(&self) -> RebalancingMode {
        if self.value(Setting::Levelling) == 0 { RebalancingMode::Paused } else { RebalancingMode::On }
    }

    /// Returns the rule that determines how many outages quarantine a node.
    pub fn flap_rule(&self) -> FlapRule {
        let limit = self.value(Setting::FlapLimit).min(u64::from(FLAPS_MAX)) as u32;
        FlapRule { limit, window: Duration::from_millis(self.value(Setting::FlapWindow)) }
    }

    /// Returns the time for which an unreachable node remains a replica, if it was set explicitly.
    pub fn replica_grace(&self) -> Option<Duration> {
        self.set.get(&Setting::ReplicaGrace).copied().map(Duration::from_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_parse_and_format() {
        for (setting, text, value) in [
            (Setting::Replicas, "5", 5),
            (Setting::MovesInFlight, "4", 4),
            (Setting::MoveRate, "32MiB/s", 32 << 20),
            (Setting::MoveRate, "100KiB/s", 100 << 10),
            (Setting::ReplicaGrace, "10m", 600_000),
            (Setting::ReplicaGrace, "90s", 90_000),
            (Setting::ReplicaGrace, "2500ms", 2_500),
            (Setting::Levelling, "off", 0),
            (Setting::Levelling, "on", 1),
            (Setting::BalanceThreshold, "25%", 25),
            (Setting::CoolDown, "5m", 300_000),
            (Setting::CoolDown, "0", 0),
            (Setting::FlapLimit, "0", 0),
            (Setting::FlapWindow, "10m", 600_000),
        ] {
            assert_eq!(setting.parse(text), Ok(value));
            assert_eq!(setting.format_value(value), text);
        }
        assert_eq!(Setting::MoveRate.parse("64 MiB"), Ok(64 << 20));
        assert_eq!(Setting::ReplicaGrace.parse("60000"), Ok(60_000));
        assert_eq!(Setting::ReplicaGrace.format_value(60_000), "1m");
    }

    #[test]
    fn invalid_value_error_shows_valid_form() {
        let error = |setting: Setting, text: &str| setting.parse(text).unwrap_err().to_string();
        assert_eq!(error(Setting::Replicas, "0"), "0 is outside the range 1 to 5 for replicas");
        assert_eq!(
            error(Setting::ReplicaGrace, "1s"),
            "1s is outside the range 2s to 168h for replica_grace"
        );
        let example = "invalid value \"fast\" for move_rate: expected a rate, such as 32MiB/s";
        assert_eq!(error(Setting::MoveRate, "fast"), example);
        assert!(error(Setting::Replicas, "3m").contains("such as 3"));
        assert!(error(Setting::Levelling, "1").contains("on or off"));
        assert!(error(Setting::BalanceThreshold, "101%").contains("0 to 100%"));
        assert!(error(Setting::MoveRate, "99999999999999999999").contains("invalid value"));
        assert!(Setting::from_name("replica").unwrap_err().to_string().contains("shardloom settings"));
    }

    #[test]
    fn set_is_atomic() {
        let mut settings = Settings::bootstrap(3);
        let set_result = settings.set(&[(Setting::Replicas, 5), (Setting::MovesInFlight, 0)]);
        assert_eq!(set_result, Err(SettingError::OutOfRange { setting: Setting::MovesInFlight, value: 0 }));
        assert_eq!(settings.replicas(), 3);
        assert_eq!(settings.set(&[(Setting::Replicas, 5), (Setting::MovesInFlight, 2)]), Ok(()));
        assert_eq!((settings.replicas(), settings.moves_in_flight()), (5, 2));
        assert_eq!(settings.value(Setting::ReplicaGrace), 600_000, "nobody has set it");
    }
}
