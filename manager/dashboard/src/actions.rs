//! What the buttons do.

use crate::api::{Api, Reply};
use crate::pages::View;
use proto::v1;
use std::collections::BTreeMap;
use tonic::Status;

/// `action` selects what to do, and `value` is its number, if it needs one.
pub(crate) type Form = BTreeMap<String, String>;

pub(crate) async fn run(api: &Api, view: &View, form: &Form) -> Reply<()> {
    let value = form.get("value").and_then(|it| it.parse::<u32>().ok());
    let value = value.ok_or_else(|| Status::invalid_argument("expected a number"));
    let mut control = api.control();
    match (view, form.get("action").map_or("", String::as_str)) {
        (View::Service(name), "scale") => {
            let scale = v1::scale_services_request::Scale {
                service: name.to_string(),
                replicas: value?,
            };
            let request = v1::ScaleServicesRequest {
                scales: vec![scale],
                is_confirmed: false,
            };
            control.scale_services(request).await.map(drop)
        }
        (View::Service(name), "rollback") => {
            let request = v1::RollBackServiceRequest {
                service: name.to_string(),
                to: Some(value?),
                is_confirmed: false,
            };
            control.roll_back_service(request).await.map(drop)
        }
        (View::Service(name), "restart") => Box::pin(restart(api, name.as_str())).await,
        (View::Service(name), "autoscale") => {
            let request = v1::ServiceName {
                service: name.to_string(),
            };
            control.resume_autoscaling(request).await.map(drop)
        }
        (View::Service(name), "run") => {
            let request = v1::ServiceName {
                service: name.to_string(),
            };
            control.run_job(request).await.map(drop)
        }
        (View::Node(name), action @ ("drain" | "activate")) => {
            use v1::Availability::{Active, Drain};
            let availability = Some(if action == "drain" { Drain } else { Active }.into());
            let request = v1::UpdateNodeRequest {
                node: name.to_string(),
                availability,
                ..Default::default()
            };
            control.update_node(request).await.map(drop)
        }
        (View::Stack(name), "rollback") => {
            let request = v1::RollBackStackRequest {
                stack: name.to_string(),
                to: Some(value?),
                is_confirmed: false,
            };
            control.roll_back_stack(request).await.map(drop)
        }
        (_, _) => Err(Status::not_found("there is no such action")),
    }
}

/// Like `service update --force`.
async fn restart(api: &Api, name: &str) -> Reply<()> {
    let (service, ..) = api.service(name).await?;
    let old = v1::ServiceSpec::from(&service.spec);
    let mut new = old.clone();
    new.task.iter_mut().for_each(|it| it.force += 1);
    let request = v1::UpdateServiceRequest {
        id: service.id.0,
        version: service.version.0,
        old: Some(old),
        new: Some(new),
        resolve_image: v1::ResolveImage::Never.into(),
        is_confirmed: false,
    };
    Box::pin(api.control().update_service(request))
        .await
        .map(drop)
}
