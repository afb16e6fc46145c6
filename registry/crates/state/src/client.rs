//! Per-client deduplication records, which make writes safe to retry (P/R3).
//!
//! A client that owns instances is never evicted. The others are *idle*; beyond [`IDLE_CLIENTS_MAX`], the one
//! with the oldest write is evicted.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use smol_str::SmolStr;

use crate::command::RequestKey;
use crate::digest::{self, Digest};
use crate::ids::{LeaseId, Revision};
use crate::limits::{IDLE_CLIENTS_MAX, REQUEST_WINDOW};
use crate::reply::{Reason, RegisterOutcome, Rejection};
use crate::validate::{Violations, fields};

/// A client and its recent writes.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct Client {
    /// The [`Clients::tick`] of its last write.
    pub(crate) used: u64,
    /// The highest serial seen.
    pub(crate) highest: u64,
    /// The client has received the responses to all serials below this one.
    pub(crate) done_below: u64,
    /// The number of instances that it owns. Derived, so neither stored nor hashed.
    pub(crate) owned: u64,
    /// Its recent writes, sorted by serial.
    pub(crate) records: Vec<Record>,
}

/// A write and its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) serial: u64,
    pub(crate) hash: u64,
    /// The revision in the header of the original response.
    pub(crate) revision: Revision,
    pub(crate) outcome: StoredReply,
}

/// The data needed to rebuild the reply to a retried write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoredReply {
    Registered {
        outcome: RegisterOutcome,
        incarnation: u64,
        lease_id: LeaseId,
    },
    /// Two bits per registration, four per byte: the [`RegisterOutcome`] minus one.
    Batch {
        lease_id: LeaseId,
        outcomes: Box<[u8]>,
    },
    Deregistered {
        removed: u32,
    },
    StateSet {
        changed: u32,
        overridden: u32,
    },
    Drained {
        revision: Revision,
    },
    OverrideSet {
        revision: Revision,
        registered: bool,
    },
    OverrideCleared {
        cleared: bool,
    },
    ProtectionEnded {
        ended: u32,
    },
    Rejected(Arc<Rejection>),
}

/// The result of looking up a request ID.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RequestStatus<'a> {
    /// Execute the command and record it under this client name.
    New(SmolStr),
    /// Already applied: replay the stored reply.
    Duplicate(&'a Record),
    /// Reject the command without recording it.
    Rejected(Reason),
}

/// All known clients.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clients {
    map: OrdMap<SmolStr, Arc<Client>>,
    /// Clients without instances, by [`Client::used`].
    idle: OrdMap<u64, SmolStr>,
    /// A logical clock: the total number of writes ever recorded.
    tick: u64,
}

impl Client {
    /// The lowest serial that is still stored or accepted.
    fn floor(&self) -> u64 {
        self.done_below.max(self.highest.saturating_sub(REQUEST_WINDOW - 1))
    }

    fn record(&self, serial: u64) -> Option<&Record> {
        self.records.iter().find(|record| record.serial == serial)
    }
}

impl Clients {
    pub(crate) fn tick(&self) -> u64 {
        self.tick
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Arc<Client>> {
        self.map.get(name)
    }

    /// The clients whose names sort after `name`, or all clients, in order.
    pub(crate) fn after<'a>(
        &'a self,
        name: Option<&str>,
    ) -> impl Iterator<Item = (&'a SmolStr, &'a Arc<Client>)> + use<'a> {
        let low = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.map.range::<_, str>((low, Bound::Unbounded))
    }

    pub(crate) fn idle(&self) -> &OrdMap<u64, SmolStr> {
        &self.idle
    }

    /// The stored name, so that callers can share its allocation.
    pub(crate) fn name_of(&self, name: &str) -> Option<SmolStr> {
        self.map.get_key_value(name).map(|(name, _)| name.clone())
    }

    /// Classifies a request ID as new, duplicate or invalid (P/R3).
    pub(crate) fn request_status(&self, key: &RequestKey) -> RequestStatus<'_> {
        if let Err(violations) = check(key) {
            return RequestStatus::Rejected(Reason::InvalidField(violations));
        }
        let known = self.map.get_key_value(key.client.as_str());
        let floor = key.done_below.max(known.map_or(0, |(_, client)| client.floor()));
        if known.is_none() && key.serial > 1 {
            return RequestStatus::Rejected(Reason::SessionUnknown);
        }
        if key.serial < floor {
            return RequestStatus::Rejected(Reason::RequestSuperseded { floor });
        }
        let Some((name, client)) = known else { return RequestStatus::New(SmolStr::new(&key.client)) };
        match client.record(key.serial) {
            None => RequestStatus::New(name.clone()),
            Some(record) if record.hash == key.hash => RequestStatus::Duplicate(record),
            Some(_) => RequestStatus::Rejected(Reason::RequestIdReused),
        }
    }

    /// Records a new write. `owned` is the resulting change in the number of the client's instances.
    pub(crate) fn record(
        &mut self,
        name: &SmolStr,
        done_below: u64,
        record: Record,
        owned: i64,
        digest: &mut Digest,
    ) {
        self.tick += 1;
        let tick = self.tick;
        if let Some(client) = self.map.get(name) {
            digest.remove(digest::of_client(name, client));
        } else {
            self.map.insert(name.clone(), Arc::default());
        }
        self.change(name, |client| {
            client.used = tick;
            client.highest = client.highest.max(record.serial);
            client.done_below = client.done_below.max(done_below);
            client.owned = client.owned.saturating_add_signed(owned);
            let floor = client.floor();
            client.records.retain(|record| record.serial >= floor);
            let at = client.records.partition_point(|other| other.serial < record.serial);
            client.records.reserve_exact(1);
            client.records.insert(at, record);
            digest.add(digest::of_client(name, client));
        });
    }

    /// Adjusts a client's instance count after another client's write. Returns false if it is unknown.
    pub(crate) fn adjust_owned(&mut self, name: &SmolStr, owned: i64) -> bool {
        self.change(name, |client| client.owned = client.owned.saturating_add_signed(owned))
    }

    /// Adds a client from a snapshot. Its instances are counted later.
    pub(crate) fn restore(&mut self, name: SmolStr, client: Client, digest: &mut Digest) {
        digest.add(digest::of_client(&name, &client));
        self.map.insert(name, Arc::new(client));
    }

    /// Counts an instance from a snapshot, and returns its client's stored name.
    pub(crate) fn restore_owner(&mut self, name: &str) -> Option<SmolStr> {
        let (name, client) = self.map.get_key_value_mut(name)?;
        Arc::make_mut(client).owned += 1;
        Some(name.clone())
    }

    /// Builds the index of idle clients once a snapshot is loaded.
    pub(crate) fn index_idle(&mut self) {
        let idle = self.map.iter().filter(|(_, client)| client.owned == 0);
        self.idle = idle.map(|(name, client)| (client.used, name.clone())).collect();
    }

    pub(crate) fn restore_tick(&mut self, tick: u64) {
        self.tick = tick;
    }

    /// Updates a client and the index of idle clients. Returns false if the client is unknown.
    fn change(&mut self, name: &SmolStr, change: impl FnOnce(&mut Client)) -> bool {
        let Some(client) = self.map.get_mut(name.as_str()) else { return false };
        let client = Arc::make_mut(client);
        let before = (client.used, client.owned);
        change(client);
        let after = (client.used, client.owned);
        if before != after {
            if before.1 == 0 && before.0 > 0 {
                self.idle.remove(&before.0);
            }
            if after.1 == 0 {
                self.idle.insert(after.0, name.clone());
            }
        }
        true
    }

    /// Evicts the oldest idle clients beyond the limit. Called at the end of a command, when the writing
    /// client is already the newest.
    pub(crate) fn trim(&mut self, digest: &mut Digest) {
        while self.idle.len() > IDLE_CLIENTS_MAX {
            let Some((used, name)) = self.idle.get_min().cloned() else { return };
            self.idle.remove(&used);
            if let Some(client) = self.map.remove(&name) {
                digest.remove(digest::of_client(&name, &client));
            }
        }
    }
}

fn check(key: &RequestKey) -> Result<(), Vec<crate::Violation>> {
    let mut found = Violations::new();
    fields::client(&mut found, "request_id.client", &key.client);
    let end = key.done_below.saturating_add(REQUEST_WINDOW);
    found.require(key.serial > 0, "request_id.serial", || "must be at least 1".into());
    found.require(key.serial < end, "request_id.serial", || {
        format!("{} is not below done_below + {REQUEST_WINDOW} = {end}", key.serial)
    });
    found.into_result()
}
