//! Command errors, printed as one line of text or as a JSON object.

use std::collections::BTreeMap;
use std::error::Error as StdError;
use std::fmt;
use std::io;
use std::ops::Deref;

use registry_proto::code_name;
use registry_proto::v1::ErrorReason;
use serde::Serialize;
use tonic::Code;

use crate::exit::Exit;
use crate::output::human;
use crate::output::text::clean;

/// A failed command. Displayed as `cannot register orders/…: no majority … (NO_QUORUM); try again …`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Error(Box<Report>);

/// Everything known about a failed command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Report {
    /// The attempted action, such as "register orders/127.0.0.1:7001".
    pub(crate) action: String,
    /// gRPC code such as "UNAVAILABLE"; empty if no call was made.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) code: &'static str,
    /// The API's error reason, such as "NO_QUORUM"; empty if the registry gave none.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) reason: &'static str,
    /// The human-readable message.
    pub(crate) message: String,
    /// The invalid fields, each with its problem.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) fields: BTreeMap<String, String>,
    /// The registry's error metadata, such as `leader_endpoint` or `current_incarnation`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) metadata: BTreeMap<String, String>,
    /// The suggested next step.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) hint: String,
    /// The exit code.
    #[serde(rename = "exitCode", serialize_with = "exit_number")]
    pub(crate) exit: Exit,
}

fn exit_number<S: serde::Serializer>(exit: &Exit, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u8(exit.code())
}

impl Deref for Error {
    type Target = Report;

    fn deref(&self) -> &Report {
        &self.0
    }
}

impl Error {
    /// Creates a local error, without a gRPC code or reason.
    pub(crate) fn new(
        exit: Exit,
        action: impl Into<String>,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        Self(Box::new(Report {
            action: action.into(),
            code: "",
            reason: "",
            message: message.into(),
            fields: BTreeMap::new(),
            metadata: BTreeMap::new(),
            hint: hint.into(),
            exit,
        }))
    }

    /// Creates an error from a complete report.
    pub(crate) fn reported(report: Report) -> Self {
        Self(Box::new(report))
    }

    pub(crate) fn into_report(self) -> Report {
        *self.0
    }

    pub(crate) fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = hint.into();
        self
    }

    /// Converts a failure to write the output. A closed pipe, as with `| head`, counts as success.
    pub(crate) fn output(error: &io::Error) -> Self {
        let exit = match error.kind() {
            io::ErrorKind::BrokenPipe => Exit::Success,
            _ => Exit::Failure,
        };
        Self::new(exit, "print the result", error.to_string(), "")
    }

    /// Converts the error of a client call.
    pub(crate) fn from_call(action: impl Into<String>, error: &registry_client::Error) -> Self {
        let reason = error.reason();
        let metadata = DETAILS
            .iter()
            .filter_map(|key| error.detail(key).map(|value| ((*key).to_owned(), clean(value))))
            .collect();
        let fields =
            error.bad_fields().iter().map(|bad| (clean(&bad.field), clean(&bad.description))).collect();
        let exit = if error.is_outcome_unknown() {
            Exit::Unknown
        } else {
            reason.map_or_else(|| Exit::from_code(error.code()), Exit::from_reason)
        };
        Self(Box::new(Report {
            action: action.into(),
            code: code_name(error.code()),
            reason: reason.map(reason_name).unwrap_or_default(),
            message: message(error),
            fields,
            metadata,
            hint: hint(error),
            exit,
        }))
    }

    /// The object for `-o json`.
    pub(crate) fn json(&self) -> String {
        #[derive(Serialize)]
        struct Object<'a> {
            error: &'a Report,
        }
        // Serialization cannot fail, because the report has only strings and numbers.
        serde_json::to_string_pretty(&Object { error: &self.0 }).unwrap_or_else(|_| self.to_string())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot {}: {}", self.action, self.message)?;
        let mut separator = ": ";
        for (field, problem) in &self.fields {
            // The registry's message may already include the fields.
            if !self.message.contains(problem.as_str()) {
                write!(f, "{separator}{field}: {problem}")?;
                separator = ", ";
            }
        }
        if !self.reason.is_empty() {
            write!(f, " ({})", self.reason)?;
        }
        if !self.hint.is_empty() {
            write!(f, "; {}", self.hint)?;
        }
        Ok(())
    }
}

impl StdError for Error {}

pub(crate) const TLS_HINT: &str = "check --ca-file, --tls-server-name and the security mode of the cluster";
pub(crate) const CREDENTIALS_HINT: &str = "connect with --ca-file and a valid --token-file or --cert-file";

/// The keys of `ErrorInfo.metadata` that are useful to a caller.
const DETAILS: [&str; 14] = [
    "leader_id",
    "leader_endpoint",
    "term",
    "revision",
    "index",
    "current_incarnation",
    "oldest_revision",
    "staleness_ms",
    "quota",
    "limit",
    "requested_revision",
    "required_level",
    "feature_level",
    "members",
];

fn reason_name(reason: ErrorReason) -> &'static str {
    reason.as_str_name().trim_start_matches("ERROR_REASON_")
}

fn message(error: &registry_client::Error) -> String {
    let text = clean(error.message());
    let text = match (error.code(), text.is_empty()) {
        (_, false) => text,
        (Code::DeadlineExceeded, true) => "request timed out".to_owned(),
        (code, true) => code.description().to_owned(),
    };
    match error.endpoint() {
        Some(endpoint) if !text.contains(endpoint) => format!("{text} (endpoint {endpoint})"),
        _ => text,
    }
}

/// Suggests the next step after a failed call (see docs/reference/errors.md).
fn hint(error: &registry_client::Error) -> String {
    use ErrorReason::*;
    if error.is_outcome_unknown() {
        return "the write may have been applied: check `discover` before retrying".to_owned();
    }
    let later = || match error.retry_after() {
        Some(wait) => format!("try again in {}", human::duration(wait, human::Round::Fine)),
        None => "try again later".to_owned(),
    };
    let Some(reason) = error.reason() else { return hint_by_code(error) };
    match reason {
        NotLeader => match error.leader_endpoint() {
            Some(endpoint) => format!("connect to the leader: --endpoints {}", clean(endpoint)),
            None => "try again, or list more nodes in --endpoints".to_owned(),
        },
        NoQuorum => format!("{}, or read the node's local state with --stale", later()),
        TooStale => {
            "select another node with --endpoints, or allow older data with --max-staleness".to_owned()
        }
        NotInitialized => "wait for the cluster to bootstrap; `status` shows its members".to_owned(),
        NotReady | ShuttingDown => "select another node with --endpoints, or try again".to_owned(),
        Overloaded | RateLimited => later(),
        OutcomeUnknown => "the write may have been applied: check `discover` before retrying".to_owned(),
        InstanceNotFound => "register it first, or check the name and namespace".to_owned(),
        LeaseExpired => {
            "check the name, ID and namespace; if the lease has expired, register again".to_owned()
        }
        StaleIncarnation => "`discover -o wide` shows the current incarnation".to_owned(),
        RevisionCompacted => match error.detail("oldest_revision") {
            Some(oldest) => format!("start at revision {} or later, or omit --from", clean(oldest)),
            None => "omit --from".to_owned(),
        },
        FutureRevision => {
            "the cluster has not reached this revision: omit --min-revision or --from".to_owned()
        }
        EpochChanged => "the revision belongs to a different epoch: omit --min-revision or --from".to_owned(),
        WatchResync => "resume from the last revision and read faster".to_owned(),
        QuotaExceeded if error.retry_after().is_some() => later(),
        QuotaExceeded if error.detail("quota") == Some("instances_per_lease") => {
            "omit --lease to create a new lease".to_owned()
        }
        QuotaExceeded => "remove unused entries, or raise the quota".to_owned(),
        FeatureNotEnabled => "`upgrade status` shows the next step".to_owned(),
        Unauthenticated => CREDENTIALS_HINT.to_owned(),
        PermissionDenied => "`auth whoami` shows your identity and permissions".to_owned(),
        Internal => "please report it and include the node's log".to_owned(),
        RegistrationGone | SessionUnknown | RequestSuperseded | RequestIdReused => {
            "run the command again".to_owned()
        }
        InvalidField | Unspecified => String::new(),
    }
}

fn hint_by_code(error: &registry_client::Error) -> String {
    let text = match error.code() {
        _ if error.is_unreachable() && error.message().contains("TLS") => TLS_HINT,
        Code::Unauthenticated => CREDENTIALS_HINT,
        _ if error.is_not_sent() => "check that the registry is running and that --endpoints is correct",
        Code::DeadlineExceeded => "increase --timeout, or select another node with --endpoints",
        Code::Unavailable => "check that the registry is running and that --endpoints is correct",
        Code::Unimplemented => "the node does not support this request and may need an upgrade",
        _ => "",
    };
    text.to_owned()
}

#[cfg(test)]
mod error_test;
