//! Random choices from one stream of numbers.

use holdfast_types::SplitMix64;

/// A stream of random choices. Each client has its own, so its choices never depend on the speed of
/// others.
#[derive(Debug, Clone)]
pub(crate) struct Dice(SplitMix64);

impl Dice {
    /// The stream for a seed and a client.
    pub(crate) fn new(seed: u64, whose: u64) -> Self {
        let mut seeds = SplitMix64::new(seed ^ 0x0077_6f72_6b6c_6f61);
        let mixed = seeds.next_u64() ^ whose.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Dice(SplitMix64::new(mixed))
    }

    /// A number below `bound`, which is not 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    /// A number between `least` and `most`, inclusive.
    pub(crate) fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.0.below(most - least + 1)
    }

    /// True with a probability of `often` percent.
    pub(crate) fn percent_chance(&mut self, often: u64) -> bool {
        self.0.below(100) < often
    }

    /// True with this probability.
    pub(crate) fn chance(&mut self, share: f64) -> bool {
        const CHANCE_RESOLUTION: u64 = 1 << 32;
        (self.0.below(CHANCE_RESOLUTION) as f64) < share * CHANCE_RESOLUTION as f64
    }

    /// A random item, or `None` if there are none.
    pub(crate) fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        match from.len() as u64 {
            0 => None,
            len => from.get(self.0.below(len) as usize),
        }
    }

    /// Shuffles the items (Fisher and Yates).
    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.0.below(last as u64 + 1) as usize);
        }
    }

    /// Ten random bytes, for an id.
    pub(crate) fn random_id_bytes(&mut self) -> [u8; 10] {
        let (a, b) = (self.0.next_u64().to_be_bytes(), self.0.next_u64().to_be_bytes());
        let mut bytes = [0; 10];
        bytes[..8].copy_from_slice(&a);
        bytes[8..].copy_from_slice(&b[..2]);
        bytes
    }
}
