//! The calls with which clients check the cluster before they use it.

use crate::error::{Answer, Error, ok};
use client::Client;
use client::views::NodeView;
use common::node::Role;
use common::time::calendar::rfc3339;
use docker_socket::{Call, Member, Membership};
use serde_json::{Value, json};

pub(crate) async fn info(client: &Client, call: &Call, member: Member) -> Answer {
    let mut info = docker_socket::info(call, &Membership::Member(member.clone())).await?;
    let Some(swarm) = info.get_mut("Swarm") else {
        return ok(info);
    };

    // Users run `docker info` when something is wrong, so it must not fail with the cluster.
    match client.nodes(&[]).await {
        Ok(nodes) => {
            let managers = nodes
                .value
                .iter()
                .filter(|it| it.spec.role == Role::Manager);
            let peer = |it: &NodeView| json!({ "NodeID": it.id.to_string(), "Addr": it.address });

            swarm["Nodes"] = nodes.value.len().into();
            swarm["Managers"] = managers.clone().count().into();
            swarm["RemoteManagers"] = managers.map(peer).collect();
            swarm["Cluster"] = cluster(&member, &nodes.value);
        }
        Err(error) => swarm["Error"] = error.to_string().into(),
    }
    ok(info)
}

pub(crate) async fn inspect(client: &Client, member: &Member) -> Answer {
    let mut document = cluster(member, &client.nodes(&[]).await?.value);

    // `docker swarm join-token` prints these. `docker swarm join` could not use a real token.
    document["JoinTokens"] = json!({
        "Worker": "(this is skep: run `skep join-token worker`)",
        "Manager": "(this is skep: run `skep join-token manager`)",
    });
    ok(document)
}

/// Docker's client reads some of these settings without a check whether they are there.
fn cluster(member: &Member, nodes: &[NodeView]) -> Value {
    let oldest = nodes.iter().map(|it| it.created).min().unwrap_or_default();

    json!({
        "ID": member.cluster.to_string(),
        "Version": { "Index": 1 },
        "CreatedAt": rfc3339(oldest.wall),
        "UpdatedAt": rfc3339(oldest.wall),
        "Spec": {
            "Name": "skep",
            "Labels": {},
            "Orchestration": {},
            "Raft": {},
            "Dispatcher": {},
            "CAConfig": {},
            "TaskDefaults": {},
            "EncryptionConfig": {},
        },
    })
}

/// The client asks for the digest of an image. If no registry has it, it warns that nodes may run
/// different versions. That is untrue for an image on the nodes: the managers pin its version.
pub(crate) async fn distribution(client: &Client, call: Call, image: &str) -> Answer {
    let of_registry = call.forward().await.map_err(Error::from);
    if of_registry
        .as_ref()
        .is_ok_and(|it| it.status().is_success())
    {
        return of_registry;
    }

    match client.images(&[image.to_owned()]).await {
        Ok(found) if !found.value.is_empty() => ok(json!({ "Descriptor": {}, "Platforms": [] })),
        Ok(_) | Err(_) => of_registry,
    }
}
