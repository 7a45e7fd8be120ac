//! Limits the logs of containers. Docker's default has no limit, and fills a small card.

use bollard::models::HostConfig;

/// The other drivers have a limit of their own, or send the lines elsewhere.
const UNLIMITED_DRIVER: &str = "json-file";
const SIZE_OPTION: &str = "max-size";
/// The engine's API does not show its default options for logs.
const ENGINE_SETTINGS: &str = "/etc/docker/daemon.json";

/// Whether an engine with this default driver keeps all lines.
pub(super) fn is_needed(default_driver: Option<&str>) -> bool {
    let settings = std::fs::read_to_string(ENGINE_SETTINGS).unwrap_or_default();
    default_driver == Some(UNLIMITED_DRIVER) && !settings.contains(SIZE_OPTION)
}

/// Adds the limit, unless the service has chosen another driver, or a size.
pub(super) fn apply(host: &mut HostConfig) {
    let log = host.log_config.get_or_insert_default();
    if log.typ.as_deref().is_some_and(|it| it != UNLIMITED_DRIVER) {
        return;
    }

    let options = log.config.get_or_insert_default();
    if options.contains_key(SIZE_OPTION) {
        return;
    }
    options.insert(SIZE_OPTION.to_owned(), "10m".to_owned());

    // With a single file, no line would be left just after a rotation.
    let files = options.entry("max-file".to_owned());
    files.or_insert_with(|| "2".to_owned());
}
