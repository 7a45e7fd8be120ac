//! The calls of `skep config` and `skep secret`.

use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, not_found};
use common::config::ConfigKind;
use common::status::config::ConfigView;
use manager_core::state::lookup;
use proto::v1;
use std::collections::BTreeSet;

pub(crate) async fn list(
    call: &Context,
    request: v1::ListConfigsRequest,
) -> Reply<v1::ListConfigsResponse> {
    let kind = ConfigKind::try_from(request.kind())?;
    let state = call.cluster().state();

    let mut selected = Vec::new();
    if request.configs.is_empty() {
        selected.extend(state.configs(kind));
        selected.sort_by(|a, b| a.name.cmp(&b.name));
    }
    for given in &request.configs {
        selected.push(lookup::config(&state, kind, given).map_err(not_found)?);
    }
    let mut seen = BTreeSet::new();
    selected.retain(|it| seen.insert(it.id));

    let mut configs = Vec::new();
    for config in selected {
        let view = if request.with_content {
            ConfigView::with_content(config)
        } else {
            ConfigView::without_content(config)
        };
        configs.push(v1::ConfigView::from(&view));
    }
    Ok(v1::ListConfigsResponse {
        configs,
        now: Some(v1::Stamp::from(&call.cluster().now())),
    })
}

pub(crate) async fn sealing_key(call: &Context, _: v1::Empty) -> Reply<v1::GetSealingKeyResponse> {
    let key = call.cluster().record()?.secrets_key.reveal().to_vec();
    Ok(v1::GetSealingKeyResponse { key })
}
