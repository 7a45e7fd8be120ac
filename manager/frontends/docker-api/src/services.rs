//! The calls for services.

use crate::error::{Answer, Error, check_version, created, ok};
use crate::fields::{Fields, invalid};
use crate::filters::Filters;
use crate::{render, spec, with_warnings};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use client::views::ServiceView;
use client::{Client, Risks};
use common::command::Command;
use common::image::ResolveImage;
use common::image::registry::{IDENTITY_TOKEN_USER, RegistryCredentials};
use common::secret::Secret;
use common::service::{Mode, ServiceSpec};
use docker_socket::Call;
use http::StatusCode;
use serde_json::{Value, json};

pub(crate) async fn list(client: &Client, call: &Call) -> Answer {
    let filters = Filters::of(&call.query, &["id", "name", "label", "mode", "runtime"])?;
    let services = client.inspect_services(&[]).await?.value;
    let networks = client.networks(&[]).await?;

    let mut documents = Vec::new();
    for view in services.iter().filter(|it| passes(it, &filters)) {
        let mut document = render::service(view, &networks);
        if !call.query.is_set("status") {
            render::remove(&mut document, "ServiceStatus");
        }
        documents.push(document);
    }
    ok(documents)
}

fn passes(view: &ServiceView, filters: &Filters) -> bool {
    let spec = &view.service.spec;
    let mode = match spec.mode {
        Mode::Replicated { .. } => "replicated",
        Mode::Global => "global",
        Mode::ReplicatedJob { .. } => "replicated-job",
        Mode::GlobalJob => "global-job",
    };

    filters.prefix("id", &view.service.id.to_string())
        && filters.prefix("name", spec.name.as_str())
        && filters.labels("label", &spec.labels)
        && filters.equal("mode", mode)
        && filters.equal("runtime", "container")
}

pub(crate) async fn inspect(client: &Client, name: &str) -> Answer {
    let view = client.service(name).await?.value;
    let networks = client.networks(&[]).await?;

    let mut document = render::service(&view, &networks);
    render::remove(&mut document, "ServiceStatus");
    ok(document)
}

pub(crate) async fn create(client: &Client, call: &mut Call) -> Answer {
    let document = call.document().await?;
    let spec = spec::new(
        Fields::new(&document, call.version)?,
        runtime::clock::seed(),
    )?;

    let (client, warnings) = with_warnings(client);
    share_login(&client, call, &spec).await?;
    let id = client
        .create_service(&spec, ResolveImage::Always, Risks::CannotAsk)
        .await?;

    let warnings = Vec::from_iter(warnings.try_iter());
    created(&json!({ "ID": id.to_string(), "Warnings": warnings }))
}

pub(crate) async fn update(client: &Client, call: &mut Call, name: &str) -> Answer {
    let document = call.document().await?;
    let service = client.service(name).await?.value.service;
    check_version(call, service.spec.name.as_str(), service.version.0)?;

    let (client, warnings) = with_warnings(client);
    match call.query.get("rollback") {
        Some("previous") => {
            let id = service.id.to_string();
            client.roll_back_service(&id, None, Risks::Refuse).await?;
        }
        None | Some("none") => {
            let spec = spec::updated(&service.spec, Fields::new(&document, call.version)?)?;
            share_login(&client, call, &spec).await?;

            // A client that keeps the version of an image sends back the reference that it has
            // read. Any other one, also a tag without the digest, means the newest version.
            let is_kept = spec.task.container.image == service.spec.task.container.image;
            let resolve_image = if is_kept {
                ResolveImage::Never
            } else {
                ResolveImage::Always
            };
            client
                .update_service(&service, &spec, resolve_image, Risks::CannotAsk)
                .await?;
        }
        Some(_) => return Err(Error::Parameter("rollback")),
    }

    ok(json!({ "Warnings": Vec::from_iter(warnings.try_iter()) }))
}

pub(crate) async fn remove(client: &Client, name: &str) -> Answer {
    let command = Command::RemoveServices {
        services: vec![name.to_owned()],
    };
    client.execute(&command, Risks::Refuse).await?;
    Ok(docker_socket::empty(StatusCode::OK))
}

/// Stores the login that the client sends for `--with-registry-auth`.
async fn share_login(client: &Client, call: &Call, spec: &ServiceSpec) -> Result<(), Error> {
    const HEADER: &str = "X-Registry-Auth";

    let encoded = call.headers.get(HEADER).and_then(|it| it.to_str().ok());
    let Some(encoded) = encoded.filter(|it| !it.is_empty()) else {
        return Ok(());
    };

    let text = BASE64_URL_SAFE_NO_PAD.decode(encoded.trim_end_matches('='));
    let document = text.ok().and_then(|it| serde_json::from_slice(&it).ok());
    let document: Value = document.ok_or_else(|| invalid(HEADER, "expected JSON in base64"))?;
    if document.is_null() {
        return Ok(());
    }

    let login = Fields::new(&document, None)?;
    let (user, password) = match login.non_empty::<String>("identitytoken")? {
        Some(token) => (IDENTITY_TOKEN_USER.to_owned(), token),
        None => (login.get("username")?, login.get("password")?),
    };
    if user.is_empty() || password.is_empty() {
        return Ok(());
    }

    let password = Secret::new(password.into_bytes());
    let credentials = RegistryCredentials { user, password };
    let registry = spec.task.container.image.registry();
    Ok(client.offer_login(registry, &credentials).await?)
}
