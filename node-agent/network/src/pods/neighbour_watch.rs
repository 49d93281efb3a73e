//! Detects the loss or change of permanent neighbours, and of a tunnel's forwarding entries.
//!
//! It polls, because a pod that scans the node's link can flood the kernel's notifications about neighbours.

use std::collections::BTreeSet;
use std::io;

use super::netlink::{Kernel, PermanentNeighbour};

/// The entries of the last poll.
#[derive(Debug, Default)]
pub(super) struct NeighbourWatch(BTreeSet<PermanentNeighbour>);

impl NeighbourWatch {
    /// True if an existing interface has lost an entry since the last call.
    pub(super) async fn has_lost(&mut self) -> bool {
        let known = std::mem::take(&mut self.0);
        let poll = move || {
            let mut kernel = Kernel::open()?;
            let mut present = kernel.permanent_neighbours(false)?;
            present.extend(kernel.permanent_neighbours(true)?);
            let losers: BTreeSet<u32> = known.difference(&present).map(|(interface, ..)| *interface).collect();
            let has_lost = !losers.is_empty() && kernel.interfaces()?.iter().any(|found| losers.contains(&found.index));
            io::Result::Ok((present, has_lost))
        };
        // The periodic check reads the same tables, and reports failures.
        let Ok(Ok((present, has_lost))) = trireme_task::spawn_blocking(poll).await else {
            return false;
        };
        self.0 = present;
        has_lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::Lab;

    #[test]
    fn only_losses_of_existing_interfaces_count() {
        let Some(lab) = Lab::new() else { return };
        let (runtime, mut watch) = (lab.runtime(), NeighbourWatch::default());
        lab.node
            .command("ip link add tunnel0 index 99 type vxlan id 1 dstport 8472");
        lab.node.run(|| {
            let mut kernel = Kernel::open().unwrap();
            kernel
                .add_forwarding(99, [2, 0, 0, 0, 0, 3], [10, 77, 0, 2].into())
                .unwrap();
        });
        for (command, expected) in [
            ("ip neighbour add 10.9.0.1 dev pod0 lladdr 02:00:00:00:00:01", false),
            ("ip neighbour add 10.9.0.2 dev pod1 lladdr 02:00:00:00:00:02", false),
            ("ip neighbour del 10.9.0.1 dev pod0", true),
            ("ip link del pod1", false),
            ("bridge fdb replace 02:00:00:00:00:03 dev tunnel0 dst 10.77.0.3", true),
        ] {
            lab.node.command(command);
            let poll = runtime.spawn(trireme_task::boxed(async move { (watch.has_lost().await, watch) }));
            let (has_lost, after) = runtime.block_on(poll).unwrap();
            assert_eq!(has_lost, expected, "{command}");
            watch = after;
        }
    }
}
