//! Randomness for jitter and load balancing.
//!
//! Simulations run all nodes and clients on one thread and must be reproducible. The seed is thread-local
//! because openraft requests a generator without identifying the node.

use std::cell::RefCell;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

thread_local! {
    static SEEDED: RefCell<Option<StdRng>> = const { RefCell::new(None) };
}

/// Makes [`choices`] deterministic on this thread. Intended for simulations.
pub fn seed_choices(seed: u64) {
    SEEDED.with(|source| *source.borrow_mut() = Some(StdRng::seed_from_u64(seed)));
}

/// Returns a new random number generator.
pub fn choices() -> StdRng {
    SEEDED.with(|source| match source.borrow_mut().as_mut() {
        Some(seeded) => StdRng::seed_from_u64(seeded.next_u64()),
        None => StdRng::seed_from_u64(rand::rng().next_u64()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_determines_all_later_choices() {
        let draw = |seed| {
            seed_choices(seed);
            [choices().next_u64(), choices().next_u64()]
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
        assert_ne!(draw(1)[0], draw(1)[1], "successive generators differ");
    }
}
