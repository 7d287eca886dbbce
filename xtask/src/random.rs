//! Random choices. The same seed always gives the same accounts, on every machine.

// Included as a file: a dependency on `types` would compile that crate and its libraries once more,
// before any task can start.
#[allow(unreachable_pub)]
#[path = "../../crates/domain/types/src/split_mix.rs"]
mod split_mix;

use split_mix::SplitMix64;

/// A sequence of numbers that depends only on its seed.
pub(crate) struct Random(SplitMix64);

impl Random {
    /// Starts the sequence of this seed.
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    /// A number in `0..bound`. For the small bounds used here, the bias is below one in 2^32.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0.below(bound as u64) as usize
    }

    /// A random element of `items`.
    pub(crate) fn pick<'a, T: ?Sized>(&mut self, items: &[&'a T]) -> &'a T {
        items[self.below(items.len())]
    }

    /// `true` with a probability of `per_mille` in a thousand.
    pub(crate) fn chance(&mut self, per_mille: usize) -> bool {
        self.below(1000) < per_mille
    }
}
