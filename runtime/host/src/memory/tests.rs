//! Tests of the accounting and eviction of the guests' memory.

use proptest::prelude::*;

use super::*;

const BYTES_MAX: u64 = 1000;

struct Owner {
    are_stateless: bool,
    idle: Mutex<Vec<(Instant, MemoryReservation)>>,
}

impl IdleInstances for Owner {
    fn are_stateless(&self) -> bool {
        self.are_stateless
    }

    fn list(&self, times: &mut Vec<Instant>) {
        times.extend(self.idle.lock().iter().map(|(time, _)| *time));
    }

    fn drop_until(&self, last: Instant) {
        self.idle.lock().retain(|(time, _)| *time > last);
    }

    fn release_others(&self) -> bool {
        false
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Each step starts an instance, and may then make the oldest running one idle.
    #[test]
    fn only_running_instances_cause_a_refusal(
        steps in prop::collection::vec((any::<bool>(), 1..300_u64, prop::bool::weighted(0.8)), 0..60),
    ) {
        let memory = &*Box::leak(Box::new(GuestMemory::new(BYTES_MAX)));
        let owners = [false, true].map(|are_stateless| Arc::new(Owner { are_stateless, idle: Mutex::default() }));
        memory.owners.lock().extend(owners.iter().map(|owner| Arc::<Owner>::downgrade(owner) as _));
        let start = Instant::now(); let mut running = Vec::<MemoryReservation>::new();
        for (step, (is_stateless, bytes, ends_call)) in steps.into_iter().enumerate() {
            let held = |only_stateless: bool| {
                running.iter().filter(|it| it.is_stateless || !only_stateless).map(|it| it.bytes).sum::<u64>()
            };
            let fits = held(false) + bytes <= BYTES_MAX && (!is_stateless || held(true) + bytes <= BYTES_MAX / 2);
            let newest = |owner: &Owner| owner.idle.lock().last().map(|(time, _)| *time);
            let newest_before = newest(&owners[0]);
            let mut reservation = MemoryReservation { memory, is_stateless, bytes: 0, shared_bytes: 0 };
            prop_assert_eq!(reservation.grow(bytes).is_ok(), fits);
            prop_assert!(newest(&owners[0]).is_none_or(|time| Some(time) == newest_before));
            prop_assert!(memory.used_bytes.load(Ordering::Relaxed) <= BYTES_MAX);
            running.push(reservation);
            if ends_call {
                let idle = (start + Duration::from_secs(step as u64), running.remove(0));
                owners[usize::from(idle.1.is_stateless)].idle.lock().push(idle);
            }
        }
        drop((running, owners));
        let left = [&memory.used_bytes, &memory.stateless_bytes].map(|bytes| bytes.load(Ordering::Relaxed));
        prop_assert_eq!(left, [0, 0]);
    }
}

#[test]
fn initial_memory_counts_once_it_is_written() {
    const INITIAL_BYTES: usize = 400 << 20;
    static MEMORY: GuestMemory = GuestMemory::new(110 << 20);
    let mut reservation =
        MemoryReservation { memory: &MEMORY, is_stateless: false, bytes: 0, shared_bytes: 0 };
    reservation.add_initial(INITIAL_BYTES as u64).unwrap();
    assert_eq!(MEMORY.restore_headroom(false), Eviction::Fits);
    let _written = std::hint::black_box(vec![1_u8; INITIAL_BYTES]);
    assert_eq!(MEMORY.restore_headroom(false), Eviction::Exhausted);
    assert!(reservation.grow(1 << 20).is_err());
}
