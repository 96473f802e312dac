//! Selects the memory allocator, and makes it return freed memory to the system (docs/adr/0007).

use std::alloc::{GlobalAlloc, Layout, System};
use std::convert::Infallible;
#[cfg(target_env = "gnu")]
use std::ffi::c_int;
use std::time::Duration;

use jaco_task::{LoopSpec, Supervisor, TaskContext, Wake};
use mimalloc::MiMalloc;

use crate::stop_order::FREED_MEMORY;

#[global_allocator]
static ALLOCATOR: BySize = BySize;

/// mimalloc keeps larger blocks in 4 MiB pages, one per size class and thread. A few short-lived buffers would soon
/// touch all of them.
const MAX_SMALL_BYTES: usize = 80 << 10;

/// Allocates small blocks from mimalloc, and large blocks from the system allocator. Commits and proxied requests
/// allocate many small blocks, and free them on other threads.
struct BySize;

fn is_small(bytes: usize) -> bool {
    bytes <= MAX_SMALL_BYTES
}

// SAFETY: a block is freed and resized with the size that it was allocated with, so it always returns to the allocator
// that it came from.
#[allow(unsafe_code)] // The trait is unsafe. Each call forwards its caller's guarantees.
unsafe impl GlobalAlloc for BySize {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { if is_small(layout.size()) { MiMalloc.alloc(layout) } else { System.alloc(layout) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { if is_small(layout.size()) { MiMalloc.alloc_zeroed(layout) } else { System.alloc_zeroed(layout) } }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { if is_small(layout.size()) { MiMalloc.dealloc(block, layout) } else { System.dealloc(block, layout) } }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        match (is_small(layout.size()), is_small(new_size)) {
            (true, true) => unsafe { MiMalloc.realloc(block, layout, new_size) },
            (false, false) => unsafe { System.realloc(block, layout, new_size) },
            (true, false) | (false, true) => unsafe {
                let moved = self.alloc(Layout::from_size_align_unchecked(new_size, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, layout.size().min(new_size));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}

/// A busy daemon reuses the same pages, so they must not be released too often.
const TRIM_INTERVAL: Duration = Duration::from_secs(10);

#[allow(unsafe_code)] // They have no safe wrappers. `mallopt` is called before any threads start; any thread may call the others.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
    #[cfg(target_env = "gnu")]
    safe fn malloc_trim(kept_bytes: usize) -> c_int;
    #[cfg(target_env = "gnu")]
    safe fn mallopt(option: c_int, value: c_int) -> c_int;
}

/// Limits the free memory that glibc retains. By default, it keeps twice the largest block seen per thread, which
/// `malloc_trim` does not release.
pub(crate) fn limit_retained_memory() {
    #[cfg(target_env = "gnu")]
    {
        const M_TRIM_THRESHOLD: c_int = -1;
        const M_MMAP_THRESHOLD: c_int = -3;
        mallopt(M_TRIM_THRESHOLD, 2 << 20);
        mallopt(M_MMAP_THRESHOLD, 2 << 20);
    }
}

/// Releases free pages periodically. Both allocators release pages only while freeing others, so an idle daemon would
/// keep the memory from its last work.
pub(crate) fn spawn(supervisor: &Supervisor) {
    supervisor.spawn_loop(LoopSpec::new(FREED_MEMORY, TRIM_INTERVAL), Wake::new(), |_: TaskContext| async {
        mi_collect(true);
        #[cfg(target_env = "gnu")]
        malloc_trim(0);
        Ok::<(), Infallible>(())
    });
}

#[cfg(test)]
mod tests {
    use super::MAX_SMALL_BYTES;

    #[test]
    fn a_block_keeps_its_bytes_when_it_changes_its_allocator() {
        let pattern = Vec::from_iter((0..MAX_SMALL_BYTES).map(|at| (at % 251) as u8));
        let mut block = pattern.clone();
        for additional in [1, 1 << 20, 0, 1 << 20] {
            block.shrink_to_fit();
            block.reserve_exact(additional);
            assert!(block == pattern, "{additional}");
        }
    }
}
