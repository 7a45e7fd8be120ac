//! Updates of services by users, whose command line can be older than the managers.

use super::{Answer, RequestError, conflict, update_service};
use crate::state::change::Change;
use crate::state::{State, lookup};
use common::service::ServiceSpec;
use common::{ServiceId, Version};
use serde_json::Value;

/// Applies the difference between two specs, so that fields that the client does not have keep
/// their values. `base` is the version of the service that the user has edited.
pub fn edit_service(
    state: &State,
    id: ServiceId,
    base: Version,
    old: &ServiceSpec,
    new: &ServiceSpec,
) -> Answer<(Vec<Change>, Vec<String>)> {
    let service = lookup::service(state, &id.to_string())?;
    super::services::check_not_stopped(service)?;
    if service.version != base {
        return conflict(format!(
            "{} was changed by another user in the meantime; check it and try again",
            service.spec.name
        ));
    }

    let as_json = |it: &ServiceSpec| serde_json::to_value(it).expect("a spec can be serialized");
    let merged = merge(as_json(&service.spec), &as_json(old), as_json(new));
    let spec =
        serde_json::from_value(merged).map_err(|it| RequestError::Invalid(it.to_string()))?;
    let (mut changes, mut warnings) = update_service(state, id, base, spec)?;
    warnings.extend(super::bypasses::after(state, &changes, id));
    warnings.extend(super::stacks::restore_points::warning_for_service(
        state, old, new,
    ));

    let is_scaled_by_hand = old.mode != new.mode && old.autoscale == new.autoscale;
    if is_scaled_by_hand {
        changes.extend(super::autoscaling::pause(service));
    }
    Ok((changes, warnings))
}

/// Changes in `current` what differs between `old` and `new`.
fn merge(current: Value, old: &Value, new: Value) -> Value {
    match (current, old, new) {
        (current, old, new) if *old == new => current,
        (Value::Object(mut current), Value::Object(old), Value::Object(new)) => {
            current.retain(|key, _| new.contains_key(key) || !old.contains_key(key));
            for (key, new) in new {
                let old = old.get(&key).unwrap_or(&Value::Null);
                let merged = merge(current.remove(&key).unwrap_or_default(), old, new);
                current.insert(key, merged);
            }
            Value::Object(current)
        }
        (Value::Array(current), Value::Array(old), Value::Array(new)) => {
            let known = |it: &Value| current.get(old.iter().position(|old| old == it)?).cloned();
            Value::Array(new.into_iter().map(|it| known(&it).unwrap_or(it)).collect())
        }
        (_, _, new) => new,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::create_service;
    use common::IdGen;
    use common::container::{Access, ContainerSpec, Mount, MountSource, TmpfsMount};
    use common::service::{Mode, TaskSpec};
    use std::sync::Arc;

    /// The client has neither `no_rebalance` nor `tty` nor the access of mounts.
    #[test]
    fn fields_that_the_client_does_not_have_are_kept() {
        let spec = |image: &str, mounts: &[(&str, Access)]| {
            let mut container = ContainerSpec::of_image(image.parse().expect("an image"));
            container
                .mounts
                .extend(mounts.iter().map(|(target, access)| Mount {
                    target: (*target).to_owned(),
                    access: *access,
                    source: MountSource::Tmpfs(TmpfsMount::default()),
                }));
            let task = TaskSpec::of_container(container);
            ServiceSpec::new("web".parse().expect("a name"), Mode::Global, task)
        };
        let stored = |mut spec: ServiceSpec| {
            Arc::make_mut(&mut spec.task).container.tty = true;
            ServiceSpec {
                no_rebalance: true,
                ..spec
            }
        };
        let a = ("/a", Access::ReadWrite);
        let b = ("/b", Access::ReadWrite);
        let before = stored(spec("redis:7", &[("/a", Access::ReadOnly)]));
        let created = create_service(&State::default(), before, &mut IdGen::from_seed(1)).unwrap();
        let state = State::default().dry_run(created.changes).unwrap();
        let service = created.id;
        let base = state.service(created.id).unwrap().version;
        let old = spec("redis:7", &[a]);
        let new = spec("redis:8", &[b, a]);
        let (changes, _) = edit_service(&state, service, base, &old, &new).unwrap();
        let spec = Box::new(stored(spec("redis:8", &[b, ("/a", Access::ReadOnly)])));
        assert_eq!(
            changes,
            [Change::SetServiceSpec {
                service,
                base,
                spec
            }]
        );
    }
}
