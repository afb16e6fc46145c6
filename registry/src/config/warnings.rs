//! Warnings about configuration that is valid but probably not what the user meant.

use registry_client::text::closest;
use registry_client::units::{Unitless, format_duration, parse_duration};

use super::keys::{KEYS, Key, Kind};
use super::layers::{Layers, Sources, is_own_variable};
use super::values::display_value;

/// Returns one line for each ambiguous duration, misspelled environment variable and unused certificate.
pub fn warnings(sources: &Sources) -> Vec<String> {
    let layers = Layers::read(sources);
    let durations = KEYS.iter().filter_map(|key| ambiguous_duration(&layers, key));
    let variables = sources.environment.iter().filter_map(|(name, _)| misspelled_variable(name));
    durations.chain(variables).chain(layers.unused_certificate()).collect()
}

/// Only cluster settings are ambiguous, because `registryctl` cannot set the others.
fn ambiguous_duration(layers: &Layers, key: &Key) -> Option<String> {
    let given = layers.given.get(key.path)?;
    let text = display_value(&given.value);
    let parsed = parse_duration(&text, Unitless::Milliseconds).ok()?;
    let is_duration = matches!(key.kind, Kind::Time { .. });
    (is_duration && key.is_cluster_setting() && parsed.unitless && !parsed.value.is_zero()).then(|| {
        format!(
            "{} = {text} ({}): a number without a unit means milliseconds here, but seconds in registryctl; \
             write {}",
            key.path,
            given.origin,
            format_duration(parsed.value)
        )
    })
}

fn misspelled_variable(name: &str) -> Option<String> {
    let path = name.strip_prefix("REGISTRY_").filter(|_| !is_own_variable(name))?.replace("__", ".");
    let path = closest(&path, KEYS.iter().map(|key| key.path))?;
    let known = KEYS.iter().find(|key| key.path == path)?.variable();
    Some(format!("ignoring unknown environment variable {name}; did you mean {known}?"))
}
