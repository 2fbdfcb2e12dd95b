//! Asks the processor to fetch memory into its cache while it does other work.

/// The size of a cache line on most processors, in bytes.
const LINE: usize = 64;
/// The processor fetches the rest of a longer value by itself, once it is being read.
const BYTES_MAX: usize = 1_024;
/// `branches` counts the cache levels from 0.
const SECOND_LEVEL: i32 = 1;

/// Starts to fetch the bytes of `value`, but not what they point to.
#[inline]
pub(crate) fn prefetch<T: ?Sized>(value: &T) {
    let start = std::ptr::from_ref(value).cast::<u8>();
    for offset in (0..size_of_val(value).min(BYTES_MAX)).step_by(LINE) {
        branches::prefetch_read_data::<u8, SECOND_LEVEL>(start.wrapping_add(offset));
    }
}
