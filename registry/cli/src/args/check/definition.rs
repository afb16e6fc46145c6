//! The `--check-*` flags of `register`, `run` and `check add`.

use std::time::Duration;

use axum::http::Uri;
use clap::{ArgGroup, Args};
use registry_client::check;
use registry_proto::v1::{self, CheckDefinition};

use super::Status;
use crate::args::instance::proto_duration;
use crate::args::value;

const PROBES: [&str; 3] = ["check_http", "check_tcp", "check_grpc"];

#[derive(Debug, Clone, Args)]
#[command(
    next_help_heading = "Health checks",
    group = ArgGroup::new("probe").multiple(true).args(PROBES),
    group = ArgGroup::new("kind").multiple(true).args(PROBES).arg("check_ttl")
)]
pub(crate) struct Definitions {
    /// Probe with an HTTP request to this path, or to an http:// or https:// URL on the instance's host
    #[arg(long, value_name = "PATH|URL", value_parser = http_target)]
    check_http: Option<Uri>,

    /// Probe by opening a TCP connection
    #[arg(long)]
    check_tcp: bool,

    /// Probe with the gRPC health protocol [default service: the whole server]
    #[arg(long, value_name = "SERVICE", require_equals = true)]
    check_grpc: Option<Option<String>>,

    /// Expect a report from `check pass` at least this often
    #[arg(long, value_name = "TIME", value_parser = value::positive_duration)]
    check_ttl: Option<Duration>,

    /// Port to probe, except for a URL [default: the instance's port]
    #[arg(long, value_name = "PORT", value_parser = value::port, requires = "probe")]
    check_port: Option<u32>,

    /// Time between probes [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = value::positive_duration, requires = "probe")]
    check_interval: Option<Duration>,

    /// Time limit of a probe [default: the interval, at most 10s]
    #[arg(long, value_name = "TIME", value_parser = value::positive_duration, requires = "probe")]
    check_timeout: Option<Duration>,

    /// Consecutive successful probes before a check passes [default: 1]
    #[arg(long, value_name = "N", value_parser = threshold, requires = "probe")]
    check_successes: Option<u32>,

    /// Consecutive failed probes before a check is critical [default: 1]
    #[arg(long, value_name = "N", value_parser = threshold, requires = "probe")]
    check_failures: Option<u32>,

    /// Remove the instance when a check has been critical for this long
    #[arg(long, value_name = "TIME", value_parser = value::positive_duration, requires = "kind")]
    check_remove_after: Option<Duration>,

    /// Status until the first result [default: critical]
    #[arg(long, value_name = "STATUS", value_enum, ignore_case = true, requires = "kind")]
    check_initial_status: Option<Status>,

    /// Method of the HTTP probe [default: GET]
    #[arg(long, value_name = "METHOD", requires = "check_http")]
    check_method: Option<String>,

    /// Header of the HTTP probe (repeatable)
    #[arg(long, value_name = "NAME:VALUE", value_parser = header, requires = "check_http")]
    check_header: Vec<v1::CheckHeader>,

    /// Body of the HTTP probe
    #[arg(long, value_name = "TEXT", requires = "check_http")]
    check_body: Option<String>,

    /// Probe over TLS, except for an http:// URL
    #[arg(long, requires = "probe")]
    check_tls: bool,

    /// Accept any certificate; implies --check-tls
    #[arg(long, requires = "probe")]
    check_tls_skip_verify: bool,

    /// Name to verify in the certificate; implies --check-tls [default: the host]
    #[arg(long, value_name = "NAME", requires = "probe")]
    check_tls_server_name: Option<String>,
}

impl Definitions {
    /// One check for each selected kind.
    pub(crate) fn all(&self) -> Vec<CheckDefinition> {
        let checks = [
            self.check_http.as_ref().map(|target| self.http(target)),
            self.check_tcp.then(|| self.probe(check::tcp())),
            self.check_grpc.clone().map(|service| self.probe(check::grpc(service.unwrap_or_default()))),
            self.check_ttl.map(check::ttl),
        ];
        let remove_after = self.check_remove_after.map(proto_duration);
        let initial_status = self.check_initial_status.map(v1::CheckStatus::from).unwrap_or_default().into();
        checks
            .into_iter()
            .flatten()
            .map(|check| CheckDefinition { remove_after, initial_status, ..check })
            .collect()
    }

    fn probe(&self, check: CheckDefinition) -> CheckDefinition {
        CheckDefinition {
            port: self.check_port.unwrap_or_default(),
            interval: self.check_interval.map(proto_duration),
            timeout: self.check_timeout.map(proto_duration),
            success_threshold: self.check_successes.unwrap_or_default(),
            failure_threshold: self.check_failures.unwrap_or_default(),
            tls: self.check_tls || self.check_tls_skip_verify || self.check_tls_server_name.is_some(),
            tls_skip_verify: self.check_tls_skip_verify,
            tls_server_name: self.check_tls_server_name.clone().unwrap_or_default(),
            ..check
        }
    }

    fn http(&self, target: &Uri) -> CheckDefinition {
        let query = target.query().map(|query| format!("?{query}")).unwrap_or_default();
        let mut check = CheckDefinition {
            method: self.check_method.as_deref().unwrap_or_default().to_ascii_uppercase(),
            headers: self.check_header.clone(),
            body: self.check_body.clone().unwrap_or_default(),
            ..self.probe(check::http(format!("{}{query}", target.path())))
        };
        if let Some(host) = target.host() {
            check.tls = target.scheme_str() == Some("https");
            check.host = host.trim_matches(['[', ']']).to_owned();
            check.port = target.port_u16().unwrap_or(if check.tls { 443 } else { 80 }).into();
        }
        check
    }
}

fn http_target(text: &str) -> Result<Uri, &'static str> {
    const EXPECTED: &str = "expected a path such as /healthz, or an http:// or https:// URL";
    let target: Uri = value::unquote(text).parse().map_err(|_| EXPECTED)?;
    match (target.scheme_str(), target.authority()) {
        (None, None) if target.path().starts_with('/') => Ok(target),
        (Some("http" | "https"), Some(authority)) => {
            if authority.as_str().contains('@') {
                Err("pass credentials with --check-header instead of the URL")
            } else if authority.as_str() != authority.host() && authority.port_u16().unwrap_or(0) == 0 {
                Err("the port must be in the range 1 to 65535")
            } else {
                Ok(target)
            }
        }
        _ => Err(EXPECTED),
    }
}

fn header(text: &str) -> Result<v1::CheckHeader, &'static str> {
    let (name, value) = text.split_once([':', '=']).ok_or("expected NAME:VALUE")?;
    Ok(v1::CheckHeader { name: name.trim().to_owned(), value: value.trim().to_owned() })
}

fn threshold(text: &str) -> Result<u32, String> {
    value::number_in(text, 1..=100)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Cli, Command};

    fn parse(flags: &str) -> Result<Vec<CheckDefinition>, clap::Error> {
        let cli = Cli::try_parse_from(format!("register web --host ::1 --port 1 {flags}").split(' '))?;
        let Command::Register(register) = cli.command else { unreachable!() };
        Ok(register.checks.all())
    }

    #[test]
    fn probe_settings_do_not_apply_to_the_ttl_check() {
        let checks = parse("--check-tcp --check-grpc --check-ttl 30 --check-failures 3").unwrap();
        let probe = |check| CheckDefinition { failure_threshold: 3, ..check };
        assert_eq!(
            checks,
            [probe(check::tcp()), probe(check::grpc("")), check::ttl(Duration::from_secs(30))]
        );
    }

    #[test]
    fn url_selects_tls_host_and_port() {
        let headers = vec![v1::CheckHeader { name: "X-Key".into(), value: "a=b:c".into() }];
        let expected =
            CheckDefinition { tls: true, host: "::1".into(), port: 443, headers, ..check::http("/?deep") };
        assert_eq!(parse("--check-http https://[::1]?deep --check-header X-Key:a=b:c").unwrap(), [expected]);
    }

    #[test]
    fn invalid_or_ineffective_flags_are_rejected() {
        for (flags, expected) in [
            ("--check-http healthz", "expected a path"),
            ("--check-http ftp://h/", "expected a path"),
            ("--check-http http://h:99999/", "1 to 65535"),
            ("--check-http http://user:secret@h/", "--check-header"),
            ("--check-tcp --check-failures 0", "1 to 100"),
            ("--check-tcp --check-body x", "--check-http"),
            ("--check-ttl 5 --check-interval 1", "--check-tcp"),
            ("--check-remove-after 5", "--check-ttl"),
        ] {
            let error = parse(flags).unwrap_err().to_string();
            assert!(error.contains(expected), "{flags}: {error}");
        }
    }
}
