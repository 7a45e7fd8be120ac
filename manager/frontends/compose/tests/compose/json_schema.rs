//! Generates the JSON schema of the extensions from the tables of keys, for completion in editors.

use common::container::{DockerApi, ImageShare};
use common::domains::{RouteProtocol, TlsMode};
use common::service::OnUnhealthy;
use common::service::schedule::{MissedRuns, Overlap};
use common::volume::VolumePolicy;
use common::volume::standby::FailoverMode;
use compose::schema::{self, Key};
use expect_test::expect_file;
use serde_json::{Value, json};

const COMPOSE_SCHEMA: &str =
    "https://raw.githubusercontent.com/compose-spec/compose-spec/main/schema/compose-spec.json";

/// Each line has a key, from its extension on, and what an editor shows for it.
const DESCRIPTIONS: &str = "
x-allow-from: Only clients in these subnets may connect to the port.
x-at-most-one: Never run a task twice, even if its node is cut off.
x-backup: Set it to false to leave this data out of backups.
x-before-backup: A command that runs in the task before its volumes are saved.
x-before-update: A command that must succeed before tasks are replaced, such as a migration.
x-context: Refuse a deployment to any other context.
x-docker-api: What a mount of /var/run/docker.sock gives.
x-domain: Serve the service under a name, with HTTPS: NAME[:PORT][/PATH], settings, or a list.
x-domain.allow: Only these clients get an answer.
x-domain.auth: The login in front of the site.
x-domain.auth.basic: The secret with the users and their passwords.
x-domain.auth.forward: The service that checks each request.
x-domain.hsts: Browsers use only HTTPS for the name, for a year.
x-domain.idle_timeout: A request without traffic for this long is ended.
x-domain.name: The domain name.
x-domain.path: Only requests below this path go to the service.
x-domain.port: The port on which the container listens. The default is 80.
x-domain.protocol: What the container speaks.
x-domain.redirect_from: Other names that redirect to this one.
x-domain.strip_path: Remove the path before the request goes to the service.
x-domain.tls: Where the certificate comes from.
x-domain.tls.secret: The secret with your own certificate and its key.
x-generate: Create a random secret unless it exists.
x-image-share: Whether nodes copy the image from each other.
x-no-rebalance: Do not move tasks to nodes that return or join.
x-on-unhealthy: Whether a single replica that fails its health check is replaced.
x-scale: Set the number of replicas by the load.
x-scale.cpu: The target for the CPU use of a task, such as 60%.
x-scale.down_delay: How long the load must be low before a task is stopped.
x-scale.max: The highest number of replicas.
x-scale.min: The lowest number of replicas.
x-scale.requests: The target for the requests of a task, such as 50/s.
x-schedule: Run the service as a job at these times: a cron expression, or settings.
x-schedule.cron: A cron expression, or a time of day.
x-schedule.keep: How many runs are kept with their logs.
x-schedule.missed: What happens to a run whose time has passed while the cluster was down.
x-schedule.overlap: What happens if the previous run has not ended.
x-schedule.timezone: A time zone, such as Europe/Berlin.
x-standby: Keep a copy of the data on another node: true, false, or settings.
x-standby.copies: How many other nodes have a copy.
x-standby.every: How often the copy is brought up to date.
x-standby.failover: Whether the copy takes over automatically.
x-standby.failover_after: How long the primary must be down before an automatic failover.
x-standby.max_loss: No automatic failover happens if the copy is older than this.
x-standby.max_pause: How long the task may be paused for a consistent copy.
x-this-node: Treat the path like a relative one, whose data is on one node.
x-volume-policy: Where the tasks with this data run.
";

fn choices(extension: &str) -> Vec<&'static str> {
    fn words<T>(values: &[(&'static str, T)]) -> Vec<&'static str> {
        values.iter().map(|(word, _)| *word).collect()
    }

    match extension {
        "x-docker-api" => words(DockerApi::VALUES),
        "x-domain.protocol" => words(RouteProtocol::VALUES),
        "x-domain.tls" => words(TlsMode::VALUES),
        "x-generate" => vec!["password"],
        "x-image-share" => words(ImageShare::VALUES),
        "x-on-unhealthy" => words(OnUnhealthy::VALUES),
        "x-schedule.missed" => words(MissedRuns::VALUES),
        "x-schedule.overlap" => words(Overlap::VALUES),
        "x-standby.failover" => words(FailoverMode::VALUES),
        "x-volume-policy" => words(VolumePolicy::VALUES),
        _ => Vec::new(),
    }
}

/// Values are only suggested, because each of them may also be a variable.
fn describe(extension: &str, key: Key, schema: &mut Value) {
    let mut lines = DESCRIPTIONS.lines();
    let description = lines.find_map(|it| it.strip_prefix(&format!("{extension}: ")));
    let description = description.unwrap_or_else(|| panic!("describe {extension}"));
    schema["description"] = description.into();

    let choices = choices(extension);
    if !choices.is_empty() {
        schema["examples"] = choices.into();
    }
    match key {
        Key::Flag => schema["type"] = json!(["boolean", "string"]),
        Key::Mapping(_) | Key::List(_) => schema["additionalProperties"] = false.into(),
        Key::Value | Key::Named(_) | Key::Refused(_) | Key::Ignored(_) => {}
    }
}

/// Returns the schema at a path of [`schema::keys`], and creates it if necessary.
fn at<'a>(root: &'a mut Value, path: &str) -> &'a mut Value {
    path.split('.').fold(root, |schema, step| match step {
        "*" => &mut schema["additionalProperties"],
        "[]" => &mut schema["items"],
        key => &mut schema["properties"][key],
    })
}

#[test]
fn the_json_schema_is_up_to_date() {
    let mut root = json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Compose files with the extensions of skep",
        "allOf": [{ "$ref": COMPOSE_SCHEMA }],
    });

    for (path, key) in schema::keys() {
        let steps = path.split('.').skip_while(|it| !it.starts_with("x-"));
        let extension = Vec::from_iter(steps.filter(|it| *it != "[]")).join(".");
        if !extension.is_empty() && !matches!(key, Key::Refused(_)) {
            describe(&extension, key, at(&mut root, &path));
        }
    }

    // A single route may stand in the place of the list.
    let domain = at(&mut root, "services.*.x-domain");
    domain["items"]["additionalProperties"] = false.into();
    domain["properties"] = domain["items"]["properties"].clone();

    let text = serde_json::to_string_pretty(&root).expect("all keys are strings");
    expect_file!["../../../../../docs/compose.schema.json"].assert_eq(&(text + "\n"));
}
