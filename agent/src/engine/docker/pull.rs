//! Pulls an image, reports the progress, and fails when there is none.

use super::error::{RegistryError, pull_failure};
use super::login::credentials;
use super::patience::Patience;
use crate::engine::{OperationResult, PullProgress};
use agent_core::container::ImageRequest;
use bollard::{Docker, models::CreateImageInfo, query_parameters::CreateImageOptionsBuilder};
use common::image::ImageRef;
use common::image::registry::RegistryCredentials;
use std::{collections::BTreeMap, time::Duration};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::StreamExt;

/// Without a first answer in this time, the registry counts as unreachable. It is enough for a DNS
/// server or a mirror that does not respond.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);
/// The limit for a download without progress, which Docker Engine reports only every 512 KB.
const STALL_LIMIT: Duration = Duration::from_secs(60);
/// Docker Engine downloads three layers at a time, so layers may wait for other pulls.
const QUEUE_LIMIT: Duration = Duration::from_secs(1_800);
/// Unpacking reports nothing while a slow SD card writes a layer.
const UNPACK_LIMIT: Duration = Duration::from_secs(600);
const REPORT_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn pull(
    client: &Docker,
    patience: &Patience,
    request: &ImageRequest,
    login: Option<RegistryCredentials>,
    reports: mpsc::Sender<PullProgress>,
) -> OperationResult {
    let image = &request.image;
    let registry = image.registry();

    // The reference in full always has a tag or a digest: without one, all tags would be pulled.
    let mut options = CreateImageOptionsBuilder::new().from_image(image.full());
    if let Some(platform) = &request.platform {
        options = options.platform(&platform.to_string());
    }
    let login = login.map(|it| credentials(&registry, &it));
    let steps = client.create_image(Some(options.build()), None, login);
    tokio::pin!(steps);

    let mut meter = Meter::default();
    let mut last_progress = Instant::now();
    let mut last_report = last_progress;
    loop {
        let limit = meter.limit();
        let step = match patience.until(last_progress + limit, steps.next()).await {
            Ok(Some(step)) => step.map_err(|error| pull_failure(&registry, &error))?,
            Ok(None) => return Ok(()),
            Err(_) => {
                let message = format!("no progress for {} s", limit.as_secs());
                return Err(RegistryError::Unreachable.failure(&registry, &message));
            }
        };

        // Docker repeats its messages while it waits, so only changes of the meter count.
        if !meter.take(&step) {
            continue;
        }
        last_progress = Instant::now();

        if last_report.elapsed() >= REPORT_EVERY {
            last_report = last_progress;
            let report = PullProgress {
                image: image.full().to_owned(),
                message: meter.message(image),
            };
            // If the channel is full, the next report replaces this one.
            drop(reports.try_send(report));
        }
    }
}

/// The progress of a pull, by layer.
#[derive(Debug, Default)]
struct Meter {
    layers: BTreeMap<String, Layer>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Layer {
    status: String,
    current_bytes: u64,
    total_bytes: u64,
}

impl Meter {
    /// Records a message of the engine. Returns whether it shows progress.
    fn take(&mut self, step: &CreateImageInfo) -> bool {
        let id = step.id.clone().unwrap_or_default();
        let status = step.status.clone().unwrap_or_default();
        let before = self.layers.get(&id);

        let detail = step.progress_detail.as_ref();
        let number = |it: Option<i64>| it.and_then(|it| u64::try_from(it).ok());
        let current = number(detail.and_then(|it| it.current));
        let total = number(detail.and_then(|it| it.total));
        let layer = Layer {
            current_bytes: current.unwrap_or(0),
            // Extracting counts the same bytes. The final steps have no numbers.
            total_bytes: total.or(before.map(|it| it.total_bytes)).unwrap_or(0),
            status,
        };

        // While Docker waits for a retry, its message changes every second. That is no progress.
        let is_retry = layer.status.starts_with("Retrying");
        let is_new = before != Some(&layer) && !is_retry;
        if is_new {
            self.layers.insert(id, layer);
        }
        is_new
    }

    /// Returns how long the next progress may take.
    fn limit(&self) -> Duration {
        let any = |words: &[&str]| self.layers.values().any(|it| words.contains(&&*it.status));
        if self.layers.is_empty() {
            ANSWER_LIMIT
        } else if any(&["Extracting", "Verifying Checksum"]) {
            UNPACK_LIMIT
        } else if any(&["Downloading"]) {
            STALL_LIMIT
        } else if any(&["Waiting"]) {
            QUEUE_LIMIT
        } else {
            UNPACK_LIMIT
        }
    }

    fn message(&self, image: &ImageRef) -> String {
        let total: u64 = self.layers.values().map(|it| it.total_bytes).sum();
        let arrived = self.layers.values().map(|it| match it.status.as_str() {
            "Downloading" => it.current_bytes,
            "Waiting" | "Pulling fs layer" => 0,
            _ => it.total_bytes,
        });

        let mebibytes = |bytes: u64| bytes >> 20;
        match total {
            0 => format!("pulling {}", image.name()),
            total => format!(
                "pulling {} ({} of {} MiB)",
                image.name(),
                mebibytes(arrived.sum()),
                mebibytes(total).max(1)
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::ProgressDetail;

    fn step(id: &str, status: &str, bytes: Option<(i64, i64)>) -> CreateImageInfo {
        CreateImageInfo {
            id: Some(id.to_owned()),
            status: Some(status.to_owned()),
            progress_detail: bytes.map(|(current, total)| ProgressDetail {
                current: Some(current),
                total: Some(total),
            }),
            ..CreateImageInfo::default()
        }
    }

    #[test]
    fn a_layer_may_wait_long_for_other_pulls() {
        let mut meter = Meter::default();
        assert_eq!(meter.limit(), ANSWER_LIMIT);
        for (layer, status, limit) in [
            ("a", "Waiting", QUEUE_LIMIT),
            ("b", "Downloading", STALL_LIMIT),
            ("b", "Extracting", UNPACK_LIMIT),
        ] {
            meter.take(&step(layer, status, None));
            assert_eq!(meter.limit(), limit, "{status}");
        }
    }

    #[test]
    fn progress_messages() {
        let image = "redis:7".parse().unwrap();
        let mut meter = Meter::default();
        let mib = 1 << 20;
        let steps = [
            (
                step("7", "Pulling from library/redis", None),
                true,
                "pulling redis:7",
            ),
            (step("a", "Pulling fs layer", None), true, "pulling redis:7"),
            (
                step("a", "Downloading", Some((mib, 20 * mib))),
                true,
                "pulling redis:7 (1 of 20 MiB)",
            ),
            (
                step("a", "Downloading", Some((mib, 20 * mib))),
                false,
                "pulling redis:7 (1 of 20 MiB)",
            ),
            (
                step("b", "Downloading", Some((4 * mib, 10 * mib))),
                true,
                "pulling redis:7 (5 of 30 MiB)",
            ),
            (
                step("b", "Retrying in 5 seconds", None),
                false,
                "pulling redis:7 (5 of 30 MiB)",
            ),
            (
                step("b", "Retrying in 4 seconds", None),
                false,
                "pulling redis:7 (5 of 30 MiB)",
            ),
            (
                step("a", "Download complete", None),
                true,
                "pulling redis:7 (24 of 30 MiB)",
            ),
        ];
        for (step, is_new, message) in steps {
            assert_eq!(meter.take(&step), is_new, "{step:?}");
            assert_eq!(meter.message(&image), message, "{step:?}");
        }
    }
}
