//! Commands: exactly what is written to the log.
//!
//! The encoding is protobuf. Older binaries ignore unknown fields, so a new field or operation needs a
//! [`Feature`](crate::Feature) and must not be proposed below its level (P/O3). Lists that represent maps
//! or sets are sorted, so that equal requests have equal bytes.

mod access;
mod check;
mod cluster;
mod lease;
mod operator;
mod owner;

pub use access::*;
pub use check::*;
pub use cluster::*;
pub use lease::*;
pub use operator::*;
pub use owner::*;

use prost::Message;
use prost::encoding;

use crate::feature::{BASE_FEATURE_LEVEL, FEATURE_LEVEL};

/// Newest command format that this binary reads. Commands are written in the lowest sufficient format.
pub const FORMAT: u32 = FEATURE_LEVEL;

/// A state machine entry in the Raft log.
#[derive(Clone, Debug, PartialEq)]
pub struct Command {
    /// The proposer's wall clock, in Unix milliseconds. Used only for informational timestamps.
    pub proposed_at_unix_ms: u64,
    /// Makes a client's write safe to retry (P/R3). Ignored for the cluster's internal commands.
    pub request: Option<RequestKey>,
    /// The operation to apply.
    pub operation: Operation,
}

/// A client's `request_id`, with the hash of the request.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RequestKey {
    /// Identifies one run of a client process.
    #[prost(string, tag = "1")]
    pub client: String,
    /// The sequence number of the write, starting at 1.
    #[prost(uint64, tag = "2")]
    pub serial: u64,
    /// The client has received the responses to all serials below this one.
    #[prost(uint64, tag = "3")]
    pub done_below: u64,
    /// [`Operation::request_hash`] of the request.
    #[prost(fixed64, tag = "4")]
    pub hash: u64,
}

/// The operation of a [`Command`].
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Operation {
    /// Bootstraps the cluster.
    #[prost(message, tag = "10")]
    InitCluster(InitCluster),
    /// Registers an instance.
    #[prost(message, tag = "11")]
    Register(Register),
    /// Registers several instances atomically.
    #[prost(message, tag = "12")]
    BatchRegister(BatchRegister),
    /// Removes an instance, or all instances of a lease.
    #[prost(message, tag = "13")]
    Deregister(Deregister),
    /// Sets the reported state.
    #[prost(message, tag = "14")]
    SetState(SetState),
    /// Sets DRAINING.
    #[prost(message, tag = "15")]
    Drain(Drain),
    /// Sets an override.
    #[prost(message, tag = "16")]
    SetOverride(SetOverride),
    /// Clears an override.
    #[prost(message, tag = "17")]
    ClearOverride(ClearOverride),
    /// Records the remaining times of overrides.
    #[prost(message, tag = "18")]
    TickOverrides(TickOverrides),
    /// Removes expired overrides.
    #[prost(message, tag = "19")]
    EndOverrides(EndOverrides),
    /// Puts overdue leases under mass-expiry protection.
    #[prost(message, tag = "20")]
    Protect(Protect),
    /// Ends the protection of leases that were renewed.
    #[prost(message, tag = "21")]
    Unprotect(Unprotect),
    /// Ends mass-expiry protection at an administrator's request.
    #[prost(message, tag = "22")]
    EndProtection(EndProtection),
    /// Records the remaining times of guards, or ends or rearms them.
    #[prost(message, tag = "23")]
    GuardTick(GuardTick),
    /// Ends expired leases.
    #[prost(message, tag = "24")]
    Expire(Expire),
    /// Assigns a Raft ID to a disk.
    #[prost(message, tag = "25")]
    AddMember(AddMember),
    /// Removes members permanently.
    #[prost(message, tag = "26")]
    RemoveMembers(RemoveMembers),
    /// Changes the settings.
    #[prost(message, tag = "27")]
    UpdateSettings(UpdateSettings),
    /// Raises the feature level.
    #[prost(message, tag = "28")]
    RaiseFeatureLevel(RaiseFeatureLevel),
    /// Changes a policy, a static token or a namespace quota.
    #[prost(message, tag = "29")]
    ChangeAccess(ChangeAccess),
    /// Drains an instance by an override with an author.
    #[prost(message, tag = "30")]
    OperatorDrain(OperatorDrain),
    /// Sets the status of a TTL check.
    #[prost(message, tag = "31")]
    ReportCheck(ReportCheck),
    /// Starts or ends maintenance.
    #[prost(message, tag = "32")]
    SetMaintenance(SetMaintenance),
    /// Adds or redefines a check.
    #[prost(message, tag = "33")]
    PutCheck(PutCheck),
    /// Deletes a check.
    #[prost(message, tag = "34")]
    DeleteCheck(DeleteCheck),
    /// Records the results of the leader's probes and timers.
    #[prost(message, tag = "35")]
    UpdateChecks(UpdateChecks),
}

/// An error from decoding a log entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Written by a newer binary; applying it would diverge (P/O3). The node must stop and be upgraded.
    #[error("unsupported command format {found} (this binary supports up to {FORMAT}); upgrade this node")]
    HigherFormat {
        /// The command's format.
        found: u32,
    },
    /// An operation that this binary does not know (P/O3). The node must stop and be upgraded.
    #[error("command has an unknown operation; upgrade this node")]
    UnknownOperation,
    /// Not a command: the log is corrupt or was written by another program.
    #[error("malformed command: {0}")]
    Malformed(String),
}

/// The wire form of [`Command`]. Used only for decoding.
#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(uint64, tag = "2")]
    proposed_at_unix_ms: u64,
    #[prost(message, optional, tag = "3")]
    request: Option<RequestKey>,
    #[prost(
        oneof = "Operation",
        tags = "10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, \
                31, 32, 33, 34, 35"
    )]
    operation: Option<Operation>,
}

impl Command {
    /// Encodes the command for the log.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        encoding::uint32::encode(1, &self.operation.format(), &mut bytes);
        encoding::uint64::encode(2, &self.proposed_at_unix_ms, &mut bytes);
        if let Some(request) = &self.request {
            encoding::message::encode(3, request, &mut bytes);
        }
        self.operation.encode(&mut bytes);
        bytes
    }

    /// Size of the encoding, in bytes.
    pub fn encoded_len(&self) -> usize {
        encoding::uint32::encoded_len(1, &self.operation.format())
            + encoding::uint64::encoded_len(2, &self.proposed_at_unix_ms)
            + self.request.as_ref().map_or(0, |request| encoding::message::encoded_len(3, request))
            + self.operation.encoded_len()
    }

    /// Decodes the output of [`encode`](Self::encode).
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let envelope = Envelope::decode(bytes).map_err(|error| DecodeError::Malformed(error.to_string()))?;
        match envelope.format {
            0 => return Err(DecodeError::Malformed("missing format number".into())),
            1..=FORMAT => {}
            found => return Err(DecodeError::HigherFormat { found }),
        }
        let operation = envelope.operation.ok_or(DecodeError::UnknownOperation)?;
        if operation.format() > FORMAT {
            return Err(DecodeError::HigherFormat { found: operation.format() });
        }
        Ok(Self { proposed_at_unix_ms: envelope.proposed_at_unix_ms, request: envelope.request, operation })
    }
}

impl Operation {
    /// Only the command that raises the level carries a newer format. A binary without that level stops
    /// there, before any entry that depends on it.
    fn format(&self) -> u32 {
        match self {
            Operation::RaiseFeatureLevel(raise) => raise.level.max(BASE_FEATURE_LEVEL),
            _ => BASE_FEATURE_LEVEL,
        }
    }

    /// The value for [`RequestKey::hash`]: the first 8 bytes of BLAKE3 over the encoded operation, without
    /// the fields that the proposer adds (P/R3).
    pub fn request_hash(&self) -> u64 {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        match self {
            Operation::Register(register) if register.new_lease_id != 0 => {
                Operation::Register(Register { new_lease_id: 0, ..register.clone() }).encode(&mut bytes);
            }
            Operation::BatchRegister(batch) if batch.new_lease_id != 0 => {
                Operation::BatchRegister(BatchRegister { new_lease_id: 0, ..batch.clone() })
                    .encode(&mut bytes);
            }
            other => other.encode(&mut bytes),
        }
        let digest = *blake3::hash(&bytes).as_bytes();
        let [a, b, c, d, e, f, g, h, ..] = digest;
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }

    /// The instance or lease that the operation changes, unless it registers instances.
    pub fn target(&self) -> Option<&Target> {
        match self {
            Self::Deregister(Deregister { target, .. })
            | Self::SetState(SetState { target, .. })
            | Self::Drain(Drain { target, .. })
            | Self::OperatorDrain(OperatorDrain { target, .. })
            | Self::SetOverride(SetOverride { target, .. })
            | Self::ClearOverride(ClearOverride { target, .. })
            | Self::ReportCheck(ReportCheck { target, .. })
            | Self::SetMaintenance(SetMaintenance { target, .. })
            | Self::PutCheck(PutCheck { target, .. })
            | Self::DeleteCheck(DeleteCheck { target, .. }) => target.as_ref(),
            _ => None,
        }
    }

    /// The instances that the operation registers.
    pub fn registrations(&self) -> &[Registration] {
        match self {
            Self::Register(register) => register.registration.as_slice(),
            Self::BatchRegister(batch) => &batch.registrations,
            _ => &[],
        }
    }

    /// Whether this is a client write whose result is stored by request ID.
    pub fn is_deduplicated(&self) -> bool {
        matches!(
            self,
            Operation::Register(_)
                | Operation::BatchRegister(_)
                | Operation::Deregister(_)
                | Operation::SetState(_)
                | Operation::Drain(_)
                | Operation::OperatorDrain(_)
                | Operation::SetOverride(_)
                | Operation::ClearOverride(_)
                | Operation::EndProtection(_)
                | Operation::SetMaintenance(_)
                | Operation::PutCheck(_)
                | Operation::DeleteCheck(_)
        )
    }
}
