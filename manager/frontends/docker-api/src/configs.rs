//! The calls for configs and secrets.

use crate::error::{Answer, Error, check_version, created, ok, only, value};
use crate::fields::{Fields, Read, invalid};
use crate::filters::Filters;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use client::configs::ConfigHeader;
use client::{Client, docker_json};
use common::command::{Command, Risks};
use common::config::ConfigKind;
use common::service::placeholder::files::{TEMPLATE_DRIVER, TEMPLATE_LABEL};
use common::status::config::ConfigView;
use docker_socket::Call;
use http::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

pub(crate) async fn list(client: &Client, call: &Call, kind: ConfigKind) -> Answer {
    let filters = Filters::of(&call.query, &["id", "name", "names", "label"])?;
    let configs = if call.settings.is_read_only() {
        // The managers need not send megabytes of content that the answer hides.
        client.configs(kind).await?.value
    } else {
        client.inspect_configs(kind, &[]).await?.value
    };

    let passes = |config: &&ConfigView| {
        filters.prefix("id", &config.id.to_string())
            && filters.prefix("name", config.name.as_str())
            && filters.any("names", |it| it == config.name.as_str())
            && filters.labels("label", &config.labels)
    };
    let found = configs.iter().filter(passes).map(docker_json::config);
    ok(found.map(value).collect::<Value>())
}

pub(crate) async fn inspect(client: &Client, kind: ConfigKind, name: &str) -> Answer {
    ok(value(docker_json::config(&find(client, kind, name).await?)))
}

pub(crate) async fn create(client: &Client, call: &mut Call, kind: ConfigKind) -> Answer {
    let document = call.document().await?;
    let spec = Fields::new(&document, call.version)?;
    spec.refuse("Driver", "the managers store the secrets")?;

    // It belongs to no stack, because the managers would remove it before a service refers to it.
    let header = ConfigHeader {
        kind,
        name: spec.required("Name")?,
        labels: labels(spec)?,
    };
    let id = client.create_config(header, &content(spec)?).await?;
    created(&json!({ "ID": id.to_string() }))
}

pub(crate) async fn update(
    client: &Client,
    call: &mut Call,
    kind: ConfigKind,
    name: &str,
) -> Answer {
    let document = call.document().await?;
    let spec = Fields::new(&document, call.version)?;
    let config = find(client, kind, name).await?;
    check_version(call, config.name.as_str(), config.version.0)?;

    let kind = kind.as_str();
    if spec.parsed("Name")?.is_some_and(|it| config.name != it) {
        return Err(Error::Renamed { kind });
    }

    let content = content(spec)?;
    if !content.is_empty() && !client.has_content(&config, &content).await? {
        let name = config.name.to_string();
        return Err(Error::ContentChanged { kind, name });
    }

    let labels = labels(spec)?;
    let command = Command::SetConfigLabels {
        kind: config.kind,
        config: config.id.to_string(),
        labels,
    };
    client.execute(&command, Risks::Refuse).await?;
    Ok(docker_socket::empty(StatusCode::OK))
}

pub(crate) async fn remove(client: &Client, kind: ConfigKind, name: &str) -> Answer {
    let command = Command::RemoveConfigs {
        kind,
        configs: vec![name.to_owned()],
    };
    client.execute(&command, Risks::Refuse).await?;
    Ok(docker_socket::empty(StatusCode::NO_CONTENT))
}

async fn find(client: &Client, kind: ConfigKind, name: &str) -> Result<ConfigView, Error> {
    let found = client.inspect_configs(kind, &[name.to_owned()]).await?;
    only(found.value, kind.as_str(), name)
}

fn labels(spec: Fields<'_>) -> Read<BTreeMap<String, String>> {
    let mut labels: BTreeMap<String, String> = spec.get("Labels")?;

    let templating = spec.section("Templating")?;
    if templating
        .choice("Name", &[(TEMPLATE_DRIVER, ())])?
        .is_some()
    {
        labels.insert(TEMPLATE_LABEL.to_owned(), TEMPLATE_DRIVER.to_owned());
    }
    Ok(labels)
}

/// The error does not quote the text, which is a secret.
fn content(spec: Fields<'_>) -> Read<Zeroizing<Vec<u8>>> {
    let text = spec.get::<String>("Data").map(Zeroizing::new);
    let decoded = text.ok().and_then(|it| BASE64_STANDARD.decode(&*it).ok());

    let bytes = decoded.ok_or_else(|| invalid("Data", "expected base64"))?;
    Ok(Zeroizing::new(bytes))
}
