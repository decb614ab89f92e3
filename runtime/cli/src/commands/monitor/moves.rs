//! Formats the shard moves in progress for `shardloom status`.

use indicatif::HumanBytes;
use shardloom_api::calendar::format_span;
use shardloom_api::moves::{Move, MoveProgress, Moves};

use crate::table::{Align, Table};

/// The maximum number of moves listed, so that the output above them stays on the screen.
const ROWS_MAX: usize = 10;

/// Formats the number of moves and their total progress, or returns an empty string if there are none.
pub(crate) fn summary_line(moves: &Moves) -> String {
    match (moves.in_flight, moves.waiting) {
        (0, 0) => String::new(),
        (in_flight, waiting) => {
            let copies = moves.progress.as_ref().map(copies_line).unwrap_or_default();
            format!("moves      {in_flight} in progress, {waiting} waiting\n{copies}")
        }
    }
}

/// Returns an empty string if the moves only change owners.
fn copies_line(progress: &MoveProgress) -> String {
    let MoveProgress { bytes_copied, bytes_left, shards_left, bytes_per_second, seconds_left } = *progress;
    if bytes_copied == 0 && bytes_left == 0 {
        return String::new();
    }
    let (copied, left, rate) =
        (HumanBytes(bytes_copied), HumanBytes(bytes_left), HumanBytes(bytes_per_second));
    let eta = seconds_left.map(|seconds| format!(", ETA {}", format_span(seconds))).unwrap_or_default();
    format!("copying    {copied} done, {left} and {shards_left} shard(s) left, at {rate}/s{eta}\n")
}

/// Formats the first moves as a table, followed by the number omitted. Returns an empty string if there are
/// none.
pub(crate) fn table(moves: &Moves) -> String {
    if moves.list.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&[
        ("MOVING SHARD", Align::Right),
        ("FROM", Align::Left),
        ("TO", Align::Left),
        ("ADDING", Align::Left),
        ("REMOVING", Align::Left),
        ("STATE", Align::Left),
        ("SENT", Align::Right),
        ("ETA", Align::Right),
        ("REASON", Align::Left),
    ]);
    for Move { shard, from, to, gains, loses, state, sent_bytes, whole_bytes, seconds_left, why, .. } in
        moves.list.iter().take(ROWS_MAX)
    {
        table.row([
            shard.to_string(),
            from.clone(),
            to.clone(),
            gains.join(","),
            loses.join(","),
            state.to_string(),
            format_progress(*sent_bytes, *whole_bytes),
            seconds_left.map(|seconds| format!("{seconds:.0} s")).unwrap_or_default(),
            why.clone(),
        ]);
    }
    match moves.list.len().saturating_sub(ROWS_MAX) {
        0 => format!("\n{table}"),
        omitted_count => {
            format!("\n{table}and {omitted_count} more; run `shardloom status --json` for the full list\n")
        }
    }
}

fn format_progress(sent_bytes: u64, whole_bytes: u64) -> String {
    match whole_bytes {
        0 => String::new(),
        _ => format!("{} of {}", HumanBytes(sent_bytes), HumanBytes(whole_bytes)),
    }
}

#[cfg(test)]
mod tests {
    use shardloom_api::moves::MoveState;

    use super::*;

    #[test]
    fn shows_progress_and_eta() {
        let sample = Move {
            shard: 7,
            from: "aa".into(),
            to: "bb".into(),
            gains: vec!["bb".into()],
            state: MoveState::Learning,
            sent_bytes: 64 << 20,
            whole_bytes: 256 << 20,
            seconds_left: Some(5.6),
            ..Move::default()
        };
        let many_moves = Moves { in_flight: 12, list: vec![sample.clone(); 12], ..Moves::default() };
        let table_of_many = table(&many_moves);
        assert!(
            table_of_many.lines().count() == 13 && table_of_many.contains("and 2 more"),
            "{table_of_many}"
        );
        let moves = Moves { in_flight: 1, waiting: 3, list: vec![sample], ..Moves::default() };
        assert_eq!(summary_line(&moves), "moves      1 in progress, 3 waiting\n");
        let table = table(&moves);
        assert!(table.contains("64.00 MiB of 256.00 MiB") && table.contains("6 s"), "{table}");
        assert_eq!(summary_line(&Moves::default()), "");
    }

    #[test]
    fn shows_total_progress() {
        let progress = MoveProgress {
            bytes_copied: 1 << 30,
            bytes_left: 6 << 30,
            shards_left: 21,
            bytes_per_second: 32 << 20,
            seconds_left: Some(192),
        };
        let expected = "copying    1.00 GiB done, 6.00 GiB and 21 shard(s) left, at 32.00 MiB/s, ETA 3 min\n";
        assert_eq!(copies_line(&progress), expected);
        assert_eq!(copies_line(&MoveProgress { shards_left: 3, ..MoveProgress::default() }), "");
    }
}
