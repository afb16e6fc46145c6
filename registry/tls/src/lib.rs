//! Certificate issuance and reloadable TLS configuration.
