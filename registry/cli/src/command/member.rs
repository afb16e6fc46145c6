//! `member list|add|remove|promote|transfer-leader`

use std::io::{BufRead as _, IsTerminal as _, Write as _};

use registry_proto::internal as api;
use tokio::time::{Duration, Instant, sleep};

use super::run::signals::Signals;
use crate::admin::members::{Phase, describe_removal, resolve};
use crate::admin::{Admin, Effect};
use crate::args::Global;
use crate::args::admin::{Access, Add, Member, MemberCommand, Promote, Remove, TransferLeader};
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;
use crate::output::view::{AddedMember, NewLeader, View as _};

/// Poll interval for the progress of an added node.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Minimum interval between progress lines within one phase.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The longest leadership transfer timeout that the registry accepts.
const MAX_TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a `member` subcommand.
pub(super) async fn member(args: &Member, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    match &args.command {
        MemberCommand::List(access) => list(access, global, screen).await,
        MemberCommand::Add(args) => add(args, global, screen).await,
        MemberCommand::Remove(args) => remove(args, global, screen).await,
        MemberCommand::Promote(args) => promote(args, global, screen).await,
        MemberCommand::TransferLeader(args) => transfer(args, global, screen).await,
    }
}

async fn list(access: &Access, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let mut admin = Admin::open(access, global, screen).await?;
    let status = match admin.status("list the members").await {
        Err(error) if error.exit == Exit::Unavailable => {
            let status = admin.status_from_client_port().await.ok_or(error)?;
            screen.warn(
                "the leader's peer port is unreachable; showing the public cluster status, which omits disk \
                 details and pending membership changes",
            );
            status
        }
        result => result?,
    };
    screen.show(&status)?;
    Ok(Exit::Success)
}

/// Adds a node. Ctrl-C stops only this command: the leader continues a change that it has started.
async fn add(args: &Add, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let mut signals = Signals::new()?;
    tokio::select! {
        outcome = admit(args, global, screen) => outcome,
        _ = signals.next() => {
            Err(Error::new(Exit::Unknown, format!("wait for {}", args.name), "interrupted", CONTINUES_HINT))
        }
    }
}

async fn admit(args: &Add, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let action = format!("add {}", args.name);
    let mut admin = Admin::open(&args.access, global, screen).await?;
    let observed = admin.status(&action).await?;
    let request = api::AdmitMemberRequest {
        peer_endpoint: args.endpoint.clone(),
        node_id: args.name.clone(),
        expected_membership: log_id(&observed),
        owner: api::MembershipOwner::Unspecified.into(),
    };
    let progress = screen.progress(format!("admitting {}", args.name));
    let response = admin
        .call(&action, Effect::Changes, request, async |client, call| client.admit_member(call).await)
        .await?;
    drop(progress);
    if args.wait.is_zero() {
        screen.show(&response)?;
        return Ok(Exit::Success);
    }
    let raft_id = response.identity.as_ref().map_or(0, |identity| identity.raft_id);
    screen.remark(&format!("{} is admitted with id {raft_id}", args.name));
    screen.show(&wait_for_join(&mut admin, args, raft_id, screen).await?)?;
    Ok(Exit::Success)
}

const CONTINUES_HINT: &str =
    "a membership change that has started continues in the background: see `member list`";

/// Reports the node's progress until it reaches a final phase or `--wait` elapses. Tolerates a temporary loss
/// of the leader.
async fn wait_for_join(
    admin: &mut Admin,
    args: &Add,
    raft_id: u64,
    screen: &Screen,
) -> Result<AddedMember, Error> {
    let action = format!("wait for {}", args.name);
    let deadline = Instant::now() + args.wait;
    let mut reported = Phase::Admitted;
    let mut reported_at = Instant::now();
    loop {
        let status = admin.status(&action).await;
        let timed_out = Instant::now() > deadline;
        let status = match status {
            Ok(status) => status,
            Err(error) if timed_out || !matches!(error.exit, Exit::Unavailable | Exit::Timeout) => {
                return Err(error);
            }
            Err(_) => {
                sleep(POLL_INTERVAL).await;
                continue;
            }
        };
        let phase = match Phase::of(&status, raft_id) {
            Phase::Snapshot { .. } => Phase::Snapshot { percent: admin.snapshot_percent(raft_id).await },
            other => other,
        };
        if phase == Phase::Gone {
            let message = format!("{} failed to join: {}", args.name, status.membership_trouble);
            return Err(Error::new(Exit::Refused, action, message, "check its log, then add it again"));
        }
        if phase.is_final() {
            return Ok(AddedMember { status, raft_id });
        }
        if !phase.is_same_variant(&reported)
            || (phase != reported && reported_at.elapsed() > PROGRESS_INTERVAL)
        {
            screen.remark(&format!("{} {}", args.name, phase.describe()));
            reported = phase;
            reported_at = Instant::now();
        }
        if timed_out {
            let message = format!("after {} s the node {}", args.wait.as_secs(), reported.describe());
            return Err(Error::new(Exit::Timeout, action, message, CONTINUES_HINT));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn remove(args: &Remove, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let action = format!("remove {}", args.members.join(", "));
    let mut admin = Admin::open(&args.access, global, screen).await?;
    let observed = admin.status(&action).await?;
    let raft_ids = ids(&action, &observed, &args.members)?;
    for line in describe_removal(&observed, &raft_ids) {
        screen.remark(&line);
    }
    if !args.yes {
        confirm(&action)?;
    }
    let request = api::RemoveMemberRequest {
        raft_ids,
        expected_membership: log_id(&observed),
        owner: api::MembershipOwner::Unspecified.into(),
    };
    let _progress = screen.progress("removing");
    let response =
        admin.call(&action, Effect::Changes, request, async |client, call| client.remove_member(call).await);
    screen.show(&response.await?)?;
    Ok(Exit::Success)
}

async fn promote(args: &Promote, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let action = format!("promote {}", args.members.join(", "));
    let mut admin = Admin::open(&args.access, global, screen).await?;
    let observed = admin.status(&action).await?;
    let all: Vec<String> = args.members.iter().chain(&args.replacing).cloned().collect();
    // Resolve both lists together, to report all problems at once.
    ids(&action, &observed, &all)?;
    let request = api::PromoteMemberRequest {
        raft_ids: ids(&action, &observed, &args.members)?,
        expected_membership: log_id(&observed),
        max_lag_entries: args.max_lag.unwrap_or_default(),
        replaced_raft_ids: ids(&action, &observed, &args.replacing)?,
        owner: api::MembershipOwner::Unspecified.into(),
    };
    let _progress = screen.progress("changing the voters");
    let response =
        admin.call(&action, Effect::Changes, request, async |client, call| client.promote_member(call).await);
    screen.show(&response.await?)?;
    Ok(Exit::Success)
}

async fn transfer(args: &TransferLeader, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let action = match &args.member {
        Some(member) => format!("transfer leadership to {member}"),
        None => "transfer leadership".to_owned(),
    };
    let mut admin = Admin::open(&args.access, global, screen).await?;
    let observed = admin.status(&action).await?;
    let wanted: Vec<String> = args.member.iter().cloned().collect();
    let raft_id = ids(&action, &observed, &wanted)?.first().copied().unwrap_or_default();
    let request = api::TransferLeadershipRequest {
        raft_id,
        // Slightly below the command's own timeout, so that the outcome arrives in time.
        timeout: prost_types::Duration::try_from(global.timeout.mul_f64(0.9).min(MAX_TRANSFER_TIMEOUT)).ok(),
        expected_membership: log_id(&observed),
    };
    let _progress = screen.progress("transferring leadership");
    let response = admin
        .call(&action, Effect::Changes, request, async |client, call| client.transfer_leadership(call).await);
    let response = response.await?;
    let new_leader = NewLeader { response, members: observed.members };
    // An election may have intervened.
    if raft_id != 0 && response.leader_raft_id != raft_id {
        let message = format!("{} was elected instead", new_leader.names().join(", "));
        return Err(Error::new(Exit::Refused, action, message, "try again"));
    }
    screen.show(&new_leader)?;
    Ok(Exit::Success)
}

/// The observed membership's log ID, for compare-and-set.
fn log_id(observed: &api::StatusResponse) -> Option<api::LogId> {
    observed.membership.as_ref().and_then(|membership| membership.log_id)
}

fn ids(action: &str, observed: &api::StatusResponse, given: &[String]) -> Result<Vec<u64>, Error> {
    resolve(&observed.members, given).map_err(|problems| {
        Error::new(Exit::NotFound, action, problems.join("; "), "`member list` shows names and IDs")
    })
}

/// Asks for confirmation on the terminal. Without a terminal, `--yes` is required.
pub(super) fn confirm(action: &str) -> Result<(), Error> {
    let refused = |message: &str| Error::new(Exit::Usage, action, message, "nothing was changed");
    if !std::io::stdin().is_terminal() {
        return Err(refused("confirmation required: pass --yes"));
    }
    let mut input = String::new();
    let prompted = write!(std::io::stderr().lock(), "Continue? [y/N] ")
        .and_then(|()| std::io::stdin().lock().read_line(&mut input));
    match prompted {
        Ok(_) if matches!(input.trim(), "y" | "Y" | "yes") => Ok(()),
        Ok(_) => Err(refused("not confirmed")),
        Err(error) => Err(refused(&error.to_string())),
    }
}
