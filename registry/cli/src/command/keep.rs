//! `register --keep`: keeps an instance registered until a signal arrives.

use registry_client::{Registration, RegistrationStatus};
use registry_proto::v1;
use tokio::sync::watch;

use super::register::{name, request};
use super::run::signals::Signals;
use crate::args::{Global, Register};
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;
use crate::session::{self, NodeScope};

/// Registers, renews until SIGINT or SIGTERM, then deregisters.
pub(super) async fn keep(args: &Register, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let request = request(args);
    let name = name(&request);
    let client = session::connected(global, NodeScope::Members, screen).await?;
    let mut signals = Signals::new()?;
    let progress = screen.progress("registering");
    let started = client.registration(request).start().await;
    drop(progress);
    let registration = started.map_err(|error| Error::from_call(format!("register {name}"), &error))?;
    screen.show(&response(&registration))?;
    screen.remark("renewing the lease; press Ctrl-C to deregister");

    tokio::select! {
        _ = signals.next() => {}
        error = report_status(registration.watch_status(), &name, screen) => return Err(error),
    }
    let progress = screen.progress("deregistering");
    let result = registration.deregister().await;
    drop(progress);
    result.map_err(|error| Error::from_call(format!("deregister {name}"), &error))?;
    screen.remark(&format!("deregistered {name}"));
    Ok(Exit::Success)
}

/// Presents a registration as a Register response, for output.
fn response(registration: &Registration) -> v1::ServiceRegisterResponse {
    v1::ServiceRegisterResponse {
        header: None,
        instance: registration.instance(),
        lease_id: registration.lease_id(),
        incarnation: registration.incarnation(),
        outcome: v1::RegisterOutcome::Unspecified.into(),
    }
}

/// Prints status changes. Returns only if the registration is replaced or fails permanently.
pub(super) async fn report_status(
    mut status: watch::Receiver<RegistrationStatus>,
    name: &str,
    screen: &Screen,
) -> Error {
    let mut degraded = false;
    loop {
        let current = status.borrow_and_update().clone();
        match current {
            RegistrationStatus::Replaced(error) | RegistrationStatus::Failed(error) => {
                return Error::from_call(format!("keep {name} registered"), &error);
            }
            RegistrationStatus::AtRisk => {
                degraded = true;
                screen.warn(&format!("the registry is not responding and {name} may have expired; retrying"));
            }
            RegistrationStatus::Reregistering => {
                degraded = true;
                screen.warn(&format!("the lease of {name} was lost; registering again"));
            }
            RegistrationStatus::Postponed(error) => {
                degraded = true;
                screen.warn(&format!("{name} is not registered: {error}; retrying"));
            }
            RegistrationStatus::Registered if degraded => {
                degraded = false;
                screen.warn(&format!("{name} is registered again"));
            }
            _ => {}
        }
        if status.changed().await.is_err() {
            // This command ended the registration itself.
            std::future::pending::<()>().await;
        }
    }
}
