//! Prints the instances of a service, in each consistency mode.
//!
//! `cargo run -p registry-client --example discover -- orders`

#![allow(clippy::print_stdout, reason = "example output")]

use std::error::Error;

use registry_client::v1::{Consistency, ServiceDiscoveryRequest};
use registry_client::{CallOptions, Client};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let service_name = std::env::args().nth(1).unwrap_or_else(|| "orders".into());
    let seeds = ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082"];
    let client = Client::builder().seeds(seeds).env().connect().await?;

    for consistency in [Consistency::Linearizable, Consistency::Stale, Consistency::LinearizableOrStale] {
        let request = ServiceDiscoveryRequest { service_name: service_name.clone(), ..Default::default() };
        let response = client.with(CallOptions::new().consistency(consistency)).discover(request).await?;
        let header = response.header.clone().unwrap_or_default();
        println!(
            "{consistency:?}: {:?}, revision {}, served by {}",
            response.status(),
            header.revision,
            header.node_id
        );
        for instance in &response.instances {
            println!("  {} {}:{} {:?}", instance.instance_id, instance.host, instance.port, instance.state());
        }
    }
    Ok(())
}
