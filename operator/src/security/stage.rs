//! Moves a running cluster between security modes.
//!
//! Members can communicate only if their stages are equal or adjacent. The pod template therefore moves one
//! stage at a time, after the previous rolling restart has completed.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::crd::reason::Secured;
use crate::crd::security::Mode;
use crate::crd::status::Explanation;

/// Annotation of the pod template, absent in [`Stage::Disabled`].
pub(crate) const STAGE: &str = "registry.dev/security-stage";

/// The feature level that adds policies and namespace quotas.
pub(crate) const ACCESS_LEVEL: u32 = 3;

/// The security configuration of a pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Accepts and dials plaintext.
    #[default]
    Disabled,
    /// Accepts TLS and plaintext; dials plaintext.
    AcceptTls,
    /// Accepts TLS and plaintext; dials TLS.
    Permissive,
    /// Accepts and dials TLS.
    Strict,
}

impl Stage {
    pub(crate) const ALL: [Self; 4] = [Self::Disabled, Self::AcceptTls, Self::Permissive, Self::Strict];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Disabled => "Disabled",
            Self::AcceptTls => "AcceptTLS",
            Self::Permissive => "Permissive",
            Self::Strict => "Strict",
        }
    }

    /// The stage of a pod or pod template.
    pub(crate) fn of(metadata: &ObjectMeta) -> Self {
        let value = metadata.annotations.as_ref().and_then(|all| all.get(STAGE));
        Self::ALL
            .into_iter()
            .find(|stage| value.is_some_and(|value| value == stage.as_str()))
            .unwrap_or_default()
    }

    pub(crate) fn mode(self) -> Mode {
        match self {
            Self::Disabled => Mode::Disabled,
            Self::AcceptTls | Self::Permissive => Mode::Permissive,
            Self::Strict => Mode::Strict,
        }
    }

    /// Whether to dial members with TLS. Pods in the adjacent stages accept the same choice.
    pub(crate) fn dials_tls(self) -> bool {
        self >= Self::Permissive
    }

    fn toward(self, target: Self) -> Self {
        let own = self as usize;
        Self::ALL[(target as usize).clamp(own.saturating_sub(1), own + 1)]
    }

    /// The stage for a new StatefulSet: that of the remaining pods, or the target if there are none.
    pub(crate) fn initial(pods: impl Iterator<Item = Self>, target: Self) -> Self {
        pods.max().unwrap_or(target)
    }
}

impl From<Mode> for Stage {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Disabled => Self::Disabled,
            Mode::Permissive => Self::Permissive,
            Mode::Strict => Self::Strict,
        }
    }
}

/// The observed state of one pod.
#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    pub name: String,
    pub stage: Stage,
    /// The pod is ready, responds and is not terminating.
    pub healthy: bool,
    /// Its image is known to ignore the security settings.
    pub unsupported: bool,
    /// How long it has been ready without serving a request that Strict would reject.
    pub compliant_for: Duration,
}

/// The inputs of a stage decision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Migration {
    /// Stage of the pod template.
    pub current: Stage,
    pub target: Stage,
    pub members: Vec<Member>,
    /// Replicas of the StatefulSet.
    pub replicas: usize,
    pub bootstrapped: bool,
    pub has_certificate: bool,
    pub feature_level: u32,
    pub strict_after: Duration,
}

impl Migration {
    /// The stage that the pod template should have now, and the `Secured` condition.
    pub(crate) fn decide(&self) -> (Stage, Explanation<Secured>) {
        let next = self.current.toward(self.target);
        let unsupported = self.members.iter().find(|member| member.unsupported);
        if let Some(Member { name, .. }) = unsupported.filter(|_| self.target != Stage::Disabled) {
            let message =
                format!("the image of {name} does not support spec.security: set a newer spec.image");
            return (self.current, Explanation::new(Secured::UnsupportedImage, message));
        }
        if next == self.current {
            return (next, self.at_target());
        }
        match self.obstacle(next) {
            Some(condition) => (self.current, condition),
            None => (next, rolling_to(next)),
        }
    }

    /// The weakest mode of any pod.
    pub(crate) fn effective_mode(&self) -> Mode {
        let stages = self.members.iter().map(|it| if it.unsupported { Stage::Disabled } else { it.stage });
        stages.min().unwrap_or(self.current).mode()
    }

    fn at_target(&self) -> Explanation<Secured> {
        if self.members.iter().any(|member| member.stage != self.target) {
            return rolling_to(self.target);
        }
        match self.target.mode() {
            Mode::Disabled => Explanation::new(
                Secured::Disabled,
                "traffic is not encrypted and any client can change any service",
            ),
            Mode::Permissive => Explanation::new(
                Secured::Permissive,
                "plaintext and unauthorized requests are counted but served",
            ),
            Mode::Strict if !self.bootstrapped => rolling_to(self.target),
            Mode::Strict => Explanation::new(Secured::Strict, "TLS is required and policies are enforced"),
        }
    }

    fn obstacle(&self, next: Stage) -> Option<Explanation<Secured>> {
        if next > self.current && !self.has_certificate {
            let message = "waiting for a certificate: see the CertificatesReady condition";
            return Some(Explanation::new(Secured::Migrating, message));
        }
        let members = || self.members.iter();
        let compatible = members().all(|member| member.stage == self.current || member.stage == next);
        // Reverting an unfinished restart must not wait for a pod that the restart broke.
        let reverts = members().any(|member| member.stage == next);
        // If no member serves, going back interrupts nothing and may be the remedy.
        let is_down = !self.bootstrapped || (next < self.current && !members().any(|member| member.healthy));
        let may_restart = is_down || members().all(|member| member.healthy);
        let complete = may_restart && self.members.len() >= self.replicas.max(1);
        if !(compatible && (reverts || complete)) {
            return Some(rolling_to(self.current));
        }
        if next == Stage::Strict && self.bootstrapped { self.strict_obstacle() } else { None }
    }

    fn strict_obstacle(&self) -> Option<Explanation<Secured>> {
        if self.feature_level < ACCESS_LEVEL {
            let message =
                format!("policies need feature level {ACCESS_LEVEL}: run `registryctl upgrade finalize`");
            return Some(Explanation::new(Secured::FeatureLevelTooLow, message));
        }
        let message = "staying Permissive until no member has served a plaintext or unauthorized request for \
            security.strictAfter. The members' logs identify such clients; set strictAfter to 0s to reject them now";
        let is_waiting = self.members.iter().any(|member| member.compliant_for < self.strict_after);
        is_waiting.then(|| Explanation::new(Secured::WaitingForClients, message))
    }
}

fn rolling_to(stage: Stage) -> Explanation<Secured> {
    Explanation::new(
        Secured::Migrating,
        format!("waiting for all members to be healthy in stage {}", stage.as_str()),
    )
}
