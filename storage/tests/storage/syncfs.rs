//! Power cuts and failed syncs while dirty segments are closed, and checkpoints sync the file system.

use crate::common::{ROOT, Rng, Workload, disk_options, open};
use logd_storage::vfs::{Fault, SimFs};
use logd_storage::{Disk, DiskOptions, DiskTuning};
use std::sync::Arc;

fn run(fs: &SimFs, bypasses_wal: bool) -> Workload {
    let options = DiskOptions {
        open_segments_max: 1,
        ..disk_options()
    };
    let mut tuning = DiskTuning::default();
    tuning.syncfs = true;
    let (mut world, mut rng) = (Workload::default(), Rng(7));
    if let Ok(disk) = Disk::open_tuned(
        Arc::new(fs.clone()),
        ROOT.as_ref(),
        options,
        tuning,
        &|_| {},
    ) && (!bypasses_wal || disk.enable_wal_bypass().is_ok())
    {
        for step in 1..=40 {
            if !world.step(&disk, &mut rng) || (step % 10 == 0 && disk.checkpoint().is_err()) {
                break;
            }
        }
        assert!(!fs.has_failed_a_sync() || disk.space().poisoned.is_some());
    }
    world
}

#[test]
fn no_power_cut_or_failed_sync_loses_an_acknowledged_entry() {
    for fault in [Fault::PowerAfter, Fault::SyncErrorOnce] {
        for bypasses_wal in [false, true] {
            for n in 1.. {
                let fs = SimFs::new(n);
                fs.inject(fault(n));
                let world = run(&fs, bypasses_wal);
                let has_struck = !fs.has_power() || fs.has_failed_a_sync();
                fs.reboot();
                world.check(
                    &open(&fs).unwrap(),
                    &format!("{:?}, {bypasses_wal}", fault(n)),
                );
                if !has_struck {
                    assert!(world.acknowledged() > 20);
                    break;
                }
            }
        }
    }
}
