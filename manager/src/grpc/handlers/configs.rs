//! Config and secret requests. Managers store secrets encrypted and never decrypt them.

use crate::grpc::Reply;
use crate::grpc::handlers::control::{new_ids, not_found, refused};
use crate::manager::Manager;
use common::config::{ConfigKind, NewConfig};
use manager_core::requests::configs;
use manager_core::state::change::{Change, ConfigChange};
use manager_core::state::lookup;
use proto::convert::ConfigView;
use proto::v1;
use std::collections::BTreeSet;

pub(crate) async fn create(
    manager: &Manager,
    request: v1::CreateConfigRequest,
) -> Reply<v1::CreateConfigResponse> {
    let new = NewConfig::try_from(request)?;
    let (id, changes) = configs::create(&manager.state(), new, &mut new_ids()).map_err(refused)?;
    manager.commit(changes).await?;
    Ok(v1::CreateConfigResponse { id: id.0 })
}

pub(crate) async fn list(
    manager: &Manager,
    request: v1::ListConfigsRequest,
) -> Reply<v1::ListConfigsResponse> {
    let (kind, state) = (ConfigKind::try_from(request.kind())?, manager.state());
    let mut configs = Vec::new();
    if request.configs.is_empty() {
        configs.extend(state.configs(kind));
        configs.sort_by(|a, b| a.name.cmp(&b.name));
    }
    for given in &request.configs {
        configs.push(lookup::config(&state, kind, given).map_err(not_found)?);
    }
    let mut seen = BTreeSet::new();
    configs.retain(|it| seen.insert(it.id));
    let views = configs
        .into_iter()
        .map(|config| match request.with_content {
            true => ConfigView::with_content(config),
            false => ConfigView::without_content(config),
        });
    let configs = views.map(|it| v1::ConfigView::from(&it)).collect();
    Ok(v1::ListConfigsResponse {
        configs,
        now: Some(v1::Stamp::from(&manager.now())),
    })
}

pub(crate) async fn set_labels(
    manager: &Manager,
    request: v1::SetConfigLabelsRequest,
) -> Reply<v1::Empty> {
    let kind = ConfigKind::try_from(request.kind())?;
    let changes = configs::set_labels(&manager.state(), kind, &request.config, request.labels);
    manager.commit(changes.map_err(refused)?).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn remove(
    manager: &Manager,
    request: v1::RemoveConfigsRequest,
) -> Reply<v1::RemoveConfigsResponse> {
    let kind = ConfigKind::try_from(request.kind())?;
    let changes = configs::remove(&manager.state(), kind, &request.configs).map_err(refused)?;
    let removed = |change: &Change| {
        let Change::Config(ConfigChange::Remove { config }) = change else {
            return None;
        };
        Some(config.0)
    };
    let ids = changes.iter().filter_map(removed).collect();
    manager.commit(changes).await?;
    Ok(v1::RemoveConfigsResponse { ids })
}

pub(crate) async fn sealing_key(
    manager: &Manager,
    _: v1::Empty,
) -> Reply<v1::GetSealingKeyResponse> {
    let key = manager.cluster()?.secrets_key.reveal().to_vec();
    Ok(v1::GetSealingKeyResponse { key })
}
