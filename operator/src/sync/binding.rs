//! Parses the sync annotations of a Service.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use kube::ResourceExt as _;

use super::Name;
use super::slice::{Family, Port};

pub(super) const EXPORT_TO: &str = "registry.dev/export-to";
pub(super) const IMPORT_FROM: &str = "registry.dev/import-from";
pub(super) const SERVICE: &str = "registry.dev/service";
pub(super) const PORT: &str = "registry.dev/port";
pub(super) const TAGS: &str = "registry.dev/tags";

/// The limit of an instance filter.
const TAGS_MAX: usize = 16;
/// The limit at every feature level.
const TAG_BYTES_MAX: usize = 128;
/// The limit of named ports in an instance.
const PORTS_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Direction {
    Export,
    Import,
}

impl Direction {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Export => "export",
            Self::Import => "import",
        }
    }
}

/// A service in a registry cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub cluster: Name,
    pub service: Name,
}

/// A Service that requests sync.
#[derive(Debug, PartialEq)]
pub(super) struct Annotated {
    pub name: Name,
    pub uid: String,
    pub direction: Direction,
    pub binding: Result<Binding, String>,
}

/// A valid request to sync a Kubernetes Service with a registry service.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Binding {
    pub service: Name,
    pub uid: String,
    pub target: Target,
    pub ports: Vec<Port>,
    /// The name of the Service port that corresponds to an instance's primary port.
    pub primary_port: String,
    /// Sorted and unique.
    pub tags: Vec<String>,
    /// The primary family is first.
    pub families: Vec<Family>,
    pub is_headless: bool,
}

impl Annotated {
    pub(super) fn parse(service: &Service) -> Option<Self> {
        let (direction, key) = [(Direction::Export, EXPORT_TO), (Direction::Import, IMPORT_FROM)]
            .into_iter()
            .find(|(_, key)| service.annotations().contains_key(*key))?;
        // Foreground deletion waits for the Service's slices to disappear, so they must not be recreated.
        if direction == Direction::Import && service.metadata.deletion_timestamp.is_some() {
            return None;
        }
        let binding = bind(service, direction, key);
        Some(Self { name: Name::of(service), uid: service.uid().unwrap_or_default(), direction, binding })
    }
}

fn bind(service: &Service, direction: Direction, key: &str) -> Result<Binding, String> {
    let own = Name::of(service);
    let get = |key: &str| service.annotations().get(key).map(|value| value.trim());
    let spec = service.spec.as_ref().ok_or("the Service has no spec")?;
    if direction == Direction::Export && get(IMPORT_FROM).is_some() {
        return Err(format!("set either {EXPORT_TO} or {IMPORT_FROM}, not both"));
    }
    if spec.type_.as_deref() == Some("ExternalName") {
        return Err("an ExternalName Service has no endpoints".into());
    }
    if direction == Direction::Import && spec.selector.as_ref().is_some_and(|it| !it.is_empty()) {
        return Err(format!("{IMPORT_FROM} requires a Service without a selector"));
    }
    let reference = |key: &str, default: &str, is_valid: fn(&str) -> bool| {
        let text = get(key).unwrap_or(default);
        let (namespace, name) = text.split_once('/').unwrap_or((&own.namespace, text));
        let name = (is_name(namespace) && is_valid(name)).then(|| Name::new(namespace, name));
        name.ok_or_else(|| format!("{key} must be NAME or NAMESPACE/NAME, got \"{text:.100}\""))
    };
    let cluster = reference(key, "", is_name)?;
    let target = Target { cluster, service: reference(SERVICE, &own.name, is_service_name)? };
    if direction == Direction::Export && target.service.namespace != own.namespace {
        return Err(format!("{SERVICE}: a Service can be exported only to its own namespace"));
    }
    let ports = ports(spec)?;
    let primary =
        ports.iter().find(|it| get(PORT).is_none_or(|x| x == it.name || x.parse() == Ok(it.number)));
    let primary = primary.ok_or_else(|| format!("{PORT} must be the name or number of a Service port"))?;
    Ok(Binding {
        service: own,
        uid: service.uid().unwrap_or_default(),
        target,
        primary_port: primary.name.clone(),
        ports,
        tags: tags(get(TAGS).unwrap_or_default())?,
        families: spec.ip_families.iter().flatten().filter_map(|it| Family::parse(it)).collect(),
        is_headless: spec.cluster_ip.as_deref() == Some("None"),
    })
}

fn ports(spec: &ServiceSpec) -> Result<Vec<Port>, String> {
    let ports = spec.ports.as_deref().unwrap_or_default();
    if !(1..=PORTS_MAX).contains(&ports.len()) {
        return Err(format!("the Service must have 1 to {PORTS_MAX} ports"));
    }
    let ports = ports.iter().map(|port| Port {
        name: port.name.clone().unwrap_or_default(),
        number: port.port.unsigned_abs(),
        protocol: port.protocol.clone(),
        app_protocol: port.app_protocol.clone(),
    });
    Ok(ports.collect())
}

fn tags(list: &str) -> Result<Vec<String>, String> {
    let tags: BTreeSet<_> = list.split([',', '\n']).map(str::trim).filter(|tag| !tag.is_empty()).collect();
    if tags.len() > TAGS_MAX
        || tags.iter().any(|it| it.len() > TAG_BYTES_MAX || it.contains(char::is_control))
    {
        return Err(format!(
            "{TAGS} allows {TAGS_MAX} comma-separated tags of {TAG_BYTES_MAX} printable bytes"
        ));
    }
    Ok(tags.into_iter().map(str::to_owned).collect())
}

/// Whether the registry accepts `text` as a namespace or zone.
pub(super) fn is_name(text: &str) -> bool {
    is_service_name(text) && !text.contains([':', '@'])
}

fn is_service_name(text: &str) -> bool {
    text.len() <= 253
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.trim_end_matches(':').ends_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:@".contains(c))
}

#[cfg(test)]
mod tests {
    use registry_proto::v1::ServiceRegisterRequest;
    use serde_json::json;

    use super::*;
    use crate::sync::fixtures::{binding, parse, service};

    /// All strings of one to four characters that cover each character class, and those at the length limit.
    fn candidate_names() -> Vec<String> {
        let mut names = vec!["a".repeat(253), "a".repeat(254)];
        let mut prefixes = vec![String::new()];
        for _ in 0..4 {
            prefixes =
                prefixes.iter().flat_map(|it| "a0-.:@/".chars().map(move |c| format!("{it}{c}"))).collect();
            names.extend(prefixes.clone());
        }
        let characters = (char::MIN..='\x7f').chain(['é']);
        names.extend(characters.flat_map(|c| [format!("{c}a"), format!("a{c}a"), format!("a{c}")]));
        names
    }

    fn server_accepts(namespace: &str, service_name: &str, zone: &str) -> bool {
        let request = ServiceRegisterRequest {
            namespace: namespace.into(),
            service_name: service_name.into(),
            zone: zone.into(),
            instance_id: "a".into(),
            host: "10.0.0.1".into(),
            port: 80,
            ..Default::default()
        };
        registry::model::convert::register(request).is_ok()
    }

    #[test]
    fn namespace_and_zone_grammar_matches_the_servers() {
        for name in candidate_names() {
            assert_eq!(is_name(&name), server_accepts(&name, "web", ""), "namespace {name:?}");
            assert_eq!(is_name(&name), server_accepts("shop", "web", &name), "zone {name:?}");
        }
    }

    #[test]
    fn service_name_grammar_matches_the_servers() {
        for name in candidate_names() {
            assert_eq!(is_service_name(&name), server_accepts("shop", &name, ""), "{name:?}");
        }
    }

    #[test]
    fn names_default_to_those_of_the_service() {
        let plain = binding(json!({ EXPORT_TO: "demo" }));
        assert_eq!(
            plain.target,
            Target { cluster: Name::new("shop", "demo"), service: Name::new("shop", "web") }
        );
        assert_eq!(plain.primary_port, "http");
        let full =
            binding(json!({ IMPORT_FROM: " a/b\n", SERVICE: "c/G@@d", PORT: "90", TAGS: "y, x,\r\ny," }));
        assert_eq!(full.target, Target { cluster: Name::new("a", "b"), service: Name::new("c", "G@@d") });
        assert_eq!((&*full.primary_port, full.tags.join("+")), ("admin", "x+y".into()));
        assert_eq!(parse(service("web", json!({ PORT: "http" }))), None);
    }

    #[test]
    fn invalid_annotations_name_their_cause() {
        for (annotations, cause) in [
            (json!({ EXPORT_TO: "" }), "export-to must be NAME"),
            (json!({ IMPORT_FROM: "a/b/c" }), "import-from must be NAME"),
            (json!({ EXPORT_TO: "a", IMPORT_FROM: "a" }), "not both"),
            (json!({ EXPORT_TO: "a", SERVICE: "billing/web" }), "its own namespace"),
            (json!({ IMPORT_FROM: "a", SERVICE: "/web" }), "service must be NAME"),
            (json!({ IMPORT_FROM: "a", SERVICE: "*/web" }), "service must be NAME"),
            (json!({ IMPORT_FROM: "a", SERVICE: "shop/" }), "service must be NAME"),
            (json!({ EXPORT_TO: "a", PORT: "grpc" }), "a Service port"),
            (json!({ EXPORT_TO: "a", TAGS: "x".repeat(129) }), "128 printable bytes"),
        ] {
            let error = parse(service("web", annotations)).unwrap().binding.unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn unsuitable_services_are_rejected() {
        for (field, value, cause) in [
            ("selector", json!({ "app": "web" }), "without a selector"),
            ("type", json!("ExternalName"), "no endpoints"),
            ("ports", json!([]), "1 to 32 ports"),
        ] {
            let mut object = service("web", json!({ IMPORT_FROM: "demo" }));
            object["spec"][field] = value;
            assert!(parse(object).unwrap().binding.unwrap_err().contains(cause), "{field}");
        }
    }
}
