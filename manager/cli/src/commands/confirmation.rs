//! Asks before a change that the managers consider a risk to data.

use crate::error::CliError;
use crate::terminal::out;
use clap::Args;

#[derive(Debug, Clone, Copy, Default, Args)]
pub(super) struct ConfirmFlag {
    /// Do not ask if a task would start without its data, or stop because it cannot move
    #[arg(long, short)]
    yes: bool,
}

impl ConfirmFlag {
    /// Sends a request. If the managers want a confirmation, gets it and sends the request again.
    pub(super) async fn send<T>(
        self,
        request: impl AsyncFn(bool) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        // Also with `--yes`, the first request is unconfirmed, so that the risks are printed.
        match Box::pin(request(false)).await {
            Err(CliError::Refused(status)) if status.code() == proto::NEEDS_CONFIRMATION => {
                self.confirm(status.message().lines())?;
                Box::pin(request(true)).await
            }
            answer => answer,
        }
    }

    pub(super) fn confirm<'a>(self, risks: impl Iterator<Item = &'a str>) -> Result<(), CliError> {
        risks.for_each(out::warning);
        out::confirm(self.yes)
    }
}
