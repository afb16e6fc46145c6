//! HAProxy's `server-template`, filled from SRV records.

use tokio::process::Command;

use super::fixture::{Fixture, routed};
use super::program::{Program, free_address, from_debian};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy"]
async fn balances_over_30_srv_backends_through_a_leader_kill() {
    let haproxy = from_debian("haproxy", "haproxy").await;
    let (mut fixture, proxy) = (Fixture::start(30).await, free_address());
    let [first, second, third] = [0, 1, 2].map(|index| fixture.cluster.nodes[index].dns_address());
    let config = format!(
        "global
           maxconn 100
         defaults
           mode http
           timeout connect 30s
           timeout client 30s
           timeout server 30s
         resolvers registry
           nameserver first {first}
           nameserver second {second}
           nameserver third {third}
           accepted_payload_size 8192
         listen web
           bind {proxy}
           balance roundrobin
           server-template web 32 _web._tcp.service.consul resolvers registry resolve-prefer ipv4 init-addr none\n"
    );
    let _haproxy =
        Program::start(Command::new(haproxy).args(["-db", "-f"]).arg(fixture.write("haproxy.cfg", config)));
    fixture.fail_over(async || routed(proxy, 100).await).await;
}
