//! Stacks.

use super::field::{enums, oneofs, same_messages};
use crate::v1::{self, Empty, network_plan, service_plan, service_plan::Tasks};
use common::image::ResolveImage;
use common::stack::compose_project::{
    ComposeContainer, ComposeData, ComposeProject, ReplacedContainer,
};
use common::stack::git::{GitDeployment, GitKeys, GitOrigin, RepositoryCheck, RepositoryView};
use common::stack::{
    ComposeFile, NetworkPlan, PlannedAction, PlannedNetwork, ReplacedTask, ServicePlan,
    ServiceRevision, StackSpec,
};

same_messages! {
    "stack": StackSpec;
    default "stack.file": ComposeFile;
    "plan": ServicePlan;
    "plan": NetworkPlan;
    "plan.task": ReplacedTask;
    "revision": ServiceRevision;
    "compose_project": ComposeProject;
    "compose_project.container": ComposeContainer;
    "compose_project.data": ComposeData;
    "replaced_container": ReplacedContainer;
    "git": GitDeployment;
    "git.origin": GitOrigin;
    "repository": RepositoryView;
    "repository.keys": GitKeys;
    "repository.check": RepositoryCheck;
}

enums! {
    "resolve_image": v1::ResolveImage = ResolveImage { Always Missing Changed Never }
}

oneofs! {
    service_plan::Action = PlannedAction {
        [Create(spec)] = [Create { spec }] spec;
        [Update(service_plan::Change { old, new, replaced })]
            = [Update { old, new, replaced }] old new replaced;
        [Keep(Empty {})] = [Keep];
        [Remove(Tasks { tasks })] = [Remove { tasks }] tasks;
        [Orphan(Empty {})] = [Orphan];
    }
    network_plan::Action = PlannedNetwork {
        [Create(spec)] = [Create { spec }] spec;
        [Update(network_plan::Change { old, new })] = [Update { old, new }] old new;
        [Replace(network_plan::Change { old, new })] = [Replace { old, new }] old new;
        [Keep(Empty {})] = [Keep];
    }
}
