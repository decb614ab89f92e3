//! Faults of the network between nodes.

use shardloom_harness::random::Random;
use shardloom_preload::world;
use shardloom_preload::world::MILLISECOND;

use crate::plan::FaultKind;

/// The longest hold. It exceeds both a call's timeout and a connection's idle timeout.
const HOLD_MS_MAX: usize = 6_000;

/// Breaks links of the first of `nodes`, and describes them. The others must be in random order.
pub(crate) fn inject(kind: FaultKind, nodes: &[usize], random: &mut Random) -> String {
    let (near, far) = match kind {
        FaultKind::Partition => nodes.split_at(1 + random.below(nodes.len() / 2)),
        FaultKind::Cut | FaultKind::OneWayCut => (&nodes[..1], &nodes[1..2]),
        _ => (&nodes[..1], &nodes[1..2 + random.below(nodes.len() - 1)]),
    };
    let arrow = match kind {
        FaultKind::Partition | FaultKind::Cut => "<->",
        FaultKind::OneWayCut => random.pick(&["->", "<-"]),
        _ => random.pick(&["->", "<-", "<->"]),
    };
    let one_in = *random.pick(&[2, 5, 20]);
    let (jitter_ms, hold_ms) = (*random.pick(&[10, 200, 2_000]), random.below(HOLD_MS_MAX) as u64);
    let mut pairs = Vec::new();
    for (near, far) in near.iter().flat_map(|near| far.iter().map(|far| (*near, *far))) {
        pairs.extend(arrow.ends_with('>').then_some((near, far)));
        pairs.extend(arrow.starts_with('<').then_some((far, near)));
    }
    for link in pairs.into_iter().map(|(from, to)| &world().links[from][to]) {
        match kind {
            FaultKind::Loss => link.loss_one_in.set(one_in),
            FaultKind::Duplication => link.duplicate_one_in.set(one_in),
            FaultKind::Jitter => link.jitter.set(jitter_ms * MILLISECOND),
            FaultKind::Hold => link.held_until.set(world().now.get() + hold_ms * MILLISECOND),
            _ => link.is_cut.set(true),
        }
    }
    let strength = match kind {
        FaultKind::Loss | FaultKind::Duplication => format!(", one in {one_in}"),
        FaultKind::Jitter => format!(", up to {jitter_ms} ms"),
        FaultKind::Hold => format!(", for {hold_ms} ms"),
        _ => String::new(),
    };
    let numbers = |nodes: &[usize]| Vec::from_iter(nodes.iter().map(|node| node + 1));
    format!("{:?} {arrow} {:?}{strength}", numbers(near), numbers(far))
}

/// Repairs all links. Held packets still arrive late, after newer ones.
pub(crate) fn heal() {
    for link in world().links.iter().flatten() {
        link.is_cut.take();
        for setting in [&link.loss_one_in, &link.duplicate_one_in, &link.jitter, &link.held_until] {
            setting.take();
        }
    }
}
