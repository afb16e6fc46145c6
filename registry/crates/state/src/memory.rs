//! Estimates the memory that a state occupies. [`State::apply`] never makes a decision from it.

use smol_str::SmolStr;

use crate::extension::Extension;
use crate::instance::InstanceRecord;
use crate::state::State;

/// An allowance for an instance's record, content and index entries.
const INSTANCE_BYTES: usize = 350;

/// An allowance for a lease with its client, a service or an override.
const ENTRY_BYTES: usize = 400;

/// The reference counts and allocator rounding of a string that is not stored inline.
const ALLOCATION_BYTES: usize = 32;

/// An allowance for a check or an agent's data, with its index entries.
const EXTENSION_PART_BYTES: usize = 600;

impl Extension {
    fn heap_bytes(&self) -> u64 {
        let parts = self.checks.len() + usize::from(self.agent.is_some());
        let headers: usize = self.checks.iter().map(|check| check.definition.headers.len()).sum();
        let listed =
            self.agent.as_ref().map_or(0, |agent| agent.tags.len() + 2 * agent.tagged_addresses.len());
        let strings = (2 * headers + listed) * (size_of::<String>() + ALLOCATION_BYTES);
        let overhead = size_of::<Self>() + parts * EXTENSION_PART_BYTES + strings;
        self.user_data_bytes() + (overhead + self.status_bytes()) as u64
    }
}

impl InstanceRecord {
    pub(crate) fn heap_bytes(&self) -> u64 {
        let content = &self.content;
        let strings = [&self.instance_id, &self.client, &content.host, &content.zone]
            .into_iter()
            .chain(content.metadata.iter().flat_map(|(key, value)| [key, value]))
            .chain(&content.tags)
            .chain(content.ports.iter().map(|(name, _)| name));
        let allocated = |text: &SmolStr| text.is_heap_allocated().then(|| text.len() + ALLOCATION_BYTES);
        let arrays =
            size_of_val(&*content.metadata) + size_of_val(&*content.tags) + size_of_val(&*content.ports);
        (INSTANCE_BYTES + arrays + strings.filter_map(allocated).sum::<usize>()) as u64
            + self.extension.as_deref().map_or(0, Extension::heap_bytes)
    }
}

impl State {
    /// Estimates the bytes needed to load a snapshot of this state. A string that instances share counts
    /// once for each, because another node may not share it.
    pub fn estimated_memory_bytes(&self) -> u64 {
        let entries = self.leases.len() + self.services.len() + self.overrides.len();
        let (_, history_bytes) = self.history.size();
        self.instance_heap_bytes + (entries * ENTRY_BYTES) as u64 + history_bytes
    }
}
