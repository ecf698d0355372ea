//! The buffer into which a contender reads stdin.

/// The buffer starts this far into its allocation, as ours does. Some processors read slowly near the start of a page.
const FRONT: usize = 48;

/// Returns a buffer that lasts as long as the process.
pub fn buffer(size: usize) -> &'static mut [u8] {
    &mut vec![0; FRONT + size].leak()[FRONT..]
}
