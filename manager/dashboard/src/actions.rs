//! What the buttons do. No action confirms a risk to data: that needs the command line.

use crate::error::PageError;
use crate::view::View;
use client::{Client, NodeChange, Replicas, Risks};
use common::image::ResolveImage;
use common::node::Availability;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The field `action` selects what to do, and `value` is its number, if it needs one.
pub(crate) type Form = BTreeMap<String, String>;

pub(crate) async fn run(client: &Client, view: &View, form: &Form) -> Result<(), PageError> {
    let action = form.get("action").map_or("", String::as_str);

    match (view, action) {
        (View::Service(name), "scale") => {
            let replicas = Replicas {
                service: name.to_string(),
                count: number(form)?,
            };
            client.scale_services(&[replicas], Risks::Refuse).await?;
        }
        (View::Service(name), "rollback") => {
            let version = Some(number(form)?);
            client
                .roll_back_service(name.as_str(), version, Risks::Refuse)
                .await?;
        }
        (View::Service(name), "restart") => Box::pin(restart(client, name.as_str())).await?,
        (View::Service(name), "autoscale") => client.resume_autoscaling(name.as_str()).await?,
        (View::Service(name), "run") => {
            client.run_job(name.as_str()).await?;
        }
        (View::Node(name), "drain") => {
            set_availability(client, name.as_str(), Availability::Drain).await?
        }
        (View::Node(name), "activate") => {
            set_availability(client, name.as_str(), Availability::Active).await?
        }
        (View::Stack(name), "rollback") => {
            let version = Some(number(form)?);
            client.roll_back_stack(name, version, Risks::Refuse).await?;
        }
        (_, _) => return Err(PageError::NoSuchAction),
    }
    Ok(())
}

fn number(form: &Form) -> Result<u32, PageError> {
    let value = form.get("value").ok_or(PageError::NotANumber)?;
    value.parse().map_err(|_| PageError::NotANumber)
}

/// Replaces all tasks, like `service update --force`.
async fn restart(client: &Client, name: &str) -> Result<(), PageError> {
    let service = client.service(name).await?.value.service;

    let mut spec = service.spec.clone();
    Arc::make_mut(&mut spec.task).force += 1;

    client
        .update_service(&service, &spec, ResolveImage::Never, Risks::Refuse)
        .await?;
    Ok(())
}

async fn set_availability(
    client: &Client,
    node: &str,
    availability: Availability,
) -> Result<(), PageError> {
    let change = NodeChange {
        availability: Some(availability),
        ..NodeChange::default()
    };
    client.update_node(node, &change, Risks::Refuse).await?;
    Ok(())
}
