//! URL parameters. Names are not path segments, because `..` is a valid instance ID.

use registry_state::ServiceKey;
use registry_state::limits::DEFAULT_NAMESPACE;
use serde::Deserialize;

use crate::Problem;

/// Longer than any `NAMESPACE/SERVICE` or instance ID.
const PARAMETER_BYTES: usize = 512;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Query {
    pub(crate) namespace: String,
    pub(crate) service: String,
    pub(crate) instance: String,
    /// The search text.
    pub(crate) q: String,
    pub(crate) health: String,
    /// Counts from 1; 0 means unspecified.
    pub(crate) page: usize,
    /// Selects the notice about a completed action.
    pub(crate) done: String,
}

impl Query {
    pub(crate) fn parse(text: &str) -> Result<Self, Problem> {
        let query: Self = serde_urlencoded::from_str(text)
            .map_err(|error| Problem::invalid(format!("The address has an invalid parameter: {error}.")))?;
        if let Some((name, _)) = query.filters().into_iter().find(|(_, value)| value.len() > PARAMETER_BYTES)
        {
            return Err(Problem::invalid(format!("The parameter {name} exceeds {PARAMETER_BYTES} bytes.")));
        }
        Ok(query)
    }

    pub(crate) fn key(&self) -> Result<ServiceKey, Problem> {
        if self.service.is_empty() {
            return Err(Problem::invalid("The parameter service is required."));
        }
        let namespace = if self.namespace.is_empty() { DEFAULT_NAMESPACE } else { &self.namespace };
        Ok(ServiceKey::new(namespace, &self.service))
    }

    /// The URL of the first page of `route` with these filters, and one parameter added or replaced.
    pub(crate) fn url_with(&self, route: &str, name: &str, value: &str) -> String {
        url(route, self.filters().into_iter().filter(|(other, _)| *other != name).chain([(name, value)]))
    }

    fn filters(&self) -> [(&str, &str); 5] {
        let Self { namespace, service, instance, q, health, .. } = self;
        [("namespace", namespace), ("service", service), ("instance", instance), ("q", q), ("health", health)]
    }
}

/// The URL of a page about a service or, unless `instance` is empty, one of its instances.
pub(crate) fn link(route: &str, key: &ServiceKey, instance: &str) -> String {
    url(
        route,
        [("namespace", key.namespace.as_str()), ("service", key.name.as_str()), ("instance", instance)],
    )
}

pub(crate) fn url<'a>(route: &str, parameters: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let parameters = parameters.into_iter().filter(|(_, value)| !value.is_empty());
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    format!("/ui/{route}{}{query}", if query.is_empty() { "" } else { "?" })
}

/// A substring search that ignores ASCII case and reuses one buffer for all candidates.
pub(crate) struct Search {
    text: String,
    buffer: String,
}

impl Search {
    pub(crate) fn new(text: &str) -> Self {
        Self { text: text.trim().to_ascii_lowercase(), buffer: String::new() }
    }

    /// Whether the concatenation of `parts` contains the text.
    pub(crate) fn matches(&mut self, parts: &[&str]) -> bool {
        if self.text.is_empty() {
            return true;
        }
        self.buffer.clear();
        self.buffer.extend(parts.iter().copied());
        self.buffer.make_ascii_lowercase();
        self.buffer.contains(&self.text)
    }
}
