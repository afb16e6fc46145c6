//! Configuration files: any text, parsed as JSON or YAML.

use registry::config::{ConfigErrors, Sources, ValidConfig, check_all};
use registry_state::validate::Violations;
use serde_json::Value;

/// The maximum length of an error line, which may quote a key or name.
const LINE_BYTES: usize = 4 << 10;

/// A configuration file.
pub fn file(input: &[u8]) -> bool {
    let configs = match load(input) {
        Ok(configs) => configs,
        Err(ConfigErrors(lines)) => {
            let is_line = |line: &String| !line.is_empty() && line.len() <= LINE_BYTES.max(2 * input.len());
            assert!(!lines.is_empty() && lines.iter().all(is_line), "{lines:?}");
            return false;
        }
    };
    for config in &configs {
        let log = registry_wal::Options { segment_bytes: config.log.segment_bytes, ..Default::default() };
        log.check().expect("the log accepts a valid configuration");
        let mut violations = Violations::new();
        config.cluster_settings.check(&mut violations);
        // A joining node ignores its own settings and gets them from the cluster.
        let is_accepted = violations.into_result().is_ok() || !config.bootstraps();
        assert!(is_accepted, "the state machine must accept valid settings: {:?}", config.cluster_settings);
    }
    let text = std::str::from_utf8(input).expect("accepted input is UTF-8");
    let value: Value = serde_saphyr::from_str(text).expect("accepted input is YAML");
    let json = serde_json::to_vec(&value).expect("the value serializes");
    assert_eq!(load(&json), Ok(configs), "the JSON form must give the same configuration");
    true
}

fn load(text: &[u8]) -> Result<Vec<ValidConfig>, ConfigErrors> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), text).expect("the file is writable");
    check_all(&Sources { file: file.path().to_owned(), ..Sources::default() })
}
