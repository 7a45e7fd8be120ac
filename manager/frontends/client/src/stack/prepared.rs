//! Converts Compose files to the spec of a stack, and sends it to the managers.

use super::Deployment;
use super::encrypted_files::Encryption;
use crate::configs::{self, ConfigHeader};
use crate::connection::Client;
use crate::connection::address::Address;
use crate::error::Error;
use crate::event::Event;
use crate::spec_diff;
use common::command::{Command, Receipt, Reply, Risks, StackRequest};
use common::config::{ConfigKind, NewConfig};
use common::container::ImageShare;
use common::image::{ImageRef, ResolveImage};
use common::service::placeholder::secrets::Variables;
use common::stack::git::GitDeployment;
use common::stack::{NetworkPlan, PlannedAction, PlannedNetwork, ServicePlan, StackSpec};
use common::status::VolumeLocation;
use common::status::stack::PlanView;
use common::{Name, NodeId};
use compose::Loaded;
use compose::model::Content;
use compose::spec::{DeclaredConfig, PathRemark, SentFiles, Specs, Surroundings};
use runtime::sealing::SecretsKey;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The settings of a deployment that are not in its Compose files.
#[derive(Debug, Clone)]
pub struct DeployOptions {
    /// The deployment removes the services that are no longer in the files.
    pub prune: bool,
    /// Only some services of the files were loaded.
    pub is_partial: bool,
    pub resolve_image: ResolveImage,
    /// Replaces `x-image-share` in all services.
    pub image_share: Option<ImageShare>,
    /// It is set for the files of a [`super::Checkout`].
    pub git: Option<GitDeployment>,
}

/// Why a stack is prepared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The caller only wants a plan, so the preparation creates no secrets.
    Plan,
    /// The preparation creates the secrets with generated passwords that do not exist yet.
    Deploy,
}

/// The Compose files, converted for the managers.
#[derive(Debug)]
pub struct PreparedStack {
    client: Client,
    spec: StackSpec,
    built_images: Vec<ImageRef>,
    remarks: Vec<PathRemark>,
    options: DeployOptions,
}

/// What a deployment or a rollback changes.
#[derive(Debug)]
pub struct StackPlan {
    pub services: Vec<ServicePlan>,
    pub new_configs: Vec<String>,
    pub networks: Vec<NetworkPlan>,
    pub warnings: Vec<String>,
    /// What the user will have to confirm. Only [`PreparedStack::plan`] returns risks.
    pub risks: Vec<String>,
}

/// A deployment or a rollback that the cluster has stored. The cluster finishes it, whatever
/// happens to this client.
#[derive(Debug)]
pub struct Accepted {
    pub plan: StackPlan,
    pub deployment: Deployment,
}

impl StackPlan {
    /// Whether each service stays as it is, or only gets another image.
    pub fn changes_only_images(&self) -> bool {
        let keeps_all_but_image = |it: &ServicePlan| match &it.action {
            PlannedAction::Keep | PlannedAction::Orphan => true,
            PlannedAction::Update { old, new, .. } => {
                let differences = spec_diff::differences(old, new);
                differences.iter().all(|it| it.field() == "image")
            }
            PlannedAction::Create { .. } | PlannedAction::Remove { .. } => false,
        };

        self.new_configs.is_empty()
            && self
                .networks
                .iter()
                .all(|it| it.action == PlannedNetwork::Keep)
            && self.services.iter().all(keeps_all_but_image)
    }
}

impl Default for DeployOptions {
    fn default() -> DeployOptions {
        DeployOptions {
            prune: false,
            is_partial: false,
            resolve_image: ResolveImage::Missing,
            image_share: None,
            git: None,
        }
    }
}

impl Client {
    /// Converts loaded Compose files to specs. It reads their configs, and encrypts their secrets.
    pub async fn prepare_stack(
        &self,
        loaded: &Loaded,
        options: DeployOptions,
        purpose: Purpose,
    ) -> Result<PreparedStack, Error> {
        let mut declared = compose::spec::configs(loaded).map_err(|it| self.compose_error(it))?;
        if !loaded.is_trusted {
            // The managers then use the version that they have, as for an external one.
            declared.retain(|it| !matches!(it.content, Content::File(_)));
        }
        let mut configs = self.read_configs(declared, purpose).await?;

        // A checkout is temporary, so no task may mount its files.
        let node = match options.git {
            Some(_) => None,
            None => self.own_node().await?,
        };
        let mut specs = self.specs(loaded, node).await?;
        self.report_compose_warnings(&specs.warnings);
        if let Some(share) = options.image_share {
            for service in &mut specs.services {
                Arc::make_mut(&mut service.task).container.image_share = share;
            }
        }
        configs.extend(self.seal_contents(specs.files, specs.variables).await?);

        let mut file = loaded.file_to_store();
        file.commit = options.git.as_ref().map(|it| it.origin.commit.clone());
        if options.is_partial {
            file.text.insert_str(
                0,
                "# This deployment had only some services of the stack.\n",
            );
        }

        let name = loaded.project.name.parse();
        let spec = StackSpec {
            name: name.expect("the loader has checked the name"),
            services: specs.services,
            migrations: specs.migrations,
            configs,
            networks: specs.networks,
            prune: options.prune,
            is_partial: options.is_partial,
            node: specs.node,
            file,
        };

        let built = loaded
            .project
            .services
            .values()
            .filter(|it| it.build.is_some());
        Ok(PreparedStack {
            client: self.clone(),
            spec,
            built_images: built.map(|it| it.task.container.image.clone()).collect(),
            remarks: specs.remarks,
            options,
        })
    }

    async fn specs(&self, loaded: &Loaded, node: Option<NodeId>) -> Result<Specs, Error> {
        let views = self.services().await?.value;
        let services: Vec<_> = views.into_iter().map(|it| it.service.spec).collect();

        let mut paths_with_data = Vec::new();
        if compose::spec::has_relative_paths(loaded) {
            let volumes = self.volumes(&[]).await?.into_iter();
            let with_primary = volumes.filter(|it| !it.primary_reason.is_empty());
            paths_with_data.extend(with_primary.map(|it| it.name));
        }

        let surroundings = Surroundings {
            node,
            services: &services,
            paths_with_data: &paths_with_data,
            read: runtime::file_tree::read,
        };
        compose::spec::services(loaded, &surroundings).map_err(|it| self.compose_error(it))
    }

    /// Encrypts the files that are sent along, and the values of each service's variables.
    async fn seal_contents(
        &self,
        files: Vec<SentFiles>,
        variables: BTreeMap<Name, Variables>,
    ) -> Result<Vec<NewConfig>, Error> {
        if files.is_empty() && variables.is_empty() {
            return Ok(Vec::new());
        }
        let key = self.sealing_key().await?;

        let mut sealed = Vec::new();
        for sent in files {
            let header = ConfigHeader {
                kind: sent.kind,
                name: sent.name,
                labels: sent.labels,
            };
            sealed.push(configs::seal(&key, header, &encode(&sent.tree))?);
        }
        for (service, values) in variables {
            let header = ConfigHeader {
                kind: ConfigKind::Variables,
                labels: digests_of_variables(&key, &service, &values),
                name: service,
            };
            sealed.push(configs::seal(&key, header, &encode(&values))?);
        }
        Ok(sealed)
    }

    /// Returns the node on which this program runs. Over a remote connection, `self` would be the
    /// manager that answers.
    pub async fn own_node(&self) -> Result<Option<NodeId>, Error> {
        match self.address() {
            // The user of a client within the daemon is at another machine.
            Address::Socket(_) if !self.is_in_process() => {}
            Address::Socket(_) | Address::Ssh(_) => return Ok(None),
        }

        let nodes = self.nodes(&["self".to_owned()]).await?.value;
        Ok(nodes.first().map(|it| it.id))
    }

    /// Reads the content of configs and secrets, and encrypts the secrets.
    async fn read_configs(
        &self,
        declared: Vec<DeclaredConfig>,
        purpose: Purpose,
    ) -> Result<Vec<NewConfig>, Error> {
        if declared.is_empty() {
            return Ok(Vec::new());
        }
        let key = self.sealing_key().await?;
        let secrets = self.configs(ConfigKind::Secret).await?.value;

        let mut of_stack = Vec::new();
        for config in declared {
            let is_generated = config.content == Content::GeneratedPassword;
            if is_generated && secrets.iter().any(|it| it.name == config.name) {
                continue;
            }

            let plaintext = read_content(config.kind, &config.content)?;
            let mut header = ConfigHeader {
                kind: config.kind,
                name: config.name,
                labels: config.labels,
            };
            if is_generated {
                // `docker stack rm` removes all secrets with this label.
                header.labels.remove(common::service::STACK_LABEL);
            }
            let sealed = configs::seal(&key, header, &plaintext)?;

            if is_generated && purpose == Purpose::Deploy {
                // It does not belong to the stack: a database keeps its password after `stack rm`.
                self.create_sealed_config(&sealed).await?;
                self.report(Event::SecretGenerated(sealed.name));
            } else {
                of_stack.push(sealed);
            }
        }
        Ok(of_stack)
    }
}

impl PreparedStack {
    pub fn name(&self) -> &Name {
        &self.spec.name
    }

    /// Returns the image of each service.
    pub fn images(&self) -> impl Iterator<Item = &ImageRef> {
        self.spec.services.iter().map(|it| &it.task.container.image)
    }

    /// Returns what the deployment would change, and changes nothing.
    pub async fn plan(&self, images_to_build: &[&ImageRef]) -> Result<StackPlan, Error> {
        let command = Command::PlanStack {
            stack: self.request(),
            images_to_build: images_to_build.iter().copied().cloned().collect(),
        };
        let receipt = self.client.send(&command, Risks::Refuse).await?;
        let Reply::Planned(view) = receipt.reply else {
            return Err(Error::UnexpectedReply);
        };

        let mut plan = StackPlan::new(view, receipt.warnings);
        self.add_remarks(&mut plan);
        Ok(plan)
    }

    /// Hands the stack to the cluster, which then runs its migrations and replaces its tasks.
    pub async fn deploy(&self, risks: Risks) -> Result<Accepted, Error> {
        let stack = self.request();
        let receipt = self
            .client
            .send(&Command::DeployStack { stack }, risks)
            .await?;
        let mut accepted = Accepted::read(receipt)?;

        self.add_remarks(&mut accepted.plan);
        Ok(accepted)
    }

    fn request(&self) -> Box<StackRequest> {
        Box::new(StackRequest {
            spec: self.spec.clone(),
            resolve_image: self.options.resolve_image,
            built_images: self.built_images.clone(),
            git: self.options.git.clone(),
        })
    }

    /// Only the client has the relative paths as the Compose files name them.
    fn add_remarks(&self, plan: &mut StackPlan) {
        for service in &mut plan.services {
            let remarks = self
                .remarks
                .iter()
                .filter(|it| it.is_notable && it.service == service.name);
            let locations = remarks.map(|it| VolumeLocation {
                volume: it.path.clone(),
                primary: String::new(),
                explanation: it.text.clone(),
            });
            service.volumes.splice(..0, locations);
        }
    }
}

impl StackPlan {
    fn new(view: PlanView, warnings: Vec<String>) -> StackPlan {
        StackPlan {
            services: view.services,
            new_configs: view.new_configs.iter().map(ToString::to_string).collect(),
            networks: view.networks,
            warnings,
            risks: view.risks,
        }
    }
}

impl Accepted {
    pub(super) fn read(receipt: Receipt) -> Result<Accepted, Error> {
        let Reply::Deployed { plan, deployment } = receipt.reply else {
            return Err(Error::UnexpectedReply);
        };

        Ok(Accepted {
            plan: StackPlan::new(plan, receipt.warnings),
            deployment: Deployment(deployment),
        })
    }
}

/// Lets a plan name the variables that have changed. The digests depend on the cluster's key, the
/// service and the name, so they don't help to guess a value, or to find an equal one.
fn digests_of_variables(
    key: &SecretsKey,
    service: &Name,
    variables: &Variables,
) -> BTreeMap<String, String> {
    let mut digests = BTreeMap::new();
    for (name, value) in variables {
        let digest = key.digest(&encode(&(service, name, value)));
        let start = digest.0.first_chunk().expect("a digest has 32 bytes");
        digests.insert(name.clone(), format!("{:x}", u64::from_le_bytes(*start)));
    }
    digests
}

fn encode(content: &impl Serialize) -> Zeroizing<Vec<u8>> {
    let encoded = runtime::codec::encode(content);
    Zeroizing::new(encoded.expect("it has only texts, numbers and bytes"))
}

pub(super) fn read_content(
    kind: ConfigKind,
    content: &Content,
) -> Result<Zeroizing<Vec<u8>>, Error> {
    match content {
        Content::File(path) if kind == ConfigKind::Secret => read_secret_file(path, None),
        Content::File(path) => configs::read_file(kind, path),
        Content::GeneratedPassword => {
            // Hexadecimal digits need no escaping in URLs and configuration files.
            let random = Zeroizing::new(runtime::clock::random_bytes::<16>());
            let password = format!("{:032x}", u128::from_le_bytes(*random));
            Ok(Zeroizing::new(password.into_bytes()))
        }
        Content::Environment { value, .. } | Content::Inline(value) => {
            Ok(Zeroizing::new(value.reveal().to_vec()))
        }
    }
}

/// Only secrets are decrypted, because viewers can read a config.
pub(super) fn read_secret_file(
    path: &Path,
    age_key_file: Option<&Path>,
) -> Result<Zeroizing<Vec<u8>>, Error> {
    let content = configs::read_file(ConfigKind::Secret, path)?;
    let Some(encryption) = Encryption::of(&content) else {
        return Ok(content);
    };

    encryption
        .decrypt(&content, age_key_file)
        .map_err(|it| Error::InvalidFile {
            path: path.to_owned(),
            reason: it.to_string(),
        })
}
