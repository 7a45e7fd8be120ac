//! Keeps a server running with its latest settings.

use crate::supervisor::Scope;
use std::fmt::Display;
use std::time::Duration;
use tokio::sync::watch;

/// After a promotion or a demotion, the other part of the daemon still has the port for a moment.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Starts the server again whenever its settings change, and after a failed start. It does not run
/// while there are no settings. Returns when `source` is closed.
pub async fn serve_latest<T, S: PartialEq, E: Display>(
    scope: &Scope,
    name: &'static str,
    mut source: watch::Receiver<T>,
    settings_of: impl Fn(&T) -> Option<S>,
    start: impl Fn(&S, &Scope) -> Result<(), E>,
) {
    loop {
        let settings = settings_of(&source.borrow_and_update());
        let serving = scope.child(name);
        let started = settings.as_ref().map_or(Ok(()), |it| start(it, &serving));
        if let Err(error) = &started {
            tracing::warn!(%error, "cannot serve the {name}");
        }

        let has_changed = async {
            source
                .wait_for(|it| settings_of(it) != settings)
                .await
                .is_ok()
        };
        let goes_on = tokio::select! {
            is_open = has_changed => is_open,
            () = tokio::time::sleep(RETRY_AFTER), if started.is_err() => true,
        };

        // Its tasks have nothing to clean up.
        drop(serving.stop(RETRY_AFTER).await);
        if !goes_on {
            return;
        }
    }
}
