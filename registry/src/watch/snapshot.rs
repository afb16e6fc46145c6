//! Reads the instances in a watch's scope from one state, a message at a time.

use bytes::Bytes;
use registry_state::{ServiceKey, ServiceView, State};

use super::encode::{PART_BYTES, framed};
use super::scope::covers;
use crate::model::convert::{self, Scope};

/// Maximum services scanned per message, so that many empty services do not block other tasks.
const SERVICES_PER_CHUNK: usize = 4_096;

/// The read position in a snapshot.
#[derive(Debug)]
pub struct Cursor {
    /// The current service. All services before it are done.
    service: Option<ServiceKey>,
    /// The ID of the last instance read from that service, or empty if there is none.
    instance: String,
}

/// A part of a snapshot.
#[derive(Debug, Default)]
pub struct Chunk {
    /// Encoded `v1::Instance` messages. May be empty even if more chunks follow.
    pub instances: Vec<Bytes>,
    /// Whether this is the last chunk.
    pub last: bool,
    size: usize,
}

impl Cursor {
    /// Creates a cursor before the first instance of a scope.
    pub fn new(scope: &Scope) -> Self {
        let service = match scope {
            Scope::All => None,
            Scope::Namespace(namespace) => Some(ServiceKey::new(namespace, "")),
            Scope::Service { namespace, service_name } => Some(ServiceKey::new(namespace, service_name)),
        };
        Self { service, instance: String::new() }
    }

    /// Reads the next instances, up to the size of one message. Every call must pass the same state.
    pub fn read(&mut self, scope: &Scope, state: &State) -> Chunk {
        let mut chunk = Chunk::default();
        let from = self.service.clone();
        for (count, service) in state.services_from(from.as_ref()).enumerate() {
            let key = service.key();
            if !covers(scope, &key.namespace, &key.name) {
                break;
            }
            if self.service.as_ref() != Some(key.as_ref()) {
                self.service = Some(key.as_ref().clone());
                self.instance.clear();
            }
            if count == SERVICES_PER_CHUNK || !self.read_service(service, &mut chunk) {
                return chunk;
            }
        }
        chunk.last = true;
        chunk
    }

    /// Adds the service's remaining instances to the chunk. Returns false if the chunk fills up first.
    fn read_service(&mut self, service: ServiceView<'_>, chunk: &mut Chunk) -> bool {
        let after = self.instance.clone();
        let mut read: Option<String> = None;
        for instance in service.instances_after(&after) {
            let bytes = convert::encode_instance(instance);
            let size = framed(bytes.len());
            if chunk.size + size > PART_BYTES && !chunk.instances.is_empty() {
                self.instance = read.unwrap_or_default();
                return false;
            }
            chunk.size += size;
            chunk.instances.push(bytes);
            read = Some(instance.instance_id.to_string());
        }
        if let Some(read) = read {
            self.instance = read;
        }
        true
    }
}
