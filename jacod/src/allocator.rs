//! Chooses the allocator, and has it give freed memory back to the system (docs/adr/0007).

use std::convert::Infallible;
use std::time::Duration;

use jaco_task::{LoopSpec, Supervisor, TaskContext, Wake};

use crate::stop_order::FREED_MEMORY;

/// Commits and proxied requests are many small allocations, freed on other threads than made on.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A busy daemon takes the same pages again, so it must not lose them often.
const TICK: Duration = Duration::from_secs(10);

#[allow(unsafe_code)] // The crate `mimalloc` has no wrapper for it.
unsafe extern "C" {
    /// Any thread may call it at any time.
    safe fn mi_collect(force: bool);
}

/// mimalloc gives free pages back only while it frees further ones. So an idle daemon would keep those of its last work.
pub(crate) fn spawn(supervisor: &Supervisor) {
    supervisor.spawn_loop(LoopSpec::new(FREED_MEMORY, TICK), Wake::new(), |_: TaskContext| async {
        mi_collect(true);
        Ok::<(), Infallible>(())
    });
}
