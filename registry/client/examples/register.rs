//! Registers an instance, renews it until Ctrl-C, then shuts down gracefully.
//!
//! `cargo run -p registry-client --example register -- orders 7001`

#![allow(clippy::print_stdout, reason = "example output")]

use std::error::Error;
use std::time::Duration;

use registry_client::{Client, v1};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let service_name = arguments.next().unwrap_or_else(|| "orders".into());
    let port = arguments.next().map_or(Ok(7001), |port| port.parse())?;
    let seeds = ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082"];

    let client = Client::builder().seeds(seeds).env().connect().await?;
    let request =
        v1::ServiceRegisterRequest { service_name, host: "127.0.0.1".into(), port, ..Default::default() };
    let registration = client.registration(request).on_status(|status| println!("{status}")).start().await?;
    println!(
        "incarnation {}, lease {:x}; press Ctrl-C to deregister",
        registration.incarnation(),
        registration.lease_id()
    );

    let mut status = registration.watch_status();
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        // Replaced by another owner, or rejected permanently.
        _ = status.wait_for(|status| status.is_final()) => return Ok(()),
    }
    let drained = registration.drain(Duration::from_secs(2)).await?;
    println!(
        "drained: {}",
        if drained.complete { "sent to all watchers" } else { "not sent to all watchers" }
    );
    registration.deregister().await?;
    Ok(())
}
