//! BIND's `dig`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;

use tokio::process::Command;

use super::fixture::{Backends, Fixture};
use super::program::{from_debian, output};

pub struct Dig(PathBuf);

impl Dig {
    pub async fn install() -> Self {
        Self(from_debian("bind9-dnsutils", "dig").await)
    }

    pub async fn query(&self, server: SocketAddr, arguments: &str) -> String {
        let line = format!("-r @{} -p {} {arguments}", server.ip(), server.port());
        output(Command::new(&self.0).args(line.split(' '))).await
    }

    /// Joins the SRV records with the addresses in the additional section.
    pub async fn backends(&self, server: SocketAddr, arguments: &str) -> Backends {
        let text = self.query(server, &format!("+noall +answer +additional {arguments} SRV")).await;
        let records: Vec<Vec<_>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        let address = |target| {
            let record = records
                .iter()
                .find(|record| matches!(record[..], [name, _, _, "A" | "AAAA", _] if name == target));
            record.map_or(target, |record| record[4])
        };
        let services = records.iter().filter(|record| record.get(3) == Some(&"SRV"));
        services.map(|record| format!("{}:{}", address(record[7]), record[6])).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs dig"]
async fn resolves_through_a_leader_kill_and_without_quorum() {
    let dig = Dig::install().await;
    let mut fixture = Fixture::start(30).await;
    let followers = fixture.cluster.followers().await;
    let server = fixture.cluster.nodes[followers[0]].dns_address();
    fixture.fail_over(async || Ok(dig.backends(server, "web.service.consul").await)).await;

    fixture.cluster.nodes[followers[1]].kill();
    let healthy = fixture.healthy();
    for query in ["+tcp web.default.svc.registry.internal", "+noedns v1.web.service.dc1.consul"] {
        assert_eq!(dig.backends(server, query).await, healthy, "{query}");
    }
    let hosts: BTreeSet<_> = healthy.iter().map(|backend| backend.split_once(':').unwrap().0).collect();
    assert_eq!(dig.query(server, "+short web.service.consul").await.lines().collect::<BTreeSet<_>>(), hosts);
    for (query, expected) in [
        ("+noedns +ignore web.service.consul SRV", " tc"),
        ("web.service.consul AAAA", "ANSWER: 0, AUTHORITY: 1"),
        ("unknown.service.consul", "status: NXDOMAIN"),
        ("outside.invalid", "status: REFUSED"),
    ] {
        let response = dig.query(server, query).await;
        assert!(response.contains(expected), "{query}: {response}");
    }
}
