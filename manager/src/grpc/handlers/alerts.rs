//! Requests about problems, and about the receivers of alerts.

use crate::features::alerts::delivery;
use crate::grpc::Reply;
use crate::grpc::handlers::control::read_name;
use crate::grpc::handlers::status;
use crate::manager::Manager;
use common::Name;
use common::cluster::alert::{AlertStatus, Notification, Receiver, ReceiverKind};
use common::node::NodeState;
use common::status::Progress;
use futures_util::future::join_all;
use manager_core::state::alerts::AlertChange;
use manager_core::state::change::Change;
use manager_core::status::{Goal, problems, service};
use proto::v1::{self, list_problems_response::Count};
use tonic::Status;

pub(crate) async fn list_problems(
    manager: &Manager,
    _: v1::Empty,
) -> Reply<v1::ListProblemsResponse> {
    let quorum = manager.quorum();
    let found = status::read(manager, move |view| {
        let nodes = view
            .state
            .nodes()
            .map(|it| it.status.state == NodeState::Ready);
        let services = view
            .state
            .active_services()
            .map(|it| service(view, it, Goal::Spec));
        Ok(v1::ListProblemsResponse {
            problems: problems(view, quorum)
                .into_iter()
                .map(v1::Problem::from)
                .collect(),
            managers: count((0..quorum.voters).map(|it| it < quorum.reachable)),
            nodes: count(nodes),
            services: count(services.map(|it| it.progress == Progress::Converged)),
        })
    });
    found.await
}

fn count(are_healthy: impl Iterator<Item = bool>) -> Option<Count> {
    Some(are_healthy.fold(Count::default(), |sum, it| Count {
        healthy: sum.healthy + u32::from(it),
        total: sum.total + 1,
    }))
}

pub(crate) async fn add(manager: &Manager, request: v1::AddReceiverRequest) -> Reply<v1::Empty> {
    let receiver = delivery::receiver(ReceiverKind::try_from(request.kind())?, &request.url);
    let (name, receiver) = (
        read_name(&request.name)?,
        receiver.map_err(Status::invalid_argument)?,
    );
    let change = AlertChange::SetReceiver {
        name,
        receiver: Some(receiver),
    };
    manager.commit(vec![Change::Alert(change)]).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn remove(manager: &Manager, request: v1::ReceiverNames) -> Reply<v1::Empty> {
    let removal = |name: &String| {
        Ok(Change::Alert(AlertChange::SetReceiver {
            name: read_name(name)?,
            receiver: None,
        }))
    };
    manager
        .commit(request.names.iter().map(removal).collect::<Reply<_>>()?)
        .await?;
    Ok(v1::Empty {})
}

pub(crate) async fn list(manager: &Manager, _: v1::Empty) -> Reply<v1::ListReceiversResponse> {
    let (state, failures) = (manager.state(), manager.delivery_failures.borrow());
    let receivers = state.alerts().receivers.iter().map(|(name, receiver)| {
        let pending = u32::try_from(state.alerts().pending(name).count()).unwrap_or(u32::MAX);
        let failure = failures.get(name).filter(|_| pending > 0).cloned();
        v1::ReceiverView {
            pending,
            ..view(name, receiver, failure)
        }
    });
    Ok(v1::ListReceiversResponse {
        receivers: receivers.collect(),
    })
}

pub(crate) async fn test(
    manager: &Manager,
    request: v1::ReceiverNames,
) -> Reply<v1::ListReceiversResponse> {
    let state = manager.state();
    let all = &state.alerts().receivers;
    if let Some(name) = request
        .names
        .iter()
        .find(|it| all.keys().all(|own| own.as_str() != *it))
    {
        return Err(Status::not_found(format!(
            "no such receiver: {name} (see `skep alert ls`)"
        )));
    }
    let notification = &Notification {
        // It must differ from all others, or the receiver may drop it.
        number: manager.now().wall.0,
        stamp: manager.now(),
        status: AlertStatus::Info,
        cause: "test".to_owned(),
        subject: String::new(),
        text: "this receiver gets the alerts of the cluster".to_owned(),
        command: String::new(),
        pending: Default::default(),
    };
    let (cluster, names) = (manager.cluster()?.id, &request.names);
    let named = all
        .iter()
        .filter(|(it, _)| names.is_empty() || names.contains(&it.to_string()));
    let results = named.map(|(name, receiver)| async move {
        view(
            name,
            receiver,
            delivery::send(receiver, cluster, notification).await.err(),
        )
    });
    Ok(v1::ListReceiversResponse {
        receivers: join_all(results).await,
    })
}

fn view(name: &Name, receiver: &Receiver, failure: Option<String>) -> v1::ReceiverView {
    v1::ReceiverView {
        name: name.to_string(),
        kind: v1::ReceiverKind::from(receiver.kind).into(),
        host: receiver.host.clone(),
        pending: 0,
        failure: failure.unwrap_or_default(),
    }
}
