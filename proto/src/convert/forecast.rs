//! The forecast.

use super::field::{enums, messages, oneof_messages, oneofs, same_messages};
use crate::v1::Empty;
use crate::v1::node_forecast::{self, caveat, effect};
use common::forecast::{Affected, Caveat, Effect, Forecast, NodeForecast, Outcome, QuorumOutcome};

same_messages! {
    "forecast": Forecast;
    "forecast.node": NodeForecast;
}

messages! {
    "effect": node_forecast::Effect = Effect { subject domain outcome caveats }
}

enums! {
    "forecast.quorum": node_forecast::Quorum = QuorumOutcome { Kept LostUntilRecovery Lost }
}

oneof_messages! {
    "effect.caveat": node_forecast::Caveat = Caveat;
}

oneofs! {
    effect::Subject = Affected {
        [Service(name)] = [Service(name)] name;
        [Address(address)] = [Address(address)] address;
    }
    effect::Outcome = Outcome {
        [Continues(Empty {})] = [Continues];
        [BackWithinMillis(time)] = [BackWithin(time)] time;
        [StaysDown(cause)] = [StaysDown(cause)] cause;
    }
    caveat::Of = Caveat {
        [LosesChangesMillis(time)] = [LosesChanges(time)] time;
        [LeavesData(Empty {})] = [LeavesData];
        [ImageTransfer(Empty {})] = [ImageTransfer];
        [ImageForPlatform(platform)] = [ImageForPlatform(platform)] platform;
        [NeedsPath(path)] = [NeedsPath(path)] path;
        [NeedsFreePorts(node)] = [NeedsFreePorts(node)] node;
        [LowMemory(node)] = [LowMemory(node)] node;
    }
}
