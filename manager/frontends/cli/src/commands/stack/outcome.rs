//! The end of a deployment: where users reach the stack, or why they can't.

use crate::error::CliError;
use crate::render::endpoints::{self, Endpoint};
use crate::terminal::out;
use crate::terminal::progress::Verbosity;
use client::Client;
use client::views::{NodeView, ServiceView};
use common::Name;
use common::domains::AllowedClients;
use common::network::{Port, PortMode, Protocol};
use common::service::Service;
use common::status::TaskView;
use common::status::domains::DomainView;
use common::status::node::Liveness;
use common::task::TaskState;
use std::net::SocketAddr;
use std::time::Instant;

/// The parts of the cluster that decide where the services of a deployment can be reached.
struct Survey {
    services: Vec<ServiceView>,
    tasks: Vec<TaskView>,
    /// The nodes that are up, with the one that the user works on first.
    nodes: Vec<NodeView>,
    domains: Vec<DomainView>,
}

/// Prints the URLs and ports of a stack whose tasks run. Fails if no node can open a port.
pub(super) async fn report(
    client: &Client,
    stack: &Name,
    is_deployed: impl Fn(&Name) -> bool,
    started: Instant,
    verbosity: Verbosity,
) -> Result<(), CliError> {
    let survey = match Survey::of(&client.silent(), stack, is_deployed).await {
        Ok(survey) => survey,
        // The deployment has succeeded, even if the managers can't answer now.
        Err(error) => {
            out::warning(&format!(
                "{stack} is deployed, but its ports weren't checked\n  {error}"
            ));
            return Ok(());
        }
    };

    survey.check_ports()?;
    if verbosity == Verbosity::Quiet {
        return Ok(());
    }

    if survey
        .services
        .iter()
        .all(|it| it.service.spec.mode.is_job())
    {
        return out::line(&format!("{stack} is deployed"));
    }
    out::write(endpoints::summary(
        stack,
        &survey.endpoints(),
        started.elapsed(),
    ))?;

    if survey.refuses_own_nodes() {
        out::line(
            "Open local sites from another device on your network. They refuse the nodes \
             themselves, unless `x-domain` has `allow: [local, cluster]`.",
        )?;
    }
    Ok(())
}

impl Survey {
    async fn of(
        client: &Client,
        stack: &Name,
        is_deployed: impl Fn(&Name) -> bool,
    ) -> Result<Survey, client::Error> {
        let mut services = client.stack_services(stack).await?;
        services.retain(|it| is_deployed(&it.service.spec.name));
        let ids = Vec::from_iter(services.iter().map(|it| it.service.id.to_string()));

        let mut nodes = client.nodes(&[]).await?.value;
        nodes.retain(|it| it.state == Liveness::Ready);
        nodes.sort_by_key(|it| !it.is_self);

        Ok(Survey {
            services,
            tasks: client.tasks(&ids).await?.value,
            nodes,
            domains: client.domains().await?.domains,
        })
    }

    /// A node checks only the ports of existing services, so a plan can't show these conflicts.
    fn check_ports(&self) -> Result<(), CliError> {
        for ServiceView { service, .. } in &self.services {
            for (number, port) in service.ingress_ports() {
                let blocked = self.nodes.iter().filter(|it| is_taken(it, port, number));
                let names = Vec::from_iter(blocked.map(|it| it.name.as_str()));
                if names.is_empty() {
                    continue;
                }

                let text = format!(
                    "{} is not reachable at port {number} of {}, because another program uses \
                     it\n  Stop that program, or publish another port. To find it, run there: sudo \
                     ss -lnp sport {number}",
                    service.spec.name,
                    names.join(", ")
                );
                if names.len() == self.nodes.len() {
                    return Err(CliError::Failed(text));
                }
                out::warning(&text);
            }
        }
        Ok(())
    }

    fn endpoints(&self) -> Vec<Endpoint> {
        let mut found = Vec::new();

        for ServiceView { service, .. } in &self.services {
            let name = &service.spec.name;
            let endpoint = |address, problem| Endpoint {
                service: name.clone(),
                address,
                problem,
            };

            // A stack runs before it has its certificates, so its sites may not work yet.
            for domain in &self.domains {
                if domain.service.as_ref() == Some(name) {
                    found.push(endpoint(domain.url.clone(), domain.problem.clone()));
                }
            }
            for port in &service.spec.ports {
                found.extend(self.address_of(service, port).map(|it| endpoint(it, None)));
            }
        }

        // A port can be published for IPv4 and IPv6 separately.
        found.dedup();
        found
    }

    /// Returns an address at which the port answers, such as `192.168.1.7:8080`.
    fn address_of(&self, service: &Service, port: &Port) -> Option<String> {
        let number = match port.mode {
            PortMode::Ingress => service.published_number(port)?,
            PortMode::Host => port.published?,
        };
        let runs_on = |node: &NodeView| {
            self.tasks.iter().any(|task| {
                task.service == service.id
                    && task.node == Some(node.id)
                    && task.state == TaskState::Running
            })
        };

        let node = self.nodes.iter().find(|node| match port.mode {
            PortMode::Ingress => !is_taken(node, port, number),
            PortMode::Host => runs_on(node),
        })?;
        let ip = match port.host_ip {
            Some(ip) if !ip.is_unspecified() => ip,
            Some(_) | None => node.address.parse::<SocketAddr>().ok()?.ip(),
        };

        let mut text = SocketAddr::new(ip, number).to_string();
        if port.protocol != Protocol::Tcp {
            text += &format!("/{}", port.protocol.as_str());
        }
        if ip.is_loopback() && !node.is_self {
            text += &format!(" on {}", node.name);
        }
        Some(text)
    }

    fn refuses_own_nodes(&self) -> bool {
        let specs = self.services.iter().map(|it| &it.service.spec);
        let mut routes = specs.flat_map(|it| &it.domains);
        routes.any(|it| it.allowed_clients() == [AllowedClients::Local])
    }
}

fn is_taken(node: &NodeView, port: &Port, number: u16) -> bool {
    let taken = &node.description.foreign_ports;
    taken.contains(&(port.protocol, number))
}
