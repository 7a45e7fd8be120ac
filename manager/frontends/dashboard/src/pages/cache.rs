//! Answers for which the leader must ask the nodes, or compute much. An open page reuses them for a
//! while.

use client::{Client, LastLines};
use common::TaskId;
use common::forecast::Forecast;
use common::node::load::Load;
use common::status::network::AddressView;
use common::status::usage::NodeUsage;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The nodes take a sample so often.
const VALIDITY: Duration = Duration::from_secs(10);
/// A node that does not respond must not stop the updates of a page.
const LIMIT: Duration = Duration::from_millis(1_500);
/// The first live update brings what takes longer.
const FIRST_PAINT_LIMIT: Duration = Duration::from_millis(30);

#[derive(Default)]
pub(crate) struct Cache {
    pub(super) forecast: Cached<Forecast>,
    pub(super) loads: Cached<Vec<Load>>,
    pub(super) usage: Cached<Vec<NodeUsage>>,
    pub(super) addresses: Cached<Vec<AddressView>>,
    /// The lines are those of these tasks.
    pub(super) last_lines: (Vec<TaskId>, Cached<LastLines>),
    pub(super) volume_sizes: VolumeSizes,
}

/// The bytes in each volume. Measuring them is hard on a disk, so an open page does it only once.
#[derive(Default)]
pub(super) enum VolumeSizes {
    #[default]
    Wanted,
    Measuring(BoxFuture<'static, BTreeMap<String, u64>>),
    Known(BTreeMap<String, u64>),
}

pub(super) struct Cached<T> {
    value: T,
    read_at: Option<Instant>,
    limit: Duration,
}

impl Cache {
    pub(super) fn for_first_paint() -> Cache {
        Cache {
            forecast: Cached::with_limit(FIRST_PAINT_LIMIT),
            loads: Cached::with_limit(FIRST_PAINT_LIMIT),
            usage: Cached::with_limit(Duration::ZERO),
            addresses: Cached::with_limit(FIRST_PAINT_LIMIT),
            last_lines: (Vec::new(), Cached::with_limit(FIRST_PAINT_LIMIT)),
            volume_sizes: VolumeSizes::Known(BTreeMap::new()),
        }
    }
}

impl VolumeSizes {
    /// Returns no sizes while the nodes are measuring. A later update of the page gets them.
    pub(super) async fn get(&mut self, client: &Client) -> BTreeMap<String, u64> {
        if let VolumeSizes::Wanted = self {
            let client = client.clone();
            let measure = async move { client.measure_volumes().await.unwrap_or_default() };
            *self = VolumeSizes::Measuring(measure.boxed());
        }

        if let VolumeSizes::Measuring(measure) = self
            && let Ok(sizes) = tokio::time::timeout(FIRST_PAINT_LIMIT, measure).await
        {
            *self = VolumeSizes::Known(sizes);
        }

        match self {
            VolumeSizes::Known(sizes) => sizes.clone(),
            VolumeSizes::Wanted | VolumeSizes::Measuring(_) => BTreeMap::new(),
        }
    }
}

impl<T: Default> Default for Cached<T> {
    fn default() -> Cached<T> {
        Cached::with_limit(LIMIT)
    }
}

impl<T: Default> Cached<T> {
    fn with_limit(limit: Duration) -> Cached<T> {
        Cached {
            value: T::default(),
            read_at: None,
            limit,
        }
    }

    /// Returns an empty value if `read` fails, because the rest of a page is useful without it.
    pub(super) async fn get(&mut self, read: impl Future<Output = Result<T, client::Error>>) -> &T {
        let is_due = self.read_at.is_none_or(|it| it.elapsed() >= VALIDITY);

        if is_due && !self.limit.is_zero() {
            let answer = tokio::time::timeout(self.limit, Box::pin(read)).await;
            self.value = answer.ok().and_then(Result::ok).unwrap_or_default();
            self.read_at = Some(Instant::now());
        }
        &self.value
    }

    pub(super) fn expire(&mut self) {
        self.read_at = None;
    }
}
