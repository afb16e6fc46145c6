//! `backup save|verify|inspect|list`

use std::io::{self, IsTerminal as _};
use std::pin::pin;
use std::time::Duration;

use futures::{Stream, stream};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use prost::bytes::Bytes;
use registry_backup::{Progress, SaveOptions, Target};
use registry_proto::internal::backup_service_client::BackupServiceClient;
use registry_proto::internal::{SaveRequest, SaveResponse};
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::Streaming;

use super::run::signals::Signals;
use crate::admin::Admin;
use crate::args::Global;
use crate::args::backup::{Backup, Save, Source};
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;
use crate::output::backup as view;

const SAVE: &str = "save the backup";
/// Time to remove a partial upload after a signal.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn backup(args: &Backup, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let rendering = screen.rendering();
    let text = match args {
        Backup::Save(args) => return save(args, global, screen).await,
        Backup::Verify(source) => view::verified(&verify(source, screen).await?, rendering),
        Backup::Inspect(source) => view::inspected(&verify(source, screen).await?, rendering),
        Backup::List { target } => {
            let failed = failure("list the backups");
            view::listed(
                &registry_backup::list(&target.parse().map_err(failed)?).await.map_err(failed)?,
                rendering,
            )
        }
    };
    screen.write(&text?)?;
    Ok(Exit::Success)
}

async fn verify(source: &Source, screen: &Screen) -> Result<registry_backup::Backup, Error> {
    let failed = failure("verify the backup");
    let target = source.target.parse().map_err(failed)?;
    registry_backup::verify(&target, source.identity_file.as_deref(), progress_bar(screen))
        .await
        .map_err(failed)
}

async fn save(args: &Save, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let failed = failure(SAVE);
    let target: Target = args.target.parse().map_err(failed)?;
    if target.is_stdio() && io::stdout().is_terminal() {
        return Err(Error::new(Exit::Usage, SAVE, "stdout is a terminal", "redirect it, or specify a file"));
    }
    let recipients =
        args.recipient.iter().map(|key| key.parse().map_err(failed)).collect::<Result<_, _>>()?;
    let options = SaveOptions { recipients, keep: args.keep };
    let mut admin = Admin::open(&args.access, global, screen).await?;
    let open = async |channel, request| BackupServiceClient::new(channel).save(request).await;
    let responses = admin.open_stream(SAVE, SaveRequest {}, open).await?;

    let (mut signals, cancel) = (Signals::new()?, Notify::new());
    let mut saving =
        pin!(registry_backup::save(chunks(responses, &cancel), &target, &options, progress_bar(screen)));
    let saved = tokio::select! {
        result = &mut saving => result.map_err(failed)?,
        _ = signals.next() => {
            cancel.notify_one();
            let finished = tokio::select! {
                result = timeout(CLEANUP_TIMEOUT, saving) => result.ok().and_then(Result::ok),
                () = signals.next_explicit() => None,
            };
            finished.ok_or_else(|| Error::new(Exit::Failure, SAVE, "interrupted by a signal", ""))?
        }
    };
    let text = view::saved(&saved, screen.rendering())?;
    if target.is_stdio() {
        text.lines().for_each(|line| screen.remark(line));
    } else {
        screen.write(&text)?;
    }
    Ok(Exit::Success)
}

/// Yields an error on cancellation, which makes the writer discard its partial output.
fn chunks(responses: Streaming<SaveResponse>, cancel: &Notify) -> impl Stream<Item = Result<Bytes, String>> {
    stream::try_unfold(responses, move |mut responses| async move {
        let response = tokio::select! {
            biased;
            () = cancel.notified() => return Err("cancelled".to_owned()),
            response = responses.message() => response.map_err(|status| status.message().to_owned())?,
        };
        Ok(response.map(|response| (response.data, responses)))
    })
}

/// Draws on stderr if that is a terminal. Dropping the callback clears the bar.
fn progress_bar(screen: &Screen) -> impl FnMut(Progress) + Send + use<> {
    let bar = if screen.is_human_readable() { ProgressBar::new(0) } else { ProgressBar::hidden() };
    let style =
        ProgressStyle::with_template("{wide_bar} {human_pos}/{human_len} instances, {msg}, {eta} left");
    let bar = bar
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        .with_finish(ProgressFinish::AndClear);
    move |progress| {
        bar.set_length(progress.total_instances);
        bar.set_position(progress.instances);
        bar.set_message(view::size(progress.bytes));
    }
}

fn failure(action: &'static str) -> impl Fn(registry_backup::Error) -> Error + Copy {
    use registry_backup::Error::{Damaged, Interrupted, Invalid, Key, NotFound, Storage, TooNew};
    move |error| {
        let exit = match error {
            Invalid(_) => Exit::Usage,
            NotFound(_) => Exit::NotFound,
            Interrupted(_) => Exit::Unavailable,
            Damaged(_) | TooNew(_) | Key(_) | Storage(_) => Exit::Failure,
        };
        Error::new(exit, action, error.to_string(), "")
    }
}
