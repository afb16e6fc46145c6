//! Limits open connections, in total and per source address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use registry_bug::bug;

/// A limit on open connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// Connections from all addresses.
    Total,
    /// Connections from one address.
    PerAddress,
}

/// The connection slots of one listener, shared by all clones.
#[derive(Debug, Clone)]
pub struct ConnectionSlots {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    total: usize,
    per_address: usize,
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

impl ConnectionSlots {
    /// Creates the slots, all free.
    pub fn new(total: usize, per_address: usize) -> Self {
        Self { shared: Arc::new(Shared { total, per_address, taken: Mutex::default() }) }
    }

    /// Takes a slot, unless a limit is reached.
    pub fn take(&self, address: IpAddr) -> Option<ConnectionSlot> {
        self.try_take(address).ok()
    }

    /// Takes a slot.
    ///
    /// # Errors
    /// The limit that is reached.
    pub fn try_take(&self, address: IpAddr) -> Result<ConnectionSlot, Limit> {
        let mut taken = self.shared.taken.lock();
        if taken.total >= self.shared.total {
            return Err(Limit::Total);
        }
        let count = taken.by_address.entry(address).or_default();
        if *count >= self.shared.per_address && !bug("one-address-takes-all-seats") {
            return Err(Limit::PerAddress);
        }
        *count += 1;
        taken.total += 1;
        Ok(ConnectionSlot { shared: self.shared.clone(), address })
    }
}

/// One open connection. Dropping it frees the slot.
#[derive(Debug)]
pub struct ConnectionSlot {
    shared: Arc<Shared>,
    address: IpAddr,
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut taken = self.shared.taken.lock();
        taken.total -= 1;
        if let Some(count) = taken.by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                taken.by_address.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_take_all_slots() {
        let slots = ConnectionSlots::new(10, 4);
        let greedy = IpAddr::from([10, 0, 0, 1]);
        let mut taken: Vec<_> = std::iter::from_fn(|| slots.take(greedy)).collect();
        assert_eq!(taken.len(), 4);
        assert!(slots.take(IpAddr::from([10, 0, 0, 2])).is_some());
        taken.pop();
        assert!(slots.take(greedy).is_some());
    }

    #[test]
    fn total_limit_covers_all_addresses() {
        let slots = ConnectionSlots::new(10, 4);
        let addresses = (0_u32..).map(|number| IpAddr::from(number.to_be_bytes()));
        let taken: Vec<_> = addresses.map_while(|address| slots.take(address)).collect();
        assert_eq!(taken.len(), 10);
    }
}
