//! What has become of the versions of a stack.

use crate::views::ServiceView;
use proto::v1;

/// Names the services whose update to this version has failed. They must have their histories.
pub fn failed_services<'a>(
    version: &v1::StackVersion,
    previous: Option<&v1::StackVersion>,
    services: &'a [ServiceView],
) -> Vec<&'a str> {
    let mut failed = Vec::new();

    for ServiceView { service, .. } in services {
        let template = |version: &v1::StackVersion| {
            let mut specs = version.services.iter();
            specs
                .find(|it| it.name == service.spec.name.as_str())?
                .task
                .clone()
        };
        let deployed = template(version);
        if deployed.is_none() || deployed == previous.and_then(template) {
            continue;
        }

        let is_paused = service
            .update
            .as_ref()
            .is_some_and(|it| it.state.is_paused());
        let earlier = service.history.iter().filter(|it| it.has_failed);
        let mut specs = earlier
            .map(|it| &*it.spec)
            .chain(is_paused.then_some(&service.spec));
        if specs.any(|it| v1::ServiceSpec::from(it).task == deployed) {
            failed.push(service.spec.name.as_str());
        }
    }
    failed
}
