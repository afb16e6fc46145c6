//! `upgrade status|finalize`

use registry_proto::{code_name, internal as api};
use tonic::Code;

use super::member::confirm;
use crate::admin::{Admin, Effect};
use crate::args::admin::{Access, Upgrade};
use crate::args::{Global, Status};
use crate::error::{Error, Report};
use crate::exit::Exit;
use crate::output::Screen;
use crate::output::view::UpgradeStatus;

const FINALIZE: &str = "finalize the upgrade";

/// Runs an `upgrade` subcommand.
pub(super) async fn upgrade(args: &Upgrade, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    match args {
        Upgrade::Status => {
            let status = super::cluster::fetch_status(&Status { local: false }, global, screen).await?;
            screen.show(&UpgradeStatus(status))?;
        }
        Upgrade::Finalize { yes, access } => screen.show(&finalize(*yes, access, global, screen).await?)?,
    }
    Ok(Exit::Success)
}

async fn finalize(
    confirmed: bool,
    access: &Access,
    global: &Global,
    screen: &Screen,
) -> Result<api::FinalizeUpgradeResponse, Error> {
    let mut admin = Admin::open(access, global, screen).await?;
    // Finds the leader first: an old follower would return UNIMPLEMENTED instead of redirecting.
    let leader = admin.status(FINALIZE).await?.identity.unwrap_or_default().node_id;
    if !confirmed {
        screen.remark("after finalizing, members can no longer be rolled back to the previous release");
        confirm(FINALIZE)?;
    }
    let _progress = screen.progress("finalizing");
    let request = api::FinalizeUpgradeRequest {};
    let response = admin
        .call(FINALIZE, Effect::Changes, request, async |client, call| client.finalize_upgrade(call).await);
    response.await.map_err(|error| {
        if error.code != code_name(Code::Unimplemented) {
            return error;
        }
        Error::reported(Report {
            message: format!("the leader {leader} supports only feature level 1"),
            hint: "upgrade every member first".to_owned(),
            exit: Exit::Refused,
            ..error.into_report()
        })
    })
}
