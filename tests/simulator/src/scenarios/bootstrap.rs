//! Three machines run one command line with `--expect 2`. They crash while they form a cluster, and later
//! lose their disks.

use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Result, ensure};
use shardloom_harness::machines::Machines;
use shardloom_harness::random::Random;
use shardloom_preload::journal::Journal;
use shardloom_preload::log;

use crate::faults::{disks, sleep_up_to};
use crate::plan::{FaultKind, Plan, name};
use crate::report::FAULT_SOURCE;

const MACHINES: [usize; 3] = [0, 1, 2];
/// A cluster forms within this time.
const FORMATION_TIME: Duration = Duration::from_secs(4);
/// Machines find each other within this time. Two empty ones that have never found the third may form a
/// cluster, because they cannot know better.
const DISCOVERY_TIME: Duration = Duration::from_secs(10);

pub(super) fn run(plan: &Plan, random: &mut Random) -> Result<()> {
    let kind = *random.pick(&[FaultKind::Kill, FaultKind::PowerCut, FaultKind::PowerCut]);
    let mut machines = Machines::new(MACHINES.len(), 2)?;
    MACHINES.into_iter().try_for_each(|index| machines.start(index))?;
    for _ in 0..random.below(4) {
        sleep_up_to(random, FORMATION_TIME);
        let index = *random.pick(&MACHINES);
        crash(kind, &mut machines, index, random)?;
        sleep_up_to(random, FORMATION_TIME);
        machines.start(index)?;
    }
    let cluster = machines.wait_for_cluster(&MACHINES)?;

    let (survivor, end) = (*random.pick(&MACHINES), Instant::now() + plan.duration());
    while Instant::now() < end {
        let victims = Vec::from_iter(MACHINES.into_iter().filter(|_| random.percent(60)));
        let wipes = !victims.contains(&survivor);
        for &index in &victims {
            crash(kind, &mut machines, index, random)?;
            if wipes {
                log(FAULT_SOURCE, &format!("node-{} loses its disk", index + 1));
                let data = machines.nodes[index].data_directory();
                fs::remove_dir_all(&data)?;
                Journal::open(&data)?.write_back()?;
            }
        }
        victims.iter().filter(|index| **index != survivor).try_for_each(|index| machines.start(*index))?;
        thread::sleep(DISCOVERY_TIME);
        for index in MACHINES {
            machines.nodes[index].check_alive()?;
            let is_split = machines.status(index).is_ok_and(|status| status.cluster_id != cluster);
            ensure!(!is_split, "node-{} is in a second cluster", index + 1);
        }
        if !wipes {
            machines.start(survivor)?;
            thread::sleep(FORMATION_TIME);
        }
    }
    Ok(())
}

fn crash(kind: FaultKind, machines: &mut Machines, index: usize, random: &mut Random) -> Result<()> {
    log(FAULT_SOURCE, &format!("{} at node-{}", name(&kind), index + 1));
    let node = &mut machines.nodes[index];
    node.check_alive()?;
    if kind == FaultKind::Kill { node.kill() } else { disks::cut_power(node, random) }
}
