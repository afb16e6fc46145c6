//! The `registry-operator` binary.

use std::process::ExitCode;

use clap::Parser as _;
use registry_operator::args::{Args, LogFormat};
use registry_operator::operator;
use tracing_subscriber::EnvFilter;

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    if let Err(problem) = init_logging(&args) {
        // Logging is not set up, so report this as a usage error.
        clap::Error::raw(clap::error::ErrorKind::ValueValidation, format!("{problem}\n")).exit();
    }
    match operator::run(args).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::warn!(%error, "exiting");
            ExitCode::FAILURE
        }
    }
}

/// Silences the kube client, which logs every failed attempt as an error. The operator reports and retries
/// API server outages itself. A user's filter can enable this target again.
const BASE_FILTER: &str = "kube_client::client::builder=off";

fn init_logging(args: &Args) -> Result<(), String> {
    let filter = EnvFilter::try_new(format!("{BASE_FILTER},{}", args.log)).map_err(|error| {
        format!("--log {}: {error}; expected a filter such as info or info,kube=debug", args.log)
    })?;
    let builder =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false);
    match args.log_format {
        LogFormat::Text => builder.try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    }
    .map_err(|error| error.to_string())
}
