//! DNS queries. The chunks of an input form one message.

use std::time::Duration;

use hickory_proto::op::Message;
use registry_dns::{Endpoint, Query, ResponseCode, Transport, Zones};

use super::chunks;

/// Every response must decode, fit the client's size limit, and repeat the query's ID and question.
pub fn query(input: &[u8]) -> bool {
    let input = &chunks::split(input).concat()[..];
    let zones = Zones::new("registry.internal", "dc1", "10.0.0.1", Duration::from_secs(5));
    let Some(query) = Query::parse(&zones, input, Transport::Udp) else { return false };
    let hosts = ["10.0.0.1", "fd00::1", "db.example"].into_iter().cycle();
    let endpoints: Vec<_> = hosts.zip(0..12).map(|(host, port)| Endpoint { host, port, weight: 1 }).collect();
    let response = query.answer(|_| endpoints.clone(), &mut rand::rng());
    let decoded = Message::from_vec(&response.bytes).expect("a valid response");
    assert_eq!(response.bytes[..2], input[..2]);
    if !matches!(response.code, ResponseCode::NoError | ResponseCode::NXDomain) {
        assert!(decoded.answers.is_empty() && response.bytes.len() <= 512);
        return false;
    }
    let request = Message::from_vec(input).expect("a valid query");
    assert_eq!(decoded.queries, request.queries);
    assert!(response.bytes.len() <= request.max_payload().into());
    true
}
